//! `ottla partition cancel`.

use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::outcome::check;
use ottla_cli_common::output::{print_table, print_text};

use super::layout::{Partitions, alter_reassignments, list_reassignments};
use super::selection::{Selection, id_list, partition_count};

/// Cancel reassignments, and restore the previous replicas.
///
/// A drain or automatic balancing starts its reassignments again. To stop a drain, use `ottla
/// cluster drain --undo`.
#[derive(Debug, clap::Args)]
#[command(
    group = clap::ArgGroup::new("which").required(true),
    after_help = "Examples:\n  ottla partition cancel orders:0\n  ottla partition cancel --all"
)]
pub struct Args {
    /// The topics, each optionally with a list of partitions (default: all partitions).
    #[arg(value_name = "TOPIC[:PARTITION,...]", group = "which", value_parser = Selection::parse)]
    topics: Vec<Selection>,
    /// Cancel all reassignments in the cluster.
    #[arg(long, group = "which")]
    all: bool,
    /// List the reassignments without canceling them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut ongoing = list_reassignments(&mut client).await?;
    let topics = args.topics.iter().map(|it| &*it.topic);
    let selected = Partitions::fetch(&mut client, topics)
        .await?
        .select(&args.topics)?;
    ongoing.retain(|partition, _| args.all || selected.contains(partition));
    if ongoing.is_empty() {
        return print_text("There is no reassignment to cancel.\n");
    }

    let mut outcomes = Vec::new();
    if !args.dry_run {
        let targets = ongoing.keys().map(|it| (it, None)).collect();
        let altered = alter_reassignments(&mut client, targets).await?;
        ongoing.retain(|partition, _| altered.accepted.contains(partition));
        outcomes = altered.outcomes;
    }
    if !ongoing.is_empty() {
        let rows = ongoing.iter().map(|(partition, it)| {
            [
                partition.topic.clone(),
                partition.index.to_string(),
                id_list(&it.adding),
                id_list(&it.removing),
            ]
        });
        print_table(
            ["TOPIC", "PARTITION", "ADDING", "REMOVING"],
            &rows.collect::<Vec<_>>(),
        )?;
        let verb = if args.dry_run {
            "Dry run: would cancel"
        } else {
            "Canceled"
        };
        let count = partition_count(ongoing.len());
        print_text(&format!("\n{verb} the reassignment of {count}.\n"))?;
    }
    check("canceling the reassignment of", &outcomes)
}
