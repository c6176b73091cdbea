//! Implements `ottla repair`, which checks a data directory offline and removes unreadable ranges
//! from its logs.
//!
//! At startup, a group's state is restored by replaying all entries after its last checkpoint. If a
//! repair removes some of those entries, their effects are missing from the state. For a topic
//! partition, that loses the sequence numbers of a few producers. For the controller, it could lose
//! a topic, whose files the next start would then delete. The controller log is therefore never
//! repaired after its last checkpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{LogId, PartitionId, PartitionIndex, RaftIndex, TopicId};
use ottla_log::disk::Disk;
use ottla_log::entry::RaftEntryKind;
use ottla_log::journal::{GroupState, JOURNAL, Journal, JournalError};
use ottla_log::repair::{ExaminedLog, examine};
use ottla_log::{Hole, LogError, TOPICS};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::{CommittedEntry, Payload, StateMachine};

use crate::identity::{IdentityError, inspect, replace_run_record, uses_wal};
use crate::wal;

/// The options of a repair: which logs to check, and whether to modify them.
#[derive(Clone, Debug, Default)]
pub struct RepairOptions {
    /// The name or id of the topic to check. `None` checks all topics and the controller.
    pub topic: Option<String>,
    /// The partition to check. `None` checks all partitions of the topic.
    pub partition: Option<i32>,
    /// Whether to apply repairs, instead of only reporting problems.
    pub apply: bool,
}

/// The problems found in a data directory and the repairs applied.
#[derive(Debug, Default)]
pub struct RepairReport {
    /// The problems that cannot be repaired automatically, each with advice for the operator.
    pub problems: Vec<String>,
    /// The repairs applied to files other than the partition logs.
    pub done: Vec<String>,
    /// The logs that contain corrupt ranges.
    pub damaged: Vec<CorruptLog>,
    /// The number of logs read.
    pub logs: usize,
    /// The number of bytes read.
    pub bytes: u64,
    /// Whether repairable corruption was found but left in place because `apply` was not set.
    pub untouched: bool,
}

/// A log that contains corrupt ranges.
#[derive(Debug)]
pub struct CorruptLog {
    /// The partition that the log belongs to.
    pub id: PartitionId,
    /// The topic name, if it is found in the controller log.
    pub topic: Option<String>,
    /// The unreadable ranges. A range that was removed comes with the path of the file that
    /// preserves its bytes.
    pub holes: Vec<(Hole, Option<String>)>,
    /// Whether the corrupt ranges were removed.
    pub repaired: bool,
}

/// An error that prevents a data directory from being checked.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The journal is unreadable, so there is no record of which entries are durable.
    #[error("{what}: restore it from a backup; the logs cannot be checked without its votes, checkpoints and flushed marks", what = describe_journal_error(.0))]
    Journal(JournalError),
    /// There is no such topic or partition.
    #[error("there is no {0}")]
    NotFound(String),
    /// The disk failed.
    #[error("{doing}: {source}")]
    Log {
        /// The operation that failed.
        doing: String,
        /// The underlying log error.
        source: LogError,
    },
}

fn describe_journal_error(error: &JournalError) -> String {
    match error {
        JournalError::Missing => format!("{JOURNAL} is missing"),
        JournalError::Damaged { position } => {
            format!("{JOURNAL} is corrupt at byte {position}, and valid data follows")
        }
        JournalError::Exists
        | JournalError::Version { .. }
        | JournalError::Newer { .. }
        | JournalError::Io(_) => error.to_string(),
    }
}

