//! Checks whether a topic can receive a queue's dead letters. The broker accepts any topic name in
//! the group's configs, and applies these rules only when it writes a dead letter.

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_state::topic_config::DEAD_LETTER_ENABLE;

use super::{describe_queue, quoted, topics_of};
use crate::topics::latest_topic_configs;

const CLEANUP_POLICY: &str = "cleanup.policy";
const DURABILITY: &str = "ottla.durability";

/// The configs that make a topic suitable for the dead letters of any source topic.
pub(super) const CONFIGS: [(&str, &str); 3] = [
    (DEAD_LETTER_ENABLE, "true"),
    (CLEANUP_POLICY, "delete"),
    (DURABILITY, "fsync"),
];

/// The configs that keep dead letters. A letter has the timestamp of its job, so any time limit
/// could delete it at once.
pub(super) const RETENTION: [(&str, &str); 2] = [("retention.ms", "-1"), ("retention.bytes", "-1")];

type Configs = BTreeMap<String, String>;

/// Returns the configs of a new dead-letter topic.
#[must_use]
pub fn topic_configs() -> Vec<(&'static str, &'static str)> {
    [&CONFIGS[..], &RETENTION].concat()
}

pub(super) fn default_topic(queue: &str) -> String {
    format!("{queue}.dead")
}

pub(super) fn create_command(topic: &str) -> String {
    format!(
        "ottla topic create {topic} --config {DEAD_LETTER_ENABLE}=true --config retention.ms=-1"
    )
}

fn uses_page_cache(configs: &Configs) -> bool {
    configs.get(DURABILITY).is_some_and(|it| it == "page-cache")
}

/// Returns why an existing topic cannot receive the dead letters of `sources`, and the fix.
pub(super) fn problem(topic: &str, configs: &Configs, sources: &[Configs]) -> Option<String> {
    let (why, fix) = unsuitability(topic, configs, sources)?;
    Some(format!("{why}; choose another topic, or run `{fix}`"))
}

/// Returns the reason and the command of a [`problem`].
pub(super) fn unsuitability(
    topic: &str,
    configs: &Configs,
    sources: &[Configs],
) -> Option<(String, String)> {
    let value = |name: &str| configs.get(name).map_or("", String::as_str);
    // In the order of `CONFIGS`.
    let checks = [
        (
            !value(DEAD_LETTER_ENABLE).eq_ignore_ascii_case("true"),
            "does not accept dead letters",
        ),
        (value(CLEANUP_POLICY).contains("compact"), "is compacted"),
        (
            uses_page_cache(configs) && !sources.iter().all(uses_page_cache),
            "is less durable than the source topic",
        ),
    ];
    let (reasons, fixes): (Vec<_>, Vec<_>) = checks
        .into_iter()
        .zip(CONFIGS)
        .filter(|((has_failed, _), _)| *has_failed)
        .map(|((_, reason), (name, value))| (reason, format!("--set {name}={value}")))
        .unzip();
    (!reasons.is_empty()).then(|| {
        (
            format!("the dead-letter topic {topic} {}", reasons.join(" and ")),
            format!("ottla topic alter {topic} {}", fixes.join(" ")),
        )
    })
}

/// Returns why the group's dead letters cannot be written to `topic`. Checks that the user has no
/// permission for are skipped.
pub async fn find_problem(client: &mut Client, group: &str, topic: &str) -> Option<String> {
    let Some(configs) = latest_topic_configs(client, topic).await.ok()? else {
        let topic = quoted(topic);
        return Some(format!(
            "the dead-letter topic {topic} does not exist; run `{}`",
            create_command(&topic)
        ));
    };

    let queue = describe_queue(client, group).await;
    let partitions = queue.map(|it| it.partitions).unwrap_or_default();
    let names = topics_of(&partitions);
    if names.contains(topic) {
        return Some(format!(
            "the dead-letter topic {topic} is a topic that the group reads; choose another one"
        ));
    }
    let mut sources = Vec::new();
    if uses_page_cache(&configs) {
        for name in names {
            sources.extend(latest_topic_configs(client, name).await.ok().flatten());
        }
    }
    problem(topic, &configs, &sources)
}
