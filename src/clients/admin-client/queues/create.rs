//! Creates a queue that loses no job: a share group, its topic and its dead-letter topic.
//!
//! The defaults are explicit configs, and apply only to what is new. A group is new until it reads
//! a topic. That is the last step, so repeating an interrupted creation completes it.

use std::collections::BTreeMap;

use crate::AdminError;
use ottla_client::{Client, ClientError, Retry};
use ottla_notation::position::Position;
use ottla_notation::units::now_ms;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::incremental_alter_configs::AlterableConfig;
use ottla_state::group_config::{
    ASSIGNMENT_MODE, DEAD_LETTER_TOPIC, GroupConfig, OffsetReset, RETENTION_HOLD,
    STRICT_RECORD_LIMIT,
};
use ottla_state::metadata::names::check_name;
use ottla_state::topic_config::{RETENTION_QUEUES, Values, WAIT_FOR_QUEUES};

use super::{
    BACKOFF, DEFAULT_BACKOFF_MS, OFFSET_RESET, alter_group_configs, check_queue_name, dead_letters,
    describe_queue, group_configs, quoted, reset_queue, validate_group_configs,
};
use crate::cluster_version::fetch_cluster_versions;
use crate::configs::config_change;
use crate::offset_reset::{Target, target_offsets};
use crate::topics::{create_topic_if_missing, latest_topic_configs, validate_topic};

/// Config names and their values.
pub type Configs = Vec<(&'static str, &'static str)>;

/// The queue to create.
#[derive(Clone, Debug)]
pub struct NewQueue {
    /// The share group.
    pub group: String,
    /// The topic that it reads.
    pub topic: String,
    /// The number of partitions if the topic is created, or `None` for the broker's setting.
    pub partitions: Option<i32>,
    /// The group configs that the user specified. They override defaults and current values.
    pub configs: Values,
    /// Whether the defaults make retention wait for the group.
    pub holds_retention: bool,
}

/// What [`create_queue`] has changed.
#[derive(Clone, Debug, Default)]
pub struct CreatedQueue {
    /// Whether the group already read the topic.
    pub existed: bool,
    /// The topics that were created, with their configs.
    pub topics: Vec<(String, Configs)>,
    /// The group configs that were set.
    pub configs: Values,
    /// Why defaults were left out.
    pub warnings: Vec<String>,
}

/// The defaults that apply to one creation.
#[derive(Default)]
struct Defaults {
    group: Configs,
    topic: Configs,
}

/// Checks the name, the specified group configs and dead-letter topic, without changing anything.
///
/// # Errors
/// Fails if one of them is invalid.
pub async fn validate_queue(client: &mut Client, new: &NewQueue) -> Result<(), AdminError> {
    check_not_a_view(client, &new.topic).await?;
    validate_group_configs(client, &new.group, changes(&new.configs)).await?;
    check_queue_name(client, &new.group).await?;
    let named = new.configs.get(DEAD_LETTER_TOPIC);
    if let Some(name) = named.filter(|it| !it.is_empty()) {
        check_dead_letter_topic(client, new, name).await?;
    }
    Ok(())
}

