//! Syncs group offsets in rounds: each reads the source's, and commits earlier ones that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin_client::links::{LinkStatus, MirrorState};
use ottla_admin_client::queues::group_configs;
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_client::Client;
use ottla_state::links::{Link, MirrorPhase, SourceTopic};
use tokio::time::Instant;

use super::offset_wait::{self, Verdict};
use super::offsets;
use super::source_groups::{self, Depth, SourceGroups};
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, fail_with_any};
use crate::groups::{GroupOffset, SourceGroup};
use crate::handover::Step;
use crate::promotion::steps;
use crate::runtime::millis_since;
use crate::{source_records, status};

pub(crate) const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// Deleted offsets are looked for once in this many rounds, and when a listing lacks one.
const DELETION_ROUNDS: u32 = 12;

/// Offsets that wait until the mirrors have all records that preceded them.
struct Pending {
    read_at: Instant,
    topics: Vec<MirroredTopic>,
    /// Those that were following the source. A new mirror's lag counts from its first fetch, which says
    /// nothing about earlier offsets.
    running: BTreeSet<String>,
    groups: Vec<SourceGroup>,
}

#[derive(Default)]
pub(crate) struct OffsetSync {
    pending: Option<Pending>,
    /// The partitions in which a group has an offset here. For a share group, also the last one that
    /// was set, because setting it again would wake the partition.
    known: BTreeMap<(String, TopicId, i32), Option<i64>>,
    rounds: u32,
}

/// A queue without its dead-letter topic discards failed records.
async fn unconfigured_queues(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    groups: &[SourceGroup],
) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in groups
        .iter()
        .filter(|it| it.offsets.is_share_group)
        .map(|it| it.offsets.group.as_str())
    {
        if environment.read(|it| {
            it.queues()
                .settings(&(&*link.stored(group)).into())
                .is_none()
        }) && !group_configs(client, group)
            .await
            .is_ok_and(|all| all.values().all(|(_, is_set)| !is_set))
        {
            warnings.push(format!(
                "share group {group} has no configs here; copy the source's with `ottla migrate copy --only group-configs`, or use --sync-group-configs true"
            ));
        }
    }
    warnings
}

/// Keeps the topics whose promotion has not begun since they were read. A commit must hold the lock.
fn still_mirroring(
    environment: &Environment,
    topics: &[MirroredTopic],
) -> BTreeMap<String, TopicId> {
    environment.read(|metadata| {
        let same = topics.iter().filter(|topic| {
            let now = metadata.links().mirror(topic.id);
            now.is_some_and(|it| {
                (it.phase(), it.attempt) == (MirrorPhase::Mirroring, topic.mirror.attempt)
            })
        });
        same.map(|it| (it.name.clone(), it.id)).collect()
    })
}

impl OffsetSync {
    /// Returns `None` if the mirrors are still behind.
    pub(crate) async fn step(
        &mut self,
        environment: &Environment,
        link: &Link,
        client: &mut Client,
    ) -> Result<Option<Vec<String>>> {
        let topics = environment.mirrors_in(&link.name, MirrorPhase::Mirroring);
        self.rounds = (self.rounds + 1) % DELETION_ROUNDS;
        let depth = match link.expires_offsets && self.rounds == 0 {
            true => Depth::Deletions,
            false => Depth::Listed,
        };
        let SourceGroups {
            mut groups,
            mut errors,
        } = match topics.is_empty() {
            true => SourceGroups::default(),
            false => source_groups::read(environment, link, client, &topics, depth).await?,
        };
        let read_at = Instant::now();
        errors.extend(
            self.announce(environment, link, &topics, &mut groups)
                .await
                .err(),
        );
        self.pending.take_if(|it| it.groups.is_empty());
        if groups.is_empty() && self.pending.is_none() {
            return fail_with_any(errors).map(|()| Some(Vec::new()));
        }

        let age_ms = self.pending.as_ref().map(|it| millis_since(it.read_at));
        let status = status::of(environment, link).await;
        let behind = match age_ms.map(|it| decide(link, &status, it)) {
            None => BTreeSet::new(),
            Some(Verdict::Commit { behind }) => behind,
            Some(Verdict::Wait) => return fail_with_any(errors).map(|()| None),
            Some(Verdict::HeldBy(topic)) => {
                let why = format!("they are held back until topic {topic} has caught up");
                errors.push(Error::unavailable(why));
                return fail_with_any(errors).map(|()| None);
            }
        };
        let running = status
            .mirrors
            .iter()
            .filter(|it| it.progress.percent().is_some());
        let next = Pending {
            read_at,
            topics,
            running: running.map(|it| it.topic.clone()).collect(),
            groups,
        };
        let Some(mut due) = self.pending.replace(next) else {
            return fail_with_any(errors).map(|()| None);
        };

        let same = still_mirroring(environment, &due.topics);
        let mark = |it: &SourceTopic| {
            let is_proven = due.running.contains(&it.name) && same.contains_key(&it.name);
            let is_left_out = behind.contains(&it.name) || (it.is_left_out && !is_proven);
            let follows = (status.mirror(&it.name)).is_some_and(|it| it.promoted_at.is_empty());
            (follows && it.is_left_out != is_left_out).then(|| SourceTopic {
                is_left_out,
                ..it.clone()
            })
        };
        source_records::edit(environment, &link.name, &mark).await?;
        keep_reached(environment, link, &status, &behind, &mut due).await;
        let mut warnings = match link.syncs_group_configs {
            true => Vec::new(),
            false => unconfigured_queues(environment, link, client, &due.groups).await,
        };
        match self.commit(environment, link, due).await {
            Ok(skipped) => warnings.extend(skipped),
            Err(error) => errors.push(error),
        }
        fail_with_any(errors).map(|()| Some(warnings))
    }

