//! Implements `ottla cluster unsafe-recover`, which restores the controller from one surviving
//! broker after a majority of the controller voters are permanently lost. The broker must be
//! stopped.
//!
//! The broker's controller replica gets a new incarnation and becomes the only voter, and its
//! entire log is treated as committed. A lost broker that returns with its old data directory is
//! rejected. With an empty directory, it joins as a new broker. Partitions are recovered later,
//! once the brokers are running (`broker/partitions/unclean_recovery`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, LogId, PartitionId, RaftIndex, ReplicaId};
use ottla_log::disk::Disk;
use ottla_log::entry::RaftEntryKind;
use ottla_log::journal::{GroupState, Journal, JournalError};
use ottla_log::repair::{ExaminedLog, examine};
use ottla_log::{Log, LogConfig, LogError, PreviousShutdown};
use ottla_raft::unclean_recovery::{logged_voters, recover_as_only_voter, stored_voters};
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use ottla_state::metadata::loss_preview::LossOutcome;
use ottla_state::metadata::{ClusterMetadata, record};

use crate::identity::{Identity, IdentityError, InspectedDataDir};
use crate::repair::replay_controller_log;
use crate::{identity, wal};

/// A topic name and partition number.
pub type NamedPartition = (String, i32);

/// The planned or completed effects of an unsafe recovery.
#[derive(Debug)]
pub struct RecoveryPlan {
    /// The broker that owns the data directory.
    pub me: BrokerId,
    /// The cluster's id.
    pub cluster_id: String,
    /// The last entry in this broker's controller log. Another survivor may have a longer log.
    pub last: Option<LogId>,
    /// The brokers that are declared lost.
    pub lost: Vec<BrokerId>,
    /// The other surviving brokers.
    pub left: Vec<BrokerId>,
    /// The number of partitions that keep their quorum.
    pub whole: usize,
    /// The partitions that need unclean recovery, each with the brokers that have a surviving
    /// replica.
    pub recovered: Vec<(NamedPartition, Vec<BrokerId>)>,
    /// Partitions without a surviving replica.
    pub gone: Vec<NamedPartition>,
    /// The outcome of each partition in `recovered` and `gone`.
    pub outcomes: BTreeMap<NamedPartition, LossOutcome>,
}

