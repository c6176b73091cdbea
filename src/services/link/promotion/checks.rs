//! Finds the reasons why a promotion could lose or repeat records.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::group_offsets::active_members;
use ottla_admin_client::links::MirrorState;
use ottla_admin_client::links::view::Whom;
use ottla_base::ids::{Offset, PartitionId};
use ottla_client::Client;
use ottla_state::links::{Link, Mirror};

use super::steps;
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, abridged, fail_with_any, refuse_any};
use crate::groups::SourceGroup;
use crate::handover::failover::EPOCH_MAX;
use crate::handover::{PartitionFacts, Step};
use crate::source::SourceTopics;
use crate::source::offsets::{EpochEnd, log_ends};
use crate::sync::configs::OVERCOMPACTED;
use crate::sync::offsets;
use crate::sync::source_groups::{self, Depth};
use crate::tracker::Fault;

/// How long the source must have had no writes before a promotion begins.
const QUIET_MS: i64 = 10_000;
pub(crate) const SHARED_PRODUCER_IDS: &str = "its producers may have the same ids as this cluster's producers; pass --restart-producers, and restart them before they write here";

#[derive(Default)]
pub(crate) struct Checked {
    pub(crate) blockers: Vec<String>,
    /// What could not be checked yet.
    pub(crate) unknown: Vec<String>,
    pub(super) partitions: BTreeMap<PartitionId, PartitionFacts>,
    pub(super) groups: Vec<SourceGroup>,
}

impl Checked {
    pub(super) fn passed(mut self) -> Result<Self> {
        refuse_any(std::mem::take(&mut self.blockers))?;
        match self.unknown.is_empty() {
            true => Ok(self),
            false => Err(Error::unavailable(abridged(self.unknown).join("; "))),
        }
    }
}

/// What a check is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Whether a promotion may begin.
    Request,
    /// Seals the topics first, so that the mirrors' ends are final. It leaves the groups to the next check.
    Seal,
    /// Whether the sealed topics may be promoted.
    Decide,
}

pub(crate) async fn run(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    topics: &[MirroredTopic],
    stage: Stage,
) -> Result<Checked> {
    let source = SourceTopics::of(environment, client, topics, Whom::All).await?;
    let (seals, mut checked) = (stage != Stage::Request, Checked::default());
    let epoch =
        |topic: &MirroredTopic, id| source.partition(topic, id).map_or(0, |it| it.epoch.max(0));
    let step = |topic: &MirroredTopic, id| match epoch(topic, id) {
        epoch @ ..=EPOCH_MAX if seals => Step::Seal(epoch.unsigned_abs()),
        _ => Step::Inspect,
    };
    checked.partitions = steps::run(environment, link, topics, &step).await;
    if link.syncs_offsets && stage != Stage::Seal {
        let read = source_groups::read(environment, link, client, topics, Depth::Final).await?;
        fail_with_any(read.errors)?;
        checked.groups = read.groups;
        checked.blockers = active_groups(client, topics, &checked.groups).await?;
        if !seals {
            let skipped =
                Box::pin(offsets::commit(environment, link, &checked.groups, true)).await?;
            checked.blockers.extend(skipped.blockers(topics));
        }
    }

    let last_batches = checked
        .partitions
        .iter()
        .filter_map(|(id, it)| {
            let (epoch, end) = (it.last_epoch?, Offset(it.end));
            Some((*id, EpochEnd { epoch, end }))
        })
        .collect();
    let ends = log_ends(client, &source, topics, &last_batches).await;
    // A leader that was deposed meanwhile has still answered.
    let later = match stage {
        Stage::Decide => Some(SourceTopics::of(environment, client, topics, Whom::All).await?),
        Stage::Request | Stage::Seal => None,
    };
    let view = &later.as_ref().unwrap_or(&source).0;
    for topic in topics {
        let name = &topic.name;
        if !view.has_same_leaders(name, source.listed(name)) {
            let why = format!("topic {name} has just changed a leader at the source");
            checked.unknown.push(why);
        }
        if source
            .origin_of(topic)
            .is_ok_and(|it| it.partitions.len() != topic.partitions)
        {
            checked.blockers.push(format!(
                "topic {} has partitions at the source that are not mirrored yet",
                topic.name
            ));
        }
        let faults = topic.partition_ids().filter_map(|id| {
            let fault = match (checked.partitions.get(&id), &ends[&id]) {
                _ if let Some(why) = view.dispute(name, id.partition.0) => Fault::waiting(why),
                (_, Err(fault)) => fault.clone(),
                (None, _) => Fault::waiting("its leader in this cluster is not ready"),
                _ if epoch(topic, id) > EPOCH_MAX => Fault::failed(format!(
                    "its leader epoch at the source is above {EPOCH_MAX}"
                )),
                (Some(facts), Ok(end)) => {
                    Fault::failed(blocker(&topic.mirror, facts, end.0, seals)?)
                }
            };
            Some((fault, id.partition))
        });
        if let Some((fault, partition)) =
            faults.min_by_key(|(it, _)| it.state == MirrorState::Waiting)
        {
            let list = if fault.state == MirrorState::Waiting {
                &mut checked.unknown
            } else {
                &mut checked.blockers
            };
            list.push(format!(
                "partition {partition} of topic {}: {}",
                topic.name, fault.reason
            ));
        }
    }
    Ok(checked)
}