/// Creates what is missing of a queue, and sets the specified group configs.
///
/// # Errors
/// Fails without changing anything if a config, the partition count or a specified dead-letter
/// topic is invalid.
pub async fn create_queue(client: &mut Client, new: &NewQueue) -> Result<CreatedQueue, AdminError> {
    let (group, topic) = (&*new.group, &*new.topic);
    check_not_a_view(client, topic).await?;
    validate_group_configs(client, group, changes(&new.configs)).await?;
    let partitions = match describe_queue(client, group).await {
        Err(AdminError::NoGroup(_)) => {
            check_queue_name(client, group).await?;
            Vec::new()
        }
        queue => queue?.partitions,
    };
    let current = group_configs(client, group).await?.into_iter();
    let mut set: Values = current
        .filter_map(|(name, (value, is_set))| is_set.then_some((name, value)))
        .collect();
    let former_dead_letters = set.get(DEAD_LETTER_TOPIC).cloned();
    set.extend(new.configs.clone());
    let source = latest_topic_configs(client, topic).await?;
    // Apache Kafka has no cluster version, and none of Ottla's configs.
    let is_ottla = fetch_cluster_versions(client).await?.is_some();
    let is_new_group = is_ottla && partitions.is_empty();

    let mut created = CreatedQueue {
        existed: partitions.iter().any(|it| *it.topic == *topic),
        configs: new.configs.clone(),
        ..Default::default()
    };
    if let Some(former) =
        former_dead_letters.filter(|it| !it.is_empty() && *it != set[DEAD_LETTER_TOPIC])
    {
        created.warnings.push(format!(
            "redrive no longer reads the dead letters in topic {}",
            quoted(&former)
        ));
    }
    let mut defaults = Defaults::of(new, is_new_group, is_ottla && source.is_none());
    if !created.existed {
        defaults.group.push((OFFSET_RESET, "earliest"));
    }
    defaults.group.retain(|(name, _)| !set.contains_key(*name));
    for (name, value) in defaults.group {
        created.configs.insert(name.to_owned(), value.to_owned());
    }
    if source.is_none() {
        validate_topic(client, topic, new.partitions, &defaults.topic).await?;
    }

    if let Some(name) = new
        .configs
        .get(DEAD_LETTER_TOPIC)
        .filter(|it| !it.is_empty())
    {
        add_dead_letter_topic(client, new, name, &mut created).await?;
    } else if let Some(name) = set.get(DEAD_LETTER_TOPIC).filter(|it| !it.is_empty()) {
        restore_dead_letter_topic(client, new, name, &mut created).await;
    } else if is_new_group && !set.contains_key(DEAD_LETTER_TOPIC) {
        add_default_dead_letter_topic(client, new, &mut created).await?;
    }
    // Running workers start reading as soon as the topic exists, so their configs come first.
    alter_group_configs(client, group, changes(&created.configs)).await?;
    if source.is_none()
        && create_topic_if_missing(client, topic, new.partitions, &defaults.topic).await?
    {
        created.topics.insert(0, (topic.to_owned(), defaults.topic));
    }
    if !created.existed {
        set.extend(created.configs.clone());
        set_start_offsets(client, new, GroupConfig::resolve(&set).offset_reset).await?;
    }
    Ok(created)
}

impl Defaults {
    fn of(new: &NewQueue, is_new_group: bool, is_new_topic: bool) -> Self {
        let mut defaults = Self::default();
        if is_new_group {
            defaults.group = vec![
                (BACKOFF, DEFAULT_BACKOFF_MS),
                (ASSIGNMENT_MODE, "all"),
                (STRICT_RECORD_LIMIT, "true"),
            ];
        }
        // A new topic waits only for declared groups, so an existing group needs this too.
        if is_new_group || is_new_topic {
            let holds = if new.holds_retention { "true" } else { "false" };
            defaults.group.push((RETENTION_HOLD, holds));
        }
        if is_new_topic && new.holds_retention {
            defaults.topic = vec![(WAIT_FOR_QUEUES, "true"), (RETENTION_QUEUES, "declared")];
        }
        defaults
    }
}

fn changes(configs: &Values) -> Vec<AlterableConfig> {
    let change = |(name, value): (&String, &String)| config_change(name, Some(value));
    configs.iter().map(change).collect()
}

/// Creates a dead-letter topic, or checks an existing one.
async fn add_dead_letter_topic(
    client: &mut Client,
    new: &NewQueue,
    name: &str,
    created: &mut CreatedQueue,
) -> Result<(), AdminError> {
    let configs = dead_letters::topic_configs();
    let exists = check_dead_letter_topic(client, new, name).await?;
    if !exists && create_topic_if_missing(client, name, None, &configs).await? {
        created.topics.push((name.to_owned(), configs));
    }
    Ok(())
}

/// Returns whether the topic exists. Fails if it cannot hold the queue's dead letters.
async fn check_dead_letter_topic(
    client: &mut Client,
    new: &NewQueue,
    name: &str,
) -> Result<bool, AdminError> {
    if name == new.topic {
        return Err(AdminError::Usage(format!(
            "the dead-letter topic must differ from the queue's topic {name}"
        )));
    }
    let source = latest_topic_configs(client, &new.topic)
        .await?
        .unwrap_or_default();
    if let Some(configs) = latest_topic_configs(client, name).await? {
        // The topic may hold other data, so changing its configs is left to the user.
        let problem = dead_letters::problem(name, &configs, &[source]);
        return problem.map_or(Ok(true), |it| Err(AdminError::Rejected(it)));
    }
    Ok(false)
}

