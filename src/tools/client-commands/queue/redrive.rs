//! `ottla queue redrive`.

use std::num::NonZeroU32;

use ottla_admin_client::redrive::{Limits, Plan};
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::Client;
use ottla_notation::value;
use serde_json::json;

/// Send a queue's dead letters back to the partitions that they came from.
///
/// Other share groups skip these records, but plain consumers see them again. The letters stay in
/// their topic, and the next redrive continues after them, also after an interruption. A new
/// redrive takes over from one that is still running. On a terminal, the command asks before it
/// writes to a compacted topic.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ottla queue redrive shipping
  ottla queue redrive shipping --rate 100 --to orders-retry")]
pub struct Args {
    /// The share group.
    #[arg(value_parser = value::group)]
    group: String,
    /// Send the letters to this topic instead, partitioned by key. Unless the group reads this
    /// topic, all of its readers receive them.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    to: Option<String>,
    /// The maximum number of records per second.
    #[arg(long, value_name = "RECORDS", value_parser = value::number(1, u32::MAX))]
    rate: Option<u32>,
    /// Skip the letter at this position of the dead-letter topic. Can be repeated.
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = position)]
    skip: Vec<(i32, i64)>,
    #[command(flatten)]
    consent: Consent,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.consent.connect(&args.connect).await?;
    let plan = Plan::new(&mut client, &args.group, args.to.as_deref()).await?;
    let effects = plan.side_effects(&mut client).await;
    print_warnings(&effects.warnings);
    if effects.replaces_values || args.consent.dry_run {
        let assess = async |client: &mut Client| plan.impact(client).await;
        let reviewed = args.consent.review(&mut client, assess).await?;
        if args.consent.dry_run {
            return reviewed.finish_dry_run(args.format, false);
        }
    }

    let limits = Limits {
        deadline: None,
        rate: args.rate.and_then(NonZeroU32::new),
        skip: args.skip.clone(),
    };
    let outcome = plan.run(&mut client, &limits).await?;
    print_warnings(&outcome.warnings);

    let (sent, skipped) = (outcome.sent, outcome.skipped);
    if args.format == Format::Json {
        return print_json(&json!({"group": args.group, "redriven": sent, "skipped": skipped}));
    }
    match &args.to {
        Some(topic) => print_text(&format!("Dead letters sent to {topic}: {sent}\n"))?,
        None => print_text(&format!("Dead letters sent back: {sent}\n"))?,
    }
    if skipped == 0 {
        return Ok(());
    }
    let flag = if args.skip.is_empty() {
        ""
    } else {
        "with --skip, or "
    };
    print_text(&format!(
        "Skipped {flag}because they are empty or the group no longer reads their topic: {skipped}\n"
    ))
}

fn position(text: &str) -> Result<(i32, i64), String> {
    let (partition, offset) = text
        .split_once(':')
        .ok_or("expected PARTITION:OFFSET, such as 0:42")?;
    let partition = value::number(0, i32::MAX)(partition)?;
    Ok((partition, value::number(0, i64::MAX)(offset)?))
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        notice!("ottla: warning: {}", shown(warning));
    }
}
