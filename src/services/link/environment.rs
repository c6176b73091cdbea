//! What all tasks of the links share: the broker, the network and the profiles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::links::Patterns;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionId, PartitionIndex, ProducerId, TopicId};
use ottla_base::namespace::local;
use ottla_base::sync::Mutex;
use ottla_client::{Client, RemoteCluster};
use ottla_net::Network;
use ottla_server::Context;
use ottla_state::links::{Link, LinkChange, Mirror, MirrorPhase};
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::error::{Error, Result};
use crate::profiles::Profiles;
use crate::runtime::LinkRuntime;

/// The timeout of each request to a source, except Fetch.
pub(crate) const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Environment {
    pub(crate) context: Arc<Context>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) profiles: Box<dyn Profiles>,
    pub(crate) runtimes: Mutex<BTreeMap<String, Arc<LinkRuntime>>>,
}

/// A copy of a mirror's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MirroredTopic {
    pub(crate) id: TopicId,
    pub(crate) name: String,
    pub(crate) partitions: usize,
    pub(crate) mirror: Mirror,
}

impl MirroredTopic {
    pub(crate) fn read(metadata: &ClusterMetadata, id: TopicId) -> Option<Self> {
        let (topic, mirror) = (
            metadata.topic_by_id(id)?,
            metadata.links().mirror(id)?.clone(),
        );
        Some(Self {
            id,
            name: local(&topic.name).to_owned(),
            partitions: topic.partitions.len(),
            mirror,
        })
    }

    /// Returns a topic, with an empty mirror if no link has created it.
    pub(crate) fn read_any(metadata: &ClusterMetadata, name: &str) -> Option<Self> {
        let topic = metadata.topic(name)?;
        let mirror = metadata.links().mirror(topic.id);
        Some(Self {
            id: topic.id,
            name: local(name).to_owned(),
            partitions: topic.partitions.len(),
            mirror: mirror.cloned().unwrap_or_default(),
        })
    }

    pub(crate) fn check_unchanged(&self, metadata: &ClusterMetadata) -> Result<()> {
        let is_unchanged = Self::read(metadata, self.id).as_ref() == Some(self);
        is_unchanged.then_some(()).ok_or_else(|| {
            Error::unavailable(format!(
                "topic {} has changed meanwhile; try again",
                self.name
            ))
        })
    }

    pub(crate) fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let topic = self.id;
        (0..).take(self.partitions).map(move |it| PartitionId {
            topic,
            partition: PartitionIndex(it),
        })
    }

    /// Returns whether the source is still the topic's owner.
    pub(crate) fn follows_source(&self) -> bool {
        matches!(
            self.mirror.phase(),
            MirrorPhase::Demoting | MirrorPhase::Mirroring | MirrorPhase::Sealing
        )
    }
}

pub(crate) fn find_link<'a>(metadata: &'a ClusterMetadata, name: &str) -> Result<&'a Link> {
    let missing = || Error::not_found(format!("link {name} does not exist"));
    metadata.links().get(name).ok_or_else(missing)
}

/// Returns a test for the topics that a link selects.
pub(crate) fn selector(link: &Link) -> Result<impl Fn(&str) -> bool> {
    let (wanted, excluded) = (
        Patterns::new(&link.topics).map_err(Error::invalid)?,
        Patterns::new(&link.excluded).map_err(Error::invalid)?,
    );
    let retired = BTreeSet::from_iter(link.retired.iter().map(String::as_str));
    Ok(move |name: &str| {
        wanted.matches(name)
            && !excluded.matches(name)
            && !retired.contains(name)
            && !is_internal(name)
    })
}

/// Keeps a sync that began before a pause, a change or a deletion of its link from taking effect.
pub(crate) fn check_unchanged(metadata: &ClusterMetadata, link: &Link) -> Result<()> {
    let is_unchanged = find_link(metadata, &link.name)? == link;
    is_unchanged
        .then_some(())
        .ok_or_else(|| Error::unavailable("the link has changed"))
}

impl Environment {
    pub(crate) fn now(&self) -> i64 {
        self.context.clock.now().0
    }

    pub(crate) fn has_flaw(&self, flaw: Flaw) -> bool {
        self.context.node.flaws().has(flaw)
    }

