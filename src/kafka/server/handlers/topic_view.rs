//! The view of a topic and its current partition state that Metadata and DescribeTopicPartitions
//! report.

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, Term, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_replica::set::HostedPartition;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::Readable;

use crate::context::Context;

/// A snapshot of a topic, copied from the controller state.
pub(super) struct TopicView {
    /// The id that clients see. It differs from `id` for a view.
    pub(super) shown_id: TopicId,
    pub(super) id: TopicId,
    pub(super) name: Text,
    /// The partitions, each with the broker ids of its replicas in assignment order.
    pub(super) partitions: Vec<(PartitionIndex, Vec<i32>)>,
}

impl TopicView {
    pub(super) fn of(controller: &ClusterMetadata, readable: Readable<'_>) -> Self {
        let topic = readable.source;
        let indexes = (0..).take(topic.partitions.len()).map(PartitionIndex);
        let partitions = indexes.map(|index| {
            let told = controller.reported_replicas(PartitionId {
                topic: topic.id,
                partition: index,
            });
            (index, told.map(|replica| replica.broker.0).collect())
        });
        Self {
            shown_id: readable.id,
            id: topic.id,
            name: readable.name.into(),
            partitions: partitions.collect(),
        }
    }
}

/// A range of a topic's partitions, copied from the controller state.
pub(super) struct TopicSlice {
    pub(super) id: TopicId,
    pub(super) name: Text,
    /// The partitions, each with the broker ids of its replicas in assignment order.
    pub(super) partitions: Vec<(PartitionIndex, Vec<i32>)>,
    /// The first partition that did not fit.
    pub(super) next: Option<PartitionIndex>,
}

impl TopicSlice {
    /// Copies at most `most` partitions, starting at index `from`.
    pub(super) fn of(
        controller: &ClusterMetadata,
        readable: Readable<'_>,
        from: usize,
        most: usize,
    ) -> Self {
        let topic = readable.source;
        let index =
            |at| PartitionIndex(i32::try_from(at).expect("a partition index fits in an i32"));
        let mut indexes = (from..topic.partitions.len()).map(index);
        let copy = |partition| {
            let replicas = controller.reported_replicas(PartitionId {
                topic: topic.id,
                partition,
            });
            (partition, replicas.map(|it| it.broker.0).collect())
        };
        Self {
            id: readable.id,
            name: readable.name.into(),
            partitions: indexes.by_ref().take(most).map(copy).collect(),
            next: indexes.next(),
        }
    }
}

/// The current state of a partition.
pub(super) struct PartitionView {
    pub(super) error_code: ErrorCode,
    pub(super) leader_id: i32,
    pub(super) leader_epoch: i32,
    pub(super) isr: Vec<i32>,
    pub(super) offline: Vec<i32>,
    /// Whether the partition is leaderless only because its topic was just created or deleted.
    pub(super) awaits_first_leader: bool,
}

