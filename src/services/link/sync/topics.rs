//! Creates mirrors for the source's topics, and adds their new partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::MirrorState;
use ottla_admin_client::links::topics::synced_configs;
use ottla_base::ids::TopicId;
use ottla_base::namespace::local;
use ottla_client::Client;
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_server::configs::default_replication_factor;
use ottla_state::links::{Link, LinkChange, Mirror, MirrorPhase};
use ottla_state::metadata::topics::{NewPartitions, NewTopic, TopicDefaults};
use ottla_state::metadata::{ClusterMetadata, PARTITIONS_PER_REQUEST_MAX, Record};
use ottla_state::topic_config::Values;
use tokio::time::{Instant, sleep};

use super::configs::differences;
use crate::environment::{Environment, MirroredTopic, SOURCE_TIMEOUT, check_unchanged, selector};
use crate::error::{Error, Result, refuse_any};
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::source_records::{self, Listed};
use crate::status;

const TOPICS_PER_ENTRY: usize = 100;
/// New partitions hold their elections in waves of this size, so that none times out behind others.
const PARTITIONS_PER_ENTRY: usize = 500;
const ELECTIONS_TIMEOUT: Duration = Duration::from_secs(60);
/// Further waves wait for the next round, so that existing mirrors still get their new partitions.
const WAVES_TIME_MAX: Duration = Duration::from_secs(15);

/// The source's topics that a link selects and has no mirror of.
#[derive(Default)]
pub(crate) struct NewMirrors<'a> {
    pub(crate) topics: Vec<(&'a str, &'a MetadataResponseTopic, Values)>,
    /// Why others cannot be mirrored, by name.
    pub(crate) problems: BTreeMap<String, String>,
    /// All that it selects, except the source's mirrors of this cluster's topics.
    selected: BTreeMap<String, TopicId>,
}

pub(crate) async fn discover<'a>(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    source: &'a SourceTopics,
) -> Result<NewMirrors<'a>> {
    let (is_selected, mut new, mut names) = (selector(link)?, NewMirrors::default(), Vec::new());
    let mut candidates = Vec::new();
    for (name, topic) in &source.0.topics {
        if topic.is_internal
            || topic.error_code.is_error()
            || topic.partitions.is_empty()
            || !is_selected(name)
        {
            continue;
        }
        new.selected.insert(name.clone(), topic.topic_id);
        let is_ours = environment.read(|it| is_mirror_of(it, link, name));
        candidates.extend((is_ours != Some(true)).then_some((name, is_ours.is_some())));
    }
    let links = if candidates.is_empty() {
        SourceLinks::default()
    } else {
        SourceLinks::read(client).await?
    };
    let has_switched = environment.read(|it| {
        it.links()
            .mirrors_of(&link.name)
            .any(|(_, it)| it.phase() == MirrorPhase::Promoted || it.reversal.is_some())
    });
    for (name, exists) in candidates {
        let problem = match links.copy_of(environment, name) {
            Some(_) if links.is_mirror(name) => {
                new.selected.remove(name);
                continue;
            }
            _ if !exists => {
                names.push(name.as_str());
                continue;
            }
            Some(_) => format!(
                "topic {name} was promoted at the source, and is still writable here: run `ottla link reverse {}`",
                link.name
            ),
            None if has_switched => format!(
                "topic {name} already exists in both clusters, each with its own records: export it in the cluster that is not in use, and delete it there"
            ),
            None => format!(
                "topic {name} already exists in this cluster: stop its clients, export what you need and delete it here, or leave it out with --exclude"
            ),
        };
        new.problems.insert(name.clone(), problem);
    }
    if !names.is_empty() {
        // A copy would stop growing at its promotion, and its schema ids may be another tenant's.
        for view in ottla_admin_client::tenants::own_views(client).await? {
            if let Ok(at) = names.binary_search(&view.as_str()) {
                names.remove(at);
                let why = format!(
                    "{view} is a view at the source: leave it out with --exclude, and create it here with `ottla view create`"
                );
                new.problems.insert(view, why);
            }
        }
    }
    let mut configs = synced_configs(client, &names).await?;
    for name in names {
        match configs.remove(name).expect("every topic has a result") {
            Ok(it) => new.topics.push((name, &source.0.topics[name], it.values)),
            Err(why) => {
                _ = new
                    .problems
                    .insert(name.to_owned(), format!("topic {name}: {why}"))
            }
        }
    }
    Ok(new)
}

