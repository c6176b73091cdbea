//! Collects the status of the object store from the brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::printable::shown;
use ottla_client::{Client, ClientError};
use ottla_command::host::units::in_units;
use ottla_command::times::format_span;
use ottla_protocol::messages::admin::{OverdueUpload, storage_action};
use ottla_protocol::messages::{OttlaStorageRequest, OttlaStorageResponse};
use serde_json::{Value, json};

/// How long `ottla cluster status` waits for a broker's storage status.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of overdue partitions that the one-line summary names.
const NAMED_MAX: usize = 3;

/// Each broker's storage status, or the reason why it is unknown.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StorageStatus {
    /// The brokers that responded.
    pub brokers: BTreeMap<i32, OttlaStorageResponse>,
    /// The errors of the other brokers.
    pub unknown: BTreeMap<i32, String>,
}

// The responses have no floating-point fields.
impl Eq for StorageStatus {}

/// The cluster that owns a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// This cluster owns the prefix.
    Owned,
    /// The cluster with this id owns the prefix, so this cluster only reads it.
    OwnedBy(String),
    /// No cluster has claimed the prefix yet.
    Unclaimed,
    /// The owner could not be read, for this reason.
    Unknown(String),
}

/// Returns a request for `action` that has no other arguments.
pub fn request(action: i8) -> OttlaStorageRequest {
    OttlaStorageRequest {
        action,
        ..Default::default()
    }
}

/// Converts a response's error code into the error of the operation `what`.
pub fn checked(
    what: &str,
    response: OttlaStorageResponse,
) -> Result<OttlaStorageResponse, ClientError> {
    ClientError::check(what, response.error_code, response.error_message.as_deref())?;
    Ok(response)
}

/// Returns the storage status of any one broker.
pub async fn describe_any(client: &mut Client) -> Result<OttlaStorageResponse, ClientError> {
    let response = client.call_any(&request(storage_action::DESCRIBE)).await?;
    checked("describing the object store", response)
}

/// Returns the status of `brokers`, or `None` if the cluster has no store, does not support one, or
/// does not let this client describe it.
pub async fn fetch_storage_if_configured(
    client: &mut Client,
    brokers: &[i32],
) -> Option<StorageStatus> {
    describe_any(client).await.ok()?.location?;
    let timeout = client.timeout().min(SUMMARY_TIMEOUT);
    Some(fetch_storage(client, brokers, timeout).await)
}

/// Returns the status of `brokers`.
pub async fn fetch_storage(
    client: &mut Client,
    brokers: &[i32],
    timeout: Duration,
) -> StorageStatus {
    let requests = brokers
        .iter()
        .map(|id| (*id, request(storage_action::DESCRIBE)));
    let mut status = StorageStatus::default();
    for (id, response) in client.call_each(requests.collect(), timeout).await {
        match response.and_then(|it| checked("describing the object store", it)) {
            Ok(response) => drop(status.brokers.insert(id, response)),
            Err(error) => drop(status.unknown.insert(id, error.to_string())),
        }
    }
    status
}

/// Asks a broker to read the prefix's owner from the store.
pub async fn fetch_ownership(client: &mut Client) -> Ownership {
    let request = request(storage_action::DESCRIBE_OWNER);
    let response = client.call_any(&request).await;
    match response.and_then(|it| checked("reading the owner", it)) {
        Ok(response) if response.is_owner => Ownership::Owned,
        Ok(response) => response.owner.map_or(Ownership::Unclaimed, |id| {
            Ownership::OwnedBy(id.to_string())
        }),
        Err(error) => Ownership::Unknown(error.to_string()),
    }
}

impl Ownership {
    /// Returns whether this cluster may write to the prefix, or `None` if that is unknown.
    pub fn is_owner(&self) -> Option<bool> {
        match self {
            Self::Unknown(_) => None,
            known => Some(*known == Self::Owned),
        }
    }
}

impl StorageStatus {
    /// Returns the store's URL, or `None` if no broker has one.
    pub fn location(&self) -> Option<&str> {
        self.brokers.values().find_map(|it| it.location.as_deref())
    }

