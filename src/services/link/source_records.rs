//! Stores one record for each selected topic of the source, so that a failover knows what is missing
//! after a restart or an election.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::links::view::Whom;
use ottla_admin_client::links::{
    LinkStatus, MirrorState, SyncStatus, UnmirroredState, UnmirroredTopic,
};
use ottla_base::ids::{PartitionId, TopicId};
use ottla_base::namespace::local;
use ottla_client::Client;
use ottla_state::links::{
    Link, LinkChange, MirrorPhase, SourceChange, SourceRecords, SourceState, SourceTopic,
    TaskWarnings,
};
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::environment::{Environment, check_unchanged};
use crate::error::{Result, abridged};
use crate::source::SourceTopics;

const TOPICS_PER_ENTRY: usize = 1_000;
const TEXT_CHARS_MAX: usize = 500;
/// How often an unchanged listing is stored again, for its time.
const LISTING_INTERVAL_MS: i64 = 300_000;

/// A selected topic in a listing of the source.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub(crate) id: TopicId,
    /// Why it cannot get a mirror.
    pub(crate) cause: Option<String>,
}

pub(crate) fn change(link: &str, change: SourceChange) -> Record {
    let link = link.to_owned();
    Record::Link(LinkChange::Source(SourceChange { link, ..change }.into()))
}

/// Returns the record that accompanies the creation of a mirror.
pub(crate) fn of_new_mirror(
    metadata: &ClusterMetadata,
    link: &str,
    (name, id): (&str, &[u8]),
    partitions: usize,
) -> Record {
    // The synced offsets of other topics relied on the records of an earlier mirror.
    let earlier = metadata
        .links()
        .source(link)
        .and_then(|it| it.topics.get(name));
    let is_left_out = earlier.is_some_and(|it| it.state() == SourceState::Mirrored)
        && metadata
            .links()
            .get(link)
            .is_some_and(|it| it.syncs_offsets);
    let topics = vec![SourceTopic {
        name: name.to_owned(),
        id: id.to_vec(),
        initial_partitions: partitions.try_into().unwrap_or(u32::MAX),
        state: SourceState::Mirrored.into(),
        is_left_out,
        ..Default::default()
    }];
    change(
        link,
        SourceChange {
            topics,
            ..Default::default()
        },
    )
}

/// Returns a topic's next record, given the partitions of its mirror and whether it is retired. Pure.
fn next_record(
    stored: Option<&SourceTopic>,
    (name, listed): (&str, Option<&Listed>),
    (mirrored, is_retired): (Option<usize>, bool),
) -> Option<SourceTopic> {
    let new = || SourceTopic {
        name: name.to_owned(),
        id: listed.map(|it| it.id.0.into()).unwrap_or_default(),
        ..Default::default()
    };
    match (mirrored, stored, listed) {
        (Some(_), Some(it), _) if it.state() == SourceState::Mirrored => Some(it.clone()),
        (Some(partitions), ..) => Some(SourceTopic {
            state: SourceState::Mirrored.into(),
            initial_partitions: partitions.try_into().unwrap_or(u32::MAX),
            ..new()
        }),
        (None, Some(it), _) if is_retired => Some(it.clone()),
        // It was retired below cluster version 17, so its ends are unknown.
        (None, None, _) if is_retired => Some(SourceTopic {
            state: SourceState::Retired.into(),
            ..new()
        }),
        (None, _, None) => None,
        (None, _, Some(Listed { cause: None, .. })) => Some(new()),
        (
            None,
            _,
            Some(Listed {
                cause: Some(cause), ..
            }),
        ) => Some(SourceTopic {
            state: SourceState::Blocked.into(),
            cause: cause.chars().take(TEXT_CHARS_MAX).collect(),
            ..new()
        }),
    }
}

fn mirrored_partitions(metadata: &ClusterMetadata, link: &str, name: &str) -> Option<usize> {
    let topic = metadata.topic(&metadata.links().get(link)?.stored(name))?;
    let mirror = metadata.links().mirror(topic.id)?;
    (mirror.link == link && !mirror.is_placeholder).then_some(topic.partitions.len())
}

