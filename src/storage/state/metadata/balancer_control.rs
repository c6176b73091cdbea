//! Decides and applies changes to the balancer's settings.

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};

use super::balancer_settings::BalancerChange;
use super::cluster_version::ClusterVersion;
use super::error::ControllerError;
use super::reassign::ReassignmentRequest;
use super::record::Record;
use super::state::ClusterMetadata;

impl ClusterMetadata {
    /// Returns whether an operator has paused the balancer.
    #[must_use]
    pub const fn is_balancer_paused(&self) -> bool {
        self.balancer.is_paused
    }

    /// Iterates over the topics with manual assignments. Yields each one's name, its number of such
    /// partitions, and how many of them violate the rack rule.
    pub fn manual_topics(&self) -> impl Iterator<Item = (&str, usize, usize)> {
        self.balancer
            .manual
            .iter()
            .filter_map(|(topic, partitions)| {
                let (first, last) = ottla_base::scope::span_from(*topic, PartitionIndex(0));
                let violating = self.rack_index.manual.range(first..=last).count();
                Some((
                    self.topics.get(topic)?.name.as_str(),
                    partitions.len(),
                    violating,
                ))
            })
    }

    /// Returns the records that pause or resume the balancer, and that clear the marks on the
    /// manual assignments of the `released` topics.
    ///
    /// # Errors
    /// Fails if a topic does not exist.
    pub fn decide_balancer_settings(
        &self,
        is_paused: Option<bool>,
        released: &[&str],
    ) -> Result<Vec<Record>, ControllerError> {
        let mut changes: Vec<_> = is_paused.map(BalancerChange::Paused).into_iter().collect();
        for name in released {
            let topic = self.find_partition(name, 0)?.topic;
            changes.extend(
                self.balancer
                    .manual
                    .contains_key(&topic)
                    .then_some(BalancerChange::Released(topic)),
            );
        }
        Ok(changes.into_iter().map(Record::Balancer).collect())
    }

    /// Returns the record that marks the partitions that `created` adds as manually assigned. It
    /// must follow `created`.
    #[must_use]
    pub fn decide_mark_created(&self, created: &Record) -> Option<Record> {
        match created {
            Record::TopicCreated(topic) => self.mark(topic.id, 0, topic.partitions.len()),
            Record::PartitionsAdded {
                topic,
                first,
                partitions,
            } => self.mark(*topic, first.0, partitions.len()),
            _ => None,
        }
    }

    /// Returns the record that marks the partition of an accepted request as manually assigned.
    #[must_use]
    pub fn decide_mark_reassigned(&self, request: &ReassignmentRequest) -> Option<Record> {
        let id = self
            .find_partition(&request.topic, request.partition)
            .ok()?;
        let is_new = request.brokers.is_some() && !self.balancer.is_manual(id);
        self.mark(id.topic, id.partition.0, 1).filter(|_| is_new)
    }

    fn mark(&self, topic: TopicId, first: i32, count: usize) -> Option<Record> {
        let change = BalancerChange::Marked(topic, first..first + i32::try_from(count).ok()?);
        Some(Record::Balancer(change))
    }

    pub(super) fn has_balancer_settings(&self) -> bool {
        self.level >= ClusterVersion::BROKER_HEALTH
    }

    pub(super) fn apply_balancer(&mut self, change: BalancerChange) -> bool {
        match change {
            // The snapshot format of a lower cluster version cannot store the change.
            _ if !self.has_balancer_settings() => return false,
            BalancerChange::Paused(is_paused) => self.balancer.is_paused = is_paused,
            BalancerChange::Marked(topic, partitions) => {
                for partition in partitions.map(PartitionIndex) {
                    let id = PartitionId { topic, partition };
                    if self.replicas(id).is_none() {
                        return false;
                    }
                    self.balancer
                        .manual
                        .entry(topic)
                        .or_default()
                        .insert(partition);
                    self.index_partition(id);
                }
            }
            BalancerChange::Released(topic) => {
                for partition in self.balancer.manual.remove(&topic).unwrap_or_default() {
                    self.index_partition(PartitionId { topic, partition });
                }
            }
        }
        true
    }
}
