//! Sends a step of a promotion to the leaders of all its partitions.

use std::collections::BTreeMap;

use futures::future::join_all;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_state::links::Link;

use crate::environment::{Environment, MirroredTopic};
use crate::handover::{PartitionFacts, PartitionStep, Step};
use crate::peers::{self, PeerRequest};

/// Returns the partitions that have completed the step.
pub(crate) async fn run(
    environment: &Environment,
    link: &Link,
    topics: &[MirroredTopic],
    step: &(dyn Fn(&MirroredTopic, PartitionId) -> Step + Sync),
) -> BTreeMap<PartitionId, PartitionFacts> {
    let mut leaders = BTreeMap::<BrokerId, Vec<PartitionStep>>::new();
    for topic in topics {
        for id in topic.partition_ids() {
            if let Some((leader, _)) = environment.context.node.leader(id) {
                leaders.entry(leader).or_default().push(PartitionStep {
                    topic: id.topic.0,
                    partition: id.partition.0,
                    attempt: topic.mirror.attempt,
                    step: step(topic, id),
                });
            }
        }
    }
    let calls = leaders.into_iter().map(|(leader, steps)| async move {
        let facts: Vec<Option<PartitionFacts>> = peers::call(
            environment,
            leader,
            &link.name,
            PeerRequest::Steps(steps.clone()),
        )
        .await
        .unwrap_or_default();
        steps.into_iter().zip(facts)
    });
    join_all(calls)
        .await
        .into_iter()
        .flatten()
        .filter_map(|(step, facts)| Some((step.id(), facts?)))
        .collect()
}