/// Makes the records match a listing of the selected topics.
pub(crate) async fn store_listing(
    environment: &Environment,
    link: &Link,
    listing: &BTreeMap<String, Listed>,
) -> Result<()> {
    let (now, none) = (environment.now(), SourceRecords::default());
    let retired = BTreeSet::from_iter(&link.retired);
    let decide = |metadata: &ClusterMetadata| {
        check_unchanged(metadata, link)?;
        let stored = metadata.links().source(&link.name).unwrap_or(&none);
        let (mut next, mut is_complete) = (SourceChange::default(), true);
        let names = listing
            .keys()
            .chain(stored.topics.keys())
            .chain(&link.retired);
        for name in BTreeSet::from_iter(names) {
            let before = stored.topics.get(name);
            let local = (
                mirrored_partitions(metadata, &link.name, name),
                retired.contains(name),
            );
            match next_record(before, (name, listing.get(name)), local) {
                after if after.as_ref() == before => {}
                _ if next.topics.len() + next.removed.len() == TOPICS_PER_ENTRY => {
                    is_complete = false
                }
                Some(after) => next.topics.push(after),
                None => next.removed.push(name.clone()),
            }
        }
        let is_old = (stored.listed_at).is_none_or(|it| now - it.0 >= LISTING_INTERVAL_MS);
        let is_needed = is_old || next != SourceChange::default();
        next.listed_at = is_complete.then_some(now);
        Ok(Vec::from_iter(is_needed.then(|| change(&link.name, next))))
    };
    while !environment.read(decide)?.is_empty() {
        environment.commit(&decide).await?;
    }
    Ok(())
}

/// Commits the changes that `edit` makes to a link's records.
pub(crate) async fn edit(
    environment: &Environment,
    link: &str,
    edit: &(dyn Fn(&SourceTopic) -> Option<SourceTopic> + Sync),
) -> Result<()> {
    let decide = |metadata: &ClusterMetadata| {
        let stored = metadata.links().source(link).into_iter();
        let topics = Vec::from_iter(stored.flat_map(|it| it.topics.values()).filter_map(edit));
        let chunks = topics.chunks(TOPICS_PER_ENTRY).map(|it| SourceChange {
            topics: it.to_vec(),
            ..Default::default()
        });
        Ok(chunks.map(|it| change(link, it)).collect())
    };
    environment.commit_if_needed(&decide).await
}

/// Stores which mirrors have lost their topic at the source.
pub(crate) async fn store_deletions(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    all: &SourceTopics,
) -> Result<()> {
    let mirrors = environment.mirrors_in(&link.name, MirrorPhase::Mirroring);
    // A listing also omits the topics that the link's user may not describe, so those are asked for.
    let doubtful = Vec::from_iter(
        mirrors
            .iter()
            .filter(|it| all.origin_of(it).is_err())
            .cloned(),
    );
    let named = match doubtful.is_empty() {
        true => None,
        false => Some(SourceTopics::of(environment, client, &doubtful, Whom::Any).await?),
    };
    let is_deleted = |it| match all
        .origin_of(it)
        .or_else(|_| named.as_ref().unwrap_or(all).origin_of(it))
    {
        Ok(_) => Some(false),
        Err(fault) => (fault.state == MirrorState::SourceDeleted).then_some(true),
    };
    let known = BTreeMap::from_iter(
        mirrors
            .iter()
            .filter_map(|it| Some((&it.name, is_deleted(it)?))),
    );
    let mark = |it: &SourceTopic| {
        let is_deleted = *known.get(&it.name).filter(|new| **new != it.is_deleted)?;
        Some(SourceTopic {
            is_deleted,
            ..it.clone()
        })
    };
    edit(environment, &link.name, &mark).await
}

/// Stores a task's warnings if they have changed.
pub(crate) async fn store_warnings(
    environment: &Environment,
    link: &Link,
    task: &str,
    warnings: &[String],
) -> Result<()> {
    let cut = |it: String| it.chars().take(TEXT_CHARS_MAX).collect();
    let lines = Vec::from_iter(abridged(warnings.to_vec()).into_iter().map(cut));
    let decide = |metadata: &ClusterMetadata| {
        check_unchanged(metadata, link)?;
        let stored = (metadata.links().source(&link.name)).and_then(|it| it.warnings.get(task));
        let is_new = stored.map_or(&[][..], |it| &it.lines) != lines;
        let (task, lines) = (task.to_owned(), lines.clone());
        let next = SourceChange {
            warnings: vec![TaskWarnings { task, lines }],
            ..Default::default()
        };
        Ok(Vec::from_iter(is_new.then(|| change(&link.name, next))))
    };
    environment.commit_if_needed(&decide).await
}

/// Returns whether a mirror's topic was deleted at the source, or has never been fetched from it.
pub(crate) fn is_orphan(environment: &Environment, topic: TopicId) -> bool {
    let is_orphan = |metadata: &ClusterMetadata| {
        let (mirror, name) = (
            metadata.links().mirror(topic)?,
            local(&metadata.topic_by_id(topic)?.name),
        );
        let record = metadata
            .links()
            .source(&mirror.link)
            .and_then(|it| it.topics.get(name));
        Some(mirror.is_placeholder || record.is_some_and(|it| it.is_deleted))
    };
    environment.read(is_orphan) == Some(true)
}

