//! `ottla queue reset` and `ottla queue purge`.

use std::collections::BTreeMap;

use ottla_admin_client::AdminError;
use ottla_admin_client::group_offsets::{Partition, non_empty_group};
use ottla_admin_client::impact;
use ottla_admin_client::offset_reset::{Target, target_offsets};
use ottla_admin_client::queues::{check_queue_name, describe_queue, reset_queue};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::Client;
use ottla_notation::position::Position;
use ottla_notation::value;
use serde_json::json;

/// Set the offsets from which a queue delivers records.
///
/// All records from there on are delivered again, with new delivery counts. The group must have no
/// members, and is created if necessary. Without --apply, only shows what would change.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The positions are those of `ottla group reset`.\n\nExamples:\n  ottla queue reset shipping --topic orders --to start --apply"
)]
pub struct Args {
    #[command(flatten)]
    common: PurgeArgs,
    /// The position to deliver from.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Position,
}

/// Skip all records that a queue has not finished.
///
/// The records stay in the topic. The group must have no members. Without --apply, only shows what
/// would change.
#[derive(Debug, clap::Args)]
pub struct PurgeArgs {
    /// The share group.
    #[arg(value_parser = value::group)]
    group: String,
    /// Only these topics (default: all topics that the group reads).
    #[arg(short, long = "topics", visible_alias = "topic", value_delimiter = ',', value_name = "TOPIC,...", value_parser = value::topic)]
    topics: Vec<String>,
    /// Set the new offsets instead of only showing them.
    #[arg(long)]
    apply: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    reset(&args.common, args.to, true).await
}

pub(super) async fn purge(args: &PurgeArgs) -> Result<(), Failure> {
    reset(args, Position::End, false).await
}

async fn reset(args: &PurgeArgs, to: Position, may_create: bool) -> Result<(), Failure> {
    let consent = args.consent.with_apply(args.apply);
    let mut client = consent.connect(&args.connect).await?;
    let partitions = match describe_queue(&mut client, &args.group).await {
        Err(AdminError::NoGroup(_)) if may_create && !args.topics.is_empty() => {
            if args.apply || args.consent.dry_run {
                check_queue_name(&mut client, &args.group).await?;
            }
            Vec::new()
        }
        // Unlike `--dry-run`, the default preview also works while the group is active.
        Ok(queue) if args.consent.dry_run && queue.members > 0 => {
            return Err(non_empty_group(&args.group, "its members").into());
        }
        queue => queue?.partitions,
    };
    let starts = partitions
        .iter()
        .map(|it| ((it.topic.to_string(), it.partition_index), it.start_offset));
    let before: BTreeMap<Partition, i64> = starts.collect();
    let after = target_offsets(&mut client, &args.topics, Target::To(to), &before).await?;
    if after.is_empty() {
        return Err(Failure::Usage(
            "the group reads no topic; specify one with --topic".to_owned(),
        ));
    }
    let assess = async |client: &mut Client| {
        impact::of_seek(client, &args.group, Some(Target::To(to)), &before, &after).await
    };
    consent.review(&mut client, assess).await?;
    let applied = !consent.dry_run;
    if applied {
        reset_queue(&mut client, &args.group, &after).await?;
    }

    let start_before = |partition: &Partition| before.get(partition).filter(|offset| **offset >= 0);
    if args.format == Format::Json {
        let offset = |(it, after): (&Partition, &i64)| json!({"topic": it.0, "partition": it.1, "before": start_before(it), "after": after});
        let offsets: Vec<_> = after.iter().map(offset).collect();
        return print_json(&json!({"group": args.group, "applied": applied, "offsets": offsets}));
    }
    let row = |(it, after): (&Partition, &i64)| {
        let before = start_before(it).map_or_else(|| "-".to_owned(), ToString::to_string);
        [it.0.clone(), it.1.to_string(), before, after.to_string()]
    };
    print_table(
        ["TOPIC", "PARTITION", "BEFORE", "AFTER"],
        &after.iter().map(row).collect::<Vec<_>>(),
    )?;
    match applied {
        true => Ok(()),
        false => print_text("Nothing was changed; pass --apply to set these offsets.\n"),
    }
}
