//! The replicas that wait for a data directory, and their encoding. Requires cluster version 17.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};

use super::record::{self, DirectoryId};
use crate::state_codec::{Reader, StateError, Writer};

/// A replica, and the directory that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingReplica {
    /// The replica.
    pub replica: ReplicaId,
    /// The id of the directory.
    pub directory: DirectoryId,
    pub(super) epoch: u64,
    /// A copy of the directory with a lower write count lacks something.
    pub(super) count: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MissingReplicas {
    /// The epoch of each registered directory, unless it is 0.
    pub(super) epochs: BTreeMap<BrokerId, u64>,
    /// Has no empty maps.
    pub(super) by_broker: BTreeMap<BrokerId, BTreeMap<PartitionId, MissingReplica>>,
}

impl MissingReplicas {
    /// Changes the missing replicas of each broker that has any.
    pub(super) fn update(
        &mut self,
        mut change: impl FnMut(BrokerId, &mut BTreeMap<PartitionId, MissingReplica>),
    ) {
        self.by_broker.retain(|broker, missing| {
            change(*broker, missing);
            !missing.is_empty()
        });
    }

    pub(super) fn write(&self, out: &mut Writer) {
        out.count(self.epochs.len());
        for (broker, epoch) in &self.epochs {
            out.i32(broker.0);
            out.u64(*epoch);
        }
        out.count(self.by_broker.values().map(BTreeMap::len).sum());
        for (partition, missing) in self.by_broker.values().flatten() {
            record::write_partition(out, *partition);
            record::write_replica(out, missing.replica);
            out.raw(&missing.directory.0);
            out.u64(missing.epoch);
            out.u64(missing.count);
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut state = Self::default();
        for _ in 0..from.count(12, "directory epochs")? {
            let broker = BrokerId(from.i32("broker id")?);
            state.epochs.insert(broker, from.u64("epoch")?);
        }
        for _ in 0..from.count(64, "missing replicas")? {
            let partition = record::read_partition(from)?;
            let missing = MissingReplica {
                replica: record::read_replica(from)?,
                directory: DirectoryId(from.array("directory id")?),
                epoch: from.u64("epoch")?,
                count: from.u64("write count")?,
            };
            let of_broker = state.by_broker.entry(missing.replica.broker);
            of_broker.or_default().insert(partition, missing);
        }
        Ok(state)
    }
}
