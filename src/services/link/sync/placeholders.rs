//! Replaces a topic that a client has auto-created before the link could mirror it.
//!
//! The topic is first demoted, like a reversed one, so that it accepts no write. It is replaced only if it
//! is still empty then. A record that slipped in before makes it a diverged mirror instead.

use ottla_admin_client::links::topics::synced_configs;
use ottla_base::namespace::{local, namespace_of};
use ottla_client::Client;
use ottla_state::links::{Link, LinkChange, Mirror, MirrorPhase, Reversal, ReversedPartition};
use ottla_state::metadata::{ClusterMetadata, Record};

use super::{acls, topics};
use crate::environment::{Environment, MirroredTopic, check_unchanged, selector};
use crate::error::{Result, refuse_any};
use crate::handover::Step;
use crate::promotion::steps;
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;

pub(crate) async fn sync(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    source: &SourceTopics,
) -> Result<()> {
    demote(environment, link, client, source).await?;
    replace(environment, link, client, source).await
}

async fn demote(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    source: &SourceTopics,
) -> Result<()> {
    let mut topics = environment.read(|metadata| {
        let (links, mut topics) = (metadata.links(), Vec::new());
        // Once applications have moved here, the topic may be theirs.
        if !(links.mirrors_of(&link.name)).any(|(_, it)| it.phase() == MirrorPhase::Promoted) {
            let names = (links.auto_created().iter()).filter_map(|id| metadata.topic_by_id(*id));
            let names = names.filter(|it| {
                namespace_of(&it.name) == link.namespace
                    && source
                        .listed(local(&it.name))
                        .is_some_and(|it| !it.is_internal)
            });
            topics.extend(names.filter_map(|it| MirroredTopic::read_any(metadata, &it.name)));
        }
        topics
    });
    {
        let is_selected = selector(link)?;
        topics.retain(|it| is_selected(&it.name));
    }
    let facts = steps::run(environment, link, &topics, &|_, _| Step::Inspect).await;
    topics.retain(|it| (it.partition_ids()).all(|id| facts.get(&id).is_some_and(|it| it.end == 0)));
    if topics.is_empty() {
        return Ok(());
    }

    let (links, now) = (SourceLinks::read(client).await?, environment.now());
    topics.retain(|it| links.copy_of(environment, &it.name).is_none());
    let names = Vec::from_iter(topics.iter().map(|it| it.name.as_str()));
    let configs = synced_configs(client, &names).await?;
    topics.retain(|it| configs[&it.name].is_ok());
    let decide = |metadata: &ClusterMetadata| {
        check_unchanged(metadata, link)?;
        let unchanged = (topics.iter()).filter(|it| {
            MirroredTopic::read_any(metadata, &link.stored(&it.name)).as_ref() == Some(it)
        });
        let records = unchanged.map(|topic| {
            let empty = ReversedPartition {
                shared_end: Some(0),
                ..Default::default()
            };
            let mirror = Mirror {
                link: link.name.clone(),
                source_topic: source.0.topics[&topic.name].topic_id.0.into(),
                phase: MirrorPhase::Demoting.into(),
                attempt: metadata.version().0 + 1,
                is_placeholder: true,
                reversal: Some(Reversal {
                    at: now,
                    separated_at: now,
                    partitions: vec![empty; topic.partitions],
                    ..Default::default()
                }),
                ..Default::default()
            };
            Record::Link(LinkChange::Mirror(topic.id, mirror.into()))
        });
        Ok(records.collect())
    };
    environment.commit_if_needed(&decide).await
}

/// Returns whether a topic is a placeholder that was empty when it stopped accepting writes.
fn is_replaceable(mirror: &Mirror) -> bool {
    let mut partitions = mirror.reversal.iter().flat_map(|it| &it.partitions);
    mirror.is_placeholder
        && mirror.phase() == MirrorPhase::Mirroring
        && partitions.all(|it| it.end == 0)
}

async fn replace(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    source: &SourceTopics,
) -> Result<()> {
    let old = environment.mirrors(&link.name, |it| is_replaceable(&it.mirror));
    if old.is_empty() {
        return Ok(());
    }
    // A mirror must not be readable before its DENY ACLs are here.
    if link.syncs_acls {
        acls::sync(environment, link, client).await?;
    }
    let names = Vec::from_iter(old.iter().map(|it| it.name.as_str()));
    let configs = synced_configs(client, &names).await?;
    let mut problems = Vec::new();
    for topic in &old {
        let (origin, configs) = match (source.listed(&topic.name), &configs[&topic.name]) {
            (Some(origin), Ok(configs)) => (origin, configs),
            (_, Err(why)) => {
                problems.push(format!("topic {}: {why}", topic.name));
                continue;
            }
            (None, _) => continue,
        };
        let new = topics::replacement(environment, link, &topic.name, origin, &configs.values);
        let decide = topics::replacing(environment, vec![topic.clone()], vec![new]);
        environment.commit(&decide).await?;
        tracing::warn!(
            link = link.name,
            topic = topic.name,
            "replaced an empty, auto-created topic with a mirror"
        );
    }
    refuse_any(problems)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_demoted_placeholder_without_records_is_replaced() {
        for (is_placeholder, phase, end, expected) in [
            (true, MirrorPhase::Mirroring, 0, true),
            (true, MirrorPhase::Mirroring, 1, false),
            (true, MirrorPhase::Demoting, 0, false),
            (true, MirrorPhase::Promoted, 0, false),
            (false, MirrorPhase::Mirroring, 0, false),
        ] {
            let partitions = [0, end].map(|end| ReversedPartition {
                end,
                ..Default::default()
            });
            let mirror = Mirror {
                is_placeholder,
                phase: phase.into(),
                reversal: Some(Reversal {
                    partitions: partitions.into(),
                    ..Default::default()
                }),
                ..Default::default()
            };
            assert_eq!(is_replaceable(&mirror), expected, "{phase:?}, {end}");
        }
    }
}
