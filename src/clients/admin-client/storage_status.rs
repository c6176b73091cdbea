//! Collects the status of the object store from the brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::printable::shown;
use ottla_client::{Client, ClientError};
use ottla_notation::times::{format_span, format_time};
use ottla_notation::units::in_units;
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
    /// This cluster only reads the prefix, although the store names no other cluster.
    Fenced {
        /// The cluster id in the store. A copy of this cluster has the same id.
        owner: Option<String>,
        /// Why this cluster does not write.
        reason: String,
    },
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

/// Says up to which time the backup is complete.
pub fn restorable_text(restorable_ms: Option<i64>) -> String {
    match restorable_ms {
        Some(ms) => format!("restorable up to {} UTC", format_time(ms)),
        None => "the restorable time is unknown".to_owned(),
    }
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

/// Finds what holds up a command that waits for the store.
#[derive(Debug, Default)]
pub struct ProblemWatcher {
    known: BTreeSet<String>,
}

impl ProblemWatcher {
    /// Returns the problems and overdue uploads that are new since the last call, unescaped.
    pub async fn fetch_new(&mut self, client: &mut Client) -> Vec<String> {
        let brokers: Vec<i32> = client.brokers().keys().copied().collect();
        // A command for one topic does not require the permission to see them.
        let Some(status) = fetch_storage_if_configured(client, &brokers).await else {
            return Vec::new();
        };
        let mut current: BTreeSet<String> = status.problems().into_iter().collect();
        for (_, it) in status.overdue() {
            current.insert(format!(
                "{}-{} is overdue: {}",
                it.topic, it.partition_index, it.reason
            ));
        }
        let new = current.difference(&self.known).cloned().collect();
        self.known = current;
        new
    }
}

/// Asks a broker to read the prefix's owner from the store.
pub async fn fetch_ownership(client: &mut Client) -> Ownership {
    let request = request(storage_action::DESCRIBE_OWNER);
    let response = client.call_any(&request).await;
    match response.and_then(|it| checked("reading the owner", it)) {
        Ok(response) if response.is_owner => Ownership::Owned,
        Ok(response) => {
            let metadata = client.metadata(Some(&[]), false).await;
            let own_id = metadata.ok().and_then(|it| it.cluster_id);
            Ownership::of_reader(&response, own_id.as_deref())
        }
        Err(error) => Ownership::Unknown(error.to_string()),
    }
}

impl Ownership {
    /// Interprets the response of a cluster that is not the owner.
    fn of_reader(response: &OttlaStorageResponse, own_id: Option<&str>) -> Self {
        let owner = response.owner.as_deref();
        let reason = match (owner, response.problems.first()) {
            (Some(id), _) if !id.is_empty() && owner != own_id => {
                return Self::OwnedBy(id.to_owned());
            }
            (_, Some(reason)) => reason.as_str(),
            (None, None) => return Self::Unclaimed,
            (Some(""), None) => "the owner object is damaged",
            (Some(_), None) => "another copy of this cluster owns the prefix",
        };
        Self::Fenced {
            owner: owner.map(str::to_owned),
            reason: reason.to_owned(),
        }
    }

    /// Describes the owner. The text is not escaped.
    pub fn text(&self) -> String {
        match self {
            Self::Owned => "this cluster".to_owned(),
            Self::OwnedBy(id) => format!("cluster {id}; this cluster only reads the prefix"),
            Self::Fenced { reason, .. } => {
                format!("not this cluster, which only reads the prefix: {reason}")
            }
            Self::Unclaimed => "none yet".to_owned(),
            Self::Unknown(why) => format!("unknown: {why}"),
        }
    }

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

    fn controller(&self) -> Option<&OttlaStorageResponse> {
        self.brokers.values().find(|it| it.has_metadata)
    }

    /// Names the part of the backup that no broker's status covers, if there is one.
    fn unreported_part(&self) -> Option<String> {
        let Some(controller) = self.controller() else {
            return Some("no active controller reports the backup of the metadata".to_owned());
        };
        match controller.cluster_partitions - self.sum(|it| it.published_partitions) {
            ..=0 => None,
            1 => Some("1 backed-up partition has no reachable leader".to_owned()),
            count => Some(format!(
                "{count} backed-up partitions have no reachable leader"
            )),
        }
    }

    /// Returns the time up to which the whole cluster can be restored, if it is known.
    pub fn restorable_ms(&self) -> Option<i64> {
        let oldest = self.brokers.values().map(|it| it.restorable_ms).min()?;
        let is_complete = self.unknown.is_empty() && self.unreported_part().is_none();
        (is_complete && oldest >= 0).then_some(oldest)
    }

    /// Returns `storage.keep_deleted`, unless it has never been set.
    pub fn keep_deleted_ms(&self) -> Option<i64> {
        let broker = self.controller().or_else(|| self.brokers.values().next())?;
        Some(broker.keep_deleted_ms).filter(|ms| *ms >= 0)
    }

    /// Returns the number of objects that the cluster has no record of.
    pub fn unknown_objects(&self) -> i64 {
        self.sum(|it| it.unknown_objects)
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

    /// Returns the failing tasks, the brokers that disagree about the store or did not respond, and
    /// what no broker reports on. The texts are not escaped.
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
        let unreported = self.unreported_part().filter(|_| !self.brokers.is_empty());
        brokers.into_iter().map(line).chain(unreported).collect()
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
                pending_label(it).map_or_else(|| size(it.pending_bytes), str::to_owned),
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
                   "overdue_partitions": it.unfinished_partitions, "overdue_ms": it.overdue_ms,
                   "restorable_ms": (it.restorable_ms >= 0).then_some(it.restorable_ms)})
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
               "restorable_ms": self.restorable_ms(), "keep_deleted_ms": self.keep_deleted_ms(),
               "unknown_objects": self.unknown_objects(), "brokers": brokers})
    }
}

