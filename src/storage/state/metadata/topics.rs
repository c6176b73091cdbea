//! Decides requests to create topics, delete topics and add partitions.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, Incarnation, PartitionIndex, ReplicaId, TopicId};
use ottla_base::namespace::namespace_of;

use super::copysets::{Copysets, Fitness};
use super::error::{ControllerError, ErrorKind};
use super::limits::{Growth, request_too_large};
use super::names::{check_new_name, collision_key};
use super::record::{Record, Topic};
use super::state::{ClusterMetadata, PARTITIONS_PER_REQUEST_MAX};
use crate::tenants::Limit;
use crate::topic_config;
use crate::topic_config::Values;

/// A topic that a client wants to create, together with random values that the caller generated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The number of partitions, or -1 for the default. Must be -1 if `assignments` is set.
    pub partitions: i32,
    /// The replication factor, or -1 for the default. Must be -1 if `assignments` is set.
    pub replication_factor: i16,
    /// The manual replica assignment of each partition. Empty for automatic placement.
    pub assignments: Vec<(i32, Vec<BrokerId>)>,
    /// The topic's config overrides.
    pub configs: Vec<(String, Option<String>)>,
    /// The random, non-zero ID to give the topic.
    pub id: TopicId,
    /// The random starting point for replica placement.
    pub start: u32,
}

/// The defaults for a new topic whose request does not specify these values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicDefaults {
    /// The default number of partitions.
    pub partitions: i32,
    /// The default replication factor.
    pub replication_factor: i16,
}

/// A topic creation that passed validation. The caller proposes `record` unless the request is
/// validate-only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The record that creates the topic.
    pub record: Record,
    /// The topic's number of partitions.
    pub partitions: i32,
    /// The topic's replication factor.
    pub replication_factor: i16,
}

/// A client's request to add partitions to a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewPartitions {
    /// The topic name.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The manual replica assignment of each new partition, or `None` for automatic placement. An
    /// empty list still counts as a manual assignment.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
    /// The random starting point for replica placement.
    pub start: u32,
}

/// The incarnations, partitions and names that earlier topics in the same request have reserved.
#[derive(Default)]
pub(super) struct RequestAllocations {
    incarnations: u64,
    growth: Growth,
    /// The reserved topic names, keyed by collision key.
    names: BTreeMap<String, String>,
    /// The placement planner, created on first use.
    copysets: Option<Copysets>,
    /// The live brokers that are full, degraded or stopping.
    avoided: BTreeSet<BrokerId>,
    /// The partitions that the request adds to each namespace.
    by_tenant: BTreeMap<String, usize>,
}

impl RequestAllocations {
    pub(super) fn avoiding(avoided: &BTreeSet<BrokerId>) -> Self {
        Self {
            avoided: avoided.clone(),
            ..Self::default()
        }
    }
}

impl ClusterMetadata {
    /// Counts new partitions of `topic` against the limit of its tenant.
    pub(super) fn reserve_for_tenant(
        &self,
        topic: &str,
        added: usize,
        taken: &mut RequestAllocations,
    ) -> Result<(), ControllerError> {
        if let Some(tenant) = self.owner_of(topic)? {
            let reserved = taken.by_tenant.entry(tenant.namespace.clone()).or_default();
            let total = self.tenants.partition_count(namespace_of(topic)) + *reserved + added;
            let checked = tenant.check(Limit::Partitions, total as u64);
            checked.map_err(|why| ControllerError::new(ErrorKind::Limit, why))?;
            *reserved += added;
        }
        Ok(())
    }

    pub(super) fn check_not_a_view(&self, name: &str) -> Result<(), ControllerError> {
        self.why_not_a_topic(name).map_or(Ok(()), |why| {
            Err(ControllerError::new(ErrorKind::Limit, why))
        })
    }

    /// Decides each topic of a `CreateTopics` request separately and returns the results in request
    /// order. Each decision takes the earlier topics of the request into account. If a name appears
    /// twice, both occurrences are rejected.
    #[must_use]
    pub fn decide_create_topics(
        &self,
        request: &[NewTopic],
        defaults: TopicDefaults,
        is_alive: &dyn Fn(BrokerId) -> bool,
    ) -> Vec<Result<CreatedTopic, ControllerError>> {
        self.decide_create_topics_avoiding(request, defaults, is_alive, &BTreeSet::new())
    }