    fn sum(&self, value: fn(&OttlaStorageResponse) -> i64) -> i64 {
        self.brokers.values().map(value).sum()
    }

    /// Returns the overdue partitions that the brokers name, each with its leader, worst first.
    pub fn overdue(&self) -> Vec<(i32, &OverdueUpload)> {
        let mut all = Vec::new();
        for (id, broker) in &self.brokers {
            all.extend(broker.overdue.iter().map(|it| (*id, it)));
        }
        all.sort_by_key(|(_, it)| std::cmp::Reverse(it.overdue_ms));
        all
    }

    /// Returns the number of overdue partitions, including those that the brokers do not name.
    pub fn overdue_partitions(&self) -> i64 {
        self.sum(|it| it.unfinished_partitions)
    }

    /// Returns the failing tasks, the brokers that disagree about the store, and the brokers that
    /// did not respond. The texts are not escaped.
    pub fn problems(&self) -> Vec<String> {
        let mut brokers: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
        let mut add = |id: &i32, problem: String| brokers.entry(problem).or_default().insert(*id);
        for (id, broker) in &self.brokers {
            for problem in &broker.problems {
                add(id, problem.to_string());
            }
            match (broker.location.as_deref(), self.location()) {
                (None, Some(_)) => {
                    add(id, "storage.url is not set".to_owned());
                }
                (Some(own), Some(first)) if own != first => {
                    add(id, format!("storage.url is {own} instead of {first}"));
                }
                _ => {}
            }
        }
        for (id, error) in &self.unknown {
            add(id, error.clone());
        }

        let line = |(problem, ids): (String, BTreeSet<i32>)| {
            let noun = if ids.len() == 1 { "broker" } else { "brokers" };
            let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
            format!("{noun} {}: {problem}", ids.join(","))
        };
        brokers.into_iter().map(line).collect()
    }

    /// Returns whether no task is failing and no upload is overdue.
    pub fn is_up_to_date(&self) -> bool {
        self.overdue_partitions() == 0 && self.problems().is_empty()
    }

    /// Returns the location and what is behind, in one line with control characters escaped.
    pub fn line(&self) -> String {
        let mut parts = Vec::new();
        let overdue = self.overdue_partitions();
        if overdue > 0 {
            let worst = self.overdue().into_iter().take(NAMED_MAX);
            let mut names: Vec<String> = worst
                .map(|(_, it)| format!("{}-{}", it.topic, it.partition_index))
                .collect();
            if usize::try_from(overdue).is_ok_and(|it| it > names.len()) {
                names.push("...".to_owned());
            }
            let longest = self.brokers.values().map(|it| it.overdue_ms).max();
            parts.push(format!(
                "{overdue} {} overdue by up to {} ({})",
                if overdue == 1 { "upload" } else { "uploads" },
                format_span(longest.unwrap_or(0)),
                names.join(", ")
            ));
        }
        match &self.problems()[..] {
            [] => {}
            [only] => parts.push(only.clone()),
            all => parts.push(format!("{} problems", all.len())),
        }

        let location = self.location().unwrap_or("unknown");
        shown(&match parts.is_empty() {
            true => format!("{location}, up to date"),
            false => format!(
                "{location}, BEHIND: {}; see `ottla cluster storage`",
                parts.join("; ")
            ),
        })
    }

    /// Returns a table row for each broker that responded: id, archived partitions, tiered size,
    /// pending size and overdue partitions.
    pub fn broker_rows(&self) -> Vec<[String; 5]> {
        let row = |(id, it): (&i32, &OttlaStorageResponse)| {
            [
                id.to_string(),
                it.partitions.to_string(),
                size(it.tiered_bytes),
                size(it.pending_bytes),
                it.unfinished_partitions.to_string(),
            ]
        };
        self.brokers.iter().map(row).collect()
    }

    /// Returns a table row for each named overdue partition: topic, partition, leader, pending
    /// size, delay and reason.
    pub fn overdue_rows(&self) -> Vec<[String; 6]> {
        let row = |(leader, it): (i32, &OverdueUpload)| {
            [
                it.topic.to_string(),
                it.partition_index.to_string(),
                leader.to_string(),
                size(it.pending_bytes),
                format_span(it.overdue_ms),
                it.reason.to_string(),
            ]
        };
        self.overdue().into_iter().map(row).collect()
    }

