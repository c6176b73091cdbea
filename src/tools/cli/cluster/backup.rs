//! `ottla cluster backup`.

use ottla_admin_client::backups::{BackupCatalog, keep_deleted_text};
use ottla_admin_client::storage_operation::{ALL_SCOPES, StorageOperation};
use ottla_admin_client::storage_status::restorable_text;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::times::format_time;
use ottla_notation::units::now_ms;
use ottla_notation::value;
use serde_json::json;

use super::operation_output::{
    check_problems, print_progress, print_results, uncovered_line, uncovered_topic,
};

/// Back up the cluster to the object store now, or list the backups.
///
/// Waits until the records, group offsets and metadata that were acknowledged before the command
/// started can be restored. Names the topics whose records no backup covers.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster backup\n  ottla cluster backup --topic orders\n  \
                  ottla cluster backup --list\n\nExit codes: 0 success, 1 rejected, the backup is \
                  incomplete, or it does not cover --topic, 2 invalid arguments, 3 no broker \
                  responded, 4 the topic does not exist."
)]
pub struct Args {
    /// Back up only this topic's records and the metadata.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    topic: Option<String>,
    /// List the restore points and the deleted topics that can be restored.
    #[arg(long, conflicts_with = "topic")]
    list: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    if args.list {
        let catalog = BackupCatalog::fetch(&mut client).await?;
        return match args.format {
            Format::Table => print_catalog(&catalog),
            Format::Json => print_json(&catalog.json()),
        };
    }

    let (topic, started_ms) = (args.topic.as_deref(), now_ms());
    let report = StorageOperation::BackUp
        .run(&mut client, topic, ALL_SCOPES, print_progress)
        .await?;
    let outcome = match topic {
        Some(topic) if !report.uncovered.is_empty() => Err(uncovered_topic(topic)),
        _ => check_problems("the backup is incomplete", &report.problems()),
    };

    let restorable_ms = outcome.is_ok().then_some(started_ms);
    // The restore point is the time by which all of the backup was written.
    let point_ms = outcome.is_ok().then_some(report.finished_ms);
    let printed = if args.format == Format::Json {
        let mut json = report.json();
        json["restorable_ms"] = json!(restorable_ms);
        json["restore_point_ms"] = json!(point_ms);
        print_json(&json)
    } else if outcome.is_ok() {
        let subject = if topic.is_some() { "topic" } else { "cluster" };
        let summary = format!(
            "The {subject} is {}.\nRestore point: --backup '{}'\n",
            restorable_text(restorable_ms),
            format_time(point_ms.unwrap_or(started_ms))
        );
        print_results(&report, &(summary + &uncovered_line(&report)))
    } else {
        print_results(&report, &uncovered_line(&report))
    };
    outcome.and(printed)
}

fn print_catalog(catalog: &BackupCatalog) -> Result<(), Failure> {
    if catalog.times.is_empty() {
        print_text("The store has no backup.\n")?;
    } else {
        print_table(
            ["FIRST (UTC)", "LAST (UTC)", "METADATA BACKUPS"],
            &catalog.time_rows(),
        )?;
        let kept = keep_deleted_text(catalog.keep_deleted_ms);
        print_text(&format!("\nEarlier restore points are {kept}.\n"))?;
        if catalog.keep_deleted_ms > Some(0) {
            print_text(
                "`ottla cluster restore --backup TIME` accepts any time in that period since the \
                 first backup.\n",
            )?;
        } else if catalog.times.len() > 1 {
            print_text("Those listed above await deletion, and may be incomplete.\n")?;
        }
    }
    if catalog.deleted.is_empty() {
        return Ok(());
    }
    print_text("\nDeleted topics that can be restored:\n")?;
    print_table(
        [
            "TOPIC",
            "PARTITIONS",
            "DELETED (UTC)",
            "EXPIRES (UTC)",
            "COMMAND",
        ],
        &catalog.deleted_rows(),
    )
}
