//! Copies the source's quotas.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::quotas::describe;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::describe_client_quotas::EntryData;
use ottla_server::handlers::alter_client_quotas::parse_entry;
use ottla_state::access::{AccessChange, ENTRIES_MAX, Entity, EntityType, Quota, Rate};
use ottla_state::links::{Link, SettingKind};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::topic_config::Values;

use super::settings::{self, Plan, Reach};
use crate::environment::{Environment, check_unchanged};
use crate::error::{Error, Result};
use crate::source_links::SourceLinks;

const ENTITIES_PER_ENTRY: usize = 200;

/// Returns the stored form of an entity, such as `{"user":"ann"}`.
fn subject_of(entity: &Entity) -> String {
    let parts = BTreeMap::from_iter(entity.iter().map(|(kind, name)| (kind.name(), name)));
    serde_json::to_string(&parts).expect("its keys are strings")
}

fn entity_of(subject: &str) -> Option<Entity> {
    let parts: BTreeMap<String, Option<String>> = serde_json::from_str(subject).ok()?;
    (parts
        .into_iter()
        .map(|(kind, name)| Some((EntityType::from_name(&kind)?, name))))
    .collect()
}

/// Returns the valid quotas by subject, and warnings about the others.
fn parse(entries: Vec<EntryData>) -> (BTreeMap<String, Values>, Vec<String>) {
    let (mut all, mut warnings) = (BTreeMap::<_, Values>::new(), Vec::new());
    for EntryData { entity, values } in entries {
        for it in values {
            let (key, value, remove) = (it.key.clone(), it.value, false);
            let (entity, ops) = (entity.clone(), vec![OpData { key, value, remove }]);
            match parse_entry(&AlterClientQuotasEntry { entity, ops }) {
                Ok((entity, _)) => {
                    let rates = all.entry(subject_of(&entity)).or_default();
                    rates.insert(it.key.to_string(), value.to_string());
                }
                Err(why) => warnings.push(format!("a quota cannot be copied: {why}")),
            }
        }
    }
    (all, warnings)
}

pub(crate) async fn sync(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
) -> Result<Vec<String>> {
    let runtime = environment.runtime(&link.name);
    let _alone = runtime.settings_sync.lock().await;
    let reach = environment.read(|it| Reach::of(it, link));
    // Any quota may apply to a client that has moved here, and one at the source may be meant to stop it.
    if matches!(reach, Reach::NoRemovals | Reach::Nothing) {
        let why = || "quotas are no longer synced, because a topic has been promoted".to_owned();
        return Ok(Vec::from_iter((reach == Reach::NoRemovals).then(why)));
    }
    let links = SourceLinks::read(client).await?;
    if let Some(why) = links.conflict(environment, "--sync-quotas", |it| it.sync_quotas) {
        return Ok(vec![why]);
    }

    let (mut source, mut warnings) = match describe(client, &[]).await {
        Err(ClientError::Version { .. }) => {
            return Ok(vec!["the source cannot list its quotas".to_owned()]);
        }
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            let why = "quotas are not synced: allow the link's user to DescribeConfigs on the cluster, or use --sync-quotas false";
            return Ok(vec![why.to_owned()]);
        }
        entries => parse(entries?),
    };

    if !link.namespace.is_empty() {
        let is_of_address = |subject: &String| {
            entity_of(subject).is_some_and(|it| it.contains_key(&EntityType::Ip))
        };
        let skipped = source.extract_if(.., |subject, _| is_of_address(subject));
        warnings.extend(skipped.map(|it| {
            format!(
                "the quota of {} is not copied, because it would apply to all tenants",
                it.0
            )
        }));
    }
    let synced = environment.read(|it| settings::synced(it, link, SettingKind::Quota));
    if reach == Reach::Reversed {
        let local = environment.read(|it| {
            Vec::from_iter(
                it.access_in(&link.namespace)
                    .quotas
                    .0
                    .keys()
                    .map(subject_of),
            )
        });
        let only_here = local
            .into_iter()
            .filter(|it| !source.contains_key(it) && !synced.contains_key(it));
        warnings.extend(only_here.map(|it| {
            format!(
                "{it} has quotas here but not at the source; delete them if they were removed there"
            )
        }));
    }
    let subjects = Vec::from_iter(BTreeSet::from_iter(source.keys().chain(synced.keys())));
    let (no_values, none_synced) = (Values::new(), BTreeMap::new());
    for subjects in subjects.chunks(ENTITIES_PER_ENTRY) {
        let decide = |metadata: &ClusterMetadata| {
            check_unchanged(metadata, link)?;
            let (quotas, mut records, mut kept) = (
                &metadata.access_in(&link.namespace).quotas,
                Vec::new(),
                Vec::new(),
            );
            let mut count = quotas.0.len();
            for (subject, entity) in subjects.iter().filter_map(|it| Some((*it, entity_of(it)?))) {
                let rate = |quota: &Quota| {
                    Some((
                        quota.name().to_owned(),
                        quotas.get(&entity, *quota)?.get().to_string(),
                    ))
                };
                let local = Values::from_iter(Quota::ALL.iter().filter_map(rate));
                let values = [source.get(subject).unwrap_or(&no_values), &local];
                let before = synced.get(subject).unwrap_or(&none_synced);
                let plan = Plan::new((SettingKind::Quota, subject), values, before, reach);
                count += usize::from(local.is_empty() && !plan.changes.is_empty());
                for (name, value) in &plan.changes {
                    let rate = value.as_ref().and_then(|it| Rate::new(it.parse().ok()?));
                    let change = Quota::from_name(name)
                        .map(|it| AccessChange::Quota(entity.clone(), it, rate));
                    records.extend(change.map(|it| Record::access_in(&link.namespace, it)));
                }
                kept.extend((plan.kept.iter()).map(|name| {
                    format!(
                        "{subject} keeps its own quota {name} here, which differs from the source's"
                    )
                }));
                records.extend(plan.into_record(link));
            }
            match count <= ENTRIES_MAX {
                true => Ok((records, kept)),
                false => Err(Error::refused(format!(
                    "at most {ENTRIES_MAX} entities can have quotas"
                ))),
            }
        };
        warnings.extend(environment.read(decide)?.1);
        environment
            .commit_if_needed(&|it| Ok(decide(it)?.0))
            .await?;
    }
    Ok(warnings)
}