/// Returns whether a topic is a mirror of `link`, or `None` if it does not exist.
fn is_mirror_of(metadata: &ClusterMetadata, link: &Link, name: &str) -> Option<bool> {
    let mirror = metadata
        .links()
        .mirror(metadata.topic(&link.stored(name))?.id);
    Some(mirror.is_some_and(|it| it.link == link.name))
}

/// Returns the names of the mirrors that could be created now, and why the others could not.
pub(crate) fn preview(
    environment: &Environment,
    link: &Link,
    new: &[(&str, &MetadataResponseTopic, Values)],
) -> (Vec<String>, Vec<String>) {
    let (mut names, mut problems) = (Vec::new(), Vec::new());
    let mut check = |mut topics: Vec<(NewTopic, Option<Mirror>)>| {
        // The running link may have created some of the mirrors since they were discovered.
        environment.read(|metadata| {
            topics.retain(|it| is_mirror_of(metadata, link, local(&it.0.name)) != Some(true));
        });
        let decide = creation(environment, topics, false);
        let (records, refused) = environment.read(decide);
        problems.extend(refused);
        for record in records {
            if let Record::TopicCreated(topic) = record {
                names.push(local(&topic.name).to_owned());
            }
        }
    };
    let (mut batch, mut partitions) = (Vec::new(), 0);
    for (name, source, configs) in new {
        let count = source.partitions.len().min(PARTITIONS_PER_REQUEST_MAX);
        if partitions + count > PARTITIONS_PER_REQUEST_MAX {
            check(std::mem::take(&mut batch));
            partitions = 0;
        }
        partitions += count;
        let configs = environment.read(|it| differences(environment, it, &Values::new(), configs));
        let topic = NewTopic {
            name: link.stored(name).into_owned(),
            partitions: count.try_into().expect("it is limited"),
            replication_factor: -1,
            assignments: Vec::new(),
            configs: configs.into_iter().map(|it| (it.0, Some(it.1))).collect(),
            // Nothing is committed, so any id will do.
            id: TopicId([1; 16]),
            start: 0,
        };
        batch.push((topic, None));
    }
    check(batch);
    (names, problems)
}

pub(crate) async fn sync(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    source: &SourceTopics,
) -> Result<Vec<String>> {
    let NewMirrors {
        topics,
        problems,
        selected,
    } = discover(environment, link, client, source).await?;
    let listing = selected.into_iter().map(|(name, id)| {
        let cause = problems.get(&name).cloned();
        (name, Listed { id, cause })
    });
    source_records::store_listing(environment, link, &listing.collect()).await?;
    source_records::store_deletions(environment, link, client, source).await?;
    let mut problems = Vec::from_iter(problems.into_values());

    // A mirror must not be readable before its DENY ACLs are here.
    if link.syncs_acls && !topics.is_empty() {
        super::acls::sync(environment, link, client).await?;
    }
    let (mut entry, mut partitions) = (Vec::new(), 0);
    let (deadline, mut left) = (Instant::now() + WAVES_TIME_MAX, topics.len());
    for (name, topic, configs) in topics {
        let count = topic.partitions.len().min(PARTITIONS_PER_REQUEST_MAX);
        if entry.len() == TOPICS_PER_ENTRY || partitions + count > PARTITIONS_PER_ENTRY {
            let ids = Vec::from_iter(entry.iter().map(|it: &(NewTopic, _)| it.0.id));
            problems.extend(create(environment, link, std::mem::take(&mut entry)).await?);
            await_first_fetches(environment, link, &ids).await;
            partitions = 0;
            if Instant::now() >= deadline {
                break;
            }
        }
        left -= 1;
        partitions += count;
        entry.push(new_mirror(environment, link, name, topic, &configs));
    }
    problems.extend(create(environment, link, entry).await?);

    for mirror in environment.mirrors_in(&link.name, MirrorPhase::Mirroring) {
        if let Ok(topic) = source.origin_of(&mirror)
            && !mirror.mirror.is_placeholder
            && topic.partitions.len() > mirror.partitions
            && let Err(why) = grow(environment, link, &mirror, topic.partitions.len()).await
        {
            problems.push(format!(
                "cannot add partitions to topic {}: {why}",
                mirror.name
            ));
        }
    }
    let retired = link
        .retired
        .iter()
        .filter(|it| source.0.topics.contains_key(*it));
    let is_watched = |name: &String| {
        environment.read(|it| {
            Some(
                !it.links()
                    .source(&link.name)?
                    .topics
                    .get(name)?
                    .ends
                    .is_empty(),
            )
        }) == Some(true)
    };
    let warnings = retired.map(|it| {
        format!(
            "topic {it} was deleted here after its promotion, so it is not mirrored again{}",
            if is_watched(it) {
                ""
            } else {
                ", and writes to its source are not reported"
            }
        )
    });
    let later = (left > 0).then(|| format!("{} yet to be created", counted(left, "mirror")));
    refuse_any(problems).map(|()| warnings.chain(later).collect())
}