    /// Gives new groups offset 0. Without an offset, they would start at the end after a failover.
    async fn announce(
        &mut self,
        environment: &Environment,
        link: &Link,
        topics: &[MirroredTopic],
        groups: &mut Vec<SourceGroup>,
    ) -> Result<()> {
        let runtime = environment.runtime(&link.name);
        let _alone = runtime.offset_commits.lock().await;
        let ids = still_mirroring(environment, topics);
        let (mut known, mut changes) = (BTreeMap::new(), Vec::new());
        for group in groups.iter_mut().map(|it| &mut it.offsets) {
            group.offsets.retain(|it| ids.contains_key(&it.topic));
            let mut offsets = Vec::new();
            for it in group.offsets.iter().filter(|it| it.offset >= 0) {
                let key = (group.group.clone(), ids[&it.topic], it.partition);
                let last = self.known.get(&key).copied();
                if last.is_none() {
                    let (offset, metadata) = (0, String::new());
                    offsets.push(GroupOffset {
                        offset,
                        metadata,
                        ..it.clone()
                    });
                }
                known.insert(key, last.flatten());
            }
            if !offsets.is_empty() {
                let name = group.group.clone();
                changes.push(SourceGroup::at_least(name, group.is_share_group, offsets));
            }
        }
        groups.retain(|it| !it.offsets.offsets.is_empty());
        offsets::commit(environment, link, &changes, false).await?;
        if self.known.keys().any(|it| !known.contains_key(it)) {
            self.rounds = DELETION_ROUNDS - 1;
        }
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
        let runtime = environment.runtime(&link.name);
        let _alone = runtime.offset_commits.lock().await;
        let topics = still_mirroring(environment, &topics);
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

fn decide(link: &Link, status: &LinkStatus, age_ms: i64) -> Verdict {
    // The last round within the limit gives up.
    let interval_ms = i64::try_from(SYNC_INTERVAL.as_millis()).expect("a constant fits");
    let limit_ms = Some(i64::from(link.offset_wait_seconds) * 1000).filter(|it| *it > 0);
    let limit_ms = limit_ms.map(|it| (it - interval_ms / 2).max(1));
    let left_out = status.mirrors.iter().filter(|it| it.is_left_out);
    let left_out = left_out.map(|it| it.topic.clone()).collect();
    offset_wait::decide(&status.mirrors, age_ms, limit_ms, &left_out)
}

/// Limits the offsets in a mirror that may be behind to its end, and drops all of a stopped mirror. Only a
/// mirror that has caught up since shows that an offset did not just vanish with its topic.
async fn keep_reached(
    environment: &Environment,
    link: &Link,
    status: &LinkStatus,
    behind: &BTreeSet<String>,
    due: &mut Pending,
) {
    let is_complete = |name: &String| due.running.contains(name) && !behind.contains(name);
    let is_stopped =
        |name| (status.mirror(name)).is_none_or(|it| it.progress.state >= MirrorState::Failed);
    let doubtful = (due.topics.iter()).filter(|it| !is_complete(&it.name) && !is_stopped(&it.name));
    let doubtful = Vec::from_iter(doubtful.filter(|_| link.offset_wait_seconds > 0).cloned());
    let facts = steps::run(environment, link, &doubtful, &|_, _| Step::Inspect).await;

    let ids = BTreeMap::from_iter(doubtful.iter().map(|it| (&it.name, it.id)));
    let end_of = |it: &GroupOffset| {
        let (topic, partition) = (*ids.get(&it.topic)?, PartitionIndex(it.partition));
        Some(facts.get(&PartitionId { topic, partition })?.end)
    };
    for group in &mut due.groups {
        (group.offsets.offsets).retain_mut(|it| is_complete(&it.topic) || limit(it, end_of(it)));
    }
}

/// Returns whether the offset may be committed in a partition that is behind.
fn limit(offset: &mut GroupOffset, end: Option<i64>) -> bool {
    if let Some(end) = end.filter(|it| *it < offset.offset) {
        (offset.offset, offset.metadata) = (end, String::new());
    }
    end.is_some() && offset.offset >= 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_is_behind_limits_offsets_and_confirms_no_deletion() {
        for (offset, end, expected) in [
            (3, Some(5), Some(3)),
            (9, Some(5), Some(5)),
            (3, None, None),
            (-1, Some(5), None),
        ] {
            let mut it = GroupOffset {
                topic: String::new(),
                partition: 0,
                offset,
                metadata: String::new(),
            };
            assert_eq!(limit(&mut it, end).then_some(it.offset), expected);
        }
    }
}
