//! The set of partitions hosted on this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_base::ids::PartitionId;
use ottla_base::sync::{Mutex, RwLock};
use ottla_state::metadata::PartitionScope;

use crate::activity::Activity;
use crate::state::Replica;

/// A partition hosted on this broker.
#[derive(Clone)]
pub enum HostedPartition {
    /// The partition's replica is open.
    Online(Arc<Replica>),
    /// The replica failed to open or has stopped. The reason is shown in the log and on the admin
    /// port.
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
    version: AtomicU64,
    activity: Arc<Activity>,
    /// The mirrors whose leader has changed, which only the cluster links wait for.
    changed_mirrors: ChangedLeaders,
    /// The same for topics with a table.
    changed_tables: ChangedLeaders,
}

/// The partitions that this broker has started or stopped leading. Only one task may wait for them.
#[derive(Default)]
pub struct ChangedLeaders(Mutex<BTreeSet<PartitionId>>, tokio::sync::Notify);

impl ChangedLeaders {
    /// Adds a partition.
    pub fn notify(&self, id: PartitionId) {
        self.0.lock().insert(id);
        self.1.notify_one();
    }

    /// Waits for partitions, and removes them.
    pub async fn take(&self) -> BTreeSet<PartitionId> {
        self.1.notified().await;
        std::mem::take(&mut *self.0.lock())
    }
}

#[derive(Default)]
struct Set {
    held: BTreeMap<PartitionId, HostedPartition>,
    offline: usize,
}

impl Set {
    /// Inserts, replaces or removes a partition. Returns the previous value.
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
    /// Returns a number that changes whenever a partition is added, replaced or removed.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// Returns a partition's replica, if it is open.
    #[must_use]
    pub fn get(&self, id: PartitionId) -> Option<Arc<Replica>> {
        match self.read().held.get(&id) {
            Some(HostedPartition::Online(replica)) => Some(Arc::clone(replica)),
            Some(HostedPartition::Offline(_)) | None => None,
        }
    }

    /// Returns the partition if it is hosted on this broker, whether online or offline.
    #[must_use]
    pub fn held(&self, id: PartitionId) -> Option<HostedPartition> {
        self.read().held.get(&id).cloned()
    }

    /// Returns all hosted partitions, ordered by id.
    #[must_use]
    pub fn all(&self) -> Vec<(PartitionId, HostedPartition)> {
        self.read()
            .held
            .iter()
            .map(|(id, held)| (*id, held.clone()))
            .collect()
    }

    /// Returns the ids of the hosted partitions in `scope`, in order.
    #[must_use]
    pub fn ids_in(&self, scope: &PartitionScope) -> Vec<PartitionId> {
        scope.of(&self.read().held).map(|(id, _)| id).collect()
    }

    /// Returns how many partitions are open, and how many are offline.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let set = self.read();
        (set.held.len() - set.offline, set.offline)
    }

    /// Returns the open replicas, ordered by id.
    #[must_use]
    pub fn open(&self) -> Vec<Arc<Replica>> {
        self.open_where(|_| true)
    }

    /// Returns the open replicas that match `wanted`. The predicate runs under the set's lock, so
    /// it should do no more than read a flag.
    #[must_use]
    pub fn open_where(&self, mut wanted: impl FnMut(&Replica) -> bool) -> Vec<Arc<Replica>> {
        let set = self.read();
        let open = set.held.values().filter_map(|held| match held {
            HostedPartition::Online(replica) => wanted(replica).then(|| Arc::clone(replica)),
            HostedPartition::Offline(_) => None,
        });
        open.collect()
    }

    /// Returns up to `limit` open replicas whose ids follow `after`, ordered by id.
    #[must_use]
    pub fn open_after(&self, after: Option<PartitionId>, limit: usize) -> Vec<Arc<Replica>> {
        let (set, start) = (self.read(), after.map_or(Bound::Unbounded, Bound::Excluded));
        let following = set.held.range((start, Bound::Unbounded));
        let open = following.filter_map(|(_, held)| match held {
            HostedPartition::Online(replica) => Some(Arc::clone(replica)),
            HostedPartition::Offline(_) => None,
        });
        open.take(limit).collect()
    }

    /// Returns the open replicas that are not hibernating, ordered by id. This includes replicas
    /// whose Raft core has stopped. The cost does not depend on the number of other replicas.
    #[must_use]
    pub fn awake(&self) -> Vec<Arc<Replica>> {
        let ids: Vec<PartitionId> = self.activity.awake.lock().iter().copied().collect();
        let if_awake = |id| self.get(id).filter(|it| !it.group().is_hibernating());
        let unlist = |id| {
            self.activity.awake.lock().remove(&id);
            // The replica may have woken just before it was removed from the list.
            if_awake(id).inspect(|_| self.activity.add_awake(id))
        };
        ids.into_iter()
            .filter_map(|id| if_awake(id).or_else(|| unlist(id)))
            .collect()
    }

    /// Waits until a replica wakes, opens or closes. A change since the last call also counts. Only
    /// one task may wait.
    pub async fn awake_changed(&self) {
        self.activity.changed.notified().await;
    }

    /// Returns the partitions that were touched since the last call. A partition is only listed
    /// again after [`Replica::take_touched`]. A finished flush does not list a partition.
    #[must_use]
    pub fn take_touched(&self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut *self.activity.touched.lock())
    }

    /// Records that this broker has started or stopped leading a mirror.
    pub fn notify_mirror(&self, id: PartitionId) {
        self.changed_mirrors.notify(id);
    }

    /// Waits for [`Self::notify_mirror`], and returns its partitions. Only one task may wait.
    pub async fn changed_mirrors(&self) -> BTreeSet<PartitionId> {
        self.changed_mirrors.take().await
    }

    /// Returns the changes of leaders in topics that have a table.
    pub const fn changed_tables(&self) -> &ChangedLeaders {
        &self.changed_tables
    }

    /// Adds or replaces a partition.
    pub fn insert(&self, id: PartitionId, held: HostedPartition) {
        // The old replica is dropped after the lock is released, since it may take other locks.
        let _before = self.write().put(id, Some(held.clone()));
        match held {
            HostedPartition::Online(replica) => replica.published.report_to(&self.activity),
            HostedPartition::Offline(_) => self.activity.changed.notify_one(),
        }
    }

    /// Marks a partition as offline if `replica` is still its open replica. Returns whether the
    /// partition was marked.
    pub fn take_offline(&self, replica: &Arc<Replica>, reason: &Arc<str>) -> bool {
        let mut set = self.write();
        let known = set.held.get(&replica.id());
        let serves = known.is_some_and(
            |held| matches!(held, HostedPartition::Online(open) if Arc::ptr_eq(open, replica)),
        );
        if serves {
            set.put(
                replica.id(),
                Some(HostedPartition::Offline(Arc::clone(reason))),
            );
        }
        serves
    }

    /// Removes a partition and returns it.
    pub fn remove(&self, id: PartitionId) -> Option<HostedPartition> {
        let removed = self.write().put(id, None);
        self.activity.changed.notify_one();
        removed
    }

    fn write(&self) -> ottla_base::sync::WriteGuard<'_, Set> {
        let set = self.set.write();
        // Incremented under the lock, so that a lookup after reading the new version sees the change.
        self.version.fetch_add(1, Ordering::SeqCst);
        set
    }

    fn read(&self) -> ottla_base::sync::ReadGuard<'_, Set> {
        self.set.read()
    }
}
