//! The partitions that this broker holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::state::Replica;
use crate::ids::PartitionId;
use crate::machine::controller::Scope;
use crate::sync::RwLock;

/// A partition that this broker holds.
#[derive(Clone)]
pub enum HostedPartition {
    /// Its replica is open.
    Online(Arc<Replica>),
    /// It could not be opened, or its replica has ended. The reason is for the log and the admin port.
    Offline(Arc<str>),
}

impl HostedPartition {
    const fn is_offline(&self) -> bool {
        matches!(self, Self::Offline(_))
    }
}

/// The broker's partitions, by id.
#[derive(Default)]
pub struct ReplicaSet {
    set: RwLock<Set>,
}

#[derive(Default)]
struct Set {
    held: BTreeMap<PartitionId, HostedPartition>,
    offline: usize,
}

impl Set {
    /// Sets how a partition is held, or removes it. Returns how it was held before.
    fn put(&mut self, id: PartitionId, held: Option<HostedPartition>) -> Option<HostedPartition> {
        self.offline += usize::from(held.as_ref().is_some_and(HostedPartition::is_offline));
        let before = match held {
            Some(held) => self.held.insert(id, held),
            None => self.held.remove(&id),
        };
        self.offline -= usize::from(before.as_ref().is_some_and(HostedPartition::is_offline));
        before
    }
}

impl ReplicaSet {
    /// Returns a partition's replica, if it is open.
    #[must_use]
    pub fn get(&self, id: PartitionId) -> Option<Arc<Replica>> {
        match self.read().held.get(&id) {
            Some(HostedPartition::Online(replica)) => Some(Arc::clone(replica)),
            Some(HostedPartition::Offline(_)) | None => None,
        }
    }

    /// Returns how a partition is held, if it is.
    #[must_use]
    pub fn held(&self, id: PartitionId) -> Option<HostedPartition> {
        self.read().held.get(&id).cloned()
    }

    /// Returns every partition that is held, in order of id.
    #[must_use]
    pub fn all(&self) -> Vec<(PartitionId, HostedPartition)> {
        self.read().held.iter().map(|(id, held)| (*id, held.clone())).collect()
    }

    /// Returns the partitions of a scope, in order of id.
    #[must_use]
    pub fn ids_in(&self, scope: &Scope) -> Vec<PartitionId> {
        scope.of(&self.read().held).map(|(id, _)| id).collect()
    }

    /// Returns how many partitions are open, and how many are offline.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let set = self.read();
        (set.held.len() - set.offline, set.offline)
    }

    /// Returns the open replicas, in order of id.
    #[must_use]
    pub fn open(&self) -> Vec<Arc<Replica>> {
        self.open_where(|_| true)
    }

    /// Returns those of them that are `wanted`, which is asked under the set's lock: it looks at a flag, and no more.
    #[must_use]
    pub fn open_where(&self, mut wanted: impl FnMut(&Replica) -> bool) -> Vec<Arc<Replica>> {
        let set = self.read();
        let open = set.held.values().filter_map(|held| match held {
            HostedPartition::Online(replica) => wanted(replica).then(|| Arc::clone(replica)),
            HostedPartition::Offline(_) => None,
        });
        open.collect()
    }

    /// Adds or replaces a partition.
    pub fn insert(&self, id: PartitionId, held: HostedPartition) {
        // The old replica is dropped after the lock is released, since it may take other locks.
        let _before = self.set.write().put(id, Some(held));
    }

    /// Takes a partition offline if this replica is still its open one. Returns whether it was.
    pub fn take_offline(&self, replica: &Arc<Replica>, reason: &Arc<str>) -> bool {
        let mut set = self.set.write();
        let known = set.held.get(&replica.id());
        let serves =
            known.is_some_and(|held| matches!(held, HostedPartition::Online(open) if Arc::ptr_eq(open, replica)));
        if serves {
            set.put(replica.id(), Some(HostedPartition::Offline(Arc::clone(reason))));
        }
        serves
    }

    /// Removes a partition and returns it.
    pub fn remove(&self, id: PartitionId) -> Option<HostedPartition> {
        self.set.write().put(id, None)
    }

    fn read(&self) -> crate::sync::ReadGuard<'_, Set> {
        self.set.read()
    }
}
