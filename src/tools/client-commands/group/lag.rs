//! `ottla group lag`.

use ottla_admin_client::group_offsets::{COLUMNS, fetch_progress};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use ottla_cli_common::value;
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
