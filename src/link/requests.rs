//! Carries out the operator's requests. Any broker can.

use futures::future::try_join_all;
use ottla_admin::links::topics::synced_configs;
use ottla_admin::links::{Action, LinkRequest, Outcome, Patterns, PromoteOptions, Settings};
use ottla_base::flaws::Flaw;
use ottla_base::ids::ProducerId;
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use ottla_state::links::{Link, LinkChange, Mirror, MirrorPhase, SchemaSync};
use ottla_state::metadata::{ClusterMetadata, ClusterVersion, Record};

use crate::environment::{Environment, MirroredTopic, check_unchanged, find_link, selector};
use crate::error::{Error, Result, abridged, refuse_any};
use crate::peers::{self, PeerRequest, Probed};
use crate::promotion::{self, checks};
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::status;
use crate::sync::{acls, schemas, topics};

const LINKS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
/// A promotion's decision is one entry of the controller.
const PROMOTED_AT_ONCE_MAX: usize = 10_000;

pub(crate) async fn handle(
    environment: &Environment,
    LinkRequest {
        link: name,
        action,
        dry_run,
    }: LinkRequest,
) -> Result<Outcome> {
    // The name becomes a file name and a metric label.
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(Error::invalid(format!(
            "a link's name must have 1 to {NAME_BYTES_MAX} letters, digits, hyphens or underscores"
        )));
    }
    if !environment.context.controller.catch_up_soon().await {
        return Err(Error::unavailable("the controller is not available"));
    }
    environment
        .read(ClusterMetadata::cluster_version)
        .require(ClusterVersion::LINKS, "A cluster link")
        .map_err(Error::refused)?;

    let link = environment.read(|it| find_link(it, &name).cloned());
    let (outcome, decide): (_, Decision) = match action {
        Action::Create(settings) => create(environment, name, settings).await?,
        Action::Alter(settings) => alter(environment, link?, settings).await?,
        Action::Pause => (Outcome::default(), set_paused(name, true)),
        Action::Resume => (Outcome::default(), set_paused(name, false)),
        Action::Promote(options) => promote(environment, link?, options).await?,
        Action::Resync(topics) => resync(environment, link?, topics).await?,
        Action::Delete => (Outcome::default(), Box::new(move |it| delete(it, &name))),
    };
    match dry_run || !outcome.blockers.is_empty() {
        true => drop(environment.read(|it| decide(it))?),
        false => environment.commit(&*decide).await?,
    }
    Ok(outcome)
}

/// Returns the records of a request that has passed its checks against the source.
type Decision = Box<dyn Fn(&ClusterMetadata) -> Result<Vec<Record>> + Send + Sync>;

fn set_link(link: &Link) -> Record {
    Record::Link(LinkChange::Set(link.clone().into()))
}

fn with_settings(mut link: Link, settings: Settings) -> Result<Link> {
    link.set_schemas(match (settings.sync_schemas, link.schemas()) {
        (Some(true), _) => SchemaSync::On,
        (Some(false), SchemaSync::On | SchemaSync::Promoting) => SchemaSync::Abandoning,
        (_, present) => present,
    });
    let link = Link {
        topics: settings.topics.unwrap_or(link.topics),
        excluded: settings.exclude.unwrap_or(link.excluded),
        groups: settings.groups.unwrap_or(link.groups),
        rate: settings.rate.unwrap_or(link.rate),
        syncs_configs: settings.sync_configs.unwrap_or(link.syncs_configs),
        syncs_offsets: settings.sync_offsets.unwrap_or(link.syncs_offsets),
        syncs_acls: settings.sync_acls.unwrap_or(link.syncs_acls),
        ..link
    };
    for patterns in [&link.topics, &link.excluded, &link.groups] {
        Patterns::new(patterns).map_err(Error::invalid)?;
    }
    Ok(link)
}

fn check_one_registry(metadata: &ClusterMetadata, link: &Link) -> Result<()> {
    let mut others = metadata
        .links()
        .iter()
        .filter(|it| it.name != link.name && it.schemas() != SchemaSync::Off);
    match others.next().filter(|_| link.schemas() == SchemaSync::On) {
        Some(other) => Err(Error::refused(format!(
            "link {} already syncs schemas, and the ids of two registries collide: use --sync-schemas false",
            other.name
        ))),
        None => Ok(()),
    }
}