/// Creates the dead-letter topic of the stored configs if it is missing. The user has not named it,
/// so a failure is only a warning.
async fn restore_dead_letter_topic(
    client: &mut Client,
    new: &NewQueue,
    name: &str,
    created: &mut CreatedQueue,
) {
    if matches!(latest_topic_configs(client, name).await, Ok(None))
        && let Err(failure) = add_dead_letter_topic(client, new, name, created).await
    {
        created.warnings.push(format!(
            "cannot create the dead-letter topic {name}: {failure}"
        ));
    }
}

/// Adds the dead-letter topic `GROUP.dead`, or a warning if the name or the ACLs rule it out.
async fn add_default_dead_letter_topic(
    client: &mut Client,
    new: &NewQueue,
    created: &mut CreatedQueue,
) -> Result<(), AdminError> {
    let name = dead_letters::default_topic(&new.group);
    let config = Values::from([(DEAD_LETTER_TOPIC.to_owned(), name.clone())]);
    let add = async {
        check_name(&name).map_err(|it| AdminError::Usage(it.message))?;
        validate_group_configs(client, &new.group, changes(&config)).await?;
        add_dead_letter_topic(client, new, &name, created).await
    };
    match add.await {
        Ok(()) => created.configs.extend(config),
        // Another attempt may succeed, but only as long as the group is new.
        Err(AdminError::Client(error)) if error.is_retriable() || error.code().is_none() => {
            return Err(error.into());
        }
        Err(failure) => created.warnings.push(format!(
            "the default dead-letter topic {} cannot be used: {}",
            quoted(&name),
            failure.to_string().trim_end_matches('.')
        )),
    }
    Ok(())
}

/// Sets the group's start offsets, so that its backlog is visible and retained before a worker
/// joins.
async fn set_start_offsets(
    client: &mut Client,
    new: &NewQueue,
    policy: OffsetReset,
) -> Result<(), AdminError> {
    let position = match policy {
        OffsetReset::Earliest => Position::Start,
        OffsetReset::Latest => Position::End,
        OffsetReset::ByDuration(ms) => Position::Time(now_ms().saturating_sub(ms).max(0)),
    };
    let topics = std::slice::from_ref(&new.topic);
    let mut retry = Retry::new(client.timeout(), |error: &ClientError| {
        // A broker does not know the new topic yet.
        matches!(
            error.code(),
            Some(ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        )
    });
    loop {
        let reset = async {
            let start = Target::To(position);
            let offsets = target_offsets(client, topics, start, &BTreeMap::new()).await?;
            Ok::<_, AdminError>(reset_queue(client, &new.group, &offsets).await?)
        };
        let error = match reset.await {
            Err(AdminError::Client(error)) => error,
            outcome => return outcome,
        };
        if error.code() == Some(ErrorCode::NON_EMPTY_GROUP) && subscribe(client, new).await? {
            return Ok(());
        }
        retry.pause(error).await?;
    }
}

/// Adds the topic to a group that has workers, and so cannot be reset, by joining it briefly.
/// Returns whether the group now reads the topic.
async fn subscribe(client: &mut Client, new: &NewQueue) -> Result<bool, AdminError> {
    let (group, what) = (
        &*new.group,
        format!("joining share group {}", quoted(&new.group)),
    );
    let mut coordinator = client.coordinator(group).await?;
    for member_epoch in [0, -1] {
        let request = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "ottla-queue-create".into(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch == 0).then(|| vec![new.topic.as_str().into()]),
        };
        let call =
            client.call_coordinator(group, &mut coordinator, &request, |it| Some(it.error_code));
        let response = call.await?;
        // A concurrent command may have removed the member already.
        if response.error_code != ErrorCode::UNKNOWN_MEMBER_ID {
            ClientError::check(
                &what,
                response.error_code,
                response.error_message.as_deref(),
            )?;
        }
    }
    let partitions = describe_queue(client, group).await?.partitions;
    Ok(partitions.iter().any(|it| *it.topic == *new.topic))
}

async fn check_not_a_view(client: &mut Client, topic: &str) -> Result<(), AdminError> {
    let why = Box::pin(crate::tenants::why_not_a_topic(client, topic)).await;
    why.map_or(Ok(()), |it| Err(AdminError::Rejected(it)))
}