fn blocker(
    mirror: &Mirror,
    facts: &PartitionFacts,
    source_end: i64,
    is_sealed: bool,
) -> Option<String> {
    Some(if let Some(fault) = &facts.fault {
        fault.clone()
    } else if let Some(why) = facts
        .incompleteness
        .as_ref()
        .filter(|_| !mirror.allows_incomplete)
    {
        why.clone()
    } else if mirror.is_overcompacted && !mirror.allows_incomplete {
        OVERCOMPACTED.to_owned()
    } else if mirror.reversal.is_some() && facts.starts_after_source && !mirror.allows_incomplete {
        format!(
            "it deleted the records below offset {} before it was reversed, and the source still has some; use `ottla link resync`, or --accept-incomplete if they have expired",
            facts.start
        )
    } else if facts.end != source_end {
        format!(
            "the mirror ends at offset {}, and the source at {source_end}; stop its producers, and let the mirror catch up",
            facts.end
        )
    } else if let Some(first) = facts.open_transaction {
        format!(
            "a transaction is open since offset {first}; wait for its end, or abort it at the source"
        )
    } else if facts.shares_producer_ids && !mirror.allows_shared_producer_ids {
        SHARED_PRODUCER_IDS.to_owned()
    } else if !is_sealed && facts.quiet_ms < QUIET_MS {
        format!(
            "the source has not been seen without writes for {} s yet; stop its producers",
            QUIET_MS / 1000
        )
    } else {
        return None;
    })
}

async fn active_groups(
    client: &mut Client,
    topics: &[MirroredTopic],
    groups: &[SourceGroup],
) -> Result<Vec<String>> {
    let strict = BTreeSet::from_iter(
        topics
            .iter()
            .filter(|it| !it.mirror.allows_live_consumers)
            .map(|it| &it.name),
    );
    let mut blockers = Vec::new();
    for SourceGroup {
        offsets,
        has_members,
    } in groups
    {
        if !offsets.offsets.iter().any(|it| strict.contains(&it.topic)) {
            continue;
        }
        let has_members = match has_members {
            Some(known) => *known,
            None => Box::pin(active_members(client, &offsets.group))
                .await
                .map_err(|it| Error::unavailable(it.to_string()))?
                .is_some(),
        };
        if has_members {
            blockers.push(format!(
                "group {} has members at the source; stop them, or pass --live-consumers if they may read some records twice",
                offsets.group
            ));
        }
    }
    Ok(blockers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_and_quiet_mirror_passes_without_an_override() {
        type Change = fn(&mut Mirror, &mut PartitionFacts);
        let cases: [(Change, Option<&str>); 9] = [
            (|_, _| {}, None),
            (|_, it| it.end = 9, Some("the mirror ends at offset 9")),
            (|_, it| it.quiet_ms = 0, Some("without writes")),
            (
                |_, it| it.open_transaction = Some(3),
                Some("a transaction is open"),
            ),
            (
                |_, it| it.shares_producer_ids = true,
                Some("--restart-producers"),
            ),
            (
                |it, _| it.is_overcompacted = true,
                Some("stopped compacting"),
            ),
            (
                |_, it| it.incompleteness = Some("held".to_owned()),
                Some("held"),
            ),
            (
                |mirror, it| {
                    (mirror.allows_incomplete, it.incompleteness) = (true, Some(String::new()))
                },
                None,
            ),
            (
                |mirror, it| {
                    (mirror.allows_incomplete, it.fault) = (true, Some("diverged".to_owned()))
                },
                Some("diverged"),
            ),
        ];
        for (change, expected) in cases {
            let mut facts = PartitionFacts {
                end: 10,
                quiet_ms: QUIET_MS,
                ..Default::default()
            };
            let mut mirror = Mirror::default();
            change(&mut mirror, &mut facts);
            let found = blocker(&mirror, &facts, 10, false);
            assert_eq!(found.is_some(), expected.is_some(), "{found:?}");
            assert!(
                found
                    .zip(expected)
                    .is_none_or(|(found, it)| found.contains(it)),
                "{expected:?}"
            );
        }
    }
}