/// Returns whether the source added a partition after its mirror was created.
pub(crate) fn is_added(environment: &Environment, id: PartitionId) -> bool {
    let initial = environment.read(|metadata| {
        let (link, name) = (
            &metadata.links().mirror(id.topic)?.link,
            local(&metadata.topic_by_id(id.topic)?.name),
        );
        let record = metadata.links().source(link)?.topics.get(name)?;
        Some(record.initial_partitions).filter(|it| *it > 0)
    });
    initial.is_some_and(|count| id.partition.0.unsigned_abs() >= count)
}

/// Adds what the records say to a status.
pub(crate) fn describe(metadata: &ClusterMetadata, status: &mut LinkStatus, now: i64) {
    let Some(records) = metadata.links().source(&status.name) else {
        return;
    };
    status.listed_time_ms = records.listed_at.map(|it| it.0);
    let settings = &status.settings;
    for stored in records.warnings.values().filter(|it| !it.lines.is_empty()) {
        let is_on = match stored.task.as_str() {
            "offsets" => settings.sync_offsets,
            "acls" => settings.sync_acls,
            "group-configs" => settings.sync_group_configs,
            "quotas" => settings.sync_quotas,
            _ => Some(true),
        };
        if is_on == Some(true) {
            let idle = SyncStatus {
                age_ms: (now - status.listed_time_ms.unwrap_or(now)).max(0),
                ..Default::default()
            };
            let task = status.syncs.entry(stored.task.clone()).or_insert(idle);
            task.warnings.clone_from(&stored.lines);
        }
    }
    for mirror in &mut status.mirrors {
        let record = records.topics.get(&mirror.topic);
        let is_left_out = record.is_some_and(|it| it.is_left_out);
        let is_unaware = matches!(
            mirror.progress.state,
            MirrorState::Starting | MirrorState::Waiting | MirrorState::Paused
        );
        if is_unaware && record.is_some_and(|it| it.is_deleted) {
            mirror.progress.state = MirrorState::SourceDeleted;
            mirror.progress.problem = Some(
                "the source had deleted or re-created the topic when it was last seen".to_owned(),
            );
        }
        // A promotion syncs exact offsets, but a failover keeps these.
        let is_exact = mirror.progress.state == MirrorState::Promoted && mirror.failover.is_empty();
        mirror.is_left_out = is_left_out && !is_exact;
    }
    let without = (records.topics.values()).filter(|it| {
        mirrored_partitions(metadata, &status.name, &it.name).is_none()
            || status.mirror(&it.name).is_none()
    });
    let unmirrored = without.map(|it| UnmirroredTopic {
        topic: it.name.clone(),
        state: match it.state() {
            // An operator has deleted the mirror.
            SourceState::Pending | SourceState::Mirrored => UnmirroredState::Pending,
            SourceState::Blocked => UnmirroredState::Blocked,
            SourceState::Retired => UnmirroredState::Retired,
        },
        cause: Some(it.cause.clone()).filter(|it| !it.is_empty()),
        late_offsets: it.late_offsets,
    });
    status.unmirrored = unmirrored.collect();
}

#[cfg(test)]
mod tests {
    use SourceState::{Blocked, Mirrored, Pending, Retired};

    use super::*;

    #[test]
    fn a_record_follows_the_listing_but_outlasts_it_with_a_mirror_or_a_promotion() {
        let (free, blocked) = (Some(None), Some(Some("taken")));
        for (stored, listed, local, expected) in [
            (None, free, (None, false), Some((Pending, 0))),
            (Some(Pending), blocked, (None, false), Some((Blocked, 0))),
            (Some(Blocked), None, (None, false), None),
            (None, free, (Some(5), false), Some((Mirrored, 5))),
            (Some(Mirrored), free, (Some(5), false), Some((Mirrored, 2))),
            (Some(Mirrored), None, (Some(5), false), Some((Mirrored, 2))),
            (Some(Mirrored), free, (None, false), Some((Pending, 0))),
            (Some(Retired), None, (None, true), Some((Retired, 2))),
            (Some(Retired), free, (Some(5), false), Some((Mirrored, 5))),
        ] {
            let record = stored.map(|state| SourceTopic {
                state: state.into(),
                initial_partitions: 2,
                ..Default::default()
            });
            let listed = listed.map(|cause| Listed {
                id: TopicId::ZERO,
                cause: cause.map(str::to_owned),
            });
            let next = next_record(record.as_ref(), ("t", listed.as_ref()), local);
            let next = next.map(|it| (it.state(), it.initial_partitions));
            assert_eq!(next, expected, "{stored:?}, {listed:?}, {local:?}");
        }
    }
}
