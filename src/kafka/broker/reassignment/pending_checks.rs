//! Tracks the locally led partitions whose membership or leader may differ from the cluster
//! metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};
use ottla_state::metadata::{ClusterMetadata, PartitionScope};
use tokio::time::Instant;

/// How often all awake partitions are checked, in case a change was missed.
const PERIODIC_CHECK_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(crate) struct PendingChecks {
    /// The metadata version at the last check.
    seen: Option<RaftIndex>,
    /// The time of the last periodic check.
    periodic_at: Option<Instant>,
    /// The partitions that are not known to have their target membership yet.
    open: BTreeSet<PartitionId>,
    /// The locally led partitions whose preferred leader is on another broker, by that broker.
    not_preferred: BTreeMap<BrokerId, PreferringPartitions>,
}

/// The partitions that prefer one broker as their leader. Never empty.
#[derive(Debug, Default)]
struct PreferringPartitions {
    ids: BTreeSet<PartitionId>,
    /// The partition after which the next scan continues.
    cursor: Option<PartitionId>,
}

/// The result of comparing a local partition with the cluster metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MembershipCheck {
    /// Whether the partition must be checked again.
    pub(crate) is_open: bool,
    /// The broker of the preferred leader, if this broker leads the partition in its place.
    pub(crate) preferred: Option<BrokerId>,
}

impl PendingChecks {
    /// Returns the partitions to check now. The caller must record the result for each of them.
    pub(crate) fn take_due(&mut self, controller: &ClusterMetadata) -> PartitionScope {
        let scope = controller.partitions_changed_since(self.seen);
        self.seen = Some(controller.version());
        scope.and(std::mem::take(&mut self.open))
    }

    /// Returns whether the periodic check is due, and restarts its interval if so.
    pub(crate) fn take_periodic_check(&mut self, now: Instant) -> bool {
        let last = self.periodic_at.get_or_insert(now);
        let is_due = now.duration_since(*last) >= PERIODIC_CHECK_INTERVAL;
        if is_due {
            *last = now;
        }
        is_due
    }

    pub(crate) fn record_result(&mut self, id: PartitionId, found: MembershipCheck) {
        if found.is_open {
            self.open.insert(id);
        } else {
            self.open.remove(&id);
        }
        if let Some(broker) = found.preferred {
            self.not_preferred.entry(broker).or_default().ids.insert(id);
        }
        self.not_preferred.retain(|broker, partitions| {
            if found.preferred != Some(*broker) {
                partitions.ids.remove(&id);
            }
            !partitions.ids.is_empty()
        });
    }

    /// Returns whether every partition has its target membership and its preferred leader.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.not_preferred.is_empty()
    }

    /// Returns the brokers to which leaderships should return.
    pub(crate) fn preferred_brokers(&self) -> Vec<BrokerId> {
        self.not_preferred.keys().copied().collect()
    }

    /// Returns up to `most` of the partitions that prefer `broker`. If there are more, repeated
    /// calls cycle through all of them.
    pub(crate) fn next_preferring(&mut self, broker: BrokerId, most: usize) -> Vec<PartitionId> {
        let Some(PreferringPartitions { ids, cursor }) = self.not_preferred.get_mut(&broker) else {
            return Vec::new();
        };
        let start = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let cycle = ids.range((start, Bound::Unbounded)).chain(ids.iter());
        let next: Vec<PartitionId> = cycle.take(most.min(ids.len())).copied().collect();
        *cursor = next.last().copied().filter(|_| ids.len() > most);
        next
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Incarnation, LogId, PartitionIndex, ReplicaId, Term, TopicId};
    use ottla_state::metadata::record::encode_entry;
    use ottla_state::metadata::{Record, Topic};
    use ottla_state::topic_config::Values;
    use ottla_state::{CommittedEntry, Payload, StateMachine};

    use super::*;

    fn partition(topic: u8, at: i32) -> PartitionId {
        PartitionId {
            topic: TopicId([topic; 16]),
            partition: PartitionIndex(at),
        }
    }

    fn create(controller: &mut ClusterMetadata, number: u8, partitions: u64) {
        let first = controller.next_incarnation().0;
        let replica = |at| ReplicaId {
            broker: BrokerId(1),
            incarnation: Incarnation(first + at),
        };
        let partitions = (0..partitions).map(|at| vec![replica(at)]).collect();
        let topic = Topic {
            id: TopicId([number; 16]),
            name: format!("t{number}"),
            partitions,
            configs: Values::new(),
        };
        let (entry, index) = (
            encode_entry(&[Record::TopicCreated(topic)]),
            RaftIndex(number.into()),
        );
        let id = LogId {
            term: Term(1),
            index,
        };
        controller
            .apply(CommittedEntry {
                id,
                payload: Payload::Command(&entry),
            })
            .expect("the entry is valid");
    }

    fn due_partitions(
        pending: &mut PendingChecks,
        controller: &ClusterMetadata,
    ) -> Vec<PartitionId> {
        let scope = pending.take_due(controller);
        let found = controller
            .partitions_in(&scope)
            .flat_map(|(topic, first, partitions)| {
                (first.0..)
                    .take(partitions.len())
                    .map(|at| partition(topic.id.0[0], at))
                    .collect::<Vec<_>>()
            });
        found.collect()
    }

    #[test]
    fn a_check_covers_only_changed_and_unfinished_partitions() {
        let (mut pending, mut controller) = (PendingChecks::default(), ClusterMetadata::default());
        create(&mut controller, 1, 1000);
        assert_eq!(
            due_partitions(&mut pending, &controller).len(),
            1000,
            "the first check covers all partitions"
        );
        assert_eq!(due_partitions(&mut pending, &controller), []);
        create(&mut controller, 2, 1);
        assert_eq!(due_partitions(&mut pending, &controller), [partition(2, 0)]);

        let open = MembershipCheck {
            is_open: true,
            preferred: None,
        };
        pending.record_result(partition(2, 0), open);
        assert!(!pending.is_empty());
        assert_eq!(due_partitions(&mut pending, &controller), [partition(2, 0)]);
        pending.record_result(partition(2, 0), MembershipCheck::default());
        assert_eq!(due_partitions(&mut pending, &controller), []);
        assert!(pending.is_empty());
    }

    #[test]
    fn the_periodic_check_is_due_once_per_interval() {
        let (mut pending, start) = (PendingChecks::default(), Instant::now());
        let times = (0..=6).map(|half| start + PERIODIC_CHECK_INTERVAL / 2 * half);
        assert_eq!(
            times
                .filter(|now| pending.take_periodic_check(*now))
                .count(),
            3
        );
    }

    #[test]
    fn partitions_are_indexed_by_preferred_broker_and_scanned_in_turn() {
        let mut pending = PendingChecks::default();
        let preferring = |broker| MembershipCheck {
            is_open: false,
            preferred: Some(BrokerId(broker)),
        };
        (0..6).for_each(|at| pending.record_result(partition(1, at), preferring(2)));
        pending.record_result(partition(1, 5), preferring(3));
        assert_eq!(pending.preferred_brokers(), [BrokerId(2), BrokerId(3)]);

        for expected in [[0, 1, 2], [3, 4, 0], [1, 2, 3]] {
            let next = pending.next_preferring(BrokerId(2), 3);
            assert_eq!(next, expected.map(|at| partition(1, at)));
        }
        assert_eq!(pending.next_preferring(BrokerId(3), 3), [partition(1, 5)]);
        pending.record_result(partition(1, 5), MembershipCheck::default());
        assert_eq!(pending.preferred_brokers(), [BrokerId(2)]);
    }
}
