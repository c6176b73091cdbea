//! An in-progress change to a partition's replica set.

use ottla_base::ids::{RaftIndex, ReplicaId};

use super::record;
use crate::state_codec::{Reader, StateError, Writer};

/// The membership changes that a partition's Raft group has yet to complete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingReassignment {
    /// The target replicas that are not voters yet.
    pub adding: Vec<ReplicaId>,
    /// The replicas that are being removed and may still vote.
    pub removing: Vec<ReplicaId>,
    /// Voters that have lost their disks. They count toward the quorum size until their
    /// replacements have caught up.
    pub lost_voters: Vec<ReplicaId>,
    /// The ordered replica list from before the current reassignment, which is restored on
    /// cancellation. `None` if a replica is only being rebuilt or the reassignment was canceled.
    pub original_replicas: Option<Vec<ReplicaId>>,
    /// The index of the entry that last changed the target replicas. The leader includes this index
    /// when it reports completion, so that a stale report cannot complete a later reassignment to
    /// the same replicas.
    pub since: RaftIndex,
}

impl PendingReassignment {
    pub(super) fn is_complete(&self) -> bool {
        self.adding.is_empty() && self.removing.is_empty()
    }

    pub(super) fn write(&self, out: &mut Writer) {
        record::write_replicas(out, &self.adding);
        record::write_replicas(out, &self.removing);
        record::write_replicas(out, self.original_replicas.as_deref().unwrap_or_default());
        out.u64(self.since.0);
        record::write_replicas(out, &self.lost_voters);
    }

    pub(super) fn read(from: &mut Reader<'_>, version: u8) -> Result<Self, StateError> {
        let replicas = |from: &mut Reader<'_>| -> Result<Vec<ReplicaId>, StateError> {
            let count = from.count(record::REPLICA_BYTES, "replicas in a reassignment")?;
            (0..count).map(|_| record::read_replica(from)).collect()
        };
        let (adding, removing) = (replicas(from)?, replicas(from)?);
        if version < 3 {
            return Ok(Self {
                adding,
                removing,
                ..Self::default()
            });
        }

        let before = Some(replicas(from)?).filter(|before| !before.is_empty());
        let since = RaftIndex(from.u64("entry")?);
        let gone = if version < 4 {
            Vec::new()
        } else {
            replicas(from)?
        };
        Ok(Self {
            adding,
            removing,
            lost_voters: gone,
            original_replicas: before,
            since,
        })
    }
}
