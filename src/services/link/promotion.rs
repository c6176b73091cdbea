//! Drives promotions from the controller leader. Every step can be repeated after a crash.

pub(crate) mod checks;
pub(crate) mod finish;
pub(crate) mod steps;
pub(crate) mod watch;

use ottla_base::flaws::Flaw;
use ottla_base::ids::ProducerId;
use ottla_client::Client;
use ottla_state::links::{Link, Mirror, MirrorPhase, SchemaSync};

use self::checks::Stage;
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, refuse_any};
use crate::sync::{acls, configs, group_configs, offsets, quotas, schemas};

/// Returns a mirror whose promotion is not decided to mirroring, and voids its seals.
pub(crate) fn cancel(mirror: &mut Mirror, why: &str) {
    mirror.set_phase(MirrorPhase::Mirroring);
    (mirror.attempt, mirror.promoted_time) = (mirror.attempt + 1, 0);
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
    let sealed = checks::run(environment, link, client, topics, Stage::Seal)
        .await?
        .passed()?;
    configs::sync(environment, link, client, topics).await?;
    if link.syncs_acls {
        acls::sync(environment, link, client).await?;
    }
    if link.syncs_group_configs {
        Box::pin(group_configs::sync(environment, link, client)).await?;
    }
    if link.syncs_quotas {
        Box::pin(quotas::sync(environment, link, client)).await?;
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
    let checked = checks::run(environment, link, client, topics, Stage::Decide)
        .await?
        .passed()?;
    let runtime = environment.runtime(&link.name);
    let _alone = runtime.offset_commits.lock().await;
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
