//! `ottla group reset`.

use std::collections::BTreeMap;

use ottla_admin_client::group_offsets::{
    Partition, active_members, commit, committed, non_empty_group,
};
use ottla_admin_client::groups::available_groups;
use ottla_admin_client::impact;
use ottla_admin_client::offset_reset::{Target, target_offsets};
use ottla_admin_client::queues::describe_queue;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::Client;
use ottla_notation::position::Position;
use ottla_notation::suggest::closest;
use ottla_notation::value;
use serde_json::json;

/// Reset a group's committed offsets.
///
/// Without --apply, only shows what would change.
#[derive(Debug, clap::Args)]
#[command(
    visible_alias = "seek",
    alias = "rewind",
    after_help = "Positions:\n  start                   the earliest retained record\n  end                     \
    after the last record\n  1000                    that offset\n  @1700000000000          the first record at or after that time \
    (milliseconds)\n  '2026-01-31 14:00'      the same, in UTC unless it ends with an offset like +01:00\n  \
    -1h                     the same, one hour ago\n  +100 / -100             100 records after the start / before the end\n\n\
Examples:\n  ottla group reset billing --to start\n  ottla group reset billing --topics orders --to -1h --apply\n  \
ottla group reset billing --shift -10 --apply"
)]
pub struct Args {
    /// The group. It must have no active members.
    #[arg(value_parser = value::group)]
    group: String,
    /// Reset only these topics (default: all topics for which the group has committed offsets).
    #[arg(short, long = "topics", visible_alias = "topic", value_delimiter = ',', value_name = "TOPIC,...", value_parser = value::topic)]
    topics: Vec<String>,
    /// Reset only these partitions of the topics (default: all).
    #[arg(short, long, visible_alias = "partition", value_delimiter = ',', value_name = "PARTITION,...", requires = "topics", value_parser = value::number(0, i32::MAX))]
    partitions: Vec<i32>,
    /// The position to reset the offsets to.
    #[arg(
        long,
        value_name = "POSITION",
        allow_hyphen_values = true,
        required_unless_present = "shift"
    )]
    to: Option<Position>,
    /// Shift the committed offsets by this many records. A negative value rewinds.
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true, conflicts_with = "to", value_parser = value::number(i64::MIN, i64::MAX))]
    shift: Option<i64>,
    /// Commit the new offsets instead of only showing them.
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
    let consent = args.consent.with_apply(args.apply);
    let mut client = consent.connect(&args.connect).await?;
    // Unlike `--dry-run`, the default preview also works while the group is active.
    if args.consent.dry_run {
        check_can_commit(&mut client, &args.group).await?;
    }
    let before = committed(&mut client, &args.group).await?;
    let target = args
        .to
        .map_or_else(|| Target::Shift(args.shift.unwrap_or(0)), Target::To);
    let mut after = target_offsets(&mut client, &args.topics, target, &before).await?;
    let is_missing = |index: &&i32| !after.keys().any(|it| it.1 == **index);
    if let Some(index) = args.partitions.iter().find(is_missing) {
        let why = format!("the topics have no partition {index} whose offset can be reset");
        return Err(Failure::NotFound(why));
    }
    after.retain(|it, _| args.partitions.is_empty() || args.partitions.contains(&it.1));
    if after.is_empty() {
        let groups = available_groups(&mut client).await.unwrap_or_default();
        let similar = closest(&args.group, groups.iter().map(|it| &*it.group_id));
        let message = format!(
            "group {} has no committed offsets to reset; specify the topics with --topics{}",
            args.group,
            similar.map_or_else(String::new, |it| format!(
                ", or did you mean `{}`?",
                value::shown(it)
            ))
        );
        return Err(Failure::Usage(message));
    }
    apply_or_show(
        &mut client,
        args.format,
        &args.group,
        consent,
        Some(target),
        (&before, &after),
    )
    .await
}

/// Checks for a dry run that the group has no members and is not a queue.
pub(super) async fn check_can_commit(client: &mut Client, group: &str) -> Result<(), Failure> {
    if let Some(members) = active_members(client, group).await? {
        return Err(non_empty_group(group, &members).into());
    }
    if Box::pin(describe_queue(client, group)).await.is_ok() {
        let why = format!(
            "group {} is a queue; use `ottla queue reset`",
            value::shown(group)
        );
        return Err(Failure::Rejected(why));
    }
    Ok(())
}

/// Commits the new offsets except in a dry run, and prints the offsets before and after.
pub(super) async fn apply_or_show(
    client: &mut Client,
    format: Format,
    group: &str,
    consent: Consent,
    target: Option<Target>,
    (before, after): (&BTreeMap<Partition, i64>, &BTreeMap<Partition, i64>),
) -> Result<(), Failure> {
    let in_the_way = active_members(client, group).await?;
    let applied = !consent.dry_run;
    if applied && let Some(members) = &in_the_way {
        return Err(non_empty_group(group, members).into());
    }
    let assess =
        async |client: &mut Client| impact::of_seek(client, group, target, before, after).await;
    consent.review(client, assess).await?;
    if applied {
        commit(client, group, after).await?;
    }

    if format == Format::Json {
        let offset = |(partition, after): (&Partition, &i64)| json!({"topic": partition.0, "partition": partition.1, "before": before.get(partition), "after": after});
        let offsets: Vec<_> = after.iter().map(offset).collect();
        return print_json(&json!({"group": group, "applied": applied, "offsets": offsets}));
    }

    let row = |(partition, after): (&Partition, &i64)| {
        let before = before
            .get(partition)
            .map_or_else(|| "-".to_owned(), ToString::to_string);
        [
            partition.0.clone(),
            partition.1.to_string(),
            before,
            after.to_string(),
        ]
    };
    print_table(
        ["TOPIC", "PARTITION", "BEFORE", "AFTER"],
        &after.iter().map(row).collect::<Vec<_>>(),
    )?;
    match in_the_way {
        _ if applied => Ok(()),
        None => print_text("Nothing was changed; pass --apply to commit these offsets.\n"),
        Some(members) => print_text(&format!(
            "Nothing was changed; to commit these offsets for the group, stop {members} and pass \
             --apply.\n"
        )),
    }
}
