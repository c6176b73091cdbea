//! Decides to make writable topics mirrors: of their promoted copies, or of their old sources.

use std::collections::BTreeMap;

use ottla_admin_client::links::{
    LinkStatus, MirrorState, MirrorStatus, Outcome, Patterns, Progress, Settings,
};
use ottla_base::ids::{PartitionId, ProducerId};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::links::{
    Link, LinkChange, Mirror, MirrorPhase, Reversal, ReversedPartition, SchemaSync,
};
use ottla_state::metadata::{ClusterMetadata, Record};

use super::configure::{check_new, check_one_registry, probe, with_settings};
use super::decision::{Decision, check_all_match, check_count, select, set_link};
use crate::environment::{Environment, MirroredTopic, check_unchanged, selector};
use crate::error::{Error, Result, abridged};
use crate::handover::{PartitionFacts, Step};
use crate::promotion::steps;
use crate::source::SourceTopics;
use crate::source_links::SourceLinks;
use crate::status;
use crate::sync::{acls, schemas};

/// Bounds what a source reports about its offsets.
const OFFSET_MAX: i64 = 1 << 46;

/// Returns a topic, with an empty mirror if no link has created it.
fn read_topic(metadata: &ClusterMetadata, name: &str) -> Option<MirroredTopic> {
    let topic = metadata.topic(name)?;
    let mirror = metadata
        .links()
        .mirror(topic.id)
        .cloned()
        .unwrap_or_default();
    Some(MirroredTopic {
        id: topic.id,
        name: name.to_owned(),
        partitions: topic.partitions.len(),
        mirror,
    })
}

struct Demotions<'a> {
    environment: &'a Environment,
    link: Link,
    facts: BTreeMap<PartitionId, PartitionFacts>,
    outcome: Outcome,
    /// Each topic as it is, and the mirror that it becomes.
    topics: Vec<(MirroredTopic, Mirror)>,
}

impl<'a> Demotions<'a> {
    async fn inspect(
        environment: &'a Environment,
        link: Link,
        topics: &[MirroredTopic],
        outcome: Outcome,
    ) -> Result<Self> {
        check_count(topics)?;
        let facts = steps::run(environment, &link, topics, &|_, _| Step::Inspect).await;
        if let Some(topic) = topics
            .iter()
            .find(|it| it.partition_ids().any(|id| !facts.contains_key(&id)))
        {
            return Err(Error::unavailable(format!(
                "a partition of topic {} has no leader in this cluster",
                topic.name
            )));
        }
        Ok(Self {
            environment,
            link,
            facts,
            outcome,
            topics: Vec::new(),
        })
    }

    fn block(&mut self, topic: &MirroredTopic, why: &str) {
        self.outcome
            .blockers
            .push(format!("topic {}: {why}", topic.name));
    }

    /// `promoted` describes the promotion that separated the topic from `source`.
    fn add(
        &mut self,
        topic: &MirroredTopic,
        source: &MetadataResponseTopic,
        promoted: &MirrorStatus,
    ) {
        let is_complete = |index| !promoted.is_incomplete && index < source.partitions.len();
        let partitions = Vec::from_iter(topic.partition_ids().enumerate().map(|(index, id)| {
            ReversedPartition {
                shared_end: is_complete(index)
                    .then(|| promoted.promoted_at.get(index).copied().unwrap_or(0)),
                unmirrored_from: promoted
                    .complete_until(index)
                    .filter(|_| is_complete(index))
                    .unwrap_or(0),
                end: self.facts[&id].end,
            }
        }));
        if partitions.iter().any(|it| it.shared_end < Some(it.end)) {
            self.outcome.warnings.push(format!(
                "topic {} has offsets that the source lacks, so it will be deleted here and copied again, after any records in them are exported",
                topic.name
            ));
        }
        let ends = promoted
            .failover
            .iter()
            .map(|it| &it.gap_end)
            .chain(&promoted.promoted_at);
        let reversal = Reversal {
            at: self.environment.now(),
            separated_at: promoted.promoted_time_ms.max(0),
            source_end: ends.max().map_or(0, |it| OFFSET_MAX.min(*it)),
            source_epoch: source
                .partitions
                .iter()
                .map(|it| it.leader_epoch)
                .max()
                .unwrap_or(0),
            partitions,
            groups: Vec::new(),
        };
        let mirror = Mirror {
            link: self.link.name.clone(),
            source_topic: source.topic_id.0.into(),
            phase: MirrorPhase::Demoting.into(),
            reversal: Some(reversal),
            ..Default::default()
        };
        self.topics.push((topic.clone(), mirror));
    }

