//! Tracks the locally led partitions whose membership or leader may differ from the cluster
//! metadata.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{PartitionId, RaftIndex};
use ottla_state::metadata::{ClusterMetadata, PartitionScope};
use tokio::time::Instant;

/// How often all partitions are checked, in case a change was missed.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(crate) struct PendingChecks {
    /// The metadata version at the last check.
    seen: Option<RaftIndex>,
    /// The last time all partitions were checked.
    all_at: Option<Instant>,
    /// The partitions that are not known to have their target membership yet.
    open: BTreeSet<PartitionId>,
    /// The locally led partitions whose preferred leader is another replica.
    not_preferred: BTreeSet<PartitionId>,
}

/// The result of comparing a local partition with the cluster metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MembershipCheck {
    /// Whether the partition must be checked again.
    pub(crate) is_open: bool,
    /// Whether this broker leads the partition although another replica is the preferred leader.
    pub(crate) is_astray: bool,
}

impl PendingChecks {
    /// Returns the partitions to check now. The caller must record the result for each of them.
    pub(crate) fn take_due(
        &mut self,
        controller: &ClusterMetadata,
        now: Instant,
    ) -> PartitionScope {
        if self
            .all_at
            .is_none_or(|at| now.duration_since(at) >= FULL_CHECK_INTERVAL)
        {
            (self.seen, self.all_at) = (None, Some(now));
        }
        let scope = controller.partitions_changed_since(self.seen);
        self.seen = Some(controller.version());
        scope.and(std::mem::take(&mut self.open))
    }

    pub(crate) fn record_result(&mut self, id: PartitionId, found: MembershipCheck) {
        for (set, belongs) in [
            (&mut self.open, found.is_open),
            (&mut self.not_preferred, found.is_astray),
        ] {
            if belongs {
                set.insert(id);
            } else {
                set.remove(&id);
            }
        }
    }

    pub(crate) fn not_preferred(&self) -> Vec<PartitionId> {
        self.not_preferred.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{BrokerId, Incarnation, LogId, PartitionIndex, ReplicaId, Term, TopicId};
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
        now: Instant,
    ) -> Vec<PartitionId> {
        let scope = pending.take_due(controller, now);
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
    fn a_check_covers_changed_and_unfinished_partitions_and_periodically_all() {
        let (mut pending, mut controller, now) = (
            PendingChecks::default(),
            ClusterMetadata::default(),
            Instant::now(),
        );
        create(&mut controller, 1, 1000);
        assert_eq!(
            due_partitions(&mut pending, &controller, now).len(),
            1000,
            "the first check covers all partitions"
        );
        assert_eq!(due_partitions(&mut pending, &controller, now), []);
        create(&mut controller, 2, 1);
        assert_eq!(
            due_partitions(&mut pending, &controller, now),
            [partition(2, 0)]
        );
        pending.record_result(
            partition(2, 0),
            MembershipCheck {
                is_open: true,
                is_astray: true,
            },
        );
        assert_eq!(
            due_partitions(&mut pending, &controller, now),
            [partition(2, 0)]
        );
        pending.record_result(
            partition(2, 0),
            MembershipCheck {
                is_open: false,
                is_astray: true,
            },
        );
        assert_eq!(due_partitions(&mut pending, &controller, now), []);
        assert_eq!(pending.not_preferred(), [partition(2, 0)]);
        pending.record_result(partition(2, 0), MembershipCheck::default());
        assert_eq!(pending.not_preferred(), []);
        assert_eq!(
            due_partitions(&mut pending, &controller, now + FULL_CHECK_INTERVAL).len(),
            1001,
            "the periodic check covers all partitions"
        );
    }
}
