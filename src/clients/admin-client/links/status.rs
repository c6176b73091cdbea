//! The status of links and mirrors.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_notation::times::format_span;
use ottla_state::links::FailoverPlan;
use serde::{Deserialize, Serialize};

use super::settings::Settings;
use crate::impact::abbreviated;

/// Formats a number of offsets, such as `1 offset` or `2 offsets`.
#[must_use]
pub fn counted_offsets(count: i64) -> String {
    format!("{count} offset{}", if count == 1 { "" } else { "s" })
}

/// The state of a mirror. A topic has the last state in this order that any partition has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MirrorState {
    /// It accepts writes.
    #[default]
    Promoted,
    /// It follows the source.
    Mirroring,
    /// It has not heard from the source yet.
    Starting,
    /// Its link is paused.
    Paused,
    /// Its promotion can still be canceled.
    Sealing,
    /// Its promotion is decided.
    Promoting,
    /// It was writable, and is becoming a mirror.
    Demoting,
    /// It follows the source, but may have missed tombstones.
    Stale,
    /// The source or a local leader is unavailable.
    Waiting,
    /// The source refuses the link, or has returned invalid data.
    Failed,
    /// The source no longer has the topic, or has another one of that name.
    SourceDeleted,
    /// The source's log no longer continues this one.
    Diverged,
}

impl MirrorState {
    /// Returns the name in commands and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Promoted => "promoted",
            Self::Mirroring => "mirroring",
            Self::Starting => "starting",
            Self::Paused => "paused",
            Self::Sealing => "sealing",
            Self::Promoting => "promoting",
            Self::Demoting => "demoting",
            Self::Stale => "stale",
            Self::Waiting => "waiting",
            Self::Failed => "failed",
            Self::SourceDeleted => "source-deleted",
            Self::Diverged => "diverged",
        }
    }
}

/// How far some mirrored partitions have come.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Progress {
    /// Their worst state.
    pub state: MirrorState,
    /// The cause of that state and its remedy, if it needs one.
    pub problem: Option<String>,
    /// The number of partitions.
    pub partitions: usize,
    /// The offsets that they have.
    pub mirrored_offsets: i64,
    /// The offsets that they lacked when the source last responded.
    pub lag_offsets: i64,
    /// The longest time since one of them was caught up.
    pub lag_ms: i64,
    /// The offsets per second by which their lag shrinks.
    pub catch_up_rate: i64,
    /// The offsets that the source deleted before they were mirrored.
    pub missed_offsets: i64,
    /// The offsets that they keep although the source has deleted them.
    pub held_offsets: i64,
    /// The estimated size of those on the leaders' disks, or in the object store.
    pub held_bytes: i64,
}

impl Progress {
    /// Adds the progress of other partitions.
    pub fn add(&mut self, other: &Self) {
        if (other.state, other.problem.is_some()) > (self.state, self.problem.is_some()) {
            (self.state, self.problem) = (other.state, other.problem.clone());
        }
        self.partitions += other.partitions;
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.mirrored_offsets = self.mirrored_offsets.saturating_add(other.mirrored_offsets);
        self.lag_offsets = self.lag_offsets.saturating_add(other.lag_offsets);
        self.catch_up_rate = self.catch_up_rate.saturating_add(other.catch_up_rate);
        self.missed_offsets = self.missed_offsets.saturating_add(other.missed_offsets);
        self.held_offsets = self.held_offsets.saturating_add(other.held_offsets);
        self.held_bytes = self.held_bytes.saturating_add(other.held_bytes);
    }

    /// Returns how much is mirrored, rounded down, unless the source's end is unknown.
    #[must_use]
    pub fn percent(&self) -> Option<i64> {
        let (done, lag) = (
            i128::from(self.mirrored_offsets),
            i128::from(self.lag_offsets),
        );
        let percent = (100 * done)
            .checked_div(done + lag)
            .unwrap_or(100)
            .try_into()
            .ok();
        percent.filter(|_| matches!(self.state, MirrorState::Mirroring | MirrorState::Stale))
    }