/// Returns what to show instead of a broker's pending size, if that is only a marker: a broker
/// reports 1 byte for unsaved changes that it has not measured, such as metadata and group offsets.
pub fn pending_label(broker: &OttlaStorageResponse) -> Option<&'static str> {
    (broker.pending_bytes == 1).then_some("changes")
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
            has_metadata: true,
            ..Default::default()
        }
    }

    fn status(brokers: Vec<OttlaStorageResponse>) -> StorageStatus {
        StorageStatus {
            brokers: (1..).zip(brokers).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn the_restorable_time_is_the_oldest_and_needs_a_report_on_everything() {
        let part = |restorable_ms, has_metadata| OttlaStorageResponse {
            restorable_ms,
            has_metadata,
            cluster_partitions: 2,
            published_partitions: 1,
            ..broker(Some("s3://b/p"), &[])
        };
        for (brokers, restorable_ms, is_up_to_date) in [
            (vec![part(9, true), part(5, false)], Some(5), true),
            (vec![part(9, true), part(-1, false)], None, true),
            (vec![part(9, false), part(5, false)], None, false),
            (vec![part(9, true)], None, false),
        ] {
            let mut status = status(brokers);
            assert_eq!(status.restorable_ms(), restorable_ms);
            assert_eq!(status.is_up_to_date(), is_up_to_date);

            status.unknown.insert(3, "timed out".to_owned());
            assert_eq!(status.restorable_ms(), None);
        }
    }

    #[test]
    fn an_owner_with_this_clusters_id_is_a_copy() {
        let text = |owner: &str| {
            let response = OttlaStorageResponse {
                owner: Some(owner.into()),
                ..Default::default()
            };
            Ownership::of_reader(&response, Some("own")).text()
        };
        assert!(text("other").starts_with("cluster other;"));
        assert!(text("own").contains("another copy"));
        assert!(text("").contains("damaged"));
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
    fn unmeasured_changes_are_pending_without_a_size() {
        for (pending_bytes, text) in [(1, "changes"), (85, "85 bytes")] {
            let status = status(vec![OttlaStorageResponse {
                pending_bytes,
                ..Default::default()
            }]);
            assert_eq!(status.broker_rows()[0][3], text);
            assert_eq!(status.json()["pending_bytes"], pending_bytes);
        }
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