async fn create(
    environment: &Environment,
    name: String,
    mut settings: Settings,
) -> Result<(Outcome, Decision)> {
    let check_new = |metadata: &ClusterMetadata, name: &str| match metadata.links().get(name) {
        Some(_) => Err(Error::refused(format!(
            "link {name} already exists; `ottla link alter` changes it"
        ))),
        None if metadata.links().iter().len() >= LINKS_MAX => Err(Error::refused(format!(
            "there can be at most {LINKS_MAX} links"
        ))),
        None => Ok(()),
    };
    environment.read(|it| check_new(it, &name))?;
    let brokers = environment.context.alive().into_iter();
    let mut probed: Vec<Probed> =
        try_join_all(brokers.map(|it| peers::call(environment, it, &name, PeerRequest::Probe)))
            .await
            .map_err(|it| Error::refused(it.message))?;
    probed.dedup();
    let [
        Probed {
            cluster_id,
            has_registry,
        },
    ] = &probed[..]
    else {
        return Err(Error::refused(format!(
            "the brokers' copies of {name}.properties lead to different clusters or registries"
        )));
    };
    if cluster_id.is_empty() || *cluster_id == environment.context.cluster_id {
        return Err(Error::refused(format!(
            "{name}.properties leads to this cluster itself, or to one without a cluster id"
        )));
    }

    settings.sync_schemas.get_or_insert(*has_registry);
    let defaults = Link {
        name,
        source_cluster: cluster_id.clone(),
        groups: vec![".*".to_owned()],
        syncs_configs: true,
        syncs_offsets: true,
        syncs_acls: true,
        ..Default::default()
    };
    let link = with_settings(defaults, settings)?;
    let outcome = survey(environment, &link).await?;
    if outcome.topics.is_empty() {
        return Err(Error::refused(
            "no topic that the link's user may Describe at the source matches --topics; each regular expression must match a whole name",
        ));
    }
    let separates_ids = !environment.has_flaw(Flaw::LinkProducerIdsShared);
    Ok((
        outcome,
        Box::new(move |metadata| {
            check_new(metadata, &link.name)?;
            check_one_registry(metadata, &link)?;
            let ids = metadata
                .decide_producer_ids_above(ProducerId(0))
                .filter(|_| separates_ids);
            Ok(ids.into_iter().chain([set_link(&link)]).collect())
        }),
    ))
}

/// Checks that the source allows what a link needs, and returns the topics that it would add.
async fn survey(environment: &Environment, link: &Link) -> Result<Outcome> {
    let mut client = environment.connect(link).await?;
    let source = SourceTopics::all(&mut client).await?;
    let new = topics::discover(environment, link, &mut client, &source).await?;
    refuse_any(new.problems)?;
    let mut outcome = Outcome {
        topics: new.topics.iter().map(|it| it.0.to_owned()).collect(),
        ..Default::default()
    };
    if link.syncs_acls {
        let (acls, warnings) = acls::read(&mut client).await?;
        outcome.warnings = abridged(warnings);
        outcome
            .warnings
            .extend(acls::missing_users(environment, &acls));
    }
    if link.schemas() == SchemaSync::On {
        Box::pin(schemas::check(environment, link, false)).await?;
        outcome.warnings.push(
            "this cluster's schema registry is read-only until `ottla link promote --schemas`"
                .to_owned(),
        );
    }
    Ok(outcome)
}

async fn alter(
    environment: &Environment,
    before: Link,
    settings: Settings,
) -> Result<(Outcome, Decision)> {
    // Other settings must be changeable while the source is down.
    let needs_source = settings.topics.is_some() || settings.sync_schemas == Some(true);
    let link = with_settings(before.clone(), settings)?;
    let mut outcome = if needs_source {
        survey(environment, &link).await?
    } else {
        Outcome::default()
    };
    {
        let is_selected = selector(&link)?;
        let kept = environment.mirrors(&link.name, |it| {
            it.follows_source() && !is_selected(&it.name)
        });
        outcome.warnings.extend(abridged(kept.iter().map(|it| format!("topic {} is no longer selected, but stays a mirror until it is promoted or deleted", it.name)).collect()));
    }
    Ok((
        outcome,
        Box::new(move |metadata| {
            check_unchanged(metadata, &before)?;
            check_one_registry(metadata, &link)?;
            Ok(vec![set_link(&link)])
        }),
    ))
}

fn set_paused(name: String, is_paused: bool) -> Decision {
    Box::new(move |metadata| {
        let mut link = Link {
            is_paused,
            ..find_link(metadata, &name)?.clone()
        };
        if link.schemas() == SchemaSync::Promoting {
            link.set_schemas(SchemaSync::On);
        }
        let mut records = vec![set_link(&link)];
        for (id, mirror) in metadata
            .links()
            .mirrors_of(&name)
            .filter(|it| it.1.phase() == MirrorPhase::Sealing)
        {
            let mut mirror = mirror.clone();
            promotion::cancel(&mut mirror, "an operator paused or resumed the link");
            records.push(Record::Link(LinkChange::Mirror(id, mirror.into())));
        }
        Ok(records)
    })
}