    /// Returns the state, partitions, progress, lag in offsets and in time, and time left.
    #[must_use]
    pub fn row(&self) -> [String; 6] {
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let has_lag = match self.state {
            MirrorState::Promoted | MirrorState::Starting | MirrorState::Demoting => false,
            // Without a leader, no broker knows the lag.
            MirrorState::Waiting => self.lag_ms > 0,
            _ => true,
        };
        [
            self.state.name().to_owned(),
            self.partitions.to_string(),
            or_dash(self.percent().map(|it| format!("{it}%"))),
            or_dash(self.percent().map(|_| self.lag_offsets.to_string())),
            or_dash(has_lag.then(|| format_span(self.lag_ms))),
            or_dash(
                self.seconds_left()
                    .map(|it| format_span(it.saturating_mul(1000))),
            ),
        ]
    }

    /// Estimates the time until the lag is gone, if it shrinks.
    #[must_use]
    pub fn seconds_left(&self) -> Option<i64> {
        self.percent()
            .filter(|_| self.catch_up_rate > 0 && self.lag_offsets > 0)
            .map(|_| self.lag_offsets / self.catch_up_rate)
    }
}

/// A topic that a link has created.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct MirrorStatus {
    /// The topic's name.
    pub topic: String,
    /// The sum of its partitions.
    pub progress: Progress,
    /// The offsets up to which its partitions were mirrored, once it is promoted.
    pub promoted_at: Vec<i64>,
    /// The offsets that were written at the source after the promotion.
    pub late_offsets: i64,
    /// Why its last promotion was canceled.
    pub cancellation: Option<String>,
    /// The topic's id at the source.
    pub source_topic_id: String,
    /// When it was promoted, in milliseconds since the Unix epoch.
    pub promoted_time_ms: i64,
    /// The leader epoch in which its first partition was promoted.
    pub promoted_epoch: u64,
    /// Whether it was promoted although it may lack earlier records.
    pub is_incomplete: bool,
    /// Whether its promotion allowed groups that did not get the source's offsets.
    pub keeps_local_offsets: bool,
    /// Whether its source has become a mirror of it.
    pub is_source_reversed: bool,
    /// What each partition did, if the topic has failed over.
    pub failover: Vec<FailoverPlan>,
    /// If the topic was writable before, each partition's offsets that the source may lack.
    pub unmirrored: Vec<Range<i64>>,
    /// If the topic was writable before, when it and its source stopped following each other.
    pub separated_time_ms: i64,
    /// Whether group offsets were synced although it lacked the records before them.
    pub is_left_out: bool,
}

impl MirrorStatus {
    /// Returns the offset from which a promoted partition may lack records that its source committed.
    #[must_use]
    pub fn complete_until(&self, partition: usize) -> Option<i64> {
        let aborted = self
            .failover
            .get(partition)
            .into_iter()
            .flat_map(|it| &it.aborted);
        aborted
            .map(|it| it.first_offset)
            .chain(self.promoted_at.get(partition).copied())
            .min()
    }
}

/// Why a selected topic of the source has no mirror.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnmirroredState {
    /// The link is about to create one.
    #[default]
    Pending,
    /// The link cannot create one.
    Blocked,
    /// It was promoted, and then deleted here.
    Retired,
}

/// A selected topic of the source that has no mirror.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UnmirroredTopic {
    /// The topic's name.
    pub topic: String,
    /// Why it has none.
    pub state: UnmirroredState,
    /// If it is blocked, the cause and the remedy.
    pub cause: Option<String>,
    /// If it is retired, the offsets that were written at the source after the promotion.
    pub late_offsets: i64,
}

/// The state of one of the controller leader's tasks for a link.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SyncStatus {
    /// The time since it last succeeded, or since this leader started it.
    pub age_ms: i64,
    /// Why it fails.
    pub problem: Option<String>,
    /// What it has left out.
    pub warnings: Vec<String>,
}

