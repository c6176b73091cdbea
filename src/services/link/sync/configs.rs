//! Keeps the effective configs of mirrors equal to the source's.

use std::collections::BTreeSet;

use ottla_admin_client::links::topics::synced_configs;
use ottla_admin_client::links::view::Whom;
use ottla_client::Client;
use ottla_state::links::{Link, LinkChange, Mirror};
use ottla_state::metadata::configs::ConfigOp;
use ottla_state::metadata::{ClusterMetadata, Record, Resource};
use ottla_state::topic_config::{self, Values, synonyms};

use crate::environment::{Environment, MirroredTopic, check_unchanged};
use crate::error::{Error, Result, fail_with_any};
use crate::source::SourceTopics;

pub(crate) const OVERCOMPACTED: &str = "the source stopped compacting before the mirror did, so records may be missing; use `ottla link resync`, or promote with --accept-incomplete if `ottla link verify` passes";

/// Returns the `wanted` configs that a topic with these overrides does not have.
pub(super) fn differences(
    environment: &Environment,
    metadata: &ClusterMetadata,
    overrides: &Values,
    wanted: &Values,
) -> Values {
    let mut different = wanted.clone();
    different.retain(|name, value| {
        let definition = topic_config::find(name).expect("synced configs are defined");
        let all = synonyms(
            definition,
            overrides,
            environment.context.broker_values(metadata),
        );
        // These delete records, so they must not depend on one broker's defaults.
        let is_pinned = name == "cleanup.policy" || name.starts_with("retention.");
        (is_pinned && !overrides.contains_key(name))
            || all.first().map_or(definition.default, |it| it.value) != value
    });
    different
}

pub(crate) async fn sync(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    topics: &[MirroredTopic],
) -> Result<Vec<String>> {
    let names = Vec::from_iter(topics.iter().map(|it| it.name.as_str()));
    let configs = synced_configs(client, &names).await?;
    // Read afterward, so that the configs cannot be those of a re-created topic.
    let source = SourceTopics::of(environment, client, topics, Whom::Any).await?;

    let (mut errors, mut omitted) = (Vec::new(), BTreeSet::new());
    for topic in topics.iter().filter(|it| source.origin_of(it).is_ok()) {
        let outcome = match &configs[&topic.name] {
            Ok(wanted) => {
                omitted.extend(&wanted.omitted);
                apply(environment, link, topic, &wanted.values).await
            }
            Err(why) => Err(Error::refused(why)),
        };
        if let Err(mut error) = outcome {
            error.message = format!("topic {}: {}", topic.name, error.message);
            errors.push(error);
        }
    }
    let warnings = omitted.into_iter().map(|(name, value)| {
        format!("Ottla has no equivalent of the source's {name}={value}, so mirrors keep their own")
    });
    fail_with_any(errors).map(|()| warnings.collect())
}

async fn apply(
    environment: &Environment,
    link: &Link,
    topic: &MirroredTopic,
    wanted: &Values,
) -> Result<()> {
    environment
        .commit_if_needed(&|metadata| {
            check_unchanged(metadata, link)?;
            let present = metadata
                .links()
                .unpromoted(topic.id)
                // A promotion that has begun since syncs the configs itself.
                .filter(|it| {
                    (it.phase(), it.attempt) == (topic.mirror.phase(), topic.mirror.attempt)
                })
                .and(metadata.topic_by_id(topic.id));
            let changes = present
                .into_iter()
                .flat_map(|it| differences(environment, metadata, &it.configs, wanted))
                // A mirror must never compact what its source keeps.
                .filter(|(name, _)| link.syncs_configs || name == "cleanup.policy");
            let changes =
                Vec::from_iter(changes.map(|(name, value)| (name, ConfigOp::Set(Some(value)))));
            if changes.is_empty() {
                return Ok(Vec::new());
            }
            let mut records = metadata.decide_sync_configs(Resource::Topic(topic.id), &changes)?;
            let compacts = |it: &Values| it.get("cleanup.policy").map(|it| it.contains("compact"));
            if present.and_then(|it| compacts(&it.configs)) == Some(true)
                && compacts(wanted) == Some(false)
                && let Some(mirror) = metadata.links().mirror(topic.id)
            {
                let mirror = Mirror {
                    is_overcompacted: true,
                    ..mirror.clone()
                };
                records.push(Record::Link(LinkChange::Mirror(topic.id, mirror.into())));
            }
            Ok(records)
        })
        .await
}
