//! `ottla queue list` and `ottla queue describe`.

use std::slice;

use ottla_admin_client::AdminError;
use ottla_admin_client::queues::accounting::Accounting;
use ottla_admin_client::queues::risks::{Risk, Risks, find_risks};
use ottla_admin_client::queues::survey::retention_warning;
use ottla_admin_client::queues::{
    Queue, Totals, describe_queue, group_configs, problem, topics_of,
};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_cli_common::reports::groups_with_warning;
use ottla_notation::value;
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

/// Show a queue's configs, its backlog, the outcomes of its jobs, and how it could lose any.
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

fn discarded_cell(partitions: &[QueuePartition]) -> String {
    Accounting::of(partitions).discarded().to_string()
}

fn figures_json(partitions: &[QueuePartition]) -> Value {
    let mut figures = Totals::of(partitions).json();
    Accounting::of(partitions).add_to_json(&mut figures);
    figures["holds_retention"] = json!(partitions.iter().any(|it| it.holds_retention));
    figures["incomplete"] = json!(partitions.iter().any(|it| it.error_code.is_error()));
    figures
}

fn summary_json(queue: &Queue) -> Value {
    let mut summary = figures_json(&queue.partitions);
    summary["group"] = json!(queue.group);
    summary["state"] = json!(queue.state);
    summary["members"] = json!(queue.members);
    summary["wait_reasons"] = json!(queue.wait_reasons());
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
            Totals::of(&queue.partitions).blocked.to_string(),
            discarded_cell(&queue.partitions),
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
        "BLOCKED",
        "DISCARDED",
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

/// Prints to standard error, so that scripts that read the tables see no other lines.
fn warn_of_retention(queue: &Queue) {
    if let Some(warning) = retention_warning(&queue.group, &queue.partitions) {
        notice!("ottla: warning: {warning}");
    }
}

pub(super) async fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut groups = groups_with_warning(&mut client).await?;
    groups.retain(|group| group.group_type == SHARE);
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));

    let mut queues = Vec::new();
    for group in groups {
        match describe_queue(&mut client, &group.group_id).await {
            Ok(queue) => queues.push(queue),
            Err(AdminError::NoGroup(_)) => {}
            Err(failure) if failure.is_unauthorized() => notice!("ottla: {failure}"),
            Err(error) => return Err(error.into()),
        }
    }
    if args.format == Format::Json {
        return print_json(
            &json!({ "queues": queues.iter().map(summary_json).collect::<Vec<_>>() }),
        );
    }
    print_summaries(&queues)?;
    queues.iter().for_each(warn_of_retention);
    queues.iter().try_for_each(print_problems)
}

fn partition_json(it: &QueuePartition) -> Value {
    let known = |offset: i64| (offset >= 0).then_some(offset);
    let mut value = figures_json(slice::from_ref(it));
    value["topic"] = json!(*it.topic);
    value["partition"] = json!(it.partition_index);
    value["start_offset"] = json!(known(it.start_offset));
    value["end_offset"] = json!(known(it.end_offset));
    value["lag"] = json!(it.lag);
    value["pending_dead_letters"] = json!(it.pending_dead_letters);
    value["lost"] = json!(it.lost);
    value["problem"] = json!(problem(it));
    value["wait_reason"] = json!(it.wait_reason.as_deref());
    value
}

/// Returns the delivery state of a queue and of its partitions as JSON.
pub fn state_json(queue: &Queue) -> Value {
    let mut value = summary_json(queue);
    value["partitions"] = queue.partitions.iter().map(partition_json).collect();
    value
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut queue = describe_queue(&mut client, &args.group).await?;
    let configs = match group_configs(&mut client, &args.group)
        .await
        .map_err(Failure::from)
    {
        Err(failure) if failure.is_unauthorized() => Default::default(),
        configs => configs?,
    };
    queue.explain_assignments(&configs);
    let risks = find_risks(&mut client, &args.group, &topics_of(&queue.partitions)).await;
    let set = configs.into_iter().filter(|(_, (_, is_set))| *is_set);
    let configs: Vec<[String; 2]> = set.map(|(name, (value, _))| [name, value]).collect();

    if args.format == Format::Json {
        let mut value = state_json(&queue);
        let configs: Map<_, _> = configs
            .into_iter()
            .map(|[name, value]| (name, json!(value)))
            .collect();
        value["configs"] = configs.into();
        value["risks"] = risks.found.iter().map(Risk::json).collect();
        value["risks_unchecked"] = json!(risks.unchecked);
        return print_json(&value);
    }

    print_summaries(slice::from_ref(&queue))?;
    if !configs.is_empty() {
        print_text("\n")?;
        print_table(["CONFIG", "VALUE"], &configs)?;
    }
    print_partitions(&queue)?;
    print_problems(&queue)?;
    print_accounting(&queue)?;
    print_advice(&queue, &risks)
}

fn print_accounting(queue: &Queue) -> Result<(), Failure> {
    let accounting = Accounting::of(&queue.partitions);
    let rows = accounting
        .rows(Totals::of(&queue.partitions).pending)
        .into_iter();
    let rows: Vec<_> = rows
        .map(|(label, records)| [label, records.to_string()])
        .collect();
    print_text("\n")?;
    print_table(["OUTCOME", "RECORDS"], &rows)
}

fn print_advice(queue: &Queue, risks: &Risks) -> Result<(), Failure> {
    let retention = retention_warning(&queue.group, &queue.partitions);
    let mut text = String::new();
    for (label, messages) in [
        ("Waiting", queue.wait_reasons()),
        ("Warning", Vec::from_iter(retention)),
        ("Warning", risks.found.iter().map(Risk::to_string).collect()),
        ("Not checked", Vec::from_iter(risks.unchecked.clone())),
    ] {
        text.extend(
            messages
                .iter()
                .map(|it| format!("{label}: {}\n", shown(it))),
        );
    }
    if text.is_empty() {
        return Ok(());
    }
    print_text(&format!("\n{text}"))
}

fn print_partitions(queue: &Queue) -> Result<(), Failure> {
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
            it.blocked.to_string(),
            discarded_cell(slice::from_ref(it)),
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
        "BLOCKED",
        "DISCARDED",
    ];
    print_text("\n")?;
    print_table(
        columns,
        &queue.partitions.iter().map(row).collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;

    use super::*;

    #[test]
    fn totals_that_lack_a_partition_are_incomplete() {
        let mut partitions = [QueuePartition::default(), QueuePartition::default()];
        assert_eq!(figures_json(&partitions)["incomplete"], false);
        partitions[1].error_code = ErrorCode::LEADER_NOT_AVAILABLE;
        assert_eq!(figures_json(&partitions)["incomplete"], true);
    }
}
