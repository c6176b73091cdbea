//! Implements `ottla cluster accept-loss --data-dir`, which gives up the history of a stopped broker
//! after the others have continued from an older state.
//!
//! The two histories can have different entries with the same term and index, so no replicated log of
//! this broker may be reused. They are set aside. Single replicas have no other history, and are kept.

use std::io;
use std::sync::Arc;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, PartitionId, RaftIndex};
use ottla_log::disk::Disk;
use ottla_log::journal::{Journal, JournalCallback};
use ottla_log::set_aside;
use ottla_log::witness::Witness;

use super::exchange::NO_INCARNATION;
use crate::unsafe_recover::{RecoverError, read_controller, refuse, usable_identity};
use crate::{identity, wal};

/// What giving up a directory's history does.
#[derive(Clone, Copy, Debug)]
pub struct DiscardedHistory {
    /// The broker that owns the directory.
    pub broker: BrokerId,
    /// The number of replicas that are set aside and rebuilt.
    pub rebuilt: usize,
    /// The number of single replicas, which are kept.
    pub kept: usize,
}

/// Plans to give up a directory's history, and does so if `apply` is set. Blocks on disk I/O.
///
/// # Errors
/// Fails if a broker is running on the directory, if it has no peers, or on a disk error.
pub fn discard_history(
    disk: &Arc<dyn Disk>,
    apply: bool,
) -> Result<DiscardedHistory, RecoverError> {
    let (_lock, identity) = usable_identity(disk)?;
    let journal = Journal::open(Arc::clone(disk))?;
    if identity::uses_wal(disk)? {
        wal::replay(disk, &journal, Flaws::NONE)?;
    }
    let (broker, group) = (
        BrokerId(identity.broker_id),
        journal.group(PartitionId::CONTROLLER),
    );
    let metadata = read_controller(disk.as_ref(), &group)?.metadata;
    let Some(witness) = journal.witness().filter(|_| metadata.broker_count() > 1) else {
        return refuse(
            "this directory has no history to give up: it belongs to a single broker or to a cluster \
             below version 17, or the command has already been applied",
        );
    };

    let is_shared = |id: &PartitionId| metadata.iter_holders(*id).any(|it| it != broker);
    let mut groups = journal.groups();
    groups.retain(|id| metadata.replicas(*id).is_some());
    let (shared, single): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_shared);
    let plan = DiscardedHistory {
        broker,
        rebuilt: shared.len(),
        kept: single.len(),
    };
    if !apply {
        return Ok(plan);
    }

    // The verdict comes first, so that no emptied replica votes. The peers' counts go last, so that
    // the broker keeps waiting after an interruption.
    let mut witness: Witness = Arc::unwrap_or_clone(witness);
    witness.note_lost_entry();
    durably(|done| journal.put_witness(witness.clone(), done))?;
    identity::set_controller_incarnation(disk, NO_INCARNATION)?;
    let name = Incarnation(identity.controller_incarnation);
    for id in shared.into_iter().chain([PartitionId::CONTROLLER]) {
        set_aside::empty_log(disk.as_ref(), id, name, RaftIndex(0))?;
        journal.remove_group(id, Box::new(drop));
    }
    durably(|done| journal.sync_all(done))?;

    drop(journal);
    witness.forget_peers();
    let journal = Journal::open(Arc::clone(disk))?;
    durably(|done| journal.put_witness(witness, done))?;
    Ok(plan)
}

fn durably(write: impl FnOnce(JournalCallback)) -> io::Result<()> {
    let (tell, done) = std::sync::mpsc::channel();
    write(Box::new(move |outcome| drop(tell.send(outcome))));
    done.recv().map_err(io::Error::other)?
}
