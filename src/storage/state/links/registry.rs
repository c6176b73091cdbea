//! All links and mirrors of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{ProducerId, TopicId};
use ottla_base::namespace::{qualify, split};
use prost::Message;

use super::records::{
    Link, LinkChange, Mirror, MirrorPhase, ProducerIdRange, read_message, write_message,
};
use super::source::{SourceRecords, SourceState};
use crate::access::Acl;
use crate::state_codec::{Reader, StateError, Writer};

/// The links, their mirrors and their ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkRegistry {
    links: BTreeMap<String, Link>,
    mirrors: BTreeMap<TopicId, Mirror>,
    acls: BTreeMap<String, BTreeSet<Acl>>,
    sources: BTreeMap<String, SourceRecords>,
    auto_created: BTreeSet<TopicId>,
    producer_ids: ProducerIdHistory,
}

/// Where the ids of this cluster's producers may come from. It outlasts the links.
#[derive(Clone, PartialEq, Eq, Message)]
struct ProducerIdHistory {
    #[prost(int64, tag = "1")]
    first: i64,
    /// The ids below `first` that this cluster has issued.
    #[prost(message, repeated, tag = "2")]
    issued: Vec<ProducerIdRange>,
    /// The clusters from which topics were promoted.
    #[prost(string, repeated, tag = "3")]
    sources: Vec<String>,
}