    /// Like [`Self::decide_create_topics`], but uses the `avoided` brokers only if needed.
    #[must_use]
    pub fn decide_create_topics_avoiding(
        &self,
        request: &[NewTopic],
        defaults: TopicDefaults,
        is_alive: &dyn Fn(BrokerId) -> bool,
        avoided: &BTreeSet<BrokerId>,
    ) -> Vec<Result<CreatedTopic, ControllerError>> {
        let asked = request.iter().map(|topic| match topic.assignments.len() {
            0 => usize::try_from(topic.partitions).unwrap_or(1),
            manual => manual,
        });
        if asked.fold(0, usize::saturating_add) > PARTITIONS_PER_REQUEST_MAX {
            return vec![Err(request_too_large()); request.len()];
        }

        let twice = repeated(request.iter().map(|topic| topic.name.as_str()));
        let mut taken = RequestAllocations::avoiding(avoided);
        let decide = |topic: &NewTopic| {
            if twice.contains(topic.name.as_str()) {
                return Err(ControllerError::new(
                    ErrorKind::InvalidRequest,
                    "Duplicate topic name.",
                ));
            }
            self.decide_create_topic(topic, defaults, is_alive, &mut taken)
        };
        request.iter().map(decide).collect()
    }

    fn decide_create_topic(
        &self,
        new: &NewTopic,
        defaults: TopicDefaults,
        is_alive: &dyn Fn(BrokerId) -> bool,
        taken: &mut RequestAllocations,
    ) -> Result<CreatedTopic, ControllerError> {
        assert_ne!(
            new.id,
            TopicId::ZERO,
            "the caller must generate the topic ID"
        );
        check_new_name(&new.name)?;
        self.check_name_is_free(&new.name, taken)?;
        self.check_not_restoring()?;
        let configs = check_new_configs(&new.configs)?;
        self.check_tiering(&new.name, &Values::new(), &configs)?;
        self.check_table_configs((new.id, &new.name), &Values::new(), &configs)?;
        let brokers = if new.assignments.is_empty() {
            self.place(new, defaults, is_alive, taken)?
        } else {
            self.check_manual(new)?
        };
        self.reserve_for_tenant(&new.name, brokers.len(), taken)?;
        self.reserve_partitions(&brokers, &mut taken.growth)?;

        let count = i32::try_from(brokers.len()).expect("limited above");
        let replication_factor =
            i16::try_from(brokers[0].len()).expect("the request field is an i16");
        let partitions = self.assign_incarnations(brokers, taken);
        taken
            .names
            .insert(collision_key(&new.name), new.name.clone());
        let record = Record::TopicCreated(Topic {
            id: new.id,
            name: new.name.clone(),
            partitions,
            configs,
        });
        Ok(CreatedTopic {
            record,
            partitions: count,
            replication_factor,
        })
    }

    /// Rejects new topics during a cluster restore, because the backup may need their names.
    pub(super) fn check_not_restoring(&self) -> Result<(), ControllerError> {
        if !self.storage.is_restoring_metadata() {
            return Ok(());
        }
        let why = "The cluster is being restored. If the restore was interrupted, run `ottla \
                   cluster restore` again.";
        Err(ControllerError::new(ErrorKind::Limit, why))
    }

    /// Places new partitions and reserves their replicas.
    pub(super) fn place_replicas(
        &self,
        partitions: usize,
        replicas: usize,
        start: u32,
        is_alive: &dyn Fn(BrokerId) -> bool,
        taken: &mut RequestAllocations,
    ) -> Result<Vec<Vec<ReplicaId>>, ControllerError> {
        let brokers = self.spread(partitions, replicas, start, is_alive, taken)?;
        self.reserve_partitions(&brokers, &mut taken.growth)?;
        Ok(self.assign_incarnations(brokers, taken))
    }

    pub(super) fn check_name_is_free(
        &self,
        name: &str,
        taken: &RequestAllocations,
    ) -> Result<(), ControllerError> {
        let folded = collision_key(name);
        let present = self
            .collision_keys
            .get(&folded)
            .map(|id| &self.topics[id].name)
            .or_else(|| Some(&self.tenants.views().get(name)?.name))
            .or_else(|| taken.names.get(&folded));
        match present {
            None => Ok(()),
            Some(present) if present == name => Err(ControllerError::new(
                ErrorKind::TopicExists,
                format!("Topic '{name}' already exists."),
            )),
            Some(present) => {
                let message = format!("Topic '{name}' collides with existing topic: {present}");
                Err(ControllerError::new(ErrorKind::InvalidTopic, message))
            }
        }
    }