    /// Returns an empty state for a link that this broker has not started.
    pub(crate) fn runtime(&self, link: &str) -> Arc<LinkRuntime> {
        self.runtimes.lock().get(link).cloned().unwrap_or_default()
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&ClusterMetadata) -> T) -> T {
        self.context.controller.read(read)
    }

    /// Every cluster starts at id 0, so the source has issued the same low ids as any other.
    pub(crate) fn may_share_producer_ids(&self, link: &str) -> bool {
        let others = self.read(|it| it.producer_ids_beside(link));
        others.iter().any(|it| it.contains(ProducerId(0)))
            && !self.has_flaw(Flaw::LinkProducerIdsShared)
    }

    /// Returns some of a link's mirrors, ordered by name.
    pub(crate) fn mirrors(
        &self,
        link: &str,
        is_wanted: impl Fn(&MirroredTopic) -> bool,
    ) -> Vec<MirroredTopic> {
        let mut all: Vec<_> = self.read(|it| {
            it.links()
                .mirrors_of(link)
                .filter_map(|(id, _)| MirroredTopic::read(it, id))
                .collect()
        });
        all.retain(is_wanted);
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Commits a change of the metadata. It is not generic, so that it is compiled only once.
    pub(crate) async fn commit(
        &self,
        decide: &(dyn Fn(&ClusterMetadata) -> Result<Vec<Record>> + Sync),
    ) -> Result<()> {
        Ok(Box::pin(self.context.controller.change(|it| Ok((decide(it)?, ())))).await?)
    }

    /// Like [`Self::commit`], but does not involve the controller if this broker sees nothing to change.
    pub(crate) async fn commit_if_needed(
        &self,
        decide: &(dyn Fn(&ClusterMetadata) -> Result<Vec<Record>> + Sync),
    ) -> Result<()> {
        match self.read(decide)?.is_empty() {
            true => Ok(()),
            false => self.commit(decide).await,
        }
    }

    pub(crate) async fn change_link(
        &self,
        name: &str,
        change: impl Fn(&mut Link) + Sync,
    ) -> Result<()> {
        self.commit(&|metadata| {
            let mut link = find_link(metadata, name)?.clone();
            change(&mut link);
            Ok(vec![Record::Link(LinkChange::Set(link.into()))])
        })
        .await
    }

    /// Returns a link's mirrors in one phase.
    pub(crate) fn mirrors_in(&self, link: &str, phase: MirrorPhase) -> Vec<MirroredTopic> {
        self.mirrors(link, |it| it.mirror.phase() == phase)
    }

    /// Changes mirrors in one entry, unless one of them has changed since it was read.
    pub(crate) async fn change_mirrors(
        &self,
        topics: &[MirroredTopic],
        change: impl Fn(TopicId, &mut Mirror) + Sync,
    ) -> Result<()> {
        self.commit(&|metadata| {
            let record = |topic: &MirroredTopic| {
                topic.check_unchanged(metadata)?;
                let mut mirror = topic.mirror.clone();
                change(topic.id, &mut mirror);
                Ok(Record::Link(LinkChange::Mirror(topic.id, mirror.into())))
            };
            topics.iter().map(record).collect()
        })
        .await
    }

    /// Connects to a link's source. Any cluster is accepted while the link has no cluster id.
    pub(crate) async fn connect(&self, link: &Link) -> Result<Client> {
        let (mut profile, runtime) = (
            self.profiles
                .load(&link.name)
                .await
                .map_err(Error::refused)?,
            self.runtime(&link.name),
        );
        let mut known = runtime.brokers.lock().clone();
        known.retain(|it| !profile.bootstrap.contains(it));
        profile.bootstrap.extend(known.into_iter().take(3));
        let remote = RemoteCluster {
            network: Arc::clone(&self.network),
            cluster_id: Some(link.source_cluster.clone()).filter(|it| !it.is_empty()),
        };
        let client = Box::pin(Client::connect_remote(
            &profile.bootstrap,
            remote,
            profile.credentials,
            SOURCE_TIMEOUT,
        ))
        .await?;
        *runtime.brokers.lock() = client.brokers().values().cloned().collect();
        Ok(client)
    }

    /// Returns the client in `slot`, and connects first if there is none.
    pub(crate) async fn reuse<'a>(
        &self,
        link: &Link,
        slot: &'a mut Option<Client>,
    ) -> Result<&'a mut Client> {
        match slot {
            Some(client) => Ok(client),
            None => Ok(slot.insert(self.connect(link).await?)),
        }
    }
}
