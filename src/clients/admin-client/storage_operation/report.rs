//! The outcome of a backup, verification or erasure.

use ottla_protocol::messages::admin::StorageResult;
use serde_json::{Value, json};

/// The results of an operation. Its texts are not escaped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OperationReport {
    /// The result of each partition. The metadata's has an empty topic name.
    pub results: Vec<StorageResult>,
    /// The topics whose records no backup covers.
    pub uncovered: Vec<String>,
    /// When the work had finished, by the brokers' clocks.
    pub finished_ms: i64,
}

impl OperationReport {
    /// Returns the number of partitions.
    pub fn partitions(&self) -> usize {
        self.results
            .iter()
            .filter(|it| !it.topic.is_empty())
            .count()
    }

    /// Returns the number of objects that were erased, or would be.
    pub fn objects(&self) -> i64 {
        self.results.iter().map(|it| it.objects).sum()
    }

    /// Returns each problem with the name of its partition.
    pub fn problems(&self) -> Vec<String> {
        let line = |it: &StorageResult| Some(format!("{}: {}", name(it), it.problem.as_ref()?));
        self.results.iter().filter_map(line).collect()
    }

    /// Returns table rows for the problems and notes: partition and text.
    pub fn rows(&self) -> Vec<[String; 2]> {
        let mut rows = Vec::new();
        for it in &self.results {
            rows.extend(
                it.problem
                    .iter()
                    .map(|why| [name(it), format!("FAILED: {why}")]),
            );
            rows.extend(it.notes.iter().map(|note| [name(it), note.to_string()]));
            if usize::try_from(it.objects).is_ok_and(|all| all > it.notes.len()) {
                rows.push([name(it), format!("objects in total: {}", it.objects)]);
            }
        }
        rows
    }

    /// Returns the report as JSON, without the results that have nothing to report.
    pub fn json(&self) -> Value {
        let result = |it: &StorageResult| {
            let notes: Vec<&str> = it.notes.iter().map(|note| note.as_str()).collect();
            let topic = Some(it.topic.as_str()).filter(|name| !name.is_empty());
            json!({"topic": topic, "partition": topic.and(Some(it.partition_index)),
                   "problem": it.problem.as_deref(), "objects": it.objects, "notes": notes})
        };
        let results: Vec<Value> = self
            .results
            .iter()
            .filter(|it| it.problem.is_some() || it.objects > 0 || !it.notes.is_empty())
            .map(result)
            .collect();
        json!({"partitions": self.partitions(), "problems": self.problems(), "results": results,
               "topics_without_backup": self.uncovered})
    }
}

fn name(result: &StorageResult) -> String {
    match result.topic.as_str() {
        "" => "cluster".to_owned(),
        topic => format!("{topic}-{}", result.partition_index),
    }
}
