//! `ottla repair`: finds and removes corrupt ranges in the data directory of a stopped broker.

use std::path::PathBuf;

use ottla_admin_client::impact::counted;
use ottla_broker::repair::{CorruptLog, RepairError, RepairOptions, RepairReport, repair};
use ottla_cli_common::connect::{Failure, Format, finish};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_log::Hole;
use ottla_notation::value;
use serde_json::json;

use crate::data_dir;

/// Find and remove corrupt data in a data directory.
///
/// Reads every byte of every log and reports each corrupt range with its file, bytes and offsets.
/// The records in those ranges are lost. With --apply, the corrupt bytes are saved to a file next
/// to the segment, and consumers skip the lost offsets. No other record changes, and lost offsets are
/// never reused. The broker must be stopped.
///
/// After a crash, the write-ahead log is replayed first, as in a start. Nothing else is changed
/// without --apply. If a file of that log is missing, --apply gives up its records, and their offsets
/// are reused unless other replicas have them.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla repair --data-dir /var/lib/ottla\n  ottla repair --config \
                  /etc/ottla/ottla.toml --apply\n  ottla repair --data-dir /var/lib/ottla --topic \
                  orders --partition 3 --apply\n\nExit codes: 0 all data is readable or was \
                  repaired; 1 some data is unreadable, or a broker is running; 2 invalid \
                  arguments; 4 no such topic or partition."
)]
pub struct Args {
    /// The configuration file to read broker.data_dir from.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory (broker.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Check only this topic, given by name or id.
    #[arg(long, value_parser = value::topic)]
    topic: Option<String>,
    /// Check only this partition of the topic.
    #[arg(long, requires = "topic", value_parser = value::number(0, i32::MAX))]
    partition: Option<i32>,
    /// Remove the corrupt ranges. Without this flag, only report what would be done.
    #[arg(long)]
    apply: bool,
    /// Change nothing, which is the default.
    #[arg(long = "dry-run", conflicts_with = "apply")]
    _dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs `ottla repair`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    let disk = match data_dir::open(args.config.as_deref(), args.data_dir.as_deref()) {
        Ok(disk) => disk,
        Err(exit) => return exit,
    };

    let wanted = RepairOptions {
        topic: args.topic.clone(),
        partition: args.partition,
        apply: args.apply,
    };
    match repair(&disk, &wanted) {
        Ok(report) => match print(&report, args.format) {
            Ok(()) => exit(&report),
            Err(failure) => finish(Err(failure)),
        },
        Err(error) => {
            notice!("ottla: {error}");
            if matches!(error, RepairError::NotFound(_)) {
                Exit::NotFound
            } else {
                Exit::Failed
            }
        }
    }
}

fn exit(report: &RepairReport) -> Exit {
    if report.problems.is_empty() && !report.untouched {
        Exit::Done
    } else {
        Exit::Failed
    }
}

fn print(report: &RepairReport, format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&as_json(report));
    }
    if !report.damaged.is_empty() {
        let rows: Vec<_> = report
            .damaged
            .iter()
            .flat_map(|log| log.holes.iter().map(move |hole| row(log, hole)))
            .collect();
        print_table(
            [
                "TOPIC",
                "PARTITION",
                "LOST OFFSETS",
                "ENTRIES",
                "FILE",
                "BYTES",
                "PROBLEM",
                "KEPT AS",
            ],
            &rows,
        )?;
    }
    report
        .done
        .iter()
        .try_for_each(|done| print_text(&format!("{done}\n")))?;
    report
        .problems
        .iter()
        .for_each(|problem| notice!("ottla: {problem}"));
    print_text(&summary(report))
}

fn row(log: &CorruptLog, (Hole { damage, .. }, kept): &(Hole, Option<String>)) -> [String; 8] {
    let offsets = match damage.offsets.end.0 - damage.offsets.start.0 {
        0 => "none".to_owned(),
        _ => format!("{}..{}", damage.offsets.start, damage.offsets.end),
    };
    [
        log.topic
            .clone()
            .unwrap_or_else(|| log.id.topic.to_string()),
        log.id.partition.to_string(),
        offsets,
        (damage.indexes.end.0 - damage.indexes.start.0).to_string(),
        damage.path.clone(),
        format!("{}..{}", damage.position.start, damage.position.end),
        damage.fault.to_string(),
        kept.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}

fn summary(report: &RepairReport) -> String {
    let (logs, bytes) = (report.logs, report.bytes);
    let ranges: usize = report.damaged.iter().map(|log| log.holes.len()).sum();
    let records: i64 = report
        .damaged
        .iter()
        .flat_map(|log| &log.holes)
        .map(|(hole, _)| hole.damage.offsets.end.0 - hole.damage.offsets.start.0)
        .sum();

    let found = match ranges {
        0 => "no corruption in the logs that could be read".to_owned(),
        _ => format!(
            "{} in {} cannot be read; {} lost",
            counted(ranges, "range"),
            counted(report.damaged.len(), "log"),
            counted(usize::try_from(records).unwrap_or(usize::MAX), "offset")
        ),
    };
    let next = match (
        report.untouched,
        report.damaged.iter().any(|log| log.repaired),
    ) {
        (true, _) => {
            "\nNothing was repaired. Use --apply to set the corrupt bytes aside so that consumers \
             skip the lost offsets."
        }
        (false, true) => "\nThe corrupt ranges were removed: the broker can be started.",
        (false, false) => "",
    };
    format!(
        "{} with {bytes} bytes read: {found}.{next}\n",
        counted(logs, "log")
    )
}

fn as_json(report: &RepairReport) -> serde_json::Value {
    let hole = |log: &CorruptLog, (Hole { damage, .. }, kept): &(Hole, Option<String>)| {
        json!({"topic": log.topic, "topic_id": log.id.topic.to_string(), "partition": log.id.partition.0,
               "file": damage.path, "first_byte": damage.position.start, "end_byte": damage.position.end,
               "first_offset": damage.offsets.start.0, "end_offset": damage.offsets.end.0,
               "entries": damage.indexes.end.0 - damage.indexes.start.0, "fault": damage.fault.to_string(),
               "repaired": log.repaired, "saved_as": kept})
    };
    let damage: Vec<_> = report
        .damaged
        .iter()
        .flat_map(|log| log.holes.iter().map(move |it| hole(log, it)))
        .collect();
    json!({"logs": report.logs, "bytes": report.bytes, "corrupt_ranges": damage, "problems": report.problems, "done": report.done})
}
