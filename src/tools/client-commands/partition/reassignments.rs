//! `ottla partition reassignments`.

use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use serde_json::{Value, json};

use super::layout::Partitions;
use super::progress::{PartitionProgress, copied_text, measure, summary, watch};
use super::selection::{Selection, TopicPartition, id_list};

/// List the reassignments in progress, and how much data they have copied.
///
/// The list includes the reassignments of drains and of automatic balancing.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla partition reassignments\n  ottla partition reassignments \
                  orders --watch"
)]
pub struct Args {
    /// List only these topics or partitions.
    #[arg(value_name = "TOPIC[:PARTITION,...]", value_parser = Selection::parse)]
    topics: Vec<Selection>,
    /// Print the progress until no reassignment is left.
    #[arg(short, long, alias = "wait")]
    watch: bool,
    /// The output format. With --watch, JSON is printed as one object per line.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let topics = args.topics.iter().map(|it| &*it.topic);
    Partitions::fetch(&mut client, topics)
        .await?
        .select(&args.topics)?;
    let is_selected = |partition: &TopicPartition| {
        args.topics.is_empty() || args.topics.iter().any(|it| it.contains(partition))
    };

    let mut is_first = true;
    let mut report = |progress: &[PartitionProgress]| match args.format {
        Format::Json if args.watch => print_text(&format!("{}\n", to_json(progress))),
        Format::Json => print_json(&to_json(progress)),
        Format::Table if progress.is_empty() => print_text("No reassignment is in progress.\n"),
        Format::Table => {
            if std::mem::take(&mut is_first) {
                let rows: Vec<_> = progress.iter().map(row).collect();
                print_table(
                    ["TOPIC", "PARTITION", "TO", "ADDING", "REMOVING", "COPIED"],
                    &rows,
                )?;
                print_text("\n")?;
            }
            print_text(&format!("{}\n", summary(progress)))
        }
    };
    if args.watch {
        watch(&mut client, &is_selected, &mut report).await
    } else {
        report(&measure(&mut client, &is_selected).await?)
    }
}

fn row(progress: &PartitionProgress) -> [String; 6] {
    [
        progress.partition.topic.clone(),
        progress.partition.index.to_string(),
        id_list(&progress.ongoing.target()),
        id_list(&progress.ongoing.adding),
        id_list(&progress.ongoing.removing),
        copied_text(progress.copied_bytes, progress.total_bytes),
    ]
}

fn to_json(progress: &[PartitionProgress]) -> Value {
    let entry = |it: &PartitionProgress| {
        json!({
            "topic": it.partition.topic,
            "partition": it.partition.index,
            "replicas": it.ongoing.target(),
            "adding": it.ongoing.adding,
            "removing": it.ongoing.removing,
            "offline": it.offline,
            "copied_bytes": it.copied_bytes,
            "total_bytes": it.total_bytes,
        })
    };
    json!({"reassignments": progress.iter().map(entry).collect::<Vec<_>>()})
}