/// Checks a data directory, and repairs it if `wanted.apply` is set. Blocks on disk I/O.
///
/// # Errors
/// Fails if a broker is running on the directory, the journal is unreadable, or a disk operation
/// fails.
pub fn repair(disk: &Arc<dyn Disk>, wanted: &RepairOptions) -> Result<RepairReport, RepairError> {
    let inspected = inspect(disk)?;
    let mut report = RepairReport {
        problems: inspected.problems,
        ..RepairReport::default()
    };
    if inspected.life_is_damaged && wanted.apply {
        let aside = replace_run_record(disk)?;
        report.done.push(format!(
            "life.toml is corrupt and was saved as {aside}; the next start will run crash recovery"
        ));
    } else if inspected.life_is_damaged {
        report
            .problems
            .push("life.toml is corrupt; run with --apply to replace it".to_owned());
    }

    // Do not apply repairs without a readable identity, because entries that appear to be missing
    // may still be in the WAL.
    let has_wal = uses_wal(disk);
    let wanted = &RepairOptions {
        apply: wanted.apply && has_wal.is_ok(),
        ..wanted.clone()
    };
    let mut forgets_silently = false;
    if has_wal.unwrap_or(false) {
        let journal = Journal::open(Arc::clone(disk)).map_err(RepairError::Journal)?;
        forgets_silently = journal.witness().is_none() && wal::check_files(disk).is_err();
        let replayed = match wanted.apply {
            true => wal::replay_accepting_loss(disk, &journal)?,
            false => wal::replay(disk, &journal, Flaws::NONE)?,
        };
        report.done.extend(
            replayed
                .damage
                .iter()
                .map(|damage| format!("replayed the write-ahead log, but {damage}")),
        );
    }

    let groups = Journal::inspect(disk.as_ref()).map_err(RepairError::Journal)?;
    let unknown = GroupState::default();
    let state = |id: PartitionId| groups.get(&id).unwrap_or(&unknown);
    let examined = |id: PartitionId| {
        examine(disk.as_ref(), state(id), id)
            .map_err(|source| failed(&format!("read the log of {id}"), source))
    };
    let controller = examined(PartitionId::CONTROLLER)?;
    let topics = replay_controller_log(&controller, state(PartitionId::CONTROLLER))?;
    if forgets_silently && topics.brokers().nth(1).is_some() {
        report.problems.push(
            "below cluster version 17, this broker would vote as if it had lost nothing: start it \
             only while all other brokers are running, and keep them running until it has caught up"
                .to_owned(),
        );
    }
    let chosen = select_partitions(disk, &topics, wanted)?;

    // Corrupt ranges of a replicated log may still be recoverable from other replicas, so discard
    // them only if the operator names the topic.
    let by_others = |id: PartitionId| match id {
        PartitionId::CONTROLLER => topics.brokers().nth(1).is_some(),
        _ => topics
            .replicas(id)
            .is_some_and(|replicas| replicas.len() > 1),
    };
    let by_others = |id: PartitionId| wanted.topic.is_none() && by_others(id);
    if wanted.topic.is_none() {
        let (id, is_replicated) = (PartitionId::CONTROLLER, by_others(PartitionId::CONTROLLER));
        check_and_repair_log(
            disk,
            &mut report,
            (id, None),
            controller,
            (wanted.apply, is_replicated),
        )?;
    }
    for (id, name) in chosen {
        check_and_repair_log(
            disk,
            &mut report,
            (id, name),
            examined(id)?,
            (wanted.apply, by_others(id)),
        )?;
    }
    Ok(report)
}

fn failed(doing: &str, source: LogError) -> RepairError {
    RepairError::Log {
        doing: doing.to_owned(),
        source,
    }
}

/// Adds an examined log to the report. If `apply` is set, also removes its corrupt ranges, unless
/// that is unsafe or other replicas can repair them.
fn check_and_repair_log(
    disk: &Arc<dyn Disk>,
    report: &mut RepairReport,
    (id, topic): (PartitionId, Option<String>),
    examined: ExaminedLog,
    (apply, by_others): (bool, bool),
) -> Result<(), RepairError> {
    report.logs += 1;
    report.bytes += examined.read_bytes();
    if examined.holes.is_empty() {
        return Ok(());
    }

    let refused = match by_others {
        true => Some(format!(
            "the log of {id} has other replicas: start the broker to repair it from them; if none \
             of them has the data, name the topic with --topic"
        )),
        false => unsafe_repair_reason(id, &examined)?,
    };
    let repaired = apply && refused.is_none();
    report.untouched |= refused.is_none() && !apply;
    report.problems.extend(refused);

    let kept = match repaired {
        true => examined
            .apply(disk.as_ref())
            .map_err(|source| failed(&format!("repair the log of {id}"), source))?,
        false => vec![None; examined.holes.len()],
    };
    let holes = examined.holes.into_iter().zip(kept).collect();
    report.damaged.push(CorruptLog {
        id,
        topic,
        holes,
        repaired,
    });
    Ok(())
}