fn delete(metadata: &ClusterMetadata, name: &str) -> Result<Vec<Record>> {
    if find_link(metadata, name)?.schemas() != SchemaSync::Off {
        return Err(Error::refused(format!(
            "the link keeps the schema registry read-only: first run `ottla link promote {name} --schemas` or `ottla link alter {name} --sync-schemas false`"
        )));
    }
    let mirrors = metadata
        .links()
        .mirrors_of(name)
        .filter(|it| it.1.phase() != MirrorPhase::Promoted);
    let names = abridged(
        mirrors
            .filter_map(|(id, _)| Some(metadata.topic_by_id(id)?.name.clone()))
            .collect(),
    );
    if !names.is_empty() {
        return Err(Error::refused(format!(
            "the link still has mirrors: {}. Promote them, or pause the link and delete them",
            names.join(", ")
        )));
    }
    Ok(vec![Record::Link(LinkChange::Removed(name.to_owned()))])
}

fn check_running(link: &Link) -> Result<()> {
    refuse_any(Vec::from_iter(link.is_paused.then(|| {
        format!("the link is paused: run `ottla link resume {}`", link.name)
    })))
}

async fn promote(
    environment: &Environment,
    link: Link,
    options: PromoteOptions,
) -> Result<(Outcome, Decision)> {
    check_running(&link)?;
    let wanted = Patterns::new(&options.topics).map_err(Error::invalid)?;
    let mut topics = environment.mirrors(&link.name, |it| wanted.matches(&it.name));
    for pattern in options.topics.chunks(1) {
        let one = Patterns::new(pattern).map_err(Error::invalid)?;
        if !topics.iter().any(|it| one.matches(&it.name)) {
            return Err(Error::new(
                ErrorCode::RESOURCE_NOT_FOUND,
                format!(
                    "link {} has no mirror that matches '{}'",
                    link.name, pattern[0]
                ),
            ));
        }
    }
    let mut outcome = Outcome {
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        ..Default::default()
    };
    if !topics.is_empty()
        && topics
            .iter()
            .all(|it| it.mirror.phase() == MirrorPhase::Promoted)
    {
        let found = async {
            unmirrored(
                environment,
                &link,
                &mut environment.connect(&link).await?,
                &wanted,
            )
            .await
        };
        match Box::pin(found).await {
            Ok(blockers) => outcome.blockers = abridged(blockers),
            Err(why) => outcome
                .warnings
                .push(format!("cannot look for topics without a mirror: {why}")),
        }
    }
    topics.retain(|it| it.mirror.phase() == MirrorPhase::Mirroring);
    if topics.len() > PROMOTED_AT_ONCE_MAX {
        return Err(Error::refused(format!(
            "at most {PROMOTED_AT_ONCE_MAX} topics can be promoted at once: use --topics"
        )));
    }
    for MirroredTopic { mirror, .. } in &mut topics {
        *mirror = Mirror {
            phase: MirrorPhase::Sealing.into(),
            cancellation: String::new(),
            allows_live_consumers: options.live_consumers,
            allows_shared_producer_ids: options.restart_producers,
            allows_incomplete: options.accept_incomplete,
            keeps_local_offsets: options.keep_local_offsets,
            ..mirror.clone()
        };
    }
    let promotes_schemas = options.schemas && link.schemas() == SchemaSync::On;
    if promotes_schemas {
        let others = environment.mirrors(&link.name, |it| {
            it.follows_source() && !wanted.matches(&it.name)
        });
        outcome.blockers.extend(others.first().map(|it| format!("topic {} still needs the source's new schemas; promote all topics before the registry", it.name)));
    }
    if !topics.is_empty() || promotes_schemas {
        let blockers = Box::pin(find_blockers(environment, &link, &topics, &wanted)).await;
        outcome
            .blockers
            .extend(abridged(blockers.unwrap_or_else(|it| vec![it.message])));
        outcome.warnings = status::of(environment, &link)
            .await
            .syncs
            .into_values()
            .flat_map(|it| it.warnings)
            .collect();
    }

    Ok((
        outcome,
        Box::new(move |metadata| {
            check_unchanged(metadata, &link)?;
            let mut records = Vec::new();
            for MirroredTopic { id, mirror, .. } in &topics {
                // Another request may have begun the same promotion.
                if metadata.links().mirror(*id).is_some_and(|it| {
                    (it.phase(), it.attempt) == (MirrorPhase::Mirroring, mirror.attempt)
                }) {
                    records.push(Record::Link(LinkChange::Mirror(*id, mirror.clone().into())));
                }
            }
            records.extend(promotes_schemas.then(|| {
                set_link(&Link {
                    schemas: SchemaSync::Promoting.into(),
                    ..link.clone()
                })
            }));
            Ok(records)
        }),
    ))
}

