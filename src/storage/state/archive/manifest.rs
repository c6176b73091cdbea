//! The list of an archive's objects. Older rows are in pages in the store.

use ottla_base::ids::Offset;
use prost::Message;

/// An object with records, or a page of rows.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Row {
    /// 0 for records. A page is one level above its rows.
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// The first offset that the row covers.
    #[prost(int64, tag = "2")]
    pub first: i64,
    /// The offset after the last one that it covers.
    #[prost(int64, tag = "3")]
    pub end: i64,
    /// The end in the object's name. It exceeds `end` if an unclean recovery has cut the object.
    #[prost(int64, tag = "4")]
    pub stored_end: i64,
    /// The size of the log entries.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// The highest timestamp, or -1.
    #[prost(sint64, tag = "6")]
    pub max_timestamp: i64,
    /// The time from which retention counts: also the upload time, if a batch has no timestamp.
    #[prost(sint64, tag = "7")]
    pub retained_from: i64,
    /// The ownership generation of the cluster that wrote the object.
    #[prost(uint32, tag = "8")]
    pub generation: u32,
    /// The term of the leader that wrote the object.
    #[prost(uint64, tag = "9")]
    pub term: u64,
    /// A random number that distinguishes that leader's attempts.
    #[prost(fixed64, tag = "10")]
    pub nonce: u64,
    /// The size of the footer, or of the page.
    #[prost(uint64, tag = "11")]
    pub index_bytes: u64,
    /// The CRC-32C of the footer, or of the page.
    #[prost(fixed32, tag = "12")]
    pub index_crc: u32,
}

impl Row {
    /// Returns whether the object is a page.
    #[must_use]
    pub const fn is_page(&self) -> bool {
        self.level > 0
    }

    /// Returns a row for the same object that leads to no others. That of a page has no `bytes`.
    #[must_use]
    pub const fn alone(mut self) -> Self {
        if self.is_page() {
            (self.level, self.bytes) = (0, 0);
        }
        self
    }

    /// Returns the row of a page with `rows`, without the fields that identify its object.
    #[must_use]
    pub fn summary(rows: &[Self]) -> Option<Self> {
        let (first, last) = (rows.first()?, rows.last()?);
        let max = |field: fn(&Self) -> i64| rows.iter().map(field).max().unwrap_or(-1);
        Some(Self {
            level: first.level + 1,
            first: first.first,
            end: last.end,
            stored_end: max(|row| row.stored_end),
            bytes: rows.iter().map(|row| row.bytes).sum(),
            max_timestamp: max(|row| row.max_timestamp),
            retained_from: max(|row| row.retained_from),
            ..Self::default()
        })
    }
}

/// The contents of a page.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Page {
    /// The rows, in offset order.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
}

/// How far a log was compacted while its objects were read.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CompactionProgress {
    /// The lowest cleaned end offset.
    #[prost(int64, tag = "1")]
    pub least_cleaned: i64,
    /// The lowest tombstone horizon.
    #[prost(int64, tag = "2")]
    pub least_horizon: i64,
    /// The highest cleaned end offset that has removed records from an object, or 0. The objects
    /// cannot show the log as it was before this offset.
    #[prost(int64, tag = "3")]
    pub most_cleaned: i64,
}

/// The objects of an archive. Its rows have no gaps or overlaps. Their levels rise only after a
/// repair.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Manifest {
    /// The rows that end above the log start offset, in offset order.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
    /// The offset after the last one that was uploaded.
    #[prost(int64, tag = "2")]
    pub end: i64,
    /// The Raft index after the last entry that was uploaded, if this Raft group uploaded it.
    #[prost(uint64, optional, tag = "3")]
    pub end_index: Option<u64>,
    /// The offsets at which restores have continued the log, in ascending order.
    #[prost(int64, repeated, tag = "4")]
    pub edges: Vec<i64>,
    /// Set for the backup of a compacted log.
    #[prost(message, optional, tag = "5")]
    pub compaction: Option<CompactionProgress>,
    /// The time at which the manifest was started.
    #[prost(sint64, tag = "6")]
    pub began_at: i64,
}

impl Manifest {
    /// Returns the offset at which the next upload starts.
    #[must_use]
    pub fn next_offset(&self, log_start: Offset) -> Offset {
        log_start.max(Offset(self.end))
    }

    /// Returns the size of all rows. The first may include bytes that retention has deleted.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.rows.iter().map(|row| row.bytes).sum()
    }

    /// Returns the highest timestamp of all rows, or -1.
    #[must_use]
    pub fn max_timestamp(&self) -> i64 {
        let timestamps = self.rows.iter().map(|row| row.max_timestamp);
        timestamps.max().unwrap_or(-1)
    }

    /// Returns the newest rows that have the same level.
    #[must_use]
    pub fn newest_level(&self) -> &[Row] {
        let mut levels = self.rows.chunk_by(|a, b| a.level == b.level);
        levels.next_back().unwrap_or_default()
    }

    /// Returns the first edge at or after the end of `row`, if the row is from before a restore.
    #[must_use]
    pub fn edge_after(&self, row: &Row) -> Option<Offset> {
        let edge = self.edges.iter().find(|edge| **edge >= row.end)?;
        Some(Offset(*edge))
    }

    /// Returns whether a log with this tombstone horizon may have lost a tombstone that is not
    /// uploaded yet, although a value that it deletes is.
    #[must_use]
    pub fn may_miss_tombstones(&self, horizon: Offset) -> bool {
        let least_cleaned = self.compaction.map_or(0, |it| it.least_cleaned);
        !self.rows.is_empty() && horizon.0 > self.end.max(least_cleaned)
    }

    /// Returns whether `row` continues the manifest, or restarts it at a later log start offset.
    pub(super) fn is_continued_by(&self, row: &Row, log_start: Offset) -> bool {
        let restarts = self.end <= log_start.0 && row.first <= log_start.0;
        !row.is_page()
            && row.end > self.next_offset(log_start).0
            && (row.first == self.end || restarts)
    }

    /// Replaces the newest level with its page. Returns `false` if the page has other rows.
    pub(super) fn replace_with_page(&mut self, page: Row) -> bool {
        let rows = self.newest_level();
        let fits = Row::summary(rows)
            .is_some_and(|it| (it.level, it.first, it.end) == (page.level, page.first, page.end));
        if fits {
            self.rows.truncate(self.rows.len() - rows.len());
            self.rows.push(page);
        }
        fits
    }

    /// Removes and returns the rows below `log_start`.
    pub(super) fn trim(&mut self, log_start: Offset) -> Vec<Row> {
        self.edges.retain(|edge| *edge > log_start.0);
        self.rows
            .extract_if(.., |row| row.end <= log_start.0)
            .collect()
    }
}
