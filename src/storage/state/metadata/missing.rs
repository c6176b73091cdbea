//! Decides what happens to a broker's replicas when its data directory changes (decision 44).
//!
//! They all become *missing*: each keeps its id and its vote, and is not opened. It resumes if its
//! directory returns. It is replaced only if the others have every acknowledged record, or if the
//! loss is accepted (`only-copy-replaced`).

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, Incarnation, LogId, PartitionId, ReplicaId};

use super::brokers::BOOTSTRAP_INCARNATION;
use super::cluster_version::ClusterVersion;
use super::missing_replicas::MissingReplica;
use super::record::{Arrival, DirectoryChange, DirectoryId, Endpoints, Record};
use super::state::ClusterMetadata;

/// The last entry of each replica's log, and the voter sets that may be in effect according to it.
pub type ReplicaLogs = BTreeMap<BrokerId, (Option<LogId>, Vec<BTreeSet<ReplicaId>>)>;

impl ClusterMetadata {
    /// Returns whether replicas wait for their directory at this cluster version.
    pub(super) fn keeps_missing_replicas(&self) -> bool {
        self.level >= ClusterVersion::MISSING_REPLICAS
    }

    /// Returns the epoch of a broker's registered directory.
    #[must_use]
    pub fn directory_epoch(&self, broker: BrokerId) -> u64 {
        self.missing.epochs.get(&broker).copied().unwrap_or(0)
    }

    /// Returns whether a partition's replica on `broker` is missing.
    #[must_use]
    pub fn is_missing(&self, partition: PartitionId, broker: BrokerId) -> bool {
        self.missing_replica(partition, broker).is_some()
    }

    /// Returns a partition's replica on `broker`, if it is missing.
    #[must_use]
    pub fn missing_replica(
        &self,
        partition: PartitionId,
        broker: BrokerId,
    ) -> Option<&MissingReplica> {
        self.missing.by_broker.get(&broker)?.get(&partition)
    }

    /// Returns the missing replicas of a broker.
    pub fn missing_on(
        &self,
        broker: BrokerId,
    ) -> impl Iterator<Item = (PartitionId, &MissingReplica)> {
        let missing = self.missing.by_broker.get(&broker).into_iter().flatten();
        missing.map(|(partition, missing)| (*partition, missing))
    }

    /// Returns the number of a broker's missing replicas.
    #[must_use]
    pub fn missing_count(&self, broker: BrokerId) -> usize {
        self.missing.by_broker.get(&broker).map_or(0, |it| it.len())
    }

    fn missing_of(&self, partition: PartitionId) -> impl Iterator<Item = &MissingReplica> {
        let all = self.missing.by_broker.values();
        all.filter_map(move |missing| missing.get(&partition))
    }

    /// Returns the records that register `directory` in place of a broker's present one, which was
    /// last seen with the write count `departed_count`. The controller replica is replaced, by one that
    /// is newer than the directory's own, which a mistaken recovery may have taken from this cluster.
    #[must_use]
    pub fn decide_directory(
        &self,
        (broker, directory, own): (BrokerId, DirectoryId, Incarnation),
        endpoints: &Endpoints,
        arrival: Arrival,
        departed_count: u64,
    ) -> Vec<Record> {
        let incarnation = (self.next_incarnation).max(own.max(BOOTSTRAP_INCARNATION).next());
        let replica = ReplicaId {
            broker,
            incarnation,
        };
        let endpoints = endpoints.clone();
        vec![
            Record::Directory(DirectoryChange::Departed(broker, departed_count)),
            Record::BrokerJoined { broker, directory },
            Record::ControllerReplica { replica },
            Record::Directory(DirectoryChange::Arrived(broker, arrival)),
            Record::BrokerDescribed { broker, endpoints },
        ]
    }

    /// Like [`Self::decide_directory`], for another copy of the registered directory. It keeps its
    /// controller replica.
    #[must_use]
    pub fn decide_epoch(
        &self,
        broker: BrokerId,
        arrival: Arrival,
        departed_count: u64,
    ) -> Vec<Record> {
        if arrival.epoch <= self.directory_epoch(broker) {
            return Vec::new();
        }
        vec![
            Record::Directory(DirectoryChange::Departed(broker, departed_count)),
            Record::Directory(DirectoryChange::Arrived(broker, arrival)),
        ]
    }