/// A link and its mirrors.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct LinkStatus {
    /// The link's name.
    pub name: String,
    /// The source's cluster id.
    pub source_cluster: String,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Its settings.
    pub settings: Settings,
    /// Its mirrors, ordered by name.
    pub mirrors: Vec<MirrorStatus>,
    /// The promoted topics that were deleted, and are not mirrored again.
    pub retired: Vec<String>,
    /// Whether the source's producers may have the same ids as this cluster's.
    pub may_share_producer_ids: bool,
    /// Whether it syncs schemas, or did until the registry was promoted.
    pub shares_schemas: bool,
    /// The lowest producer id that this cluster still issues.
    pub first_producer_id: i64,
    /// Its tasks by name.
    pub syncs: BTreeMap<String, SyncStatus>,
    /// The selected topics of the source that have no mirror.
    pub unmirrored: Vec<UnmirroredTopic>,
    /// When the source had no other selected topics, in milliseconds since the Unix epoch.
    pub listed_time_ms: Option<i64>,
    /// Names the local topics that may block a mirror, while topics are not being synced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_topics_warning: Option<String>,
}

impl LinkStatus {
    /// Returns the mirror of a topic.
    #[must_use]
    pub fn mirror(&self, topic: &str) -> Option<&MirrorStatus> {
        let at = self.mirrors.binary_search_by_key(&topic, |it| &it.topic);
        at.ok().map(|at| &self.mirrors[at])
    }

    /// Returns the sum of all mirrors.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let mut total = Progress::default();
        if self.mirrors.is_empty() {
            total.state = if self.is_paused {
                MirrorState::Paused
            } else {
                MirrorState::Starting
            };
        }
        self.mirrors.iter().for_each(|it| total.add(&it.progress));
        total
    }

    /// Returns everything that needs the operator's attention.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let syncs = self
            .syncs
            .iter()
            .filter_map(|(task, it)| Some(format!("{task}: {}", it.problem.as_ref()?)));
        let mirrors = self.mirrors.iter().filter_map(|it| {
            Some(format!(
                "topic {}: {}",
                it.topic,
                it.progress.problem.as_ref()?
            ))
        });
        let late = self.unmirrored.iter().filter(|it| it.late_offsets > 0);
        let late = late.map(|it| {
            format!(
                "topic {}: it was promoted and deleted here, and a producer has since written {} at the source",
                it.topic,
                counted_offsets(it.late_offsets)
            )
        });
        syncs.chain(mirrors).chain(late).collect()
    }

    /// Names the selected topics whose records are missing here.
    pub fn missing_topics(&self) -> impl Iterator<Item = &String> {
        let missing = (self.unmirrored.iter()).filter(|it| it.state != UnmirroredState::Retired);
        missing.map(|it| &it.topic)
    }

    /// Returns what the link knows to be missing or in doubt, without asking the source.
    #[must_use]
    pub fn standing_warnings(&self) -> Vec<String> {
        let named = |what: &str, topics: Vec<&String>| {
            (!topics.is_empty()).then(|| format!("{what}: {}", abbreviated(topics.into_iter())))
        };
        let mirrors = |is_meant: fn(&MirrorStatus) -> bool| {
            Vec::from_iter(
                self.mirrors
                    .iter()
                    .filter(|it| is_meant(it))
                    .map(|it| &it.topic),
            )
        };
        let unlisted = "it is unknown which of the source's topics have no mirror, because the link has not listed them yet";
        let held = format!(
            "these mirrors hold {} that the source deleted while the link was disconnected; unless the source was rolled back, run `ottla link release {}`",
            counted_offsets(self.progress().held_offsets),
            self.name
        );
        let warnings = [
            self.listed_time_ms.is_none().then(|| unlisted.to_owned()),
            named(
                "these topics of the source have no mirror, so their records are missing here",
                self.missing_topics().collect(),
            ),
            named(
                "group offsets no longer wait for these mirrors, so after a failover, an application may not write their missing records again",
                mirrors(|it| it.is_left_out),
            ),
            named(&held, mirrors(|it| it.progress.held_offsets > 0)),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Returns what the link leaves out, and why promotions were canceled.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let canceled = self.mirrors.iter().filter_map(|it| {
            Some(format!(
                "topic {}: the last promotion was canceled: {}",
                it.topic,
                it.cancellation.as_ref()?
            ))
        });
        self.syncs
            .values()
            .flat_map(|it| it.warnings.clone())
            .chain(self.local_topics_warning.clone())
            .chain(canceled)
            .collect()
    }
}
