//! The impact of deleting, seeking and reconfiguring consumer groups and queues.

use std::collections::BTreeMap;

use crate::AdminError;
use ottla_client::Client;
use ottla_protocol::messages::incremental_alter_configs::AlterableConfig;
use ottla_state::group_config;

use super::count::{Count, counted};
use super::inspector::{Inspector, Offsets, unfinished_jobs, until};
use super::retention::{GROUP_CONFIGS, group_loss};
use super::summary::Impact;
use crate::group_description::describe_group;
use crate::group_offsets::{Partition, committed};
use crate::offset_reset::Target;
use crate::queues::{describe_queue, group_configs};

impl Inspector<'_> {
    /// Counts a queue's unfinished jobs. Returns `None` if there is no such share group.
    async fn queue_jobs(&mut self, group: &str) -> Option<Count> {
        match until(self.deadline, describe_queue(self.client, group)).await {
            Some(Ok(queue)) => Some(queue.partitions.iter().map(unfinished_jobs).collect()),
            Some(Err(AdminError::NoGroup(_))) => None,
            _ => Some(Count::UNKNOWN),
        }
    }

    fn add_offset_deletion(&mut self, group: &str, offsets: &Offsets) {
        if offsets.is_empty() {
            return;
        }
        let lag = |(it, offset): (&Partition, &i64)| self.records_between(it, *offset, i64::MAX);
        let unread: Count = offsets.iter().map(lag).collect();
        self.impact.effects.push(format!(
            "delete the offsets of group {group} in {}, where it has {}",
            counted(offsets.len(), "partition"),
            unread.of("unread record")
        ));
    }
}

/// Returns the impact of deleting consumer groups or queues.
pub async fn of_group_deletion(client: &mut Client, groups: &[&str]) -> Impact {
    let mut inspector = Inspector::new(client).await;
    let (mut by_group, mut all) = (Vec::new(), Offsets::new());
    for &group in groups {
        let offsets = until(inspector.deadline, committed(inspector.client, group)).await;
        let offsets = offsets.and_then(Result::ok);
        let jobs = match offsets.as_ref().is_none_or(Offsets::is_empty) {
            true if inspector.has_queues => inspector.queue_jobs(group).await,
            _ => None,
        };
        let effect = match (offsets, jobs) {
            (Some(offsets), None) if !offsets.is_empty() => {
                all.extend(offsets.clone());
                by_group.push((group, offsets));
                continue;
            }
            (_, Some(jobs)) if jobs != Count::UNKNOWN => {
                format!("delete queue {group} with {}", jobs.of("unfinished job"))
            }
            (Some(_), None) => {
                let described = until(inspector.deadline, describe_group(inspector.client, group));
                // In Kafka, it may still be a share group.
                if inspector.has_queues
                    && matches!(described.await, Some(Err(AdminError::NoGroup(_))))
                {
                    inspector.impact.missing.push(format!("group {group}"));
                    continue;
                }
                // OffsetFetch omits the topics that the user may not describe.
                format!("delete group {group}, which has no offsets that you can see")
            }
            _ => format!("delete group {group} with an unknown number of offsets or jobs"),
        };
        inspector.impact.effects.push(effect);
    }
    inspector.select_partitions(&all).await;
    for (group, offsets) in &by_group {
        inspector.add_offset_deletion(group, offsets);
    }
    inspector.impact
}

/// Returns the impact of deleting these committed offsets.
pub async fn of_offset_deletion(
    client: &mut Client,
    group: &str,
    offsets: &BTreeMap<Partition, i64>,
) -> Impact {
    let mut inspector = Inspector::new(client).await;
    inspector.select_partitions(offsets).await;
    inspector.add_offset_deletion(group, offsets);
    inspector.impact
}

/// Returns the impact of moving the offsets of a consumer group or queue. `target` is what `after`
/// was computed from, or `None` if the offsets were given explicitly.
pub async fn of_seek(
    client: &mut Client,
    group: &str,
    target: Option<Target>,
    before: &BTreeMap<Partition, i64>,
    after: &BTreeMap<Partition, i64>,
) -> Impact {
    let mut inspector = Inspector::new(client).await;
    inspector.select_partitions(after).await;

    if let Some(Target::To(position)) = target {
        let advice = "to skip all records deliberately, use the position `end`";
        inspector.warn_if_implausible(position, after, advice);
    }
    let requested = |it: &Partition| match target {
        Some(Target::To(position)) => inspector.unclamped(position, it),
        Some(Target::Shift(records)) => Some(before.get(it)?.saturating_add(records)),
        None => after.get(it).copied(),
    };
    let consequence = match target {
        Some(_) => "the nearest valid offset is used",
        None => "consumers will fall back to their auto.offset.reset",
    };
    let warning = inspector.range_warning(after, requested, consequence);
    inspector.impact.warnings.extend(warning);

    let (mut skipped, mut repeated) = (Count::default(), Count::default());
    for (it, &new) in after {
        let old = before.get(it).map_or(0, |old| (*old).max(0));
        if old < new {
            skipped.add(inspector.records_between(it, old, new));
        } else if new < old {
            repeated.add(inspector.records_between(it, new, old));
        }
    }
    for (verb, records) in [("skip", skipped), ("reread", repeated)] {
        if !records.is_zero() {
            let effect = format!("make group {group} {verb} {}", records.of("record"));
            inspector.impact.effects.push(effect);
        }
    }
    inspector.impact
}

/// Returns the impact of setting or deleting a group's configs.
pub async fn of_group_config_change(
    client: &mut Client,
    group: &str,
    changes: &[AlterableConfig],
) -> Impact {
    let mut inspector = Inspector::new(client).await;
    if !changes.iter().any(|it| GROUP_CONFIGS.contains(&&*it.name)) {
        return inspector.impact;
    }
    let configs = until(inspector.deadline, group_configs(inspector.client, group)).await;
    let configs = configs.and_then(Result::ok).unwrap_or_default();

    let mut losses = Vec::new();
    for change in changes {
        let Some(definition) = group_config::find(&change.name) else {
            continue;
        };
        let old = configs.get(definition.name).map(|(value, _)| value.trim());
        let new = change.value.as_deref().unwrap_or(definition.default).trim();
        if definition.check(new).is_ok() {
            inspector.impact.depend_on(old);
            losses.extend(group_loss(group, definition.name, old, new));
        }
    }
    if !losses.is_empty() {
        let jobs = inspector.queue_jobs(group).await.unwrap_or_default();
        let effect = |loss| format!("{loss}; it has {}", jobs.of("unfinished job"));
        inspector.impact.effects = losses.into_iter().map(effect).collect();
    }
    inspector.impact
}

/// Returns the impact of sending the dead letters in `topic` that `progress_group` has not passed.
pub(crate) async fn of_redrive(client: &mut Client, topic: &str, progress_group: &str) -> Impact {
    let mut inspector = Inspector::new(client).await;
    inspector.select(Some(&[topic])).await;
    inspector.fetch_ranges().await;
    let sent = until(
        inspector.deadline,
        committed(inspector.client, progress_group),
    )
    .await;
    let sent = sent.and_then(Result::ok).unwrap_or_default();
    let letters = inspector.sum(&[topic.to_owned()], |it| {
        inspector.records_between(it, sent.get(it).copied().unwrap_or(0), i64::MAX)
    });
    let letters = letters.qualified("up to", "dead letter");
    let effect = format!("redrive {letters} from topic {topic}");
    inspector.impact.effects.push(effect);
    inspector.impact
}
