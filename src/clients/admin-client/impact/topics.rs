//! The impact of deleting, trimming and compacting topics.

use std::collections::BTreeMap;
use std::slice;

use ottla_client::Client;
use ottla_notation::position::Position;

use super::count::Count;
use super::inspector::{Inspector, Offsets, until};
use super::summary::Impact;
use crate::group_offsets::Partition;
use crate::leader_queries::{EARLIEST, LATEST};
use crate::tables::{self, TableAction, TableState};
use crate::topics::latest_topic_configs;

impl Inspector<'_> {
    /// Records a refusal if a coordinator's topic is selected, and returns whether one was.
    fn refuse_coordinator_topics(&mut self) -> bool {
        let Some(kind) = self.deselect_coordinator_topics() else {
            return false;
        };
        let why = format!("topic {} is managed by the brokers", kind.topic());
        self.impact.refusal = Some(why);
        true
    }

    /// Warns of the records that the selected topics' tables would never get.
    async fn warn_about_tables(&mut self) {
        let request = tables::request(TableAction::Names, "");
        let names = until(
            self.deadline,
            tables::call::<Vec<String>>(self.client, &request),
        )
        .await;
        for name in names.and_then(Result::ok).unwrap_or_default() {
            if !self.topics.contains_key(&name) {
                continue;
            }
            let status = until(self.deadline, tables::describe(self.client, &name)).await;
            let lacks = match status.and_then(Result::ok) {
                Some(it) if it.lag_offsets > 0 => {
                    format!("will never get the last {} offsets", it.lag_offsets)
                }
                Some(it) if it.state == TableState::Running => "has all records".to_owned(),
                _ => "may lack the last records".to_owned(),
            };
            self.impact
                .warnings
                .push(format!("table {name} is kept, and {lacks}"));
        }
    }

    /// Records a refusal if the topic is known to lack this cleanup policy.
    async fn require_policy(&mut self, topic: &str, required: &str) {
        let configs = until(self.deadline, latest_topic_configs(self.client, topic)).await;
        let policy = configs.and_then(|it| it.ok()??.remove("cleanup.policy"));
        if policy.is_some_and(|it| !it.contains(required)) {
            let why = format!("the cleanup.policy of topic {topic} does not include {required}");
            self.impact.refusal = Some(why);
        }
    }
}

/// Returns the impact of deleting topics. Those that do not exist have no effect.
pub async fn of_topic_deletion(client: &mut Client, topics: &[&str]) -> Impact {
    let mut inspector = Inspector::new(client).await;
    inspector.select(Some(topics)).await;
    inspector.fetch_ranges().await;
    let missing = topics
        .iter()
        .filter(|it| !inspector.topics.contains_key(**it));
    inspector.impact.missing = missing.map(|it| format!("topic {it}")).collect();
    inspector.refuse_coordinator_topics();
    for topic in inspector.topics.keys() {
        let records = inspector.records_before(slice::from_ref(topic), LATEST);
        let effect = format!("delete topic {topic} with {}", records.of("record"));
        inspector.impact.effects.push(effect);
    }
    inspector.warn_about_queues(|_| i64::MAX).await;
    inspector.warn_about_tables().await;
    let mut impact = inspector.impact;
    if let (Ok(own), Ok(views)) = (
        crate::tenants::own(client).await,
        crate::tenants::views(client).await,
    ) {
        if let Some(view) = views
            .iter()
            .find(|it| it.tenant == own && it.state != "offered" && topics.contains(&&*it.name))
        {
            impact.refusal = Some(format!(
                "{} is a view, which `ottla view delete` deletes",
                view.name
            ));
            impact
                .effects
                .retain(|it| !it.starts_with(&format!("delete topic {} ", view.name)));
        }
        impact
            .effects
            .extend(crate::tenants::effects_on_views(&views, &own, |it| {
                topics.contains(&it)
            }));
    }
    impact
}

/// Returns the impact of deleting the records before `offsets`, to which `position` was resolved.
pub async fn of_trim(
    client: &mut Client,
    topic: &str,
    position: Position,
    offsets: &BTreeMap<i32, i64>,
) -> Impact {
    let offsets: Offsets = offsets
        .iter()
        .map(|(index, offset)| ((topic.to_owned(), *index), *offset))
        .collect();
    let mut inspector = Inspector::new(client).await;
    inspector.select_partitions(&offsets).await;
    if inspector.refuse_coordinator_topics() {
        return inspector.impact;
    }

    let advice = "to delete all records deliberately, use --before end";
    inspector.warn_if_implausible(position, &offsets, advice);
    let consequence = match position {
        Position::Offset(_) => "the broker rejects it there",
        _ => "all records there are deleted",
    };
    // An offset before the start is harmless: the records are already gone.
    let requested = |it: &Partition| {
        inspector
            .unclamped(position, it)
            .max(inspector.offset(it, EARLIEST))
    };
    let warning = inspector.range_warning(&offsets, requested, consequence);
    if warning.is_some() && matches!(position, Position::Offset(_)) {
        inspector.impact.refusal = Some("the offset is past the end of a partition".to_owned());
    }
    inspector.impact.warnings.extend(warning);

    let deleted = |(it, offset): (&Partition, &i64)| match *offset > inspector.offset(it, LATEST)? {
        true => Some(0),
        false => inspector.records_between(it, 0, *offset),
    };
    let deleted: Count = offsets.iter().map(deleted).collect();
    if !deleted.is_zero() {
        let total = inspector.records_before(&[topic.to_owned()], LATEST);
        inspector.impact.effects.push(format!(
            "delete {} from topic {topic}, which has {}",
            deleted.of("record"),
            total.of("record")
        ));
    }
    inspector
        .warn_about_queues(|it| offsets.get(it).copied().unwrap_or(0))
        .await;
    inspector.require_policy(topic, "delete").await;
    inspector.impact
}

/// Returns the impact of compacting a topic now.
pub async fn of_compaction(client: &mut Client, topic: &str) -> Impact {
    let mut inspector = Inspector::new(client).await;
    inspector.require_policy(topic, "compact").await;
    if inspector.impact.refusal.is_some() {
        return inspector.impact;
    }
    inspector.select(Some(&[topic])).await;
    if inspector.refuse_coordinator_topics() {
        return inspector.impact;
    }
    inspector.fetch_ranges().await;
    let records = inspector.records_before(&[topic.to_owned()], LATEST);
    if !records.is_zero() {
        inspector.impact.effects.push(format!(
            "delete the older values of each key in topic {topic}, which affects {}",
            records.qualified("up to", "record")
        ));
    }
    inspector.warn_about_queues(|_| i64::MAX).await;
    inspector.impact
}
