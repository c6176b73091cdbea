//! `ottla cluster balance`.

use ottla_admin_client::balance::call_balancer;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::value;
use ottla_notation::value::shown;
use ottla_protocol::messages::{OttlaBalanceRequest, OttlaBalanceResponse};
use serde_json::{Value, json};

/// Show what the balancer would move and why, or pause it.
///
/// Its goals, in order, are drains, dead brokers, racks, disk space, leaders and replica counts.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster balance\n  ottla cluster balance --pause\n  ottla \
                  cluster balance --release orders"
)]
pub struct Args {
    /// Start no more moves, except for drains. Running moves finish.
    #[arg(long, conflicts_with = "resume")]
    pause: bool,
    /// End a pause.
    #[arg(long)]
    resume: bool,
    /// Let the balancer move the manually assigned partitions of these topics.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',', value_parser = value::topic)]
    release: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let request = OttlaBalanceRequest {
        pause: args.pause,
        resume: args.resume,
        release_topics: args.release.iter().map(|it| it.as_str().into()).collect(),
    };
    let mut client = args.connect.client().await?;
    let report = call_balancer(&mut client, &request).await?;
    if args.format == Format::Json {
        return print_json(&to_json(&report));
    }

    let hint = match &*report.state {
        "off" => " (cluster.balance is false; only drains run)",
        "paused" => " (only drains run; continue with --resume)",
        _ => "",
    };
    print_text(&format!(
        "Balancer     {}{hint}\nMoving       {} partition(s)\n",
        shown(&report.state),
        report.moving
    ))?;
    if !report.waiting_for.is_empty() {
        print_text(&format!(
            "Waiting for  broker(s) {}: offline, degraded or just started\n",
            list(&report.waiting_for)
        ))?;
    }
    let moves = report.moves.iter().map(|it| {
        [
            it.topic.to_string(),
            it.partition.to_string(),
            list(&it.replicas),
            list(&it.new_replicas),
            it.goal.to_string(),
            it.reason.to_string(),
        ]
    });
    print_section(
        "Next moves",
        ["TOPIC", "PARTITION", "FROM", "TO", "GOAL", "REASON"],
        moves,
    )?;
    let problems = report
        .problems
        .iter()
        .map(|it| [it.goal.to_string(), it.reason.to_string()]);
    print_section("Cannot fix", ["GOAL", "REASON"], problems)?;
    let manual = report.manual_topics.iter().map(|it| {
        [
            it.topic.to_string(),
            it.partitions.to_string(),
            it.rack_violations.to_string(),
        ]
    });
    print_section(
        "Assigned manually (balance them with --release TOPIC)",
        ["TOPIC", "PARTITIONS", "RACK-VIOLATIONS"],
        manual,
    )
}

fn list(brokers: &[i32]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    ids.join(",")
}

fn print_section<const N: usize>(
    title: &str,
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Result<(), Failure> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    print_text(&format!("\n{title}:\n"))?;
    print_table(columns, &rows)
}

fn to_json(report: &OttlaBalanceResponse) -> Value {
    let moves = report.moves.iter().map(|it| {
        json!({"topic": *it.topic, "partition": it.partition, "replicas": it.replicas,
               "new_replicas": it.new_replicas, "goal": *it.goal, "reason": *it.reason})
    });
    let problems = report
        .problems
        .iter()
        .map(|it| json!({"goal": *it.goal, "reason": *it.reason}));
    let manual = report.manual_topics.iter().map(|it| {
        json!({"topic": *it.topic, "partitions": it.partitions,
               "rack_violations": it.rack_violations})
    });
    json!({
        "state": *report.state,
        "moving": report.moving,
        "waiting_for": report.waiting_for,
        "moves": moves.collect::<Vec<_>>(),
        "problems": problems.collect::<Vec<_>>(),
        "manual_topics": manual.collect::<Vec<_>>(),
    })
}
