//! Commits synced offsets at this broker's group coordinators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::{Offset, PartitionId, PartitionIndex, Timestamp};
use ottla_base::namespace::{local, namespace_of};
use ottla_coordinator::GroupRound;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_rpc::queue_calls::QueueAction;
use ottla_state::groups::record::{
    CommittedOffset, Key, Record, SYNCED_EPOCH, decode_key, offset_key,
};
use ottla_state::links::Link;
use ottla_state::metadata::CoordinatorKind;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::environment::Environment;
use crate::error::{Error, Result};

const SCANNED_AT_ONCE: usize = 10_000;
const RESET_TIMEOUT: Duration = Duration::from_secs(5);

/// A group's offsets at the source.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct GroupOffsets {
    pub(crate) group: String,
    pub(crate) is_share_group: bool,
    /// Whether the offsets replace only missing ones, and synced ones that are lower.
    pub(crate) is_minimum: bool,
    /// Set for offsets that clients committed here before a reversal at this time.
    pub(crate) committed_before: Option<i64>,
    pub(crate) offsets: Vec<GroupOffset>,
}

/// A group at the source.
pub(crate) struct SourceGroup {
    pub(crate) offsets: GroupOffsets,
    /// `None` if the source does not list the states of groups.
    pub(crate) has_members: Option<bool>,
}