/// Returns the reason if it is unsafe to repair a log.
fn unsafe_repair_reason(
    id: PartitionId,
    examined: &ExaminedLog,
) -> Result<Option<String>, RepairError> {
    if id == PartitionId::CONTROLLER {
        return Ok(examined.first_hole_after_checkpoint().map(|hole| {
            format!(
                "{}: the controller log is corrupt after its last checkpoint, and the lost \
                 entries may have created a topic: restore the data directory from a backup",
                hole.damage
            )
        }));
    }
    let known = examined
        .has_membership()
        .map_err(|source| failed(&format!("read the log of {id}"), source))?;
    Ok((!known).then(|| {
        format!(
            "the log of {id} has lost its membership entry: restore its directory from a backup"
        )
    }))
}

/// Rebuilds the controller state from the last checkpoint and the readable log entries after it.
pub(super) fn replay_controller_log(
    examined: &ExaminedLog,
    group: &GroupState,
) -> Result<ClusterMetadata, RepairError> {
    let (mut controller, from) = match group.checkpoint() {
        Some(checkpoint) => match ClusterMetadata::restore(&checkpoint.machine) {
            Ok(controller) => (controller, checkpoint.id.index.next()),
            Err(_) => return Ok(ClusterMetadata::default()),
        },
        None => (ClusterMetadata::default(), RaftIndex(0)),
    };
    let apply = |id: LogId, kind, body: bytes::Bytes| {
        if kind == RaftEntryKind::Command {
            // An entry that cannot be decoded is skipped.
            drop(controller.apply(CommittedEntry {
                id,
                payload: Payload::Command(&body),
            }));
        }
    };
    let read = examined.raft_entries(from, apply);
    read.map_err(|source| failed("read the controller's log", source))?;
    Ok(controller)
}

/// Returns the partitions selected by `wanted` that have files in the data directory, with their
/// topic names.
fn select_partitions(
    disk: &Arc<dyn Disk>,
    controller: &ClusterMetadata,
    wanted: &RepairOptions,
) -> Result<BTreeMap<PartitionId, Option<String>>, RepairError> {
    let mut chosen = BTreeMap::new();
    for topic in list_subdirectories(disk, TOPICS)? {
        let Some(id) = TopicId::parse(&topic).filter(|id| *id != TopicId::CONTROLLER) else {
            continue;
        };
        let name = controller.topic_by_id(id).map(|topic| topic.name.clone());
        if wanted
            .topic
            .as_ref()
            .is_some_and(|wanted| Some(wanted) != name.as_ref() && *wanted != topic)
        {
            continue;
        }
        for partition in list_subdirectories(disk, &format!("{TOPICS}/{topic}"))? {
            let Some(partition) = partition
                .parse()
                .ok()
                .filter(|number| wanted.partition.is_none_or(|it| it == *number))
            else {
                continue;
            };
            chosen.insert(
                PartitionId {
                    topic: id,
                    partition: PartitionIndex(partition),
                },
                name.clone(),
            );
        }
    }
    match &wanted.topic {
        Some(topic) if chosen.is_empty() => {
            let partition = wanted
                .partition
                .map(|number| format!(" with a partition {number}"))
                .unwrap_or_default();
            Err(RepairError::NotFound(format!(
                "topic {topic}{partition} in this data directory"
            )))
        }
        _ => Ok(chosen),
    }
}

fn list_subdirectories(disk: &Arc<dyn Disk>, dir: &str) -> Result<Vec<String>, RepairError> {
    match disk.list(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed(&format!("list {dir}"), error.into())),
        Ok(entries) => Ok(entries
            .into_iter()
            .filter(|entry| entry.is_dir)
            .map(|entry| entry.name)
            .collect()),
    }
}
