//! `ottla queue redrive`.

use ottla_admin::redrive::{Redriven, redrive};
use ottla_command::connect::{Connect, Failure, Format, print_json, print_text};
use ottla_command::value;
use serde_json::json;

/// Send a queue's dead letters back to the partitions that they came from.
///
/// Other share groups skip these records, but plain consumers see them again. The letters stay in
/// their topic, and the next redrive continues after them.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla queue redrive shipping")]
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

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let Redriven { sent, skipped, .. } = redrive(&mut client, &args.group, None).await?;
    if args.format == Format::Json {
        return print_json(&json!({"group": args.group, "redriven": sent, "skipped": skipped}));
    }
    print_text(&format!("Dead letters sent back: {sent}\n"))?;
    match skipped {
        0 => Ok(()),
        _ => print_text(&format!(
            "Skipped because they are empty or the group no longer reads their topic: {skipped}\n"
        )),
    }
}
