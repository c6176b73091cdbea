//! Starts the copy of a topic from its backup, which also brings back a deleted topic.

use ottla_base::ids::{Timestamp, TopicId};
use ottla_base::printable::shown;
use ottla_bucket::StoreError;
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::restore::TopicCopy;
use ottla_state::metadata::storage::{HistoryChange, RestorePlan, TopicChange};
use ottla_state::metadata::{ClusterMetadata, Topic};
use ottla_state::topic_config::tiering::COPY_DISABLE;
use ottla_state::topic_config::{TopicConfig, Values};

use crate::environment::{Environment, has_archive, is_uploaded};
use crate::error::{ArchiveError, refused};
use crate::inspection::{plan_of, plan_of_deleted};
use crate::restore_point::read_restore_point;
use crate::restore_request::{live_brokers, prepare, random_start};

/// What to copy.
#[derive(Clone, Copy, Debug, Default)]
pub struct CopyRequest<'a> {
    /// The source's name.
    pub topic: &'a str,
    /// The copy's name.
    pub new_name: &'a str,
    /// The copy has the records before this time.
    pub until: Option<Timestamp>,
    /// The time of the backup. `None` means the newest.
    pub as_of: Option<i64>,
    /// Whether the source is a deleted topic, even if another topic has its name now.
    pub is_deleted: bool,
}

/// Returns a random version 4 UUID, which no reserved topic id is.
fn random_topic_id(environment: &Environment) -> TopicId {
    let (high, low) = (environment.random_u64(), environment.random_u64());
    let mut bytes = ((u128::from(high) << 64) | u128::from(low)).to_be_bytes();
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    TopicId(bytes)
}

/// The topic that a copy is made of.
pub struct CopySource {
    /// The topic.
    pub topic: Topic,
    /// Whether it has been deleted.
    pub is_deleted: bool,
    /// What is wrong with the backup of the metadata that should have described it.
    pub damage: Option<String>,
    config: TopicConfig,
    plan: RestorePlan,
    /// Whether it is from the metadata of this cluster, which owns the prefix.
    is_own: bool,
}

/// `is_deleted_now` returns `None` for a topic that this cluster does not know.
fn source_in(
    metadata: &ClusterMetadata,
    request: &CopyRequest<'_>,
    generation: u32,
    is_deleted_now: impl Fn(TopicId) -> Option<bool>,
    resolve: impl Fn(&Values) -> TopicConfig,
) -> Result<Option<CopySource>, ArchiveError> {
    let name = request.topic;
    let deleted = metadata
        .storage()
        .history()
        .deleted_topics()
        .filter(|it| it.1.name == name);
    // An unfinished attempt to bring a topic back must not hide that topic.
    let deleted =
        deleted.max_by_key(|it| (!it.1.is_unfinished, it.1.deleted_at.unwrap_or(i64::MAX)));
    let live = metadata.topic(name).filter(|it| {
        !request.is_deleted
            || (request.as_of.is_some() && is_deleted_now(it.id).unwrap_or(deleted.is_none()))
    });
    if live
        .and_then(|it| metadata.storage().restore_of(it.id))
        .is_some_and(|it| !it.is_finished())
    {
        return refused(format!(
            "topic {name} is still being restored: try again afterwards"
        ));
    }
    let (topic, plan) = match (live, deleted) {
        (Some(live), _) => (
            live.clone(),
            plan_of(
                metadata,
                live,
                &resolve(&live.configs),
                request.as_of,
                generation,
            ),
        ),
        (None, Some((id, deleted))) => plan_of_deleted(id, deleted, request.as_of),
        (None, None) => return Ok(None),
    };
    let config = resolve(&topic.configs);
    Ok(Some(CopySource {
        topic,
        is_deleted: live.is_none(),
        damage: None,
        config,
        plan,
        is_own: false,
    }))
}

