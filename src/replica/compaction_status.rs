//! What an operator is told of a partition's compaction.

use serde::{Deserialize, Serialize};

/// A partition's compaction at its leader's last look.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CompactionStatus {
    /// The size of all its segments.
    pub size_bytes: u64,
    /// The size of the cleaned segments.
    pub cleaned_bytes: u64,
    /// About how much is not cleaned, the active segment included.
    pub dirty_bytes: u64,
    /// The offset below which it is cleaned.
    pub cleaned_end: i64,
    /// When all replicas last had cleaned new records, in milliseconds since the Unix epoch.
    pub last_cleaning_ms: Option<i64>,
    /// What the next cleaning, or the end of this one, waits for.
    pub waits_for: Option<String>,
    /// Whether that is a failure: damage, a full disk.
    pub is_blocked: bool,
    /// Operators' requests for a cleaning that the leader has not carried out yet.
    pub requests: u32,
}