    /// Places the replicas of a new topic that has no manual assignment.
    fn place(
        &self,
        new: &NewTopic,
        defaults: TopicDefaults,
        is_alive: &dyn Fn(BrokerId) -> bool,
        taken: &mut RequestAllocations,
    ) -> Result<Vec<Vec<BrokerId>>, ControllerError> {
        if new.replication_factor < -1 || new.replication_factor == 0 {
            let message =
                "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(ControllerError::new(
                ErrorKind::InvalidReplicationFactor,
                message,
            ));
        }
        if new.partitions < -1 || new.partitions == 0 {
            let message = "Number of partitions was set to an invalid non-positive value.";
            return Err(ControllerError::new(ErrorKind::InvalidPartitions, message));
        }

        let or = |value: i32, default: i32| {
            usize::try_from(if value == -1 { default } else { value }).unwrap_or(0)
        };
        let partitions = or(new.partitions, defaults.partitions);
        let replicas = or(
            new.replication_factor.into(),
            defaults.replication_factor.into(),
        );
        self.spread(partitions, replicas, new.start, is_alive, taken)
    }

    fn spread(
        &self,
        partitions: usize,
        replicas: usize,
        start: u32,
        is_alive: &dyn Fn(BrokerId) -> bool,
        taken: &mut RequestAllocations,
    ) -> Result<Vec<Vec<BrokerId>>, ControllerError> {
        let (alive, away): (Vec<_>, Vec<_>) = self
            .placeable_brokers()
            .partition(|broker| is_alive(*broker));
        // Replicas on offline brokers catch up later, but a majority must be on live brokers for
        // the partition to accept writes.
        let is_enough =
            replicas <= alive.len() + away.len() && replicas < 2 * alive.len().min(replicas);
        if replicas == 0 || !is_enough {
            let placeable = alive.len() + away.len();
            let cause = if replicas <= placeable {
                format!(
                    "only {} of {placeable} broker(s) are online, and a majority of the replicas \
                     must be. Start the offline brokers",
                    alive.len()
                )
            } else if placeable < self.broker_count() {
                format!("only {placeable} broker(s) are registered and not draining. Add brokers")
            } else {
                format!("only {placeable} broker(s) are registered. Add brokers")
            };
            let message = format!(
                "Unable to replicate the partition {replicas} time(s): The target replication \
                 factor of {replicas} cannot be reached because {cause} or lower the replication \
                 factor."
            );
            return Err(ControllerError::new(
                ErrorKind::InvalidReplicationFactor,
                message,
            ));
        }

        let fitness = |broker| Fitness::of(is_alive(broker), taken.avoided.contains(&broker));
        // The balancer spreads coordinators separately.
        let copysets = taken.copysets.get_or_insert_with(|| {
            self.copysets(fitness)
                .without_leaders(self.preferred_coordinators())
        });
        Ok(copysets.place(partitions, replicas, start))
    }

    /// Validates the manual replica assignment of a new topic.
    fn check_manual(&self, new: &NewTopic) -> Result<Vec<Vec<BrokerId>>, ControllerError> {
        let not_default = |what: &str| {
            let message = format!(
                "A manual partition assignment was specified, but {what} was not set to -1."
            );
            Err(ControllerError::new(ErrorKind::InvalidRequest, message))
        };
        if new.replication_factor != -1 {
            return not_default("replication factor");
        }
        if new.partitions != -1 {
            return not_default("numPartitions");
        }

        let mut chosen = BTreeMap::new();
        let mut replicas = None;
        for (partition, brokers) in &new.assignments {
            if chosen.insert(*partition, brokers.clone()).is_some() {
                let message = format!(
                    "Found multiple manual partition assignments for partition {partition}"
                );
                return Err(ControllerError::new(
                    ErrorKind::InvalidReplicaAssignment,
                    message,
                ));
            }
            self.check_assignment(brokers, replicas)?;
            self.check_none_draining(brokers)?;
            replicas = Some(brokers.len());
        }

        if !chosen.keys().copied().eq((0..).take(chosen.len())) {
            let message = "partitions should be a consecutive 0-based integer sequence";
            return Err(ControllerError::new(
                ErrorKind::InvalidReplicaAssignment,
                message,
            ));
        }
        Ok(chosen.into_values().collect())
    }

    /// Validates the manual replica assignment of one partition. `replicas` is the replication
    /// factor of the preceding partitions, if any.
    pub(super) fn check_assignment(
        &self,
        brokers: &[BrokerId],
        replicas: Option<usize>,
    ) -> Result<(), ControllerError> {
        let refuse = |message: String| {
            Err(ControllerError::new(
                ErrorKind::InvalidReplicaAssignment,
                message,
            ))
        };
        if brokers.is_empty() {
            return refuse(
                "The manual partition assignment includes an empty replica list.".to_owned(),
            );
        }

        let mut sorted = brokers.to_vec();
        sorted.sort_unstable();
        let mut before = None;
        for broker in sorted {
            if !self.brokers.contains_key(&broker) {
                let what = format!("broker {broker}, but no such broker is registered.");
                return refuse(format!("The manual partition assignment includes {what}"));
            }
            if before == Some(broker) {
                return refuse(format!(
                    "The manual partition assignment includes the broker {broker} more than once."
                ));
            }
            before = Some(broker);
        }

        match replicas {
            Some(replicas) if replicas != brokers.len() => refuse(format!(
                "The manual partition assignment includes a partition with {} replica(s), but \
                 this is not consistent with previous partitions, which have {replicas} \
                 replica(s).",
                brokers.len()
            )),
            _ => Ok(()),
        }
    }

    /// Checks that none of `brokers` is draining, because a draining broker may not receive new
    /// replicas.
    pub(super) fn check_none_draining(&self, brokers: &[BrokerId]) -> Result<(), ControllerError> {
        match brokers.iter().find(|broker| self.is_draining(**broker)) {
            None => Ok(()),
            Some(broker) => {
                let message = format!(
                    "The manual partition assignment includes broker {broker}, which is being \
                     drained and gets no new replicas."
                );
                Err(ControllerError::new(
                    ErrorKind::InvalidReplicaAssignment,
                    message,
                ))
            }
        }
    }

    /// Assigns a previously unused incarnation to each new replica.
    fn assign_incarnations(
        &self,
        partitions: Vec<Vec<BrokerId>>,
        taken: &mut RequestAllocations,
    ) -> Vec<Vec<ReplicaId>> {
        let mut next = || {
            let incarnation = Incarnation(self.next_incarnation.plus(taken.incarnations).0);
            taken.incarnations += 1;
            incarnation
        };
        let mut replicas = |brokers: Vec<BrokerId>| {
            brokers
                .into_iter()
                .map(|broker| ReplicaId {
                    broker,
                    incarnation: next(),
                })
                .collect()
        };
        partitions.into_iter().map(&mut replicas).collect()
    }

    /// Returns the record that deletes the topic with the given name.
    ///
    /// # Errors
    /// Returns [`ErrorKind::UnknownTopic`] if the topic does not exist.
    pub fn decide_delete_topic(&self, name: &str) -> Result<Record, ControllerError> {
        self.decide_delete_topic_id(
            self.topic(name)
                .ok_or_else(ControllerError::unknown_topic)?
                .id,
        )
    }

    /// Returns the record that deletes the topic with the given ID.
    ///
    /// # Errors
    /// Returns [`ErrorKind::UnknownTopicId`] if the topic does not exist, or
    /// [`ErrorKind::InvalidRequest`] for a coordinator's topic.
    pub fn decide_delete_topic_id(&self, id: TopicId) -> Result<Record, ControllerError> {
        let unknown = || {
            ControllerError::new(
                ErrorKind::UnknownTopicId,
                "This server does not host this topic ID.",
            )
        };
        self.check_keeps_coordinators(&self.topics.get(&id).ok_or_else(unknown)?.name)?;
        Ok(Record::TopicDeleted { topic: id })
    }

    /// Rejects deleting or expanding a coordinator's topic, which would map groups or transactional
    /// IDs to partitions that do not have their state.
    fn check_keeps_coordinators(&self, name: &str) -> Result<(), ControllerError> {
        match self.coordinator_kind(name) {
            Some(kind) => Err(ControllerError::new(
                ErrorKind::InvalidRequest,
                kind.fixed_partitions_reason(),
            )),
            None => Ok(()),
        }
    }

    /// Accepts or rejects each topic of a `CreatePartitions` request separately, like
    /// [`ClusterMetadata::decide_create_topics`].
    #[must_use]
    pub fn decide_create_partitions(
        &self,
        request: &[NewPartitions],
        is_alive: &dyn Fn(BrokerId) -> bool,
    ) -> Vec<Result<Record, ControllerError>> {
        self.decide_create_partitions_avoiding(request, is_alive, &BTreeSet::new())
    }

    /// Like [`Self::decide_create_partitions`], but uses the `avoided` brokers only if needed.
    #[must_use]
    pub fn decide_create_partitions_avoiding(
        &self,
        request: &[NewPartitions],
        is_alive: &dyn Fn(BrokerId) -> bool,
        avoided: &BTreeSet<BrokerId>,
    ) -> Vec<Result<Record, ControllerError>> {
        let twice = repeated(request.iter().map(|topic| topic.name.as_str()));
        let mut taken = RequestAllocations::avoiding(avoided);
        let decide = |more: &NewPartitions| {
            if twice.contains(more.name.as_str()) {
                return Err(ControllerError::new(
                    ErrorKind::InvalidRequest,
                    "Duplicate topic name.",
                ));
            }
            if let Some(why) = self
                .topic(&more.name)
                .and_then(|it| self.why_read_only(it.id))
            {
                return Err(ControllerError::new(ErrorKind::Limit, why));
            }
            self.decide_add_partitions(more, is_alive, &mut taken)
        };
        request.iter().map(decide).collect()
    }

    /// Adds partitions to a mirror, which only its link may do.
    ///
    /// # Errors
    /// Fails if the count does not increase, or the partitions cannot be placed.
    pub fn decide_grow_mirror(
        &self,
        more: &NewPartitions,
        is_alive: &dyn Fn(BrokerId) -> bool,
        avoided: &BTreeSet<BrokerId>,
    ) -> Result<Record, ControllerError> {
        self.decide_add_partitions(more, is_alive, &mut RequestAllocations::avoiding(avoided))
    }

    fn decide_add_partitions(
        &self,
        more: &NewPartitions,
        is_alive: &dyn Fn(BrokerId) -> bool,
        taken: &mut RequestAllocations,
    ) -> Result<Record, ControllerError> {
        self.check_not_a_view(&more.name)?;
        let topic = self
            .topic(&more.name)
            .ok_or_else(ControllerError::unknown_topic)?;
        self.check_keeps_coordinators(&topic.name)?;

        let present = i32::try_from(topic.partitions.len()).expect("limited at creation");
        let refuse = |message| Err(ControllerError::new(ErrorKind::InvalidPartitions, message));
        if more.count == present {
            return refuse(format!("Topic already has {present} partition(s)."));
        }
        if more.count < present {
            let (name, count) = (&more.name, more.count);
            return refuse(format!(
                "The topic {name} currently has {present} partition(s); {count} would not be an \
                 increase."
            ));
        }

        let added = usize::try_from(more.count - present).expect("the partition count increases");
        let replicas = topic.partitions[0].len();
        let brokers = match &more.assignments {
            Some(chosen) if chosen.len() != added => {
                let message = format!(
                    "Attempted to add {added} additional partition(s), but only {} assignment(s) \
                     were specified.",
                    chosen.len()
                );
                return Err(ControllerError::new(
                    ErrorKind::InvalidReplicaAssignment,
                    message,
                ));
            }
            _ if added.saturating_add(taken.growth.partitions) > PARTITIONS_PER_REQUEST_MAX => {
                return Err(request_too_large());
            }
            Some(chosen) => {
                chosen.iter().try_for_each(|brokers| {
                    self.check_assignment(brokers, Some(replicas))
                        .and_then(|()| self.check_none_draining(brokers))
                })?;
                chosen.clone()
            }
            None => self.spread(added, replicas, more.start, is_alive, taken)?,
        };
        self.reserve_for_tenant(&topic.name, brokers.len(), taken)?;
        self.reserve_partitions(&brokers, &mut taken.growth)?;

        let partitions = self.assign_incarnations(brokers, taken);
        Ok(Record::PartitionsAdded {
            topic: topic.id,
            first: PartitionIndex(present),
            partitions,
        })
    }
}

/// Validates the configs of a new topic. As in Kafka, the last value wins if a config is listed
/// twice.
fn check_new_configs(configs: &[(String, Option<String>)]) -> Result<Values, ControllerError> {
    let without: Vec<_> = configs
        .iter()
        .filter(|(_, value)| value.is_none())
        .map(|(name, _)| name.as_str())
        .collect();
    if !without.is_empty() {
        let message = format!(
            "Null value not supported for topic configs: {}",
            without.join(",")
        );
        return Err(ControllerError::new(ErrorKind::InvalidConfig, message));
    }

    let values = configs
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
        .collect();
    topic_config::check_topic(&values)?;
    for (name, value) in &values {
        topic_config::find(name).map_or(Ok(()), |definition| definition.check_new(value))?;
    }
    Ok(values)
}

fn repeated<'a>(names: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(*name)).collect()
}
