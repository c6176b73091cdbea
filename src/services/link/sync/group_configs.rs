//! Copies the configs of the source's groups, such as a queue's dead-letter topic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ottla_admin_client::group_configs::{GROUP_RESOURCE, configurable, list_resources, overrides};
use ottla_admin_client::groups::available_groups;
use ottla_admin_client::links::Patterns;
use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_state::group_config::{self, GroupConfig};
use ottla_state::links::{Link, SettingKind, SyncedSetting};
use ottla_state::metadata::queues::GROUP_ID_BYTES_MAX;
use ottla_state::metadata::{ClusterMetadata, DeadLetterOwner, GroupSettings, Record};
use ottla_state::topic_config::Values;

use super::settings::{self, Plan, Reach};
use crate::environment::{Environment, check_unchanged};
use crate::error::{Error, Result};
use crate::source_links::SourceLinks;

pub(crate) async fn sync(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
) -> Result<Vec<String>> {
    let runtime = environment.runtime(&link.name);
    let _alone = runtime.settings_sync.lock().await;
    let reach = environment.read(|it| Reach::of(it, link));
    if reach == Reach::Nothing {
        return Ok(Vec::new());
    }
    // Brokers without the consumer protocol have no group configs.
    if (client.any().await?.version(ApiKey::ConsumerGroupHeartbeat)).is_err() {
        return Ok(Vec::new());
    }
    let links = SourceLinks::read(client).await?;
    if let Some(why) = links.conflict(environment, "--sync-group-configs", |it| {
        it.sync_group_configs
    }) {
        return Ok(vec![why]);
    }

    let mut synced = environment.read(|it| settings::synced(it, link, SettingKind::GroupConfig));
    let listed = match list_resources(client, GROUP_RESOURCE).await {
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => None,
        listed => listed?,
    };
    let listed = match listed {
        Some(names) => names,
        None => configurable(&available_groups(client).await?),
    };
    // Only a group's own answer shows that its configs are gone.
    let wanted = Patterns::new(&link.groups).map_err(Error::invalid)?;
    let names = BTreeSet::from_iter(listed.into_iter().chain(synced.keys().cloned()));
    let is_selected = |it: &String| wanted.matches(it) && it.len() <= GROUP_ID_BYTES_MAX;
    let names = Vec::from_iter(names.into_iter().filter(is_selected));

    let mut warnings = Vec::new();
    for (group, source) in overrides(client, &names).await? {
        let mut source = match source {
            Ok(source) => source,
            // Kafka before 4.0 has no group configs.
            Err(ErrorCode::INVALID_REQUEST) => continue,
            Err(code) => {
                warnings.push(format!(
                    "the configs of group {group} are not synced ({code}): allow the link's user to DescribeConfigs on it"
                ));
                continue;
            }
        };
        let dropped = drop_invalid(environment, &mut source).into_iter();
        warnings
            .extend(dropped.map(|why| format!("a config of group {group} is not synced: {why}")));
        let synced = synced.remove(&group).unwrap_or_default();
        let decide = |metadata: &ClusterMetadata| {
            check_unchanged(metadata, link)?;
            decide(
                environment,
                metadata,
                link,
                (&group, &source),
                &synced,
                reach,
            )
        };
        match environment.read(decide) {
            Ok((records, kept)) => {
                warnings.extend(kept);
                if !records.is_empty() {
                    environment.commit(&|it| Ok(decide(it)?.0)).await?;
                }
            }
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => warnings.push(format!(
                "the configs of group {group} are not synced: {error}"
            )),
        }
    }
    Ok(warnings)
}

/// Returns why configs are dropped. One of them must not keep a queue from its dead-letter topic.
fn drop_invalid(environment: &Environment, source: &mut Values) -> Vec<String> {
    let unknown = source.extract_if(.., |name, _| group_config::find(name).is_none());
    let mut reasons = Vec::from_iter(unknown.map(|(name, _)| format!("Ottla lacks {name}")));
    let check = |values: &Values| {
        let bounds = &environment.context.group_bounds;
        environment.read(|it| {
            group_config::check_change_with(
                &Values::new(),
                values,
                it.default_broker_configs(),
                bounds,
            )
        })
    };
    // Some are valid only together.
    if check(source).is_err() {
        source.retain(|name, value| {
            let alone = check(&[(name.clone(), value.clone())].into());
            alone.map_err(|why| reasons.push(why.to_string())).is_ok()
        });
    }
    reasons
}

/// Also returns warnings about the configs that stay different.
fn decide(
    environment: &Environment,
    metadata: &ClusterMetadata,
    link: &Link,
    (group, source): (&str, &Values),
    synced: &BTreeMap<String, SyncedSetting>,
    reach: Reach,
) -> Result<(Vec<Record>, Vec<String>)> {
    let id = Text::from(&*link.stored(group));
    let present = metadata.queues().settings(&id).cloned().unwrap_or_default();
    // Another cluster's retry limit or time to live must not discard the records of a queue that runs here.
    let is_standby =
        |topic| (metadata.links().unpromoted(topic)).is_some_and(|it| it.link == link.name);
    if !metadata.queues().topics_of(&id).all(is_standby) {
        let differs = source
            .iter()
            .any(|(name, value)| present.values.get(name) != Some(value));
        let warning = format!(
            "group {group} is in use here, so it keeps its own configs, which differ from the source's"
        );
        return Ok((Vec::new(), Vec::from_iter(differs.then_some(warning))));
    }
    let subject = (SettingKind::GroupConfig, group);
    let plan = Plan::new(subject, [source, &present.values], synced, reach);
    let mut values = present.values.clone();
    for (name, value) in &plan.changes {
        match value {
            Some(value) => values.insert(name.clone(), value.clone()),
            None => values.remove(name),
        };
    }
    let (defaults, bounds) = (
        metadata.default_broker_configs(),
        &environment.context.group_bounds,
    );
    group_config::check_change_with(&present.values, &values, defaults, bounds)
        .map_err(Error::refused)?;

    // The source has checked that whoever named the topic may write to it.
    let owner =
        match [&present.values, &values].map(|it| GroupConfig::resolve(it).dead_letter_topic) {
            [before, after] if before == after => present.owner,
            [_, after] => after.map(|_| DeadLetterOwner {
                principal: format!("Link:{}", link.name),
                address: Ipv4Addr::LOCALHOST.into(),
                is_super: true,
            }),
        };
    let mut records = metadata.decide_group_configs(&id, GroupSettings { values, owner })?;
    let kept = (plan.kept.iter()).map(|name| {
        format!("group {group} keeps its own {name} here, which differs from the source's")
    });
    let kept = kept.collect();
    records.extend(plan.into_record(link));
    Ok((records, kept))
}
