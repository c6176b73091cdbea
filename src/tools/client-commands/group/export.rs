//! `ottla group export`.

use ottla_admin_client::group_offsets::committed;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::output::{json_text, print_product};
use ottla_notation::value;
use serde_json::json;

use super::lookup::find_group;

/// Print a group's committed offsets as JSON, for `ottla group import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla group export billing > billing.json")]
pub struct Args {
    /// The group.
    #[arg(value_parser = value::group)]
    group: String,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    find_group(&mut client, &args.group).await?;
    let offsets = committed(&mut client, &args.group).await?;
    let offset = |((topic, partition), offset): (&(String, i32), &i64)| json!({"topic": topic, "partition": partition, "offset": offset});
    print_product(&json_text(
        &json!({"group": args.group, "offsets": offsets.iter().map(offset).collect::<Vec<_>>()}),
    ))
}