async fn find_blockers(
    environment: &Environment,
    link: &Link,
    mirrors: &[MirroredTopic],
    wanted: &Patterns,
) -> Result<Vec<String>> {
    if link.schemas() == SchemaSync::On {
        Box::pin(schemas::check(environment, link, true)).await?;
    }
    if mirrors.is_empty() {
        return Ok(Vec::new());
    }
    let mut client = environment.connect(link).await?;
    if link.syncs_acls {
        acls::read(&mut client).await?;
    }
    let unmirrored = unmirrored(environment, link, &mut client, wanted).await?;
    let checked = checks::run(environment, link, &mut client, mirrors, false).await?;
    let upstream = SourceLinks::read(&mut client).await?;
    let chained = mirrors.iter().filter(|it| upstream.is_mirror(&it.name));
    let chained = chained.map(|it| format!("the source's topic {} is itself a mirror, and may lack records; promote it there first", it.name)).collect();
    Ok([chained, unmirrored, checked.blockers, checked.unknown].concat())
}

/// Describes the wanted topics that the link selects, but has no mirror of.
async fn unmirrored(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    wanted: &Patterns,
) -> Result<Vec<String>> {
    let mut source = SourceTopics::all(client).await?;
    source.0.retain(|name, _| wanted.matches(name));
    let new = topics::discover(environment, link, client, &source).await?;
    let missing = new
        .topics
        .iter()
        .map(|(name, ..)| format!("topic {name} has no mirror yet"));
    Ok(new.problems.into_iter().chain(missing).collect())
}

async fn resync(
    environment: &Environment,
    link: Link,
    names: Vec<String>,
) -> Result<(Outcome, Decision)> {
    check_running(&link)?;
    let wanted = std::collections::BTreeSet::from_iter(&names);
    let mirrors = environment.mirrors(&link.name, |it| {
        wanted.contains(&it.name) && it.mirror.phase() == MirrorPhase::Mirroring
    });
    if let Some(name) = names
        .iter()
        .find(|name| mirrors.binary_search_by_key(name, |it| &it.name).is_err())
    {
        return Err(Error::new(
            ErrorCode::RESOURCE_NOT_FOUND,
            format!("link {} has no unpromoted mirror {name}", link.name),
        ));
    }
    let mut client = environment.connect(&link).await?;
    let source = SourceTopics::of(&mut client, &mirrors).await?;
    let is_selected = selector(&link)?;
    let lost = names.iter().filter(|name| {
        !is_selected(name)
            || source
                .0
                .get(*name)
                .is_none_or(|it| it.error_code.is_error())
    });
    refuse_any(lost.map(|name| format!("topic {name} could not be copied again: the source does not offer it, or the link no longer selects it")).collect())?;

    // One entry replaces the topics, because a client would create them automatically in between.
    let mut new = Vec::new();
    let unique = Vec::from_iter(mirrors.iter().map(|it| it.name.as_str()));
    let configs = synced_configs(&mut client, &unique).await?;
    for name in unique {
        let configs = configs[name]
            .as_ref()
            .map_err(|why| Error::refused(format!("topic {name}: {why}")))?;
        let (mut topic, mirror) =
            topics::new_mirror(environment, &link, name, &source.0[name], configs);
        if let Some(old) = environment.read(|it| it.topic(name).cloned()) {
            let replicas = old.partitions.iter().map(Vec::len).min();
            topic.replication_factor = replicas.and_then(|it| it.try_into().ok()).unwrap_or(-1);
            let is_local = |name: &String| {
                !configs.contains_key(name) && !name.ends_with(".throttled.replicas")
            };
            let local = old.configs.iter().filter(|it| is_local(it.0));
            topic
                .configs
                .extend(local.map(|(name, value)| (name.clone(), Some(value.clone()))));
        }
        new.push((topic, mirror));
    }
    let creation = topics::creation(environment, new, true);

    Ok((
        Outcome {
            topics: names,
            ..Default::default()
        },
        Box::new(move |metadata| {
            let (created, problems) = creation(metadata);
            refuse_any(problems)?;
            mirrors
                .iter()
                .map(|it| {
                    it.check_unchanged(metadata)
                        .map(|()| Record::TopicDeleted { topic: it.id })
                })
                .chain(created.into_iter().map(Ok))
                .collect()
        }),
    ))
}
