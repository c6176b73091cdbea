//! The compaction status of a partition, as reported to operators.

use serde::Serialize;

/// A partition's compaction status as of the leader's last check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CompactionStatus {
    /// The total size of the partition's segments.
    pub size_bytes: u64,
    /// The size of the compacted segments.
    pub cleaned_bytes: u64,
    /// The approximate number of bytes not yet compacted, including the active segment.
    pub dirty_bytes: u64,
    /// The offset below which the log is compacted.
    pub cleaned_end: i64,
    /// When all replicas last finished compacting new records, in milliseconds since the Unix
    /// epoch.
    pub last_cleaning_ms: Option<i64>,
    /// The condition that the current or next compaction pass is waiting for.
    pub waits_for: Option<String>,
    /// Whether `waits_for` describes a failure, such as corruption or a full disk.
    pub is_blocked: bool,
    /// The number of manual compaction requests that the leader has not yet carried out.
    pub requests: u32,
}
