//! Finds the configs through which a queue can lose jobs, each with the command that fixes it.

use std::collections::BTreeSet;
use std::fmt;

use crate::AdminError;
use ottla_client::Client;
use ottla_state::group_config::{DEAD_LETTER_COPY, GroupConfig, RETENTION_HOLD};
use ottla_state::metadata::names::check_name;
use ottla_state::topic_config::{RETENTION_QUEUES, Values, WAIT_FOR_QUEUES};
use serde_json::{Value, json};

use super::{BACKOFF, DEFAULT_BACKOFF_MS, dead_letters, group_configs, quoted};
use crate::topics::latest_topic_configs;

/// A way in which a queue can lose jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Risk {
    /// A stable name for scripts.
    pub kind: &'static str,
    /// What can happen.
    pub message: String,
    /// The command that removes the risk.
    pub fix: String,
}

impl Risk {
    /// Returns the risk as a JSON object.
    pub fn json(&self) -> Value {
        json!({"kind": self.kind, "message": self.message, "fix": self.fix})
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; run `{}`", self.message, self.fix)
    }
}

/// The risks of one queue.
#[derive(Clone, Debug, Default)]
pub struct Risks {
    /// The risks that were found.
    pub found: Vec<Risk>,
    /// Why some configs could not be checked, usually for lack of a permission.
    pub unchecked: Option<String>,
}

/// Checks the configs of a share group, of the `topics` that it reads, and of its dead-letter topic.
pub async fn find_risks(client: &mut Client, group: &str, topics: &BTreeSet<&str>) -> Risks {
    let mut risks = Risks::default();
    if let Err(failure) = risks.check(client, group, topics).await {
        risks.unchecked = Some(failure.to_string());
    }
    risks
}

impl Risks {
    fn add(&mut self, kind: &'static str, message: impl Into<String>, fix: String) {
        let message = message.into();
        self.found.push(Risk { kind, message, fix });
    }

    async fn check(
        &mut self,
        client: &mut Client,
        group: &str,
        topics: &BTreeSet<&str>,
    ) -> Result<(), AdminError> {
        let configs = group_configs(client, group).await?.into_iter();
        let values: Values = configs.map(|(name, (value, _))| (name, value)).collect();
        // Apache Kafka lacks the configs that the fixes set.
        if !values.contains_key(BACKOFF) {
            return Ok(());
        }
        let config = GroupConfig::resolve(&values);
        self.check_group(group, &config, topics);

        let letters = config.dead_letter_topic.as_deref();
        let letters = letters.filter(|it| !topics.contains(it));
        let mut sources = Vec::new();
        for topic in topics.iter().copied().chain(letters) {
            let has_letters = Some(topic) == letters;
            match latest_topic_configs(client, topic)
                .await
                .map_err(AdminError::from)
            {
                Ok(Some(values)) if has_letters => self.check_letters(topic, &values, &sources),
                Ok(Some(values)) => {
                    self.check_source(group, &config, topic, &values);
                    sources.push(values);
                }
                Ok(None) if has_letters => self.add(
                    "no_dead_letter_topic",
                    format!("the dead-letter topic {topic} does not exist"),
                    match topics.first() {
                        Some(first) => dead_letter_command(group, first, topic),
                        None => dead_letters::create_command(topic),
                    },
                ),
                Ok(None) => {}
                Err(it) if it.is_unauthorized() => self.unchecked = Some(it.to_string()),
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    fn check_group(&mut self, group: &str, config: &GroupConfig, topics: &BTreeSet<&str>) {
        let Some(&topic) = topics.first() else { return };
        let letters = config.dead_letter_topic.as_deref();
        if letters.is_none_or(|it| topics.contains(it)) {
            let names = [group, topic].map(dead_letters::default_topic);
            let is_valid = |it: &&String| check_name(it).is_ok() && !it.starts_with("__");
            let name = names
                .iter()
                .filter(is_valid)
                .find(|it| !topics.contains(it.as_str()));
            let (kind, message) = match letters {
                None => (
                    "no_dead_letter_topic",
                    "there is no dead-letter topic, so rejected, exhausted and expired jobs are discarded",
                ),
                Some(_) => (
                    "dead_letter_topic_unsuitable",
                    "the dead-letter topic is a topic that the group reads",
                ),
            };
            self.add(
                kind,
                message,
                dead_letter_command(group, topic, name.map_or("dead-letters", String::as_str)),
            );
        } else if !config.copies_records {
            self.add(
                "dead_letters_without_contents",
                "dead letters lack the contents of their jobs, so they cannot be redriven",
                config_command(group, DEAD_LETTER_COPY, "true"),
            );
        }
        if config.backoff_ms == 0 {
            self.add(
                "no_backoff",
                "there is no back-off, so a short outage uses up all deliveries of a job",
                config_command(group, BACKOFF, DEFAULT_BACKOFF_MS),
            );
        }
    }

    fn check_source(&mut self, group: &str, config: &GroupConfig, topic: &str, values: &Values) {
        let value = |name: &str| values.get(name).map_or("", |it| it.trim());
        let policy = value("cleanup.policy");
        if policy.contains("compact") {
            self.add(
                "compaction",
                format!("compaction of topic {topic} removes a job if a later one has its key"),
                format!("ottla topic alter {topic} --set cleanup.policy=delete"),
            );
        }
        if !policy.contains("delete") {
            return;
        }

        if is_limited(values, "retention.bytes") {
            self.add(
                "retention_bytes",
                format!("retention.bytes of topic {topic} deletes unfinished jobs"),
                format!("ottla topic alter {topic} --set retention.bytes=-1"),
            );
        }
        if !is_limited(values, "retention.ms") {
            return;
        }
        if !value(WAIT_FOR_QUEUES).eq_ignore_ascii_case("true") {
            self.add(
                "retention_ms",
                format!("retention.ms of topic {topic} deletes unfinished jobs"),
                format!("ottla topic alter {topic} --set {WAIT_FOR_QUEUES}=true"),
            );
        }
        if value(RETENTION_QUEUES) == "declared" && !config.holds_retention {
            self.add(
                "retention_not_held",
                format!("retention.ms of topic {topic} does not wait for this group"),
                config_command(group, RETENTION_HOLD, "true"),
            );
        }
    }

    fn check_letters(&mut self, topic: &str, values: &Values, sources: &[Values]) {
        if let Some((why, fix)) = dead_letters::unsuitability(topic, values, sources) {
            self.add("dead_letter_topic_unsuitable", why, fix);
        }
        for (name, unlimited) in dead_letters::RETENTION {
            if is_limited(values, name) {
                self.add(
                    "dead_letters_expire",
                    format!("{name} of topic {topic} deletes dead letters"),
                    format!("ottla topic alter {topic} --set {name}={unlimited}"),
                );
            }
        }
    }
}

fn is_limited(values: &Values, name: &str) -> bool {
    values
        .get(name)
        .is_some_and(|it| it.trim().parse::<u64>().is_ok())
}

fn config_command(group: &str, name: &str, value: &str) -> String {
    format!("ottla queue config {} --set {name}={value}", quoted(group))
}

fn dead_letter_command(group: &str, topic: &str, letters: &str) -> String {
    let group = quoted(group);
    format!("ottla queue create {group} --topic {topic} --dead-letter {letters}")
}
