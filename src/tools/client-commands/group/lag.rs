//! `ottla group lag`.

use std::collections::BTreeMap;

use ottla_admin_client::group_offsets::{COLUMNS, Partition, PartitionProgress, fetch_progress};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table};
use ottla_notation::value;
use serde_json::json;

use super::lookup::find_group;

/// Show a group's committed offset and lag for each partition.
///
/// Partitions without a committed offset show "-".
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla group lag billing\n  ottla group lag billing --format json"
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

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let group = find_group(&mut client, &args.group).await?;
    let standings = fetch_progress(&mut client, &args.group, &group).await?;
    warn_of_offset_beyond_end(&args.group, &standings);
    if args.format == Format::Json {
        let lag: i64 = standings
            .values()
            .filter_map(|standing| standing.lag())
            .sum();
        let offsets: Vec<_> = standings
            .iter()
            .map(|(partition, standing)| standing.json(partition))
            .collect();
        return print_json(&json!({"group": args.group, "lag": lag, "offsets": offsets}));
    }
    let rows: Vec<_> = standings
        .iter()
        .map(|(partition, standing)| standing.row(partition))
        .collect();
    print_table(COLUMNS, &rows)
}

/// Warns about each topic in which the group would skip new records although its lag is 0.
pub(super) fn warn_of_offset_beyond_end(
    group: &str,
    standings: &BTreeMap<Partition, PartitionProgress>,
) {
    let mut beyond: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for ((topic, partition), progress) in standings {
        if progress.committed > Some(progress.end) {
            beyond.entry(topic).or_default().push(partition.to_string());
        }
    }
    for (topic, partitions) in beyond {
        notice!(
            "ottla: warning: committed offsets in topic {topic} are beyond the end of the log, so \
             the group can skip new records; stop its members, and run `ottla group reset {} \
             --topics {topic} --partitions {} --to end --apply`. If producers have written since the \
             loss, pass its time to --to instead",
            value::shell_quote(&value::shown(group)),
            partitions.join(",")
        );
    }
}
