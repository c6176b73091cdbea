//! The stored form of failovers and reversals (decision 43).

use std::collections::BTreeMap;

use prost::Message;
use serde::{Deserialize, Serialize};

/// A topic's failover.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Failover {
    /// The size of the gap, if the operator has chosen one.
    #[prost(int64, optional, tag = "1")]
    pub gap: Option<i64>,
    /// The plan of each partition, once all are carried out.
    #[prost(message, repeated, tag = "2")]
    pub partitions: Vec<FailoverPlan>,
}

/// What a partition writes when it fails over, and what it may lack.
#[derive(Clone, PartialEq, Eq, Message, Deserialize, Serialize)]
#[serde(default)]
pub struct FailoverPlan {
    /// The partition's index.
    #[prost(int32, tag = "1")]
    pub partition: i32,
    /// The promotion attempt.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// When it began, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "3")]
    pub time_ms: i64,
    /// The end of the mirrored offsets, where the gap starts.
    #[prost(int64, tag = "4")]
    pub mirrored_end: i64,
    /// The end of the gap, where the abort markers start.
    #[prost(int64, tag = "5")]
    pub gap_end: i64,
    /// The lowest term in which the partition accepts writes.
    #[prost(uint64, tag = "6")]
    pub term: u64,
    /// The number of further offsets that the source is known to have.
    #[prost(int64, tag = "7")]
    pub lag_offsets: i64,
    /// The time since the mirror was known to be caught up, if it has ever heard from the source.
    #[prost(int64, optional, tag = "8")]
    pub lag_ms: Option<i64>,
    /// Whether the mirror had diverged, or missed offsets or tombstones.
    #[prost(bool, tag = "9")]
    pub is_incomplete: bool,
    /// The transactions that were open.
    #[prost(message, repeated, tag = "10")]
    pub aborted: Vec<ForcedAbort>,
}

/// A transaction that a failover aborts, although the source may have committed it.
#[derive(Clone, Copy, PartialEq, Eq, Message, Deserialize, Serialize)]
pub struct ForcedAbort {
    /// The producer id.
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    /// The producer epoch.
    #[prost(int32, tag = "2")]
    pub producer_epoch: i32,
    /// The transaction's first offset.
    #[prost(int64, tag = "3")]
    pub first_offset: i64,
}

/// How a writable topic became a mirror.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Reversal {
    /// When it began. Group offsets from before then count as synced.
    #[prost(int64, tag = "1")]
    pub at: i64,
    /// When the two topics stopped following each other.
    #[prost(int64, tag = "2")]
    pub separated_at: i64,
    /// The highest offset at which a partition of the source was promoted.
    #[prost(int64, tag = "3")]
    pub source_end: i64,
    /// The highest leader epoch of the source's partitions.
    #[prost(int32, tag = "4")]
    pub source_epoch: i32,
    /// Empty after a resync.
    #[prost(message, repeated, tag = "5")]
    pub partitions: Vec<ReversedPartition>,
    /// The groups of the topic that a resync has replaced, until they have offsets in the new one.
    #[prost(message, repeated, tag = "6")]
    pub groups: Vec<EarlierGroup>,
}

/// A group's offsets in a replaced topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EarlierGroup {
    /// The group's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Whether it is a share group.
    #[prost(bool, tag = "2")]
    pub is_share_group: bool,
    /// The offsets by partition.
    #[prost(btree_map = "int32, int64", tag = "3")]
    pub offsets: BTreeMap<i32, i64>,
}

/// A partition's part of a [`Reversal`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReversedPartition {
    /// The end of the offsets that the source has too, unless its copy is incomplete.
    #[prost(int64, optional, tag = "1")]
    pub shared_end: Option<i64>,
    /// The offset from which the source may lack committed records.
    #[prost(int64, tag = "2")]
    pub unmirrored_from: i64,
    /// The end offset at the demotion.
    #[prost(int64, tag = "3")]
    pub end: i64,
}
