//! Implements `ottla cluster accept-loss --data-dir`, which gives up the history of a stopped broker
//! after the others have continued from an older state.
//!
//! The two histories can have different entries with the same term and index, so no replicated log of
//! this broker may be reused. They are set aside. Single replicas have no other history, and are kept.
//! Only the surviving metadata says which those are, so the command leaves the partitions to the next start.

use std::io;
use std::sync::Arc;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, PartitionId, RaftIndex};
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::Journal;
use ottla_log::set_aside;
use ottla_log::witness::Witness;

use super::exchange::NO_INCARNATION;
use crate::error::BrokerError;
use crate::identity::IdentityError;
use crate::identity::file_names::FORKED;
use crate::partitions::Partitions;
use crate::tasks::durably;
use crate::unsafe_recover::{RecoverError, read_controller, refuse, usable_identity};
use crate::{identity, wal};

/// What giving up a directory's history does.
#[derive(Clone, Copy, Debug)]
pub struct DiscardedHistory {
    /// The broker that owns the directory.
    pub broker: BrokerId,
    /// The number of replicas in the directory.
    pub replicas: usize,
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

    let groups = journal.groups().into_iter();
    let replicas = groups.filter(|id| metadata.replicas(*id).is_some()).count();
    let plan = DiscardedHistory { broker, replicas };
    if !apply {
        return Ok(plan);
    }

    // The verdict comes first, so that no emptied replica votes. The peers' counts go last, so that
    // the broker keeps waiting after an interruption.
    let mut witness: Witness = Arc::unwrap_or_clone(witness);
    witness.note_lost_entry();
    durably(|done| journal.put_witness(witness.clone(), done))?;
    identity::write_bytes(disk, FORKED, &[])?;
    identity::set_controller_incarnation(disk, NO_INCARNATION)?;
    let name = Incarnation(identity.controller_incarnation);
    set_logs_aside(disk.as_ref(), &journal, [PartitionId::CONTROLLER], name)?;
    durably(|done| journal.sync_all(done))?;

    drop(journal);
    witness.forget_peers();
    let journal = Journal::open(Arc::clone(disk))?;
    durably(|done| journal.put_witness(witness, done))?;
    Ok(plan)
}

fn set_logs_aside(
    disk: &dyn Disk,
    journal: &Arc<Journal>,
    ids: impl IntoIterator<Item = PartitionId>,
    name: Incarnation,
) -> io::Result<()> {
    for id in ids {
        set_aside::empty_log(disk, id, name, RaftIndex(0))?;
        journal.remove_group(id, Box::new(drop));
    }
    Ok(())
}

impl Partitions {
    /// Sets the replicas of a discarded history aside, if there is one. No partition may be open.
    pub(crate) async fn finish_discarding_history(&self) -> Result<(), BrokerError> {
        let failed = |source| {
            let doing = "set aside the replicas of a discarded history";
            BrokerError::from(IdentityError::Io { doing, source })
        };
        let disk = Arc::clone(&self.disk);
        let is_marked = move || {
            disk.list("")
                .map(|all| all.iter().any(|it| it.name == FORKED))
        };
        if !on_disk(&self.disk, Lane::Read, is_marked)
            .await?
            .map_err(failed)?
        {
            return Ok(());
        }

        let mut ids = self.journal.groups();
        let me = self.controller.group().me();
        self.controller.read(|metadata| {
            let is_single = |id| metadata.holders(id) == [me.broker];
            ids.retain(|id| *id != PartitionId::CONTROLLER && !is_single(*id));
        });
        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let empty = move || set_logs_aside(disk.as_ref(), &journal, ids, me.incarnation);
        (on_disk(&self.disk, Lane::Background, empty).await?).map_err(failed)?;
        let (done, synced) = tokio::sync::oneshot::channel();
        (self.journal).sync_all(Box::new(move |outcome| drop(done.send(outcome))));
        (synced.await.map_err(io::Error::other).flatten()).map_err(failed)?;

        let disk = Arc::clone(&self.disk);
        let unmark = move || disk.remove_file(FORKED).and_then(|()| disk.sync_dir(""));
        (on_disk(&self.disk, Lane::Background, unmark).await?).map_err(failed)
    }
}
