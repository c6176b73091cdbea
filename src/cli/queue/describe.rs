//! `ottla queue list` and `ottla queue describe`.

use ottla_admin::groups::all_groups;
use ottla_admin::queues::{Queue, Totals, describe_queue, group_configs, problem};
use ottla_base::printable::shown;
use ottla_command::connect::{Connect, Failure, Format, print_json, print_table, print_text};
use ottla_command::value;
use ottla_protocol::messages::admin::QueuePartition;
use ottla_state::groups::share::SHARE;
use serde_json::{Map, Value, json};

/// List queues with their backlogs.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla queue list\n  ottla queue list --format json")]
pub struct ListArgs {
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Show a queue's configs, and its backlog in each partition.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla queue describe shipping")]
pub struct Args {
    /// The share group.
    #[arg(value_parser = value::group)]
    group: String,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

fn cells(totals: Totals) -> [String; 5] {
    let age = totals
        .oldest_age_ms
        .map_or_else(|| "-".to_owned(), |ms| format!("{}s", ms / 1_000));
    let [waiting, in_flight, delayed, dead] = [
        totals.waiting,
        totals.in_flight,
        totals.delayed,
        totals.dead_letters,
    ]
    .map(|it| it.to_string());
    [waiting, in_flight, delayed, dead, age]
}

fn summary_json(queue: &Queue) -> Value {
    let mut summary = Totals::of(&queue.partitions).json();
    summary["group"] = json!(queue.group);
    summary["state"] = json!(queue.state);
    summary["members"] = json!(queue.members);
    summary
}

fn print_summaries(queues: &[Queue]) -> Result<(), Failure> {
    let row = |queue: &Queue| {
        let [waiting, in_flight, delayed, dead, age] = cells(Totals::of(&queue.partitions));
        [
            queue.group.clone(),
            queue.state.clone(),
            queue.members.to_string(),
            waiting,
            in_flight,
            delayed,
            dead,
            age,
        ]
    };
    let columns = [
        "GROUP",
        "STATE",
        "MEMBERS",
        "WAITING",
        "IN-FLIGHT",
        "DELAYED",
        "DEAD-LETTERS",
        "OLDEST",
    ];
    print_table(columns, &queues.iter().map(row).collect::<Vec<_>>())
}

fn print_problems(queue: &Queue) -> Result<(), Failure> {
    for it in &queue.partitions {
        if let Some(problem) = problem(it) {
            let line = format!(
                "{}: {} partition {}: {problem}",
                queue.group, it.topic, it.partition_index
            );
            print_text(&format!("{}\n", shown(&line)))?;
        }
    }
    Ok(())
}

pub(super) async fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut groups = all_groups(&mut client).await?;
    groups.retain(|group| group.group_type == SHARE);
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));

    let mut queues = Vec::new();
    for group in groups {
        match describe_queue(&mut client, &group.group_id).await {
            Ok(queue) => queues.push(queue),
            Err(Failure::NoGroup(_)) => {}
            Err(failure) if failure.is_unauthorized() => eprintln!("ottla: {failure}"),
            Err(failure) => return Err(failure),
        }
    }
    if args.format == Format::Json {
        return print_json(
            &json!({ "queues": queues.iter().map(summary_json).collect::<Vec<_>>() }),
        );
    }
    print_summaries(&queues)?;
    queues.iter().try_for_each(print_problems)
}

fn partition_json(it: &QueuePartition) -> Value {
    let known = |offset: i64| (offset >= 0).then_some(offset);
    let mut value = Totals::of([it]).json();
    value["topic"] = json!(*it.topic);
    value["partition"] = json!(it.partition_index);
    value["start_offset"] = json!(known(it.start_offset));
    value["end_offset"] = json!(known(it.end_offset));
    value["lag"] = json!(it.lag);
    value["pending_dead_letters"] = json!(it.pending_dead_letters);
    value["lost"] = json!(it.lost);
    value["problem"] = json!(problem(it));
    value
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let queue = describe_queue(&mut client, &args.group).await?;
    let configs = match group_configs(&mut client, &args.group)
        .await
        .map_err(Failure::from)
    {
        Err(failure) if failure.is_unauthorized() => Default::default(),
        configs => configs?,
    };
    let set = configs.into_iter().filter(|(_, (_, is_set))| *is_set);
    let configs: Vec<[String; 2]> = set.map(|(name, (value, _))| [name, value]).collect();

    if args.format == Format::Json {
        let mut value = summary_json(&queue);
        let configs: Map<_, _> = configs
            .into_iter()
            .map(|[name, value]| (name, json!(value)))
            .collect();
        value["configs"] = configs.into();
        value["partitions"] = queue.partitions.iter().map(partition_json).collect();
        return print_json(&value);
    }

    print_summaries(std::slice::from_ref(&queue))?;
    if !configs.is_empty() {
        print_text("\n")?;
        print_table(["CONFIG", "VALUE"], &configs)?;
    }
    let row = |it: &QueuePartition| {
        let known = |offset: i64| {
            if offset < 0 {
                "-".to_owned()
            } else {
                offset.to_string()
            }
        };
        let [waiting, in_flight, delayed, dead, age] = cells(Totals::of([it]));
        let (topic, index, lost) = (
            it.topic.to_string(),
            it.partition_index.to_string(),
            it.lost.to_string(),
        );
        [
            topic,
            index,
            known(it.start_offset),
            known(it.end_offset),
            waiting,
            in_flight,
            delayed,
            dead,
            lost,
            age,
        ]
    };
    let columns = [
        "TOPIC",
        "PARTITION",
        "START",
        "END",
        "WAITING",
        "IN-FLIGHT",
        "DELAYED",
        "DEAD-LETTERS",
        "LOST",
        "OLDEST",
    ];
    print_text("\n")?;
    print_table(
        columns,
        &queue.partitions.iter().map(row).collect::<Vec<_>>(),
    )?;
    print_problems(&queue)
}