/// Returns the current state of a partition whose replicas are on the brokers in `replicas`.
pub(super) fn partition(
    context: &Context,
    topic: TopicId,
    index: PartitionIndex,
    replicas: &[i32],
) -> PartitionView {
    let id = PartitionId {
        topic,
        partition: index,
    };
    let held = context.replicas.held(id);
    let is_broken = matches!(held, Some(HostedPartition::Offline(_)));
    let (holders, missing) = context.controller.read(|controller| {
        let missing = replicas
            .iter()
            .filter(|it| controller.is_missing(id, BrokerId(**it)));
        (
            controller.holders(id),
            missing.copied().collect::<Vec<i32>>(),
        )
    });
    let is_offline = |broker: i32| match broker == context.broker.0 {
        _ if missing.contains(&broker) => true,
        true => is_broken,
        false => !context.is_alive(BrokerId(broker)),
    };
    let offline: Vec<i32> = replicas
        .iter()
        .copied()
        .filter(|broker| is_offline(*broker))
        .collect();

    // Read `was_led` before the leader, so that a first leader elected between the two reads is not
    // mistaken for a lost leader. A sole local replica claims leadership shortly before it can
    // serve, so that claim is ignored too.
    let was_led = context.node.has_seen_leader(id)
        && !(replicas == [context.broker.0] && context.node.leader(id).is_some());
    let leader = context.leader(id);
    let is_cut_off = || leader.is_some_and(|(leader, _)| !context.node.is_alive(leader));
    // Clients expect the leader in the ISR, even if it cannot take a write.
    let works = |broker: BrokerId| {
        leader.is_some_and(|(leader, _)| leader == broker)
            || (context.node.can_write(broker) && !(broker == context.broker && is_cut_off()))
    };

    // A new replica is not in the ISR until it has caught up and the partition's Raft group relies
    // on it.
    let behind = context.lagging_voters(id);
    let is_in_sync = |broker: &i32| {
        !offline.contains(broker)
            && holders.contains(&BrokerId(*broker))
            && !behind.contains(&BrokerId(*broker))
            && works(BrokerId(*broker))
    };
    let in_sync: Vec<i32> = replicas.iter().copied().filter(is_in_sync).collect();
    // As in Kafka, the ISR is never empty.
    let isr = if in_sync.is_empty() {
        replicas.to_vec()
    } else {
        in_sync
    };

    match leader {
        Some((leader, term)) => PartitionView {
            error_code: ErrorCode::NONE,
            leader_id: leader.0,
            leader_epoch: Term::epoch(term),
            isr,
            offline,
            awaits_first_leader: false,
        },
        None => {
            // Treat a partition that was deleted while this response was being built like a new
            // partition.
            let is_new = context.controller.read(|controller| {
                // A broker that has restarted has seen no leader of a partition that is lost.
                let is_intact = 2 * offline.len() < replicas.len()
                    && controller.pending_reassignment(id).is_none();
                controller.replicas(id).is_none() || !was_led && is_intact
            });
            let leader_epoch = last_epoch(context, id, holders, &offline);
            PartitionView {
                error_code: ErrorCode::LEADER_NOT_AVAILABLE,
                leader_id: -1,
                leader_epoch,
                isr,
                awaits_first_leader: !is_broken && is_new,
                offline,
            }
        }
    }
}

/// Returns the leader epoch of a leaderless partition. It is -1 only if the terms may restart,
/// because librdkafka then forgets its epoch (`replication-timing.md`).
fn last_epoch(
    context: &Context,
    id: PartitionId,
    mut holders: Vec<BrokerId>,
    offline: &[i32],
) -> i32 {
    let keeps_terms = context.controller.read(|controller| {
        holders.retain(|it| !controller.is_lost(*it));
        // A replica whose directory is replaced restarts in a higher term, and is missing until then.
        !holders.iter().any(|it| controller.is_missing(id, *it))
    });
    match (last_led_term(context, id), &holders[..]) {
        (Some(term), [_, _, ..]) => term.epoch(),
        (Some(term), [_]) if keeps_terms => term.epoch(),
        // It may be back with an empty disk. Clients ignore an epoch that is lower than theirs.
        (Some(_), [only]) if !offline.contains(&only.0) => 0,
        _ => -1,
    }
}

fn last_led_term(context: &Context, id: PartitionId) -> Option<Term> {
    // After a restart of the whole cluster, only the log shows that there was a leader.
    let logged = context
        .replicas
        .get(id)
        .and_then(|it| it.log().state().last);
    let logged = logged.map(|last| last.term).filter(|term| *term > Term(0));
    context.node.latest_term(id).max(logged)
}

/// Returns the broker that is expected to lead a leaderless partition once a client asks for it.
/// Returns `None` for a new partition, whose first election is already under way.
pub(super) fn provisional_leader(
    context: &Context,
    id: PartitionId,
    replicas: &[BrokerId],
) -> Option<BrokerId> {
    if let Some(HostedPartition::Offline(_)) = context.replicas.held(id) {
        return None;
    }
    // A sole replica needs no election, so it can only be leaderless because it has failed.
    let can_elect = replicas.len() > 1 && last_led_term(context, id).is_some();
    context.node.expected_leader(replicas).filter(|_| can_elect)
}