/// Finds a topic whose archive is in the store: in this cluster, or else in the backup. Returns
/// `None` if this cluster owns the prefix and has no such topic.
///
/// # Errors
/// Fails like [`copy_topic`].
pub async fn find_source(
    environment: &Environment,
    request: &CopyRequest<'_>,
) -> Result<Option<CopySource>, ArchiveError> {
    if is_internal(request.topic) {
        return refused(format!(
            "the internal topic {} cannot be copied",
            request.topic
        ));
    }
    let (bucket, controller) = (
        prepare(environment, request.as_of).await?,
        &environment.controller,
    );
    let is_own = match bucket.generation().await {
        Err(StoreError::NotOwner(_)) => false,
        outcome => outcome.map(|_| true)?,
    };
    if request.as_of.is_none() {
        let local = controller.read(|it| {
            source_in(
                it,
                request,
                0,
                |_| Some(false),
                |configs| controller.topic_config(it, configs),
            )
        })?;
        // A cluster that only reads the prefix has archives only of the topics that it restored.
        let was_restored = |id| {
            controller.read(|it| {
                it.storage()
                    .restore_of(id)
                    .is_some_and(|it| it.source.topic == id)
            })
        };
        if is_own || local.as_ref().is_some_and(|it| was_restored(it.topic.id)) {
            return Ok(local.map(|it| CopySource { is_own, ..it }));
        }
    }

    let backup = read_restore_point(environment, request.as_of).await?;
    let is_deleted_now = |id| {
        controller.read(|it| match it.topic_by_id(id) {
            Some(_) => Some(false),
            None => it.storage().is_deleted(id).then_some(true),
        })
    };
    let Some(source) = source_in(
        &backup.metadata,
        request,
        backup.name.generation,
        is_deleted_now,
        |it| backup.topic_config(it),
    )?
    else {
        let (name, location) = (shown(request.topic), bucket.location());
        let kind = if request.is_deleted {
            "deleted topic"
        } else {
            "topic"
        };
        return refused(format!("the backup in {location} has no {kind} {name}"));
    };
    Ok(Some(CopySource {
        damage: backup.damage,
        ..source
    }))
}

/// Returns the configs of a copy. Its records are old, so retention by time would start deleting
/// them at once, unless the copy only brings back a deleted topic.
fn copy_configs(source: &CopySource, request: &CopyRequest<'_>) -> Values {
    let (config, mut configs) = (&source.config, source.topic.configs.clone());
    configs.remove(COPY_DISABLE);
    if config.compact && !configs.contains_key("cleanup.policy") {
        // The source may have inherited its policy in another cluster.
        let policy = if config.delete {
            "compact,delete"
        } else {
            "compact"
        };
        configs.insert("cleanup.policy".to_owned(), policy.to_owned());
    }
    if !source.is_own {
        for (name, limit) in [
            ("retention.bytes", config.retention_bytes),
            ("retention.ms", config.retention_ms),
        ] {
            configs.insert(name.to_owned(), limit.unwrap_or(-1).to_string());
        }
    }
    if request.is_deleted {
        return configs;
    }
    if config.delete || config.tiering.is_enabled {
        configs.insert("retention.ms".to_owned(), "-1".to_owned());
    }
    if config.tiering.is_enabled
        && let Some(local) = config.tiering.local_ms.or(config.retention_ms)
    {
        configs.insert("local.retention.ms".to_owned(), local.to_string());
    }
    configs
}

/// Creates the copy. Returns `false` if an earlier request has.
///
/// # Errors
/// Returns [`ArchiveError::Other`] with the reason if the request is refused. After any other
/// error, repeat the request.
pub async fn copy_topic(
    environment: &Environment,
    request: &CopyRequest<'_>,
    source: &CopySource,
) -> Result<bool, ArchiveError> {
    let CopyRequest {
        topic,
        new_name,
        until,
        as_of,
        ..
    } = *request;
    if until.is_some_and(|until| until.0 < 0) {
        return refused("the time of a copy cannot be before 1970");
    }
    if !has_archive(&source.config) {
        return refused(format!(
            "topic {topic} is not in the object store: only topics with remote.storage.enable=true \
             and compacted topics with ottla.backup.enable=true are"
        ));
    }

    let flushes = source.is_own && !source.is_deleted && is_uploaded(&source.config);
    let copy = TopicCopy {
        name: new_name,
        id: random_topic_id(environment),
        configs: copy_configs(source, request),
        until,
        flushes,
        start: random_start(environment),
    };
    let alive = live_brokers(environment);
    let avoided = avoided_brokers(&environment.node, &alive);
    let change = environment.change(|it| {
        let (storage, id) = (it.storage(), source.topic.id);
        if let Some(taken) = it.topic(new_name) {
            let earlier = storage
                .restore_of(taken.id)
                .map(|it| (it.source.topic, it.source.until));
            if taken.id != id
                && earlier == Some((id, until))
                && storage.history().plan(taken.id).and_then(|it| it.as_of) == as_of
            {
                return Ok((Vec::new(), false));
            }
            return Err(format!(
                "topic {new_name} already exists: choose another name with --as"
            ));
        }
        if source.is_own
            && it.topic_by_id(id).is_none()
            && (flushes || !storage.history().keeps(id))
        {
            return Err(format!("topic {topic} has just been deleted"));
        }
        let records = it.decide_copy_topic_avoiding(
            &source.topic,
            &copy,
            &|broker| alive.contains(&broker),
            &avoided,
        );
        let mut records = records.map_err(|error| error.message)?;
        let planned = HistoryChange::of_topic(copy.id, TopicChange::Planned(source.plan.clone()));
        records.push(planned.into());
        Ok((records, true))
    });
    change.await
}
