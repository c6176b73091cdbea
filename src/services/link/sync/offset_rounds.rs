//! Decides when the source's group offsets may be committed here.

use std::collections::BTreeMap;

use ottla_admin_client::links::{LinkStatus, MirrorState};
use ottla_admin_client::queues::group_configs;
use ottla_base::ids::TopicId;
use ottla_client::Client;
use ottla_state::links::{Link, MirrorPhase};
use tokio::time::Instant;

use super::offsets::{self, SourceGroup};
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result};
use crate::groups::GroupOffset;
use crate::runtime::millis_since;
use crate::status;

/// Offsets that wait until the mirrors have all records that preceded them.
struct Pending {
    read_at: Instant,
    topics: BTreeMap<String, TopicId>,
    groups: Vec<SourceGroup>,
}

#[derive(Default)]
pub(crate) struct OffsetSync {
    pending: Option<Pending>,
    /// The partitions in which a group has an offset here. For a share group, also the last one that
    /// was set, because setting it again would wake the partition.
    known: BTreeMap<(String, TopicId, i32), Option<i64>>,
}

/// Returns the ids of the mirrors that have heard from the source, and follow it.
fn running(topics: &[MirroredTopic], status: &LinkStatus) -> BTreeMap<String, TopicId> {
    let is_running = |it: &&MirroredTopic| {
        status
            .mirror(&it.name)
            .is_some_and(|it| it.progress.percent().is_some())
    };
    topics
        .iter()
        .filter(is_running)
        .map(|it| (it.name.clone(), it.id))
        .collect()
}

/// Returns whether the mirrors have what the source had `age_ms` ago.
fn has_caught_up(status: &LinkStatus, age_ms: i64) -> Result<bool> {
    if let Some(it) = status
        .mirrors
        .iter()
        .find(|it| it.progress.state == MirrorState::Waiting)
    {
        return Err(Error::unavailable(format!(
            "they are held back until topic {} has caught up",
            it.topic
        )));
    }
    Ok(status.mirrors.iter().all(|it| {
        it.progress.state != MirrorState::Starting
            && (it.progress.percent().is_none() || it.progress.lag_ms <= age_ms)
    }))
}

/// Group configs are not synced, but a queue without its dead-letter topic discards failed records.
async fn unconfigured_queues(
    environment: &Environment,
    client: &mut Client,
    groups: &[SourceGroup],
) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in groups
        .iter()
        .filter(|it| it.offsets.is_share_group)
        .map(|it| it.offsets.group.as_str())
    {
        if environment.read(|it| it.queues().settings(&group.into()).is_none())
            && !group_configs(client, group)
                .await
                .is_ok_and(|all| all.values().all(|(_, is_set)| !is_set))
        {
            warnings.push(format!(
                "share group {group} has no configs here; copy the source's with `ottla migrate copy --only group-configs`"
            ));
        }
    }
    warnings
}

impl OffsetSync {
    /// Returns `None` if the mirrors are still behind.
    pub(crate) async fn step(
        &mut self,
        environment: &Environment,
        link: &Link,
        client: &mut Client,
    ) -> Result<Option<Vec<String>>> {
        let topics =
            environment.mirrors(&link.name, |it| it.mirror.phase() == MirrorPhase::Mirroring);
        let groups = match topics.is_empty() {
            true => Vec::new(),
            false => offsets::read(environment, link, client, &topics, false).await?,
        };
        if groups.is_empty() {
            *self = Self::default();
            return Ok(Some(Vec::new()));
        }
        let announced = self.announce(environment, link, &topics, &groups).await;

        let age_ms = self.pending.as_ref().map(|it| millis_since(it.read_at));
        let status = status::of(environment, link).await;
        if let Some(age_ms) = age_ms
            && !has_caught_up(&status, age_ms)?
        {
            return announced.map(|()| None);
        }
        // A new mirror's lag counts from its first fetch, which says nothing about earlier offsets.
        let topics = running(&topics, &status);
        let next = Pending {
            read_at: Instant::now(),
            topics: topics.clone(),
            groups,
        };
        let Some(mut due) = self.pending.replace(next) else {
            return announced.map(|()| None);
        };
        due.topics.retain(|name, id| topics.get(name) == Some(id));
        let mut warnings = unconfigured_queues(environment, client, &due.groups).await;
        warnings.extend(self.commit(environment, link, due).await?);
        announced.map(|()| Some(warnings))
    }

    /// Gives new groups offset 0. Without an offset, they would start at the end after a failover.
    async fn announce(
        &mut self,
        environment: &Environment,
        link: &Link,
        topics: &[MirroredTopic],
        groups: &[SourceGroup],
    ) -> Result<()> {
        let ids = BTreeMap::from_iter(topics.iter().map(|it| (&it.name, it.id)));
        let (mut known, mut new) = (BTreeMap::new(), Vec::new());
        for group in groups.iter().map(|it| &it.offsets) {
            let mut offsets = Vec::new();
            for it in &group.offsets {
                let key = (group.group.clone(), ids[&it.topic], it.partition);
                let last = self.known.get(&key).copied();
                offsets.extend(last.is_none().then(|| GroupOffset {
                    offset: 0,
                    metadata: String::new(),
                    ..it.clone()
                }));
                known.insert(key, last.flatten());
            }
            new.extend((!offsets.is_empty()).then(|| {
                SourceGroup::at_least(group.group.clone(), group.is_share_group, offsets)
            }));
        }
        offsets::commit(environment, link, &new, false).await?;
        self.known = known;
        Ok(())
    }

    async fn commit(
        &mut self,
        environment: &Environment,
        link: &Link,
        Pending {
            topics, mut groups, ..
        }: Pending,
    ) -> Result<Vec<String>> {
        let key = |group: &str, it: &GroupOffset| {
            Some((group.to_owned(), *topics.get(&it.topic)?, it.partition))
        };
        for group in groups.iter_mut().map(|it| &mut it.offsets) {
            group.offsets.retain(|it| {
                key(&group.group, it)
                    .is_some_and(|key| self.known.get(&key) != Some(&Some(it.offset)))
            });
        }
        let skipped = offsets::commit(environment, link, &groups, false).await?;
        for group in groups
            .iter()
            .map(|it| &it.offsets)
            .filter(|it| it.is_share_group)
        {
            let set = group
                .offsets
                .iter()
                .filter(|it| !skipped.contains(&group.group, &it.topic));
            self.known
                .extend(set.filter_map(|it| Some((key(&group.group, it)?, Some(it.offset)))));
        }
        Ok(skipped.warnings())
    }
}