    /// `before` is the link as it is, and `used` a producer id of the source.
    fn decide(self, before: Option<Link>, used: ProducerId) -> Result<(Outcome, Decision)> {
        let Self {
            mut link,
            mut outcome,
            topics,
            ..
        } = self;
        link.is_paused = false;
        outcome.source_cluster.clone_from(&link.source_cluster);
        link.retired.retain(|it| !outcome.topics.contains(it));
        {
            let is_selected = selector(&link)?;
            let others = topics.iter().filter(|it| !is_selected(&it.0.name));
            outcome.blockers.extend(others.map(|it| {
                format!(
                    "the link does not select topic {}; name it with --topics, or use `ottla link alter`",
                    it.0.name
                )
            }));
        }
        (outcome.blockers, outcome.warnings) =
            (abridged(outcome.blockers), abridged(outcome.warnings));
        Ok((
            outcome,
            Box::new(move |metadata| {
                match &before {
                    Some(before) => check_unchanged(metadata, before)?,
                    None => check_new(metadata, &link.name)?,
                }
                check_one_registry(metadata, &link)?;
                let mut records = Vec::from_iter(metadata.decide_producer_ids_above(used));
                records.push(set_link(&link));
                for (topic, mirror) in &topics {
                    if read_topic(metadata, &topic.name).as_ref() != Some(topic) {
                        return Err(Error::unavailable(format!(
                            "topic {} has changed meanwhile; try again",
                            topic.name
                        )));
                    }
                    // Each earlier attempt took an entry, also if its link has been deleted.
                    let mirror = Mirror {
                        attempt: metadata.version().0 + 1,
                        ..mirror.clone()
                    };
                    records.push(Record::Link(LinkChange::Mirror(topic.id, mirror.into())));
                }
                Ok(records)
            }),
        ))
    }
}

/// Returns the link with the topics of the source's link `forward`, and its settings if it is new.
fn reversed_link(
    link: Link,
    is_new: bool,
    forward: &LinkStatus,
    patterns: &[String],
) -> Result<Link> {
    let theirs = forward
        .settings
        .topics
        .as_deref()
        .filter(|_| patterns == [".*"]);
    let added = theirs
        .unwrap_or(patterns)
        .iter()
        .filter(|it| !link.topics.contains(it));
    let settings = Settings {
        topics: Some(link.topics.iter().chain(added).cloned().collect()),
        sync_schemas: None,
        ..if is_new {
            forward.settings.clone()
        } else {
            Settings::default()
        }
    };
    with_settings(
        Link {
            has_distinct_producer_ids: !forward.may_share_producer_ids,
            shares_schemas: forward.shares_schemas && (is_new || link.shares_schemas),
            ..link
        },
        settings,
    )
}

fn check_not_circular(
    environment: &Environment,
    link: &Link,
    links: &SourceLinks,
    wanted: &Patterns,
) -> Result<()> {
    let mirrors = environment.mirrors(&link.name, |it| {
        it.follows_source() && wanted.matches(&it.name)
    });
    links.check_not_circular(
        environment,
        &Vec::from_iter(mirrors.into_iter().map(|it| it.name)),
    )
}

pub(super) async fn reverse(
    environment: &Environment,
    name: String,
    before: Option<Link>,
    patterns: Vec<String>,
) -> Result<(Outcome, Decision)> {
    let (wanted, probed) = (
        Patterns::new(&patterns).map_err(Error::invalid)?,
        probe(environment, &name).await?,
    );
    let link = before.clone().unwrap_or(Link {
        name,
        source_cluster: probed.cluster_id,
        ..Default::default()
    });
    let mut client = environment.connect(&link).await?;
    // Read first, so that a topic that is re-created meanwhile has no promoted mirror.
    let source = SourceTopics::all(&mut client).await?;
    let links = SourceLinks::read(&mut client).await?;
    check_not_circular(environment, &link, &links, &wanted)?;
    let is_wanted = |it: &&MirrorStatus| {
        wanted.matches(&it.topic)
            && matches!(
                it.progress.state,
                MirrorState::Promoted | MirrorState::Promoting
            )
    };
    let copies = Vec::from_iter(links.back_to(environment).flat_map(|link| {
        link.mirrors
            .iter()
            .filter(is_wanted)
            .map(move |it| (link, it))
    }));
    let Some((forward, _)) = copies.first() else {
        return Err(Error::refused(format!(
            "the cluster in {}.properties shows no matching topic that was promoted from this one. Run this command in the old source, keep the other cluster's link, and allow the profile's user to Describe that cluster",
            link.name
        )));
    };

    let mut link = reversed_link(link, before.is_none(), forward, &patterns)?;
    let mut outcome = Outcome {
        topics: copies.iter().map(|it| it.1.topic.clone()).collect(),
        ..Default::default()
    };
    check_all_match(
        &patterns,
        &outcome.topics,
        "the other cluster has no promoted mirror",
    )?;
    let (mut topics, mut promoted) = (Vec::new(), Vec::new());
    for (_, copy) in &copies {
        // The link copies a missing topic like any new one.
        let Some(topic) = environment.read(|it| read_topic(it, &copy.topic)) else {
            continue;
        };
        let why = match source
            .0
            .get(&topic.name)
            .filter(|it| !it.error_code.is_error())
        {
            _ if topic.mirror.link == link.name && topic.follows_source() => continue,
            _ if environment.read(|it| it.links().unpromoted(topic.id).is_some()) => {
                "it is a mirror already"
            }
            _ if copy.progress.state != MirrorState::Promoted => {
                "its promotion in the other cluster is not complete"
            }
            _ if copy.source_topic_id != topic.id.to_string() => {
                "the other cluster's topic comes from an earlier one of this name; if that cluster is the active one, export and delete the topic here"
            }
            None => "the link's user may not Describe it in the other cluster",
            Some(origin) => {
                topics.push(topic);
                promoted.push((origin, *copy));
                continue;
            }
        };
        outcome
            .blockers
            .push(format!("topic {}: {why}", copy.topic));
    }

    let remaining = forward
        .mirrors
        .iter()
        .filter(|it| wanted.matches(&it.topic) && !is_wanted(it));
    outcome.warnings.extend(remaining.map(|it| {
        format!(
            "topic {} is still a mirror in the other cluster; promote it there, and repeat this command",
            it.topic
        )
    }));
    if link.syncs_acls {
        acls::read(&mut client).await?;
    }
    if forward.settings.sync_schemas == Some(true) {
        outcome
            .warnings
            .push("the other cluster still copies schemas from this one; repeat this command once its registry is promoted".to_owned());
    } else {
        resume_schemas(environment, &mut link, probed.has_registry, &mut outcome).await?;
    }

    let mut demotions = Demotions::inspect(environment, link, &topics, outcome).await?;
    for (topic, (origin, copy)) in topics.iter().zip(promoted) {
        let ours = topic
            .partition_ids()
            .next()
            .and_then(|id| demotions.facts[&id].promotion);
        match ours.is_some_and(|(term, _)| term >= copy.promoted_epoch) {
            true => demotions.block(
                topic,
                "it was promoted here more recently, so this cluster is the active one; run this command in the other cluster",
            ),
            false => demotions.add(topic, origin, copy),
        }
    }
    demotions.decide(before, ProducerId(forward.first_producer_id))
}

