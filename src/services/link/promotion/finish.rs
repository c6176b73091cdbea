//! Carries out the promotions, failovers and reversals that are decided. It never needs the source.

use std::collections::BTreeMap;

use ottla_admin_client::links::topics::fence_of;
use ottla_base::ids::PartitionId;
use ottla_state::access::AccessChange;
use ottla_state::links::{Link, LinkChange, Mirror, MirrorPhase};
use ottla_state::metadata::Record;

use super::steps;
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, abridged};
use crate::handover::demotion::Separation;
use crate::handover::failover::Limits;
use crate::handover::{PartitionFacts, Step};
use crate::sync::local_offsets;

const TOPICS_PER_ENTRY: usize = 100;

pub(crate) fn is_decided(topic: &MirroredTopic) -> bool {
    matches!(
        topic.mirror.phase(),
        MirrorPhase::Promoting | MirrorPhase::Demoting
    )
}

fn step(MirroredTopic { mirror, .. }: &MirroredTopic, id: PartitionId) -> Step {
    match (mirror.phase(), &mirror.reversal) {
        (MirrorPhase::Demoting, Some(reversal)) => {
            let index = usize::try_from(id.partition.0).ok();
            Step::Demote(Separation {
                shared_end: index.and_then(|it| reversal.partitions.get(it)?.shared_end),
                at: reversal.separated_at,
            })
        }
        _ => Limits::of(mirror).map_or(Step::Promote, Step::FailOver),
    }
}

fn finished(topic: &MirroredTopic, done: &BTreeMap<PartitionId, PartitionFacts>) -> Mirror {
    let (mut mirror, facts) = (
        topic.mirror.clone(),
        Vec::from_iter(topic.partition_ids().map(|id| &done[&id])),
    );
    if mirror.phase() == MirrorPhase::Demoting {
        let partitions = mirror.reversal.iter_mut().flat_map(|it| &mut it.partitions);
        partitions
            .zip(facts)
            .for_each(|(it, facts)| it.end = facts.end);
        mirror.attempt += 1;
        mirror.set_phase(MirrorPhase::Mirroring);
        return mirror;
    }
    if let Some(failover) = &mut mirror.failover {
        failover.partitions = facts.iter().filter_map(|it| it.failover.clone()).collect();
        mirror.ends = failover
            .partitions
            .iter()
            .map(|it| it.mirrored_end)
            .collect();
    }
    mirror.promoted_term = facts[0].promotion.map_or(0, |it| it.0);
    (mirror.reversal, mirror.is_placeholder) = (None, false);
    mirror.set_phase(MirrorPhase::Promoted);
    mirror
}

pub(crate) async fn run(
    environment: &Environment,
    link: &Link,
    topics: &[MirroredTopic],
) -> Result<()> {
    let done = steps::run(environment, link, topics, &step).await;
    // Only these can have offsets that no final sync has replaced.
    let inexact = topics.iter().filter(|it| {
        !it.follows_source() && (it.mirror.failover.is_some() || it.mirror.reversal.is_some())
    });
    let starts = done
        .iter()
        .filter(|it| it.1.start > 0)
        .map(|(id, it)| (*id, it.start))
        .collect();
    local_offsets::raise_to(
        environment,
        link,
        &Vec::from_iter(inexact.cloned()),
        &starts,
    )
    .await?;

    let (complete, waiting): (Vec<_>, Vec<_>) = topics.iter().partition(|it| {
        it.mirror.earlier_groups().is_empty() && it.partition_ids().all(|id| done.contains_key(&id))
    });
    for topics in complete.chunks(TOPICS_PER_ENTRY) {
        environment
            .commit(&|metadata| {
                let mut records = Vec::new();
                for topic in topics {
                    topic.check_unchanged(metadata)?;
                    records.push(Record::Link(LinkChange::Mirror(
                        topic.id,
                        finished(topic, &done).into(),
                    )));
                    // The fence would lock producers out after the next promotion.
                    let fence = fence_of(&topic.name);
                    if topic.follows_source()
                        && metadata.access_in(&link.namespace).acls.contains(&fence)
                    {
                        records.push(Record::access_in(
                            &link.namespace,
                            AccessChange::AclRemoved(fence),
                        ));
                    }
                }
                Ok(records)
            })
            .await?;
        for topic in topics {
            match topic.follows_source() {
                true => tracing::info!(
                    link = link.name,
                    topic = topic.name,
                    "a topic has become a mirror"
                ),
                false => tracing::info!(
                    link = link.name,
                    topic = topic.name,
                    is_failover = topic.mirror.failover.is_some(),
                    "promoted a mirror"
                ),
            }
        }
    }

    let names = abridged(waiting.iter().map(|it| it.name.clone()).collect()).join(", ");
    let is_demoting = waiting.iter().any(|it| it.follows_source());
    let also = if is_demoting {
        ", and for their open transactions to end"
    } else {
        ""
    };
    names.is_empty().then_some(()).ok_or_else(|| {
        Error::unavailable(format!(
            "waiting for this cluster's leaders of {names}{also}"
        ))
    })
}