/// Waits until new mirrors have leaders, and those have heard from the source or given up.
async fn await_first_fetches(environment: &Environment, link: &Link, ids: &[TopicId]) {
    let (new, deadline) = (
        environment.mirrors(&link.name, |it| ids.contains(&it.id)),
        Instant::now() + ELECTIONS_TIMEOUT,
    );
    while !new.is_empty() && Instant::now() < deadline {
        sleep(Duration::from_millis(500)).await;
        let status = status::of(environment, link).await;
        let mut states = new
            .iter()
            .filter_map(|it| Some(status.mirror(&it.name)?.progress.state));
        if !states.any(|it| matches!(it, MirrorState::Starting | MirrorState::Waiting)) {
            return;
        }
    }
}

fn new_mirror(
    environment: &Environment,
    link: &Link,
    name: &str,
    source: &MetadataResponseTopic,
    configs: &Values,
) -> (NewTopic, Option<Mirror>) {
    let count = source.partitions.len().min(PARTITIONS_PER_REQUEST_MAX);
    let configs = environment.read(|it| differences(environment, it, &Values::new(), configs));
    let mirror = Mirror {
        link: link.name.clone(),
        source_topic: source.topic_id.0.into(),
        ..Default::default()
    };
    let count = count.try_into().expect("it is limited");
    (
        new_topic(environment, &link.stored(name), count, configs),
        Some(mirror),
    )
}

/// Like [`new_mirror`], but keeps the replication factor and the local configs of the present topic.
pub(crate) fn replacement(
    environment: &Environment,
    link: &Link,
    name: &str,
    source: &MetadataResponseTopic,
    configs: &Values,
) -> (NewTopic, Option<Mirror>) {
    let (mut topic, mirror) = new_mirror(environment, link, name, source, configs);
    if let Some(old) = environment.read(|it| it.topic(&link.stored(name)).cloned()) {
        let replicas = old.partitions.iter().map(Vec::len).min();
        topic.replication_factor = replicas.and_then(|it| it.try_into().ok()).unwrap_or(-1);
        let mut own = old.configs.clone();
        own.retain(|name, _| !configs.contains_key(name) && !name.ends_with(".throttled.replicas"));
        (topic.configs).extend(own.into_iter().map(|(name, value)| (name, Some(value))));
    }
    (topic, mirror)
}

/// Returns a decision that deletes mirrors and creates their replacements in one entry, because a client
/// would create the topics automatically in between.
pub(crate) fn replacing(
    environment: &Environment,
    old: Vec<MirroredTopic>,
    new: Vec<(NewTopic, Option<Mirror>)>,
) -> impl Fn(&ClusterMetadata) -> Result<Vec<Record>> + Send + Sync + use<> {
    let creation = creation(environment, new, true);
    move |metadata| {
        let (created, problems) = creation(metadata);
        refuse_any(problems)?;
        let deletions = old.iter().map(|it| {
            it.check_unchanged(metadata)?;
            Ok(Record::TopicDeleted { topic: it.id })
        });
        deletions.chain(created.into_iter().map(Ok)).collect()
    }
}