async fn resume_schemas(
    environment: &Environment,
    link: &mut Link,
    has_registry: bool,
    outcome: &mut Outcome,
) -> Result<()> {
    if has_registry && !link.shares_schemas {
        let warning = "schemas are not synced, because --sync-schemas was false";
        outcome
            .warnings
            .extend((link.schemas() == SchemaSync::Off).then(|| warning.to_owned()));
        return Ok(());
    }
    if has_registry {
        let ids = Box::pin(schemas::check(environment, link, true)).await?;
        link.set_schemas(SchemaSync::On);
        let ids = abridged(ids.iter().map(ToString::to_string).collect()).join(", ");
        outcome.warnings.extend(
            (!ids.is_empty()).then(|| {
                format!("the other cluster lacks the schema ids {ids}, so it cannot decode exported records that have them")
            }),
        );
        return Ok(());
    }
    if environment.read(|it| it.schemas().contexts().next().is_some()) {
        outcome.warnings.push(format!(
            "schemas are not synced, because {}.properties has no schema.registry.url",
            link.name
        ));
    }
    Ok(())
}

pub(super) async fn roll_back(
    environment: &Environment,
    before: Link,
    patterns: Vec<String>,
) -> Result<(Outcome, Decision)> {
    let (mut topics, _) = select(environment, &before, &patterns)?;
    topics.retain(|it| !it.follows_source() || it.mirror.reversal.is_some());
    let mut outcome = Outcome {
        topics: topics.iter().map(|it| it.name.clone()).collect(),
        ..Default::default()
    };
    check_all_match(
        &patterns,
        &outcome.topics,
        &format!("link {} has no promoted topic", before.name),
    )?;
    topics.retain(|it| !it.follows_source());

    let (mut link, mut client) = (before.clone(), environment.connect(&before).await?);
    let (source, links) = (
        SourceTopics::of(&mut client, &topics).await?,
        SourceLinks::read(&mut client).await?,
    );
    check_not_circular(
        environment,
        &link,
        &links,
        &Patterns::new(&patterns).map_err(Error::invalid)?,
    )?;
    let writable = environment.mirrors(&link.name, |it| !it.follows_source());
    if !topics.is_empty() && writable.len() == topics.len() {
        let has_registry = probe(environment, &link.name).await?.has_registry;
        resume_schemas(environment, &mut link, has_registry, &mut outcome).await?;
    }
    let mut demotions = Demotions::inspect(environment, link, &topics, outcome).await?;
    for topic in &topics {
        let is_written = topic
            .partition_ids()
            .map(|id| &demotions.facts[&id])
            .any(|it| it.end != it.promotion.map_or(0, |it| it.1));
        match source.origin_of(topic) {
            _ if topic.mirror.phase() != MirrorPhase::Promoted => {
                demotions.block(topic, "its promotion is not complete")
            }
            _ if links.is_mirror(&topic.name) => demotions.block(
                topic,
                "its source is now a mirror; promote it there instead",
            ),
            _ if is_written => demotions.block(
                topic,
                "records have been written here since its promotion; use `ottla link reverse` in the source, or export the topic if that is not Ottla",
            ),
            Err(fault) => demotions.block(
                topic,
                &format!("its source is not usable ({})", fault.state.name()),
            ),
            Ok(origin) => demotions.add(
                topic,
                origin,
                &status::of_mirror(&before, topic.clone(), Progress::default()),
            ),
        }
    }
    demotions.decide(Some(before), ProducerId(0))
}