    /// Returns the status as JSON.
    pub fn json(&self) -> Value {
        let broker = |(id, it): (&i32, &OttlaStorageResponse)| {
            json!({"broker": id, "location": it.location.as_deref(), "partitions": it.partitions,
                   "tiered_bytes": it.tiered_bytes, "pending_bytes": it.pending_bytes,
                   "overdue_partitions": it.unfinished_partitions, "overdue_ms": it.overdue_ms})
        };
        let overdue = |(leader, it): (i32, &OverdueUpload)| {
            json!({"topic": &*it.topic, "partition": it.partition_index, "leader": leader,
                   "pending_bytes": it.pending_bytes, "overdue_ms": it.overdue_ms,
                   "reason": &*it.reason})
        };
        let brokers: Vec<Value> = self.brokers.iter().map(broker).collect();
        let named: Vec<Value> = self.overdue().into_iter().map(overdue).collect();
        json!({"location": self.location(), "up_to_date": self.is_up_to_date(),
               "problems": self.problems(), "partitions": self.sum(|it| it.partitions),
               "tiered_bytes": self.sum(|it| it.tiered_bytes),
               "pending_bytes": self.sum(|it| it.pending_bytes),
               "overdue_partitions": self.overdue_partitions(), "overdue": named,
               "brokers": brokers})
    }
}

fn size(bytes: i64) -> String {
    in_units(bytes.try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(location: Option<&str>, problems: &[&str]) -> OttlaStorageResponse {
        OttlaStorageResponse {
            location: location.map(Into::into),
            problems: problems.iter().map(|it| (*it).into()).collect(),
            tiered_bytes: 2048,
            ..Default::default()
        }
    }

    fn status(brokers: Vec<OttlaStorageResponse>) -> StorageStatus {
        StorageStatus {
            brokers: (1..).zip(brokers).collect(),
            unknown: BTreeMap::new(),
        }
    }

    #[test]
    fn a_store_without_problems_is_up_to_date() {
        let status = status(vec![broker(Some("s3://b/p"), &[]); 2]);
        assert_eq!(status.line(), "s3://b/p, up to date");
        assert_eq!(status.json()["tiered_bytes"], 4096);
        assert_eq!(
            status.broker_rows()[1],
            ["2", "0", "2.0 KiB", "0 bytes", "0"]
        );
    }

    #[test]
    fn the_summary_names_the_most_overdue_partitions_of_all_brokers() {
        let behind = |topic: &str, overdue_ms, unfinished_partitions| OttlaStorageResponse {
            unfinished_partitions,
            overdue_ms,
            overdue: vec![OverdueUpload {
                topic: topic.into(),
                overdue_ms,
                ..Default::default()
            }],
            ..broker(Some("s3://b/p"), &[])
        };
        let status = status(vec![behind("a", 1000, 1), behind("b", 120_000, 30)]);
        assert!(!status.is_up_to_date());
        assert_eq!(
            status.line(),
            "s3://b/p, BEHIND: 31 uploads overdue by up to 2 minutes (b-0, a-0, ...); see `ottla \
             cluster storage`"
        );
    }

    #[test]
    fn problems_are_merged_and_include_brokers_with_another_store() {
        let mut status = status(vec![
            broker(Some("s3://b/p"), &["backup: denied"]),
            broker(Some("s3://b/q"), &["backup: denied"]),
            broker(None, &[]),
        ]);
        status.unknown.insert(4, "timed out".to_owned());
        assert_eq!(
            status.problems(),
            [
                "brokers 1,2: backup: denied",
                "broker 3: storage.url is not set",
                "broker 2: storage.url is s3://b/q instead of s3://b/p",
                "broker 4: timed out",
            ]
        );
    }

    #[test]
    fn the_summary_escapes_a_stores_error() {
        let status = status(vec![broker(Some("s3://b/p"), &["backup: \x1b[2K\n"])]);
        assert!(status.line().contains(r"broker 1: backup: \u{1b}[2K\n;"));
    }
}
