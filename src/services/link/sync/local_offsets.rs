//! Keeps this cluster's groups from being reset to the end by a failover or a reversal.

use std::collections::BTreeMap;

use futures::future::join_all;
use ottla_base::ids::PartitionId;
use ottla_state::links::{EarlierGroup, Link};
use ottla_state::metadata::names::OFFSETS_TOPIC;

use super::offsets::{commit, local, local_at};
use crate::environment::{Environment, MirroredTopic};
use crate::error::Result;
use crate::groups::{GroupOffset, SourceGroup};

/// Raises synced offsets to their partitions' log start offsets. A lower one would be reset, by
/// default to the end.
pub(crate) async fn raise_to(
    environment: &Environment,
    link: &Link,
    topics: &[MirroredTopic],
    starts: &BTreeMap<PartitionId, i64>,
) -> Result<()> {
    if topics.is_empty() || starts.is_empty() {
        return Ok(());
    }
    let raise = |(topic, partition): (String, i32)| {
        let offset = *starts.get(
            &environment
                .context
                .controller
                .partition(&link.stored(&topic), partition)?,
        )?;
        Some(GroupOffset {
            topic,
            partition,
            offset,
            metadata: String::new(),
        })
    };
    let raise_at = |coordinator| async move {
        let groups = local_at(environment, link, coordinator, topics, false)
            .await?
            .into_iter();
        let groups = Vec::from_iter(groups.map(|(group, partitions)| {
            SourceGroup::at_least(
                group,
                false,
                partitions.into_keys().filter_map(raise).collect(),
            )
        }));
        commit(environment, link, &groups, false).await.map(drop)
    };
    // The partitions already serve, so an offline coordinator must not delay the other groups.
    let coordinators = environment.read(|it| it.coordinators(OFFSETS_TOPIC));
    join_all(coordinators.into_iter().map(raise_at))
        .await
        .into_iter()
        .collect()
}

/// Returns the groups of reversed topics, at offsets that are valid in their sources. Share groups
/// start over.
pub(crate) async fn save(
    environment: &Environment,
    link: &Link,
    topics: &[MirroredTopic],
) -> Result<BTreeMap<String, Vec<EarlierGroup>>> {
    let reversed = BTreeMap::from_iter(
        topics
            .iter()
            .filter_map(|it| Some((&it.name, (it, it.mirror.reversal.as_ref()?)))),
    );
    let mut saved = BTreeMap::<String, Vec<EarlierGroup>>::new();
    if reversed.is_empty() {
        return Ok(saved);
    }
    for (name, offsets) in local(environment, link, topics, false).await? {
        for ((topic, partition), offset) in offsets {
            let Some((_, reversal)) = reversed.get(&topic) else {
                continue;
            };
            let limit = usize::try_from(partition)
                .ok()
                .and_then(|it| reversal.partitions.get(it));
            let groups = saved.entry(topic).or_default();
            let mut group = groups.pop_if(|it| it.name == name).unwrap_or(EarlierGroup {
                name: name.clone(),
                ..Default::default()
            });
            group.offsets.insert(
                partition,
                offset.min(limit.map_or(0, |it| it.unmirrored_from)),
            );
            groups.push(group);
        }
    }
    for (topic, reversal) in reversed.into_values() {
        let queues = environment.read(|it| {
            Vec::from_iter(
                it.queues()
                    .subscribers(topic.id)
                    .map(|it| ottla_base::namespace::local(it.0).to_owned()),
            )
        });
        let queues = queues.into_iter().map(|name| EarlierGroup {
            name,
            is_share_group: true,
            offsets: topic
                .partition_ids()
                .map(|id| (id.partition.0, 0))
                .collect(),
        });
        saved
            .entry(topic.name.clone())
            .or_default()
            .extend(queues.chain(reversal.groups.iter().cloned()));
    }
    Ok(saved)
}

/// Commits what [`save`] has returned for the topic that this one replaces.
pub(crate) async fn restore(
    environment: &Environment,
    link: &Link,
    topic: &MirroredTopic,
) -> Result<()> {
    let groups = Vec::from_iter(topic.mirror.earlier_groups().iter().map(|it| {
        let offsets = topic.partition_ids().filter_map(|id| {
            Some(GroupOffset {
                topic: topic.name.clone(),
                partition: id.partition.0,
                offset: *it.offsets.get(&id.partition.0)?,
                metadata: String::new(),
            })
        });
        let mut group =
            SourceGroup::at_least(it.name.clone(), it.is_share_group, offsets.collect());
        group.offsets.committed_before = topic.mirror.reversal.as_ref().map(|it| it.at);
        group
    }));
    commit(environment, link, &groups, false).await?;
    environment
        .change_mirrors(std::slice::from_ref(topic), |_, it| {
            it.reversal.iter_mut().for_each(|it| it.groups.clear())
        })
        .await
}