/// An error that prevents an unsafe recovery.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The journal cannot be used.
    #[error("open the journal: {0}")]
    Journal(#[from] JournalError),
    /// The controller log cannot be used.
    #[error("the controller log: {0}")]
    Log(#[from] LogError),
    /// The disk failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// The recovery was rejected for the given reason.
    #[error("{0}")]
    Refused(String),
}

pub(crate) fn refuse<T>(why: impl Into<String>) -> Result<T, RecoverError> {
    Err(RecoverError::Refused(why.into()))
}

/// Plans a recovery without the `lost` brokers, and carries it out if `apply` is set. Blocks on
/// disk I/O.
///
/// # Errors
/// Fails if a broker is running on the directory, the directory is corrupt, no recovery is needed,
/// or a disk operation fails.
pub fn unsafe_recover(
    disk: &Arc<dyn Disk>,
    lost: &[BrokerId],
    apply: bool,
) -> Result<RecoveryPlan, RecoverError> {
    recover_without(disk, (lost, &[]), apply)
}

/// Locks a data directory, and returns the lock and the directory's identity.
pub(crate) fn usable_identity(
    disk: &Arc<dyn Disk>,
) -> Result<(InspectedDataDir, Identity), RecoverError> {
    let inspected = identity::inspect(disk)?;
    if let Some(problem) = inspected.problems.first() {
        return refuse(problem.clone());
    }
    match identity::stored(disk)? {
        Some(identity) => Ok((inspected, identity)),
        None => refuse("the data directory is empty"),
    }
}

/// Like [`unsafe_recover`], but the controller also does without the votes of the `reverted` brokers,
/// which keep their directories.
///
/// # Errors
/// Fails like [`unsafe_recover`].
pub fn recover_without(
    disk: &Arc<dyn Disk>,
    (lost, reverted): (&[BrokerId], &[BrokerId]),
    apply: bool,
) -> Result<RecoveryPlan, RecoverError> {
    let (_lock, identity) = usable_identity(disk)?;
    if identity::uses_wal(disk)? {
        wal::replay(disk, &*Journal::open(Arc::clone(disk))?, Flaws::NONE)?;
    }

    let journal = Journal::inspect(disk.as_ref())?;
    let unknown = GroupState::default();
    let group = journal.get(&PartitionId::CONTROLLER).unwrap_or(&unknown);
    let stored = read_controller(disk.as_ref(), group)?;
    if let Some(damage) = &stored.hole {
        return refuse(format!(
            "{damage}: the unreadable entries may have created a topic; use another surviving broker, \
             or restore the data directory from a backup"
        ));
    }
    if stored.voters.is_empty() {
        return refuse("the controller log in this directory does not list any voters");
    }

    let plan = plan(&stored, &identity, (lost, reverted))?;
    if apply {
        recover(disk, &identity, &stored.metadata, &plan)?;
    }
    Ok(plan)
}

/// The contents of a closed controller log, including its uncommitted entries.
pub(crate) struct StoredController {
    pub(crate) metadata: ClusterMetadata,
    pub(crate) last: Option<LogId>,
    pub(crate) voters: Vec<BTreeSet<ReplicaId>>,
    /// The first unreadable range after the checkpoint. The other fields are empty if there is one.
    hole: Option<String>,
}

/// Reads a closed controller log. Blocks on disk I/O.
pub(crate) fn read_controller(
    disk: &dyn Disk,
    group: &GroupState,
) -> Result<StoredController, RecoverError> {
    let examined = examine(disk, group, PartitionId::CONTROLLER)?;
    if let Some(hole) = examined.first_hole_after_checkpoint() {
        return Ok(StoredController {
            metadata: ClusterMetadata::default(),
            last: None,
            voters: Vec::new(),
            hole: Some(hole.damage.to_string()),
        });
    }
    Ok(StoredController {
        metadata: replay_controller_log(&examined, group)
            .map_err(|error| RecoverError::Refused(error.to_string()))?,
        last: examined.last(),
        voters: voters(&examined, group)?,
        hole: None,
    })
}

/// Returns the controller voters according to this log. There are two sets during a joint-consensus
/// change.
fn voters(
    examined: &ExaminedLog,
    group: &GroupState,
) -> Result<Vec<BTreeSet<ReplicaId>>, RecoverError> {
    let checkpoint = group.checkpoint();
    let mut newest = checkpoint
        .map(|checkpoint| stored_voters(&checkpoint.membership))
        .transpose()?;
    let from = checkpoint.map_or(RaftIndex(0), |checkpoint| checkpoint.id.index.next());
    let mut read = Ok(());
    examined.raft_entries(from, |_, kind, body| {
        if kind == RaftEntryKind::Membership {
            match logged_voters(&body) {
                Ok(voters) => newest = Some(voters),
                Err(error) => read = Err(error),
            }
        }
    })?;
    read?;
    Ok(newest.unwrap_or_default())
}

fn plan(
    stored: &StoredController,
    identity: &Identity,
    (lost, reverted): (&[BrokerId], &[BrokerId]),
) -> Result<RecoveryPlan, RecoverError> {
    let (controller, last, voters) = (&stored.metadata, stored.last, &stored.voters);
    let me = BrokerId(identity.broker_id);
    let known: BTreeSet<BrokerId> = controller.brokers().map(|(id, _)| id).collect();
    if known.is_empty() {
        return refuse("this directory has no registered brokers: its controller log is empty");
    }
    let lost: BTreeSet<BrokerId> = lost.iter().copied().collect();
    if lost.contains(&me) {
        return refuse(format!(
            "broker {me} owns this data directory, so it cannot be declared lost"
        ));
    }
    if let Some(unknown_broker) = lost.iter().chain(reverted).find(|it| !known.contains(it)) {
        let names: Vec<String> = known.iter().map(ToString::to_string).collect();
        return refuse(format!(
            "there is no broker {unknown_broker}; the cluster has {}",
            names.join(", ")
        ));
    }
    if lost.is_empty() && reverted.is_empty() {
        return refuse("no lost brokers were specified (--lost)");
    }

    let left: Vec<BrokerId> = known
        .difference(&lost)
        .copied()
        .filter(|broker| *broker != me)
        .collect();
    // A voter survives only if its broker still has the same replica. A replacement replica starts
    // empty and does not vote.
    let is_whole = |replica: &&ReplicaId| {
        let now = controller
            .broker(replica.broker)
            .and_then(|broker| broker.controller);
        // Ignore a replica that an earlier, interrupted recovery wrote to the log.
        let is_mine =
            replica.broker != me || replica.incarnation.0 == identity.controller_incarnation;
        !lost.contains(&replica.broker)
            && !reverted.contains(&replica.broker)
            && is_mine
            && now.is_none_or(|now| now == **replica)
    };
    if voters
        .iter()
        .all(|set| 2 * set.iter().filter(is_whole).count() > set.len())
    {
        let names: BTreeSet<String> = voters
            .iter()
            .flatten()
            .map(|replica| replica.broker.to_string())
            .collect();
        return refuse(format!(
            "a majority of the controller voters ({}) survive: start them with their data, and \
             the cluster will recover automatically",
            names.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }

    let lost: Vec<BrokerId> = lost.into_iter().collect();
    let (mut recovered, mut gone, mut outcomes) = (Vec::new(), Vec::new(), BTreeMap::new());
    for loss in controller.preview_loss(&lost) {
        let named = (loss.topic, loss.id.partition.0);
        outcomes.extend(loss.outcome.map(|outcome| (named.clone(), outcome)));
        match loss.outcome {
            Some(LossOutcome::Lost) => gone.push(named),
            Some(_) => recovered.push((named, loss.survivors)),
            None => {}
        }
    }
    let whole = controller.partition_count() - outcomes.len();
    let cluster_id = identity.cluster_id.clone();
    Ok(RecoveryPlan {
        me,
        cluster_id,
        last,
        lost,
        left,
        whole,
        recovered,
        gone,
        outcomes,
    })
}

fn recover(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    controller: &ClusterMetadata,
    plan: &RecoveryPlan,
) -> Result<(), RecoverError> {
    let journal = Journal::open(Arc::clone(disk))?;
    let config = LogConfig {
        segment_bytes: crate::partitions::open::CONTROLLER_SEGMENT_BYTES,
        ..LogConfig::default()
    };
    let how = PreviousShutdown { clean: false };
    let (log, recovered) = Log::open(
        Arc::clone(disk),
        Arc::clone(&journal),
        PartitionId::CONTROLLER,
        config,
        how,
    )?;
    if recovered.forgotten || !log.damage().is_empty() {
        return refuse(
            "the controller log in this directory is corrupt: use another surviving broker",
        );
    }

    let next = controller
        .next_incarnation()
        .max(BOOTSTRAP_INCARNATION.next())
        .0;
    let incarnation = Incarnation(next.max(identity.controller_incarnation + 1));
    let me = ReplicaId {
        broker: plan.me,
        incarnation,
    };
    let records = record::encode_entry(&controller.decide_lost(&plan.lost, me));
    recover_as_only_voter(&log, &journal, me, vec![records])?;
    // Replace the identity last. If this fails, the identity does not match the only voter, so the
    // next attempt repeats the whole recovery.
    identity::replace(
        disk,
        &Identity {
            controller_incarnation: incarnation.0,
            ..identity.clone()
        },
    )?;
    Ok(())
}