    /// Returns whether the replicas that are online and not missing have every acknowledged record.
    /// They do if they are at least half of each possible set of voters. If the partition
    /// [may have other voters](Self::may_have_other_voters), the `logs` must agree.
    pub fn others_have_all(
        &self,
        partition: PartitionId,
        logs: &ReplicaLogs,
        is_online: impl Fn(BrokerId) -> bool,
    ) -> bool {
        self.others_may_have_all(partition, &is_online)
            && (!self.may_have_other_voters(partition)
                || self.logs_have_all(partition, logs, is_online))
    }

    /// Returns whether a partition's replicas have ever changed. The metadata does not show how far
    /// the membership has got, and a canceled reduction does not even leave a pending reassignment.
    #[must_use]
    pub fn may_have_other_voters(&self, partition: PartitionId) -> bool {
        self.founders.contains_key(&partition) || self.moving.contains_key(&partition)
    }

    /// Applies the rule to the voters in the most up-to-date of the `logs`.
    fn logs_have_all(
        &self,
        partition: PartitionId,
        logs: &ReplicaLogs,
        is_online: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let latest = (logs.values()).max_by_key(|(last, _)| last.map(|it| (it.term, it.index)));
        let Some((_, voters)) = latest else {
            return false;
        };
        let replicas = BTreeSet::from_iter(self.group_replicas(partition));
        let has_half = |set: &BTreeSet<ReplicaId>| {
            let counts = |&&ReplicaId { broker, .. }: &&ReplicaId| {
                logs.contains_key(&broker) && self.is_intact(partition, broker) && is_online(broker)
            };
            2 * set.intersection(&replicas).filter(counts).count() >= set.len()
        };
        // A follower may never have learned that the last membership is committed.
        if !self.moving.contains_key(&partition) && voters.last() == Some(&replicas) {
            return has_half(&replicas);
        }
        self.newest_current_voter(partition, voters).is_some() && voters.iter().all(has_half)
    }

    /// Like [`Self::others_have_all`], but only for the voters from before a pending reassignment.
    pub fn others_may_have_all(
        &self,
        partition: PartitionId,
        is_online: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let holders = self.holders(partition);
        let counts = |it: &&BrokerId| self.is_intact(partition, **it) && is_online(**it);
        let lost = (self.moving.get(&partition)).map_or(0, |it| it.lost_voters.len());
        // A recovery would wait for offline targets too, so the directory may be the quicker remedy.
        let targets = self.replicas(partition).unwrap_or_default();
        let is_up = |it: &&ReplicaId| self.is_missing(partition, it.broker) || is_online(it.broker);
        !self.without_majority.contains_key(&partition)
            && 2 * holders.iter().filter(counts).count() >= (holders.len() + lost).max(1)
            && 2 * targets.iter().filter(is_up).count() >= targets.len()
    }

    fn is_intact(&self, partition: PartitionId, broker: BrokerId) -> bool {
        !self.is_missing(partition, broker) && !self.is_lost(broker)
    }

    /// Returns whether a reassignment must pause, because most of its targets are on brokers with
    /// missing replicas. Those may run on a temporary directory, which would get the only copies.
    #[must_use]
    pub fn awaits_directories(&self, partition: PartitionId) -> bool {
        let targets = self.replicas(partition).unwrap_or_default();
        let in_doubt = |it: &&ReplicaId| self.missing_count(it.broker) > 0;
        (self.moving.get(&partition)).is_some_and(|it| !it.removing.is_empty())
            && 2 * targets.iter().filter(in_doubt).count() > targets.len()
    }

    /// Returns whether one replica of a partition is missing, and no voter has been lost besides.
    #[must_use]
    pub fn lacks_only_one_replica(&self, partition: PartitionId) -> bool {
        self.missing_of(partition).count() == 1
            && (self.moving.get(&partition)).is_none_or(|it| it.lost_voters.is_empty())
    }

    /// Returns the records that replace the missing replicas of `partitions` on `broker`. The caller
    /// knows that other replicas have every acknowledged record.
    pub fn decide_rebuild(
        &self,
        broker: BrokerId,
        partitions: impl Iterator<Item = PartitionId>,
    ) -> Vec<Record> {
        let replicas =
            partitions.filter_map(|id| Some((id, self.missing_replica(id, broker)?.replica)));
        self.decide_replace_replicas(&replicas.collect::<Vec<_>>())
    }

    /// Returns the partitions with missing replicas that wait only for `brokers`.
    pub fn waiting_for(&self, is_listed: impl Fn(BrokerId) -> bool) -> BTreeSet<PartitionId> {
        let all = self.missing.by_broker.values().flat_map(|it| it.keys());
        all.copied()
            .filter(|id| self.missing_of(*id).all(|it| is_listed(it.replica.broker)))
            .collect()
    }

