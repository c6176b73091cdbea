//! A reassignment plan, and the JSON format of `kafka-reassign-partitions.sh`.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_cli_common::connect::Failure;
use ottla_config::lenient;
use ottla_notation::value;
use ottla_notation::value::shell_quote;
use serde::Deserialize;
use serde_json::{Value, json};

use super::selection::{TopicPartition, check_distinct, id_list, partition_count};

/// The largest number of partitions whose rollback is printed as flags and not as JSON.
const ROLLBACK_FLAGS_MAX: usize = 12;

/// The replicas that each partition should have, with the preferred leader first.
#[derive(Debug, Default)]
pub(super) struct Targets(pub(super) BTreeMap<TopicPartition, Vec<i32>>);

impl Targets {
    /// Adds a partition. Fails if it was added before.
    pub(super) fn add(
        &mut self,
        partition: TopicPartition,
        brokers: Vec<i32>,
    ) -> Result<(), String> {
        check_distinct(&brokers, "broker").map_err(|why| format!("{partition}: {why}"))?;
        if self.0.contains_key(&partition) {
            return Err(format!("{partition} is listed twice"));
        }
        self.0.insert(partition, brokers);
        Ok(())
    }

    /// Reads a reassignment file, or standard input if the path is `-`.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let is_stdin = path == Path::new("-");
        let invalid = |why: String| match is_stdin {
            true => Failure::Usage(format!("standard input: {why}")),
            false => Failure::Usage(format!("{}: {why}", path.display())),
        };
        let mut bytes = Vec::new();
        let read = match is_stdin {
            true => std::io::copy(&mut std::io::stdin(), &mut bytes),
            false => {
                std::fs::File::open(path).and_then(|mut it| std::io::copy(&mut it, &mut bytes))
            }
        };
        read.map_err(|error| invalid(error.to_string()))?;
        let text =
            lenient::decode(&bytes).map_err(|_| invalid("expected UTF-8 text".to_owned()))?;
        Self::parse(&text).map_err(invalid)
    }

    fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct File {
            version: Option<i64>,
            partitions: Vec<Entry>,
        }
        #[derive(Deserialize)]
        struct Entry {
            topic: String,
            partition: i32,
            replicas: Vec<i32>,
            #[serde(default)]
            log_dirs: Vec<String>,
        }

        let file: File = serde_json::from_str(text).map_err(|error| {
            let example = r#"{"partitions":[{"topic":"orders","partition":0,"replicas":[1,2,3]}]}"#;
            format!("{error}; expected JSON such as {example}")
        })?;
        if let Some(version) = file.version.filter(|it| *it != 1) {
            return Err(format!("version {version} is not supported: expected 1"));
        }
        if file.partitions.is_empty() {
            return Err("the list of partitions is empty".to_owned());
        }
        let mut targets = Self::default();
        for entry in file.partitions {
            let topic = value::topic(&entry.topic)?;
            let partition = TopicPartition::new(&topic, entry.partition);
            if entry.log_dirs.iter().any(|it| it != "any") {
                return Err(format!(
                    "{partition}: a broker has one data directory, so remove log_dirs"
                ));
            }
            targets.add(partition, entry.replicas)?;
        }
        Ok(targets)
    }
}

/// The old and the new replicas of one partition.
pub(super) struct Change {
    pub(super) partition: TopicPartition,
    pub(super) from: Vec<i32>,
    pub(super) to: Vec<i32>,
}

impl Change {
    /// Returns the brokers that gain a replica.
    pub(super) fn adding(&self) -> impl Iterator<Item = &i32> {
        self.to.iter().filter(|it| !self.from.contains(it))
    }

    pub(super) fn row(&self) -> [String; 4] {
        [
            self.partition.topic.clone(),
            self.partition.index.to_string(),
            id_list(&self.from),
            id_list(&self.to),
        ]
    }
}

/// Returns a reassignment file with the old or the new replicas.
pub(super) fn to_json(changes: &[Change], replicas: fn(&Change) -> &[i32]) -> Value {
    let entry = |it: &Change| json!({"topic": it.partition.topic, "partition": it.partition.index, "replicas": replicas(it)});
    json!({"version": 1, "partitions": changes.iter().map(entry).collect::<Vec<_>>()})
}

/// Returns the instructions for restoring the old replicas.
pub(super) fn rollback_text(changes: &[Change]) -> String {
    let flag = |Change {
                    partition, from, ..
                }: &Change| {
        let assignment = format!("{}/{}:{}", partition.topic, partition.index, id_list(from));
        // A separate word that starts with a dash would be read as a flag.
        let separator = if assignment.starts_with('-') {
            '='
        } else {
            ' '
        };
        format!(" -p{separator}{}", shell_quote(&assignment))
    };
    let command = if changes.len() <= ROLLBACK_FLAGS_MAX {
        format!(
            "ottla partition reassign{}",
            changes.iter().map(flag).collect::<String>()
        )
    } else {
        let file = shell_quote(&to_json(changes, |it| &it.from).to_string());
        format!("echo {file} | ottla partition reassign --file -")
    };
    format!(
        "To roll back {}, run this with the same connection flags:\n  {command}\n",
        partition_count(changes.len())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_file_is_read_and_its_mistakes_are_named() {
        let parse =
            |entries: &str| Targets::parse(&format!(r#"{{"version":1,"partitions":[{entries}]}}"#));
        let entry = r#"{"topic":"t","partition":0,"replicas":[2,1],"log_dirs":["any","any"]}"#;
        assert_eq!(
            parse(entry).unwrap().0[&TopicPartition::new("t", 0)],
            [2, 1]
        );

        for (entries, expected) in [
            (
                format!("{entry},{entry}"),
                "partition 0 of topic t is listed twice",
            ),
            (entry.replace("2,1", "2,2"), "broker 2 is listed twice"),
            (entry.replace("2,1", ""), "at least one broker"),
            (entry.replace("any", "/disk"), "remove log_dirs"),
            (
                entry.replace("replicas", "brokers"),
                "missing field `replicas`",
            ),
            (String::new(), "is empty"),
        ] {
            let error = parse(&entries).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
