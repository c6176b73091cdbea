//! `ottla group members`.

use ottla_admin_client::group_description::{Assignment, Kind, Member};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::value;
use serde_json::{Value, json};

use super::lookup::find_group;

/// Show a group's members with their current and target assignments.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla group members billing\n  ottla group members billing \
                  --format json"
)]
pub struct Args {
    /// The group.
    #[arg(value_parser = value::group)]
    group: String,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// The columns of the member table.
const COLUMNS: [&str; 6] = [
    "MEMBER",
    "INSTANCE",
    "CLIENT",
    "HOST",
    "EPOCH",
    "PARTITIONS",
];
/// The columns of the member table while partitions are moving between members.
const MOVING_COLUMNS: [&str; 7] = [
    "MEMBER",
    "INSTANCE",
    "CLIENT",
    "HOST",
    "EPOCH",
    "PARTITIONS",
    "TARGET",
];

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let group = find_group(&mut client, &args.group).await?;
    if args.format == Format::Json {
        let members: Vec<_> = group.members.iter().map(json).collect();
        return print_json(
            &json!({"group": args.group, "type": group.kind.name(), "members": members}),
        );
    }
    print(&group.members)
}

pub(super) fn print(members: &[Member]) -> Result<(), Failure> {
    print_partitions(members)?;
    let list = |tasks: &[String]| {
        if tasks.is_empty() {
            "-".to_owned()
        } else {
            tasks.join(",")
        }
    };
    let tasks = |member: &Member| {
        let it = member.streams.as_ref()?;
        let endpoint = it.endpoint.as_deref().unwrap_or("-").to_owned();
        Some([
            member.id.clone(),
            it.process.clone(),
            endpoint,
            list(&it.active),
            list(&it.standby),
            list(&it.warmup),
        ])
    };
    let rows: Vec<_> = members.iter().filter_map(tasks).collect();
    if rows.is_empty() {
        return Ok(());
    }
    print_text("\n")?;
    print_table(
        [
            "MEMBER", "PROCESS", "ENDPOINT", "ACTIVE", "STANDBY", "WARM-UP",
        ],
        &rows,
    )
}

fn print_partitions(members: &[Member]) -> Result<(), Failure> {
    if members
        .iter()
        .all(|member| member.pending_target().is_none())
    {
        return print_table(COLUMNS, &members.iter().map(row).collect::<Vec<_>>());
    }
    let moving = |member: &Member| {
        let [id, instance, client, host, epoch, partitions] = row(member);
        [
            id,
            instance,
            client,
            host,
            epoch,
            partitions,
            format_assignment(&member.target),
        ]
    };
    print_table(
        MOVING_COLUMNS,
        &members.iter().map(moving).collect::<Vec<_>>(),
    )
}

fn row(member: &Member) -> [String; 6] {
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        member.id.clone(),
        or_none(member.instance.clone()),
        member.client.clone(),
        member.host.clone(),
        or_none(member.epoch.map(|epoch| epoch.to_string())),
        format_assignment(&member.share),
    ]
}

fn format_assignment(share: &Assignment) -> String {
    let topic = |(name, partitions): &(String, Vec<i32>)| {
        let partitions: Vec<_> = partitions.iter().map(ToString::to_string).collect();
        format!("{name}[{}]", partitions.join(","))
    };
    match share {
        Assignment::Partitions(topics) if topics.is_empty() => "-".to_owned(),
        Assignment::Partitions(topics) => topics.iter().map(topic).collect::<Vec<_>>().join(" "),
        Assignment::Other(bytes) => format!("({bytes} bytes)"),
    }
}

pub(super) fn json(member: &Member) -> Value {
    let mut value = json!({"member": member.id, "instance": member.instance, "client": member.client, "host": member.host,
           "type": member.kind.map(Kind::name), "epoch": member.epoch,
           "assignment": assignment_json(&member.share), "target_assignment": assignment_json(&member.target)});
    if let Some(it) = &member.streams {
        value["streams"] = json!({"process": it.process, "endpoint": it.endpoint, "active_tasks": it.active,
                                  "standby_tasks": it.standby, "warmup_tasks": it.warmup});
    }
    value
}

/// Returns an assignment as JSON, or null if it is not in the consumer protocol format.
fn assignment_json(share: &Assignment) -> Value {
    let topic = |(topic, partitions): &(String, Vec<i32>)| json!({"topic": topic, "partitions": partitions});
    match share {
        Assignment::Partitions(topics) => topics.iter().map(topic).collect(),
        Assignment::Other(_) => Value::Null,
    }
}