    /// Returns the records that replace all missing replicas of `partitions`, and recover each from
    /// its longest log.
    #[must_use]
    pub fn decide_accept_loss(&self, partitions: &BTreeSet<PartitionId>) -> Vec<Record> {
        let missing = |id: &PartitionId| {
            let id = *id;
            self.missing_of(id).map(move |it| (id, it.replica))
        };
        let replicas: Vec<_> = partitions.iter().flat_map(missing).collect();
        let mut records = self.decide_replace_replicas(&replicas);
        let waiting = partitions.iter().filter(|id| missing(id).next().is_some());
        records.extend(waiting.map(|id| Record::Directory(DirectoryChange::LossAccepted(*id))));
        records
    }

    /// Returns the records that declare the directories lost that only `partitions` wait for. A
    /// registered directory is never declared lost, although its id may be that of a lost copy.
    #[must_use]
    pub fn decide_directories_lost(&self, partitions: &BTreeSet<PartitionId>) -> Vec<Record> {
        let (mut lost, mut needed) = (BTreeSet::new(), BTreeSet::new());
        for (broker, missing) in &self.missing.by_broker {
            needed.extend(self.broker(*broker).map(|it| it.directory));
            for (partition, missing) in missing {
                match partitions.contains(partition) {
                    true => lost.insert(missing.directory),
                    false => needed.insert(missing.directory),
                };
            }
        }
        let lost = lost.difference(&needed);
        lost.map(|it| Record::Directory(DirectoryChange::DeclaredLost(*it)))
            .collect()
    }

    pub(super) fn apply_directory(&mut self, change: &DirectoryChange) -> bool {
        if !self.keeps_missing_replicas() {
            return false;
        }
        match *change {
            DirectoryChange::Departed(broker, count) => self.mark_missing(broker, count),
            DirectoryChange::Arrived(broker, arrival) => self.resume_replicas(broker, arrival),
            DirectoryChange::LossAccepted(partition) => {
                // A single replica has already restarted.
                if self.moving.contains_key(&partition) {
                    let mut left = self.group_replicas(partition);
                    left.retain(|it| !self.is_lost(it.broker));
                    self.without_majority.insert(partition, left);
                }
                true
            }
            DirectoryChange::DeclaredLost(directory) => self.given_up.insert(directory),
        }
    }

    fn mark_missing(&mut self, broker: BrokerId, count: u64) -> bool {
        let Some(directory) = self.broker(broker).map(|it| it.directory) else {
            return false;
        };
        let epoch = self.directory_epoch(broker);
        for (partition, replica) in self.all_replicas_on(broker) {
            let missing = self.missing.by_broker.entry(broker).or_default();
            // One that is missing already is in an earlier directory.
            missing.entry(partition).or_insert(MissingReplica {
                replica,
                directory,
                epoch,
                count,
            });
        }
        true
    }

    fn resume_replicas(&mut self, broker: BrokerId, arrival: Arrival) -> bool {
        let Some(directory) = self.broker(broker).map(|it| it.directory) else {
            return false;
        };
        self.missing.epochs.insert(broker, arrival.epoch);
        self.missing.epochs.retain(|_, epoch| *epoch > 0);
        let has_returned = |it: &MissingReplica| {
            let is_held = |(epoch, count)| {
                // The directory may have crashed before it learned that its epoch was registered.
                (it.epoch == epoch && it.count <= count)
                    || (it.epoch == arrival.epoch && it.count == 0)
            };
            it.directory == directory && arrival.holds.is_some_and(is_held)
        };
        self.missing.update(|of, missing| {
            if of == broker {
                missing.retain(|_, it| !has_returned(it));
            }
        });
        true
    }

    /// Forgets the missing replicas that no longer belong to a partition.
    pub(super) fn prune_missing(&mut self, partition: PartitionId) {
        if self.missing_of(partition).next().is_none() {
            return;
        }
        let present = self.group_replicas(partition);
        self.missing.update(|_, missing| {
            if (missing.get(&partition)).is_some_and(|it| !present.contains(&it.replica)) {
                missing.remove(&partition);
            }
        });
    }

    /// Declares all directories lost that have replicas of a broker that is declared lost.
    pub(super) fn give_up_missing(&mut self, broker: BrokerId) {
        self.missing.epochs.remove(&broker);
        let missing = self.missing.by_broker.remove(&broker).unwrap_or_default();
        self.given_up
            .extend(missing.values().map(|it| it.directory));
    }
}

#[cfg(test)]
mod tests;
