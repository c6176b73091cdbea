//! Drives promotions from the controller leader. Every step can be repeated after a crash.

pub(crate) mod checks;
pub(crate) mod finish;
pub(crate) mod steps;

use ottla_admin_client::links::MirrorState;
use ottla_base::flaws::Flaw;
use ottla_base::ids::ProducerId;
use ottla_client::Client;
use ottla_state::links::{Link, Mirror, MirrorPhase, SchemaSync};

use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, refuse_any};
use crate::source::{SourceTopics, log_ends};
use crate::source_links::SourceLinks;
use crate::sync::{acls, configs, offsets, schemas};

/// Returns a mirror whose promotion is not decided to mirroring, and voids its seals.
pub(crate) fn cancel(mirror: &mut Mirror, why: &str) {
    mirror.set_phase(MirrorPhase::Mirroring);
    mirror.attempt += 1;
    mirror.cancellation = why.chars().take(300).collect();
}

/// Seals the topics, and then decides or cancels their promotion.
pub(crate) async fn decide(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    topics: &[MirroredTopic],
) -> Result<Vec<String>> {
    match Box::pin(try_decide(environment, link, client, topics)).await {
        Err(why) if !why.is_transient() => {
            environment
                .change_mirrors(topics, |_, it| cancel(it, &why.message))
                .await?;
            tracing::warn!(link = link.name, %why, "canceled a promotion");
            Ok(Vec::new())
        }
        outcome => outcome,
    }
}

async fn try_decide(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    topics: &[MirroredTopic],
) -> Result<Vec<String>> {
    let sealed = checks::run(environment, link, client, topics, true)
        .await?
        .passed()?;
    configs::sync(environment, link, client, topics).await?;
    if link.syncs_acls {
        acls::sync(environment, link, client).await?;
    }
    if link.schemas() == SchemaSync::On {
        Box::pin(schemas::sync(environment, link)).await?;
    }
    if !environment.has_flaw(Flaw::LinkProducerIdsShared) {
        let highest = sealed
            .partitions
            .values()
            .map(|it| it.highest_producer_id)
            .max()
            .unwrap_or(0);
        environment
            .commit(&|it| {
                Ok(Vec::from_iter(
                    it.decide_producer_ids_above(ProducerId(highest)),
                ))
            })
            .await?;
    }
    let applied = environment.context.controller.await_everywhere().await;
    applied.map_err(|broker| {
        Error::unavailable(format!("the metadata of broker {broker} is behind"))
    })?;

    // The syncs may take long, so the decision rests on a second check.
    let checked = checks::run(environment, link, client, topics, true)
        .await?
        .passed()?;
    let skipped = offsets::commit(environment, link, &checked.groups, false).await?;
    refuse_any(skipped.blockers(topics))?;
    let now = environment.now();
    environment
        .change_mirrors(topics, |topic, mirror| {
            let scope = ottla_state::metadata::PartitionScope::topic(topic);
            mirror.ends = scope
                .of(&checked.partitions)
                .map(|(_, it)| it.end)
                .collect();
            mirror.set_phase(MirrorPhase::Promoting);
            mirror.promoted_time = now;
        })
        .await?;
    Ok(skipped.warnings())
}

/// Records what was written at the source after a promotion.
pub(crate) async fn watch(
    environment: &Environment,
    client: &mut Client,
    topics: &[MirroredTopic],
) -> Result<Vec<String>> {
    let source = SourceTopics::of(client, topics).await?;
    let (mut warnings, mut grown) = (Vec::new(), topics.to_vec());
    for topic in &mut grown {
        // A forgotten producer creates a deleted topic again, and all of its records are late.
        if source.origin_of(topic).is_err()
            && let Some(new) = source
                .0
                .get(&topic.name)
                .filter(|it| !it.error_code.is_error())
        {
            topic.mirror.source_topic = new.topic_id.0.into();
            topic.mirror.ends.clear();
        }
        topic.partitions = source.origin_of(topic).map_or(1, |it| it.partitions.len());
    }
    let ends = log_ends(client, &source, &grown, &Default::default()).await;
    // Read afterward, so that mirrored records are never taken for late ones.
    let links = SourceLinks::read(client).await?;
    for (topic, grown) in topics.iter().zip(&grown) {
        if links
            .copy_of(environment, &topic.name)
            .is_some_and(|(_, copy)| {
                copy.source_topic_id == topic.id.to_string()
                    && (copy.progress.state != MirrorState::Promoted
                        || copy.promoted_epoch > topic.mirror.promoted_term)
            })
        {
            let reversed =
                |_, it: &mut Mirror| (it.is_source_reversed, it.late_offsets) = (true, 0);
            environment
                .change_mirrors(std::slice::from_ref(topic), reversed)
                .await?;
            continue;
        }
        let promoted = grown
            .mirror
            .ends
            .iter()
            .copied()
            .chain(std::iter::repeat(0));
        let late = grown
            .partition_ids()
            .zip(promoted)
            .filter_map(|(id, at)| Some(ends[&id].as_ref().ok()?.saturating_sub(at).max(0)))
            .fold(0, i64::saturating_add);
        if let Some(fault) = grown
            .partition_ids()
            .find_map(|id| ends[&id].as_ref().err())
        {
            warnings.push(format!(
                "the source of promoted topic {} cannot be watched ({})",
                topic.name,
                fault.state.name()
            ));
        }
        if late > topic.mirror.late_offsets {
            environment
                .change_mirrors(std::slice::from_ref(topic), |_, it| it.late_offsets = late)
                .await?;
            if topic.mirror.late_offsets == 0 {
                tracing::warn!(
                    link = topic.mirror.link,
                    topic = topic.name,
                    "a producer has written to the source of a promoted topic"
                );
            }
        }
    }
    Ok(warnings)
}