impl SourceGroup {
    pub(crate) fn at_least(group: String, is_share_group: bool, offsets: Vec<GroupOffset>) -> Self {
        Self {
            offsets: GroupOffsets {
                group,
                is_share_group,
                is_minimum: true,
                committed_before: None,
                offsets,
            },
            has_members: None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct GroupOffset {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// Negative if the source no longer has it.
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

pub(crate) fn coordinator_of(environment: &Environment, group: &str) -> Result<PartitionId> {
    environment
        .read(|it| it.coordinator_for(CoordinatorKind::Group, group))
        .ok_or_else(|| unavailable(group))
}

pub(crate) fn unavailable(group: &str) -> Error {
    Error::unavailable(format!(
        "this cluster's coordinator of group {group} is unavailable"
    ))
}

fn is_synced(value: &[u8]) -> bool {
    CommittedOffset::decode(value).is_ok_and(|it| it.is_synced())
}

/// Returns the group, topic, partition and value of each offset at one coordinator.
pub(crate) async fn list(
    environment: &Environment,
    link: &Link,
    partition: i32,
    only_synced: bool,
) -> Result<Vec<(String, String, i32, i64)>> {
    let failed = || Error::unavailable("a group coordinator of this cluster is unavailable");
    let id = environment
        .context
        .controller
        .partition(CoordinatorKind::Group.topic(), partition)
        .ok_or_else(failed)?;
    let (mut all, mut after) = (Vec::new(), None::<Vec<u8>>);
    loop {
        let namespace = link.namespace.clone();
        let scan = environment.context.coordinators.inspect(id, move |round| {
            let (mut found, mut last) = (Vec::new(), None);
            for (key, value) in round
                .committed
                .after(after.as_deref())
                .take(SCANNED_AT_ONCE)
            {
                if let Ok(Key::Offset(it)) = decode_key(key)
                    && let Ok(value) = CommittedOffset::decode(value)
                    && (value.is_synced() || !only_synced)
                    && namespace_of(&it.group) == namespace
                {
                    found.push((
                        local(&it.group).to_owned(),
                        local(&it.topic).to_owned(),
                        it.partition,
                        value.offset.0,
                    ));
                }
                last = Some(key);
            }
            (found, last.map(<[u8]>::to_vec))
        });
        let (found, last) = scan.await.map_err(|_| failed())?;
        all.extend(found);
        after = last;
        if after.is_none() {
            return Ok(all);
        }
    }
}

/// Returns the topics that were left out, because the group is in use here.
pub(crate) async fn commit(
    environment: &Environment,
    link: &Link,
    mut synced: GroupOffsets,
    dry_run: bool,
) -> Result<Vec<String>> {
    for name in synced
        .offsets
        .iter_mut()
        .map(|it| &mut it.topic)
        .chain([&mut synced.group])
    {
        *name = link.stored(name).into_owned();
    }
    let skipped = commit_stored(environment, synced, dry_run).await?;
    Ok(skipped.iter().map(|it| local(it).to_owned()).collect())
}

async fn commit_stored(
    environment: &Environment,
    synced: GroupOffsets,
    dry_run: bool,
) -> Result<Vec<String>> {
    if synced.is_share_group {
        return reset_share_group(environment, synced, dry_run).await;
    }
    let (id, at) = (
        Text::from(synced.group.clone()),
        Timestamp(synced.committed_before.unwrap_or(environment.now())),
    );
    let offsets = Vec::from_iter(synced.offsets.into_iter().map(|it| {
        let committed = CommittedOffset {
            offset: Offset(it.offset),
            leader_epoch: synced.committed_before.map_or(SYNCED_EPOCH, |_| -1),
            metadata: it.metadata.into(),
            at,
            expires: None,
            topic: environment.context.controller.topic_id(&it.topic),
        };
        (it.topic.into(), PartitionIndex(it.partition), committed)
    }));
    let (deleted, mut offsets): (Vec<(Text, _, _)>, Vec<_>) =
        offsets.into_iter().partition(|it| it.2.offset.0 < 0);
    let topics: BTreeMap<Text, _> = environment.read(|metadata| {
        let describe = |id| {
            (
                id,
                metadata
                    .links()
                    .mirror(id)
                    .and_then(|it| Some(it.reversal.as_ref()?.at)),
            )
        };
        offsets
            .iter()
            .filter_map(|it| Some((it.0.clone(), describe(metadata.topic(&it.0)?.id))))
            .collect()
    });
    let is_minimum = synced.is_minimum;
    let (done, skipped) = oneshot::channel();
    let work = Box::new(move |round: &mut GroupRound<'_>, ticket| {
        for (topic, partition, _) in deleted {
            let key = offset_key(&id, &topic, partition);
            if !dry_run && round.committed.get(&key).is_some_and(is_synced) {
                round.out.records.push(Record { key, value: None });
            }
        }
        let committed = round.committed;
        let stored = |topic: &Text, partition| {
            let found =
                CommittedOffset::decode(committed.get(&offset_key(&id, topic, partition))?).ok()?;
            let (topic, reversed_at) = *topics.get(topic)?;
            let is_outdated = !found.is_synced() && Some(found.at.0) <= reversed_at;
            found
                .topic
                .is_none_or(|it| it == topic)
                .then_some((found, is_outdated))
        };
        offsets.retain(|(topic, partition, new)| {
            !is_minimum
                || stored(topic, *partition).is_none_or(|(it, is_outdated)| {
                    (it.is_synced() || is_outdated) && it.offset < new.offset
                })
        });
        _ = done.send(round.shard.sync_offsets(
            round.now,
            &id,
            offsets,
            |topic, partition| stored(topic, partition).filter(|it| !it.1).map(|it| it.0),
            (!dry_run).then_some(&mut *round.out),
        ));
        round.out.respond(ticket, ErrorCode::NONE);
    });
    let coordinator = coordinator_of(environment, &synced.group)?;
    environment
        .context
        .coordinators
        .call(coordinator, true, work)
        .await
        .map_err(|_| unavailable(&synced.group))?;
    let skipped = skipped.await.map_err(|_| unavailable(&synced.group))?;
    Ok(skipped.iter().map(ToString::to_string).collect())
}

async fn reset_share_group(
    environment: &Environment,
    synced: GroupOffsets,
    dry_run: bool,
) -> Result<Vec<String>> {
    let (context, group) = (&environment.context, Text::from(synced.group));
    let id = group.clone();
    let is_empty =
        context
            .coordinators
            .inspect(coordinator_of(environment, &group)?, move |round| {
                if dry_run {
                    let refusal = round.shard.check_share_group_is_empty(&id).err();
                    return refusal.is_none_or(|it| it.code != ErrorCode::NON_EMPTY_GROUP);
                }
                round.shard.create_share_group(round.now, &id, round.out);
                round.shard.check_share_group_is_empty(&id).is_ok()
            });
    if !is_empty.await.map_err(|_| unavailable(&group))? {
        return Ok(synced.offsets.into_iter().map(|it| it.topic).collect());
    }
    if dry_run {
        return Ok(Vec::new());
    }

    let mut starts = Vec::from_iter(synced.offsets.iter().filter_map(|it| {
        Some((
            context.controller.partition(&it.topic, it.partition)?,
            Offset(it.offset),
        ))
    }));
    // A reset discards the delivery state, so it must not reach a topic that has failed over.
    if !synced.is_minimum {
        environment.read(|it| {
            starts.retain(|(id, _)| {
                it.links()
                    .unpromoted(id.topic)
                    .is_some_and(|it| it.failover.is_none())
            })
        });
    }
    let topics = BTreeSet::from_iter(starts.iter().map(|(id, _)| id.topic));
    environment
        .commit(&|it| Ok(it.decide_subscribe(&group, &topics)?))
        .await?;
    let run = |action, starts| {
        context
            .queues
            .on_leaders(action, &group, starts, Instant::now() + RESET_TIMEOUT)
    };
    let mut results = BTreeMap::new();
    if synced.is_minimum {
        // The subscription may be from an attempt that did not reach all partitions.
        results = run(QueueAction::Describe, starts.clone()).await;
        starts.retain(|(id, _)| results[id].as_ref().is_ok_and(|it| it.start < 0));
    }
    results.extend(run(QueueAction::Reset, starts).await);
    match results.into_values().find_map(Result::err) {
        Some(code) => Err(Error::unavailable(format!(
            "cannot set the start offsets of share group {group}: {code}"
        ))),
        None => Ok(Vec::new()),
    }
}