impl LinkRegistry {
    /// Returns the link with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Link> {
        self.links.get(name)
    }

    /// Iterates over the links, ordered by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Link> {
        self.links.values()
    }

    /// Returns a topic's mirror, which may be promoted.
    #[must_use]
    pub fn mirror(&self, topic: TopicId) -> Option<&Mirror> {
        self.mirrors.get(&topic)
    }

    /// Returns a topic's mirror, unless all its partitions are promoted.
    #[must_use]
    pub fn unpromoted(&self, topic: TopicId) -> Option<&Mirror> {
        self.mirror(topic)
            .filter(|it| it.phase() != MirrorPhase::Promoted)
    }

    /// Iterates over a link's mirrors.
    pub fn mirrors_of(&self, link: &str) -> impl Iterator<Item = (TopicId, &Mirror)> {
        let all = self.mirrors.iter().map(|(id, it)| (*id, it));
        all.filter(move |(_, it)| it.link == link)
    }

    /// Returns what a link remembers about its source, once it has stored anything.
    #[must_use]
    pub fn source(&self, link: &str) -> Option<&SourceRecords> {
        self.sources.get(link)
    }

    /// Returns the topics of [`LinkChange::AutoCreated`].
    #[must_use]
    pub const fn auto_created(&self) -> &BTreeSet<TopicId> {
        &self.auto_created
    }

    /// Iterates over the ACLs that a link has added.
    pub fn acls_of(&self, link: &str) -> impl Iterator<Item = &Acl> {
        self.acls.get(link).into_iter().flatten()
    }

    /// Iterates over the links that have added an ACL of the tenant with this namespace.
    pub fn owners_in(&self, namespace: &str, acl: &Acl) -> impl Iterator<Item = &str> {
        self.acls
            .iter()
            .filter(move |it| {
                it.1.contains(acl) && self.get(it.0).is_some_and(|it| it.namespace == namespace)
            })
            .map(|it| it.0.as_str())
    }

    /// Returns the lowest producer id that may still be issued.
    #[must_use]
    pub const fn first_producer_id(&self) -> ProducerId {
        ProducerId(self.producer_ids.first)
    }

    /// Returns the ids that producers of other clusters than `source` may have. `next` is this
    /// cluster's next unreserved id.
    pub(crate) fn ids_of_others(
        &self,
        (namespace, source): (&str, &str),
        next: ProducerId,
    ) -> Vec<ProducerIdRange> {
        let ProducerIdHistory {
            first,
            issued,
            sources,
        } = &self.producer_ids;
        let mut sources = sources.iter().map(|it| split(it));
        if sources.any(|it| it.0 == namespace && it.1 != source) {
            return vec![ProducerIdRange {
                start: 0,
                end: i64::MAX,
            }];
        }
        if self.iter().any(|it| {
            it.namespace == namespace && it.source_cluster == source && it.has_distinct_producer_ids
        }) {
            return Vec::new();
        }
        [
            &issued[..],
            &[ProducerIdRange {
                start: *first,
                end: next.0,
            }],
        ]
        .concat()
    }

    pub(crate) fn apply(&mut self, change: LinkChange, next_producer_id: &mut ProducerId) {
        let history = &mut self.producer_ids;
        match change {
            LinkChange::Set(link) => drop(self.links.insert(link.name.clone(), *link)),
            LinkChange::Removed(name) => {
                self.links.remove(&name);
                self.acls.remove(&name);
                self.sources.remove(&name);
                self.mirrors.retain(|_, it| it.link != name);
            }
            LinkChange::Mirror(topic, mirror) => {
                if let Some(link) = self.links.get(&mirror.link)
                    && mirror.phase() == MirrorPhase::Promoting
                    && let source = qualify(&link.namespace, &link.source_cluster).into_owned()
                    && !history.sources.contains(&source)
                {
                    history.sources.push(source);
                }
                self.auto_created.remove(&topic);
                self.mirrors.insert(topic, *mirror);
            }
            LinkChange::Acl(link, acl, true) => _ = self.acls.entry(link).or_default().insert(*acl),
            LinkChange::Acl(link, acl, false) => {
                if self
                    .acls
                    .get_mut(&link)
                    .is_some_and(|it| it.remove(&acl) && it.is_empty())
                {
                    self.acls.remove(&link);
                }
            }
            LinkChange::ProducerIds(first) if first > *next_producer_id => {
                let (start, end) = (history.first, next_producer_id.0);
                history
                    .issued
                    .extend((start < end).then_some(ProducerIdRange { start, end }));
                (history.first, *next_producer_id) = (first.0, first);
            }
            LinkChange::ProducerIds(_) => {}
            LinkChange::Source(change) => {
                let records = self.sources.entry(change.link.clone()).or_default();
                records.apply(*change);
            }
            LinkChange::AutoCreated(topic) => _ = self.auto_created.insert(topic),
        }
    }

    /// Gives a topic's new partitions a gap too, because its source may have had them.
    pub(crate) fn repeat_failover(&mut self, topic: TopicId) {
        if let Some(mirror) = self.mirrors.get_mut(&topic)
            && mirror.failover.is_some()
        {
            mirror.set_phase(MirrorPhase::Promoting);
        }
    }

    pub(crate) fn remove_topic(&mut self, id: TopicId, name: &str) {
        self.auto_created.remove(&id);
        if let Some(mirror) = self.mirrors.remove(&id)
            && matches!(
                mirror.phase(),
                MirrorPhase::Promoting | MirrorPhase::Promoted
            )
            && let Some(link) = self.links.get_mut(&mirror.link)
        {
            link.retired.push(name.to_owned());
            let records = self.sources.get_mut(&mirror.link);
            if let Some(source) = records.and_then(|it| it.topics.get_mut(name)) {
                source.set_state(SourceState::Retired);
                (source.id, source.late_offsets) = (mirror.source_topic, mirror.late_offsets);
                // A reversed source has later records by design, so it is not watched.
                source.ends = match mirror.is_source_reversed {
                    true => Vec::new(),
                    false => mirror.ends,
                };
            }
        }
    }

    /// Writes the state, mostly as the changes that re-create it.
    pub(crate) fn write(&self, out: &mut Writer) {
        let acls: usize = self.acls.values().map(BTreeSet::len).sum();
        let others = self.sources.len() + self.auto_created.len();
        out.count(self.links.len() + self.mirrors.len() + acls + others);
        for link in self.iter() {
            LinkChange::Set(link.clone().into()).write(out);
        }
        for (topic, mirror) in &self.mirrors {
            LinkChange::Mirror(*topic, mirror.clone().into()).write(out);
        }
        for (link, acls) in &self.acls {
            for acl in acls {
                LinkChange::Acl(link.clone(), acl.clone().into(), true).write(out);
            }
        }
        for (link, records) in &self.sources {
            LinkChange::Source(records.to_change(link).into()).write(out);
        }
        for topic in &self.auto_created {
            LinkChange::AutoCreated(*topic).write(out);
        }
        write_message(out, &self.producer_ids);
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut registry = Self::default();
        for _ in 0..from.count(5, "links")? {
            registry.apply(LinkChange::read(from)?, &mut ProducerId(0));
        }
        registry.producer_ids = read_message(from)?;
        Ok(registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Operation, Pattern, Permission, ResourceType};
    use crate::links::{SourceChange, SourceTopic, SyncedSetting};

    #[test]
    fn links_survive_a_snapshot_and_their_producer_ids_outlast_them() {
        let (mut links, mut next, name) =
            (LinkRegistry::default(), ProducerId(1_000), "old".to_owned());
        let link = Link {
            name: name.clone(),
            source_cluster: "a".to_owned(),
            ..Default::default()
        };
        let mirror = |phase: MirrorPhase| {
            Box::new(Mirror {
                link: name.clone(),
                phase: phase.into(),
                ..Default::default()
            })
        };
        let acl = Acl {
            resource_type: ResourceType::Topic,
            name: "t".to_owned(),
            pattern: Pattern::Literal,
            principal: "User:ann".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        for change in [
            LinkChange::ProducerIds(ProducerId(1 << 40)),
            LinkChange::Set(link.into()),
            LinkChange::Mirror(TopicId([1; 16]), mirror(MirrorPhase::Mirroring)),
            LinkChange::Mirror(TopicId([2; 16]), mirror(MirrorPhase::Promoting)),
            LinkChange::Acl(name.clone(), acl.into(), true),
            LinkChange::AutoCreated(TopicId([3; 16])),
            LinkChange::Source(Box::new(SourceChange {
                link: name.clone(),
                topics: vec![SourceTopic {
                    name: "promoted".to_owned(),
                    ..Default::default()
                }],
                listed_at: Some(5),
                settings: vec![SyncedSetting {
                    value: Some("1".to_owned()),
                    ..Default::default()
                }],
                ..Default::default()
            })),
        ] {
            links.apply(change, &mut next);
        }
        let mut out = Writer::default();
        links.write(&mut out);
        assert_eq!(
            LinkRegistry::read(&mut Reader::new(&out.finish())).unwrap(),
            links
        );

        links.remove_topic(TopicId([1; 16]), "mirrored");
        links.remove_topic(TopicId([2; 16]), "promoted");
        assert_eq!(links.get(&name).unwrap().retired, ["promoted"]);
        let promoted = &links.source(&name).unwrap().topics["promoted"];
        assert_eq!(promoted.state(), SourceState::Retired);

        links.apply(LinkChange::Removed(name), &mut next);
        let is_shared = |source, id| {
            links
                .ids_of_others(("", source), next)
                .iter()
                .any(|it| it.contains(ProducerId(id)))
        };
        assert_eq!(
            [
                is_shared("a", 999),
                is_shared("a", 1_000),
                is_shared("b", 1_000)
            ],
            [true, false, true]
        );
    }
}
