//! The decisions about cluster links that depend on the rest of the metadata.

use ottla_base::ids::{ProducerId, TopicId};
use ottla_protocol::batch::crc32c;

use super::cluster_version::ClusterVersion;
use super::record::Record;
use super::state::ClusterMetadata;
use crate::links::{LinkChange, LinkRegistry, ProducerIdRange};

/// No cluster issues this many producer ids.
const PRODUCER_ID_RANGE: i64 = 1 << 40;

impl ClusterMetadata {
    /// Returns the cluster links.
    #[must_use]
    pub const fn links(&self) -> &LinkRegistry {
        &self.links
    }

    /// Returns why clients cannot change a topic, if it is a mirror.
    #[must_use]
    pub fn why_read_only(&self, topic: TopicId) -> Option<String> {
        let (link, name) = (
            &self.links.unpromoted(topic)?.link,
            ottla_base::namespace::local(&self.topic_by_id(topic)?.name),
        );
        Some(format!(
            "Topic {name} is a read-only mirror of cluster link {link}. Use the source cluster, or run `ottla link promote {link}`."
        ))
    }

    /// Returns the ids that producers which do not come from a link's source may have.
    #[must_use]
    pub fn producer_ids_beside(&self, link: &str) -> Vec<ProducerIdRange> {
        let link = self.links.get(link);
        let source = link.map_or(("", ""), |it| (&*it.namespace, &*it.source_cluster));
        let mut ranges = self.links.ids_of_others(source, self.next_producer_id);
        if let Some(tenant) = self.tenants.get(source.0) {
            ranges.retain(|it| it.end > tenant.settings.first_producer_id);
        }
        ranges
    }

    /// Returns the record that moves new producer ids far above `used`, unless they already are.
    #[must_use]
    pub fn decide_producer_ids_above(&self, used: ProducerId) -> Option<Record> {
        // Clusters skip different numbers of ranges, because the source may have links too.
        let cluster = self.cluster_id().unwrap_or_default();
        let skipped = 1 + i64::from(crc32c(&[cluster.as_bytes()]) % 256);
        let range = used.max(self.next_producer_id).0 / PRODUCER_ID_RANGE + skipped;
        let first = ProducerId(range.checked_mul(PRODUCER_ID_RANGE)?);
        (used >= self.links.first_producer_id())
            .then_some(Record::Link(LinkChange::ProducerIds(first)))
    }

    /// Returns whether links store what they know about their sources.
    fn has_source_records(&self) -> bool {
        self.level >= ClusterVersion::SOURCE_RECORDS
    }

    /// Returns the record that lets a link replace a topic which a client has created in passing.
    #[must_use]
    pub fn decide_mark_auto_created(&self, topic: TopicId) -> Option<Record> {
        (self.has_source_records() && self.links.iter().len() > 0)
            .then_some(Record::Link(LinkChange::AutoCreated(topic)))
    }

    pub(super) fn apply_link(&mut self, change: LinkChange) -> bool {
        let is_valid = self.level >= ClusterVersion::LINKS
            && match &change {
                LinkChange::Mirror(topic, it) => {
                    self.topics.contains_key(topic) && self.links.get(&it.link).is_some()
                }
                LinkChange::Acl(link, ..) => self.links.get(link).is_some(),
                LinkChange::Source(it) => {
                    self.has_source_records() && self.links.get(&it.link).is_some()
                }
                LinkChange::AutoCreated(topic) => {
                    self.has_source_records() && self.topics.contains_key(topic)
                }
                _ => true,
            };
        if is_valid {
            self.links.apply(change, &mut self.next_producer_id);
        }
        is_valid
    }
}
