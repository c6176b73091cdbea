//! The balancer's inputs and results.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};

use crate::metadata::record::Record;

/// Replicas leave a disk that is fuller than this.
pub(super) const HIGH_USAGE_PERCENT: u8 = 80;
/// A drain fills a disk up to this.
pub(super) const DRAIN_PERCENT: u8 = 90;
/// One round frees a nearly full disk down to this.
pub(super) const RELIEVED_PERCENT: u8 = 75;
/// A disk that is at most this full may receive replicas.
pub const LOW_USAGE_PERCENT: u8 = 70;
/// Disks whose use differs by less than this are alike.
pub(super) const ALIKE_PERCENT: u8 = 5;
/// How many of the fullest disks, and of the emptiest, are asked for a report.
const REPORTS_MAX: usize = 32;

/// Broker availability, as observed by the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Brokers that have been continuously online for some time.
    pub steady: BTreeSet<BrokerId>,
    /// Brokers that have been offline for a long time. Replicas that were being moved to them are
    /// placed elsewhere.
    pub lost: BTreeSet<BrokerId>,
}

/// A broker's report on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskReport {
    /// The size of the disk.
    pub total_bytes: u64,
    /// The space in use, by any program.
    pub used_bytes: u64,
    /// The largest replicas with their sizes in bytes, largest first.
    pub largest: Vec<(PartitionId, u64)>,
}

/// Everything besides the cluster metadata that the balancer's plan depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerInputs {
    /// Whether `cluster.balance` is off.
    pub is_disabled: bool,
    /// Which brokers are steady or lost.
    pub availability: Availability,
    /// The brokers that have been offline for `cluster.replace_dead_broker_seconds`.
    pub dead: BTreeSet<BrokerId>,
    /// The brokers that have been degraded for a long time.
    pub degraded: BTreeSet<BrokerId>,
    /// The brokers with a full disk.
    pub full: BTreeSet<BrokerId>,
    /// The disk use of the steady brokers that are not draining. May be empty if it is low on all.
    pub used_percent: BTreeMap<BrokerId, u8>,
    /// The responses of the brokers in [`Self::wanted_reports`].
    pub reports: BTreeMap<BrokerId, DiskReport>,
    /// The reports of the brokers that have taken part in a long copy.
    pub copy_reports: BTreeMap<BrokerId, DiskReport>,
    /// The partitions that were moved for disk space. Replica counts never move them back.
    pub moved_for_space: BTreeSet<PartitionId>,
}

impl BalancerInputs {
    /// Returns the brokers whose disk reports are needed, each with whether its disk is nearly full.
    #[must_use]
    pub fn wanted_reports(&self) -> Vec<(BrokerId, bool)> {
        let mut disks: Vec<_> = self
            .used_percent
            .iter()
            .map(|(id, used)| (*used, *id))
            .collect();
        disks.sort_unstable();
        let emptiest = &disks[..disks.partition_point(|it| it.0 < LOW_USAGE_PERCENT)];
        let fullest = &disks[disks.partition_point(|it| it.0 <= HIGH_USAGE_PERCENT)..];
        if emptiest.is_empty() || fullest.is_empty() {
            return Vec::new();
        }
        let sources = fullest
            .iter()
            .rev()
            .take(REPORTS_MAX)
            .map(|it| (it.1, true));
        sources
            .chain(emptiest.iter().take(REPORTS_MAX).map(|it| (it.1, false)))
            .collect()
    }

    pub(super) fn cannot_receive(&self, broker: BrokerId) -> bool {
        self.has_failed(broker) || self.full.contains(&broker)
    }

    pub(super) fn has_failed(&self, broker: BrokerId) -> bool {
        self.availability.lost.contains(&broker) || self.degraded.contains(&broker)
    }

    pub(super) fn is_majority_lost(&self, voters: &[BrokerId]) -> bool {
        let lost = voters
            .iter()
            .filter(|it| self.availability.lost.contains(it));
        2 * lost.count() >= voters.len()
    }

    /// Returns the brokers whose disk use is not low, and clearly higher than that of another.
    pub(super) fn short_of_space(&self) -> BTreeSet<BrokerId> {
        let least = self.used_percent.values().copied().min().unwrap_or(0);
        let disks = self.used_percent.iter();
        let short =
            disks.filter(|(_, used)| **used > LOW_USAGE_PERCENT && **used - least >= ALIKE_PERCENT);
        short.map(|(id, _)| *id).collect()
    }
}

/// The balancer's goals, by priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// Draining brokers have no replicas.
    Drain,
    /// No copy waits for a destination that is lost or has too little space.
    Cancel,
    /// Long-dead brokers have no replicas.
    DeadBroker,
    /// No rack holds a majority of a partition's replicas.
    Racks,
    /// No disk is nearly full.
    DiskSpace,
    /// Brokers are the preferred leaders of equally many partitions.
    Leaders,
    /// Brokers host equally many replicas.
    ReplicaCounts,
}

impl Goal {
    /// Returns the goal's name in the admin API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Cancel => "cancel",
            Self::DeadBroker => "dead-broker",
            Self::Racks => "racks",
            Self::DiskSpace => "disk-space",
            Self::Leaders => "leaders",
            Self::ReplicaCounts => "replica-counts",
        }
    }
}

/// A planned change to one partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// The new replicas, with the preferred leader first.
    pub replicas: Vec<ReplicaId>,
    /// The goal that the change serves.
    pub goal: Goal,
}

impl Move {
    /// Returns the record that starts the change.
    #[must_use]
    pub fn record(&self) -> Record {
        Record::ReplicasChanged {
            partition: self.partition,
            replicas: self.replicas.clone(),
        }
    }
}
