//! Reads and commits the offsets of this cluster's groups.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_server::configs::{COORDINATOR_PARTITIONS, COORDINATOR_TOPIC_CONFIGS};
use ottla_state::links::Link;
use ottla_state::metadata::names::OFFSETS_TOPIC;

use super::topics;
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, fail_with_any, refuse_any};
use crate::groups::{GroupOffsets, SourceGroup, coordinator_of, unavailable};
use crate::peers::{self, PeerRequest};

/// These bound the size of a coordinator's batch and of a call.
const OFFSETS_PER_COMMIT: usize = 500;
const OFFSETS_PER_CALL: usize = 8_000;
const COMMITS_PER_CALL: usize = 256;

/// Offsets by group, topic and partition.
pub(super) type LocalOffsets = BTreeMap<String, BTreeMap<(String, i32), i64>>;

/// Returns the offsets that this cluster's groups have in `topics`.
pub(super) async fn local(
    environment: &Environment,
    link: &Link,
    topics: &[MirroredTopic],
    only_synced: bool,
) -> Result<LocalOffsets> {
    let coordinators = environment.read(|it| it.coordinators(OFFSETS_TOPIC));
    let read = |id| local_at(environment, link, id, topics, only_synced);
    let all = try_join_all(coordinators.into_iter().map(read)).await?;
    Ok(all.into_iter().flatten().collect())
}

/// Like [`local`], but for the groups of one coordinator.
pub(super) async fn local_at(
    environment: &Environment,
    link: &Link,
    coordinator: PartitionId,
    topics: &[MirroredTopic],
    only_synced: bool,
) -> Result<LocalOffsets> {
    let (broker, _) = environment
        .context
        .node
        .leader(coordinator)
        .ok_or_else(|| Error::unavailable("a group coordinator of this cluster is offline"))?;
    let request = PeerRequest::ListOffsets {
        partition: coordinator.partition.0,
        only_synced,
    };
    let all: Vec<(String, String, i32, i64)> =
        peers::call(environment, broker, &link.name, request).await?;

    let names = BTreeSet::from_iter(topics.iter().map(|it| &it.name));
    let mut groups = LocalOffsets::new();
    for (group, topic, partition, offset) in all.into_iter().filter(|it| names.contains(&it.1)) {
        groups
            .entry(group)
            .or_default()
            .insert((topic, partition), offset);
    }
    Ok(groups)
}

/// The groups and topics that do not get the source's offsets, because the group is in use here.
#[derive(Default)]
pub(crate) struct Skipped(BTreeSet<(String, String)>);

impl Skipped {
    fn describe((group, topic): &(String, String)) -> String {
        format!(
            "group {group} has members or commits in this cluster, so it does not get the source's offsets in topic {topic}"
        )
    }

    pub(super) fn contains(&self, group: &str, topic: &str) -> bool {
        self.0.contains(&(group.to_owned(), topic.to_owned()))
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.0.iter().map(Self::describe).collect()
    }

    /// Such a group may skip records, so a promotion needs the operator's consent.
    pub(crate) fn blockers(&self, topics: &[MirroredTopic]) -> Vec<String> {
        let strict = topics.iter().filter(|it| !it.mirror.keeps_local_offsets);
        let strict = BTreeSet::from_iter(strict.map(|it| &it.name));
        let remedy = "; stop its members and delete its offsets in that topic here, or pass --keep-local-offsets";
        self.0
            .iter()
            .filter(|it| strict.contains(&it.1))
            .map(|it| Self::describe(it) + remedy)
            .collect()
    }
}

/// Commits the offsets in this cluster. A coordinator that fails delays no other.
pub(crate) async fn commit(
    environment: &Environment,
    link: &Link,
    groups: &[SourceGroup],
    dry_run: bool,
) -> Result<Skipped> {
    let (context, mut all) = (&environment.context, Skipped::default());
    if !groups.is_empty() && context.controller.topic_id(OFFSETS_TOPIC).is_none() {
        if dry_run {
            return Ok(all);
        }
        let configs =
            COORDINATOR_TOPIC_CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let topic = topics::new_topic(
            environment,
            OFFSETS_TOPIC,
            COORDINATOR_PARTITIONS,
            configs.into(),
        );
        refuse_any(topics::create(environment, link, vec![(topic, None)]).await?)?;
        let all = environment.read(|it| it.coordinators(OFFSETS_TOPIC));
        context
            .controller
            .wait_served(crate::environment::SOURCE_TIMEOUT, || {
                all.iter().all(|it| context.leader(*it).is_some())
            })
            .await;
    }

    let (mut brokers, mut errors) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for all in groups.iter().map(|it| &it.offsets) {
        let GroupOffsets { group, offsets, .. } = all;
        let Some((broker, _)) = context
            .node
            .leader(coordinator_of(environment, &link.stored(group))?)
        else {
            errors.push(unavailable(group));
            continue;
        };
        let parts = offsets.chunks(OFFSETS_PER_COMMIT).map(|it| GroupOffsets {
            group: group.clone(),
            offsets: it.to_vec(),
            ..*all
        });
        brokers.entry(broker).or_default().extend(parts);
    }
    let commit = |(broker, commits)| commit_at(environment, link, broker, commits, dry_run);
    for outcome in join_all(brokers.into_iter().map(commit)).await {
        match outcome {
            Ok(skipped) => all.0.extend(skipped.0),
            Err(error) => errors.push(error),
        }
    }
    fail_with_any(errors).map(|()| all)
}

async fn commit_at(
    environment: &Environment,
    link: &Link,
    broker: BrokerId,
    mut commits: Vec<GroupOffsets>,
    dry_run: bool,
) -> Result<Skipped> {
    let mut all = Skipped::default();
    while !commits.is_empty() {
        let mut offsets = 0;
        let fits = |it: &&GroupOffsets| {
            offsets += it.offsets.len();
            offsets <= OFFSETS_PER_CALL
        };
        let count = commits
            .iter()
            .rev()
            .take(COMMITS_PER_CALL)
            .take_while(fits)
            .count();
        let groups = commits.split_off(commits.len() - count);
        let names = Vec::from_iter(groups.iter().map(|it| it.group.clone()));
        let request = PeerRequest::Offsets { groups, dry_run };
        let skipped: Vec<Vec<String>> =
            peers::call(environment, broker, &link.name, request).await?;
        for (group, topics) in names.into_iter().zip(skipped) {
            (all.0).extend(topics.into_iter().map(|it| (group.clone(), it)));
        }
    }
    Ok(all)
}