pub(super) fn new_topic(
    environment: &Environment,
    name: &str,
    partitions: i32,
    configs: Values,
) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs
            .into_iter()
            .map(|(name, value)| (name, Some(value)))
            .collect(),
        id: environment.context.draw_topic_id(),
        start: environment.context.draw_start(),
    }
}

/// Creates topics in one entry with their marks as mirrors. Returns why some were refused.
pub(super) async fn create(
    environment: &Environment,
    link: &Link,
    topics: Vec<(NewTopic, Option<Mirror>)>,
) -> Result<Vec<String>> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let context = &environment.context;
    context
        .formation
        .wait(&context.controller, Some(Instant::now() + SOURCE_TIMEOUT))
        .await
        .map_err(Error::unavailable)?;
    let creation = creation(environment, topics, false);
    let decide =
        |metadata: &ClusterMetadata| check_unchanged(metadata, link).map(|()| creation(metadata));
    Ok(Box::pin(context.controller.change(decide)).await?)
}

/// Returns a decision with the records that create the topics, and why some are refused. With
/// `replaces`, the caller deletes the topics of the same names earlier in the entry.
fn creation(
    environment: &Environment,
    topics: Vec<(NewTopic, Option<Mirror>)>,
    replaces: bool,
) -> impl Fn(&ClusterMetadata) -> (Vec<Record>, Vec<String>) + Send + Sync + use<> {
    let context = std::sync::Arc::clone(&environment.context);
    let (mut topics, mirrors): (Vec<_>, Vec<_>) = topics.into_iter().unzip();
    let names = Vec::from_iter(topics.iter().map(|it| it.name.clone()));
    if replaces {
        // The names are still taken while the replicas are placed.
        topics
            .iter_mut()
            .for_each(|it| it.name = format!("mirror-{:x}", u128::from_be_bytes(it.id.0)));
    }
    let alive = context.alive();
    let avoided = avoided_brokers(&context.node, &alive);

    move |metadata| {
        let automatic = default_replication_factor(metadata);
        let replication_factor = match context.topics.replication_factor {
            Some(2) if context.topics.rounds_up_replication_factor => automatic.max(2),
            configured => configured.unwrap_or(automatic),
        };
        let defaults = TopicDefaults {
            partitions: 1,
            replication_factor,
        };
        let decided = metadata.decide_create_topics_avoiding(
            &topics,
            defaults,
            &|it| alive.contains(&it),
            &avoided,
        );
        let (mut records, mut problems) = (Vec::new(), Vec::new());
        for (((topic, name), mirror), decided) in
            topics.iter().zip(&names).zip(&mirrors).zip(decided)
        {
            match decided {
                Ok(mut created) => {
                    if let Record::TopicCreated(it) = &mut created.record {
                        it.name = name.as_str().into();
                    }
                    records.push(created.record);
                    let Some(mirror) = mirror else { continue };
                    records.push(Record::Link(LinkChange::Mirror(
                        topic.id,
                        mirror.clone().into(),
                    )));
                    let (link, id) = (&mirror.link, &mirror.source_topic);
                    let partitions = topic.partitions.try_into().unwrap_or(0);
                    records.push(source_records::of_new_mirror(
                        metadata,
                        link,
                        (local(name), id),
                        partitions,
                    ));
                }
                Err(why) => problems.push(format!("cannot create topic {name}: {why}")),
            }
        }
        (records, problems)
    }
}

async fn grow(
    environment: &Environment,
    link: &Link,
    topic: &MirroredTopic,
    count: usize,
) -> Result<()> {
    let (context, count) = (
        &environment.context,
        count.min(topic.partitions + PARTITIONS_PER_REQUEST_MAX),
    );
    let more = NewPartitions {
        name: link.stored(&topic.name).into_owned(),
        count: count.try_into().expect("it is limited"),
        assignments: None,
        start: context.draw_start(),
    };
    let alive = context.alive();
    let avoided = avoided_brokers(&context.node, &alive);
    environment
        .commit(
            &|it| match MirroredTopic::read(it, topic.id).as_ref() == Some(topic) {
                true => Ok(vec![it.decide_grow_mirror(
                    &more,
                    &|it| alive.contains(&it),
                    &avoided,
                )?]),
                false => Ok(Vec::new()),
            },
        )
        .await
}
