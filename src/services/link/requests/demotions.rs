//! What a reversal and a rollback share: both make writable topics mirrors.

use std::collections::BTreeMap;

use ottla_admin_client::links::{MirrorStatus, Outcome, Patterns};
use ottla_base::ids::{PartitionId, ProducerId};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::links::{
    Link, LinkChange, Mirror, MirrorPhase, Reversal, ReversedPartition, SchemaSync,
};
use ottla_state::metadata::Record;

use super::configure::{check_new, check_one_registry};
use super::decision::{Decision, check_count, set_link};
use crate::environment::{Environment, MirroredTopic, check_unchanged, selector};
use crate::error::{Error, Result, abridged};
use crate::handover::{PartitionFacts, Step};
use crate::promotion::steps;
use crate::source::OFFSET_MAX;
use crate::source_links::SourceLinks;
use crate::sync::schemas;

pub(super) struct Demotions<'a> {
    environment: &'a Environment,
    link: Link,
    pub(super) facts: BTreeMap<PartitionId, PartitionFacts>,
    outcome: Outcome,
    /// Each topic as it is, and the mirror that it becomes.
    topics: Vec<(MirroredTopic, Mirror)>,
}

impl<'a> Demotions<'a> {
    pub(super) async fn inspect(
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

    pub(super) fn block(&mut self, topic: &MirroredTopic, why: &str) {
        self.outcome
            .blockers
            .push(format!("topic {}: {why}", topic.name));
    }

    /// `promoted` describes the promotion that separated the topic from `source`.
    pub(super) fn add(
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
    pub(super) fn decide(
        self,
        before: Option<Link>,
        used: ProducerId,
    ) -> Result<(Outcome, Decision)> {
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
                    if MirroredTopic::read_any(metadata, &link.stored(&topic.name)).as_ref()
                        != Some(topic)
                    {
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

pub(super) fn check_not_circular(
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

pub(super) async fn resume_schemas(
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
