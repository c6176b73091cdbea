//! Names of a partition's directory and files.
//!
//! A segment file is named after the Raft index and offset of its first entry, and its
//! *generation*. The numbers are zero-padded so that the names sort correctly. A file supersedes
//! all entries of lower generations from its own first index onward. A truncation can therefore
//! create a new file instead of changing bytes that a reader may be using.

use std::fmt;

use ottla_base::ids::{Offset, PartitionId, RaftIndex};

/// The parent directory of all topic directories.
pub const TOPICS: &str = "topics";
/// The suffix of a segment file.
pub(super) const LOG: &str = ".log";
/// The suffix of a sealed segment's index file.
pub(super) const INDEX: &str = ".index";
/// The suffix of the file that lists a sealed segment's aborted transactions.
pub(super) const ABORTED: &str = ".aborted";
/// The suffixes of the index files that are derived from a segment and deleted with it.
pub(super) const INDEXES: [&str; 2] = [INDEX, ABORTED];
/// The suffix of a file that holds bytes truncated by recovery.
pub(super) const CUT: &str = ".cut";

/// The suffix of a file that holds a copy of the corrupt bytes that a repair replaced.
pub(super) const DAMAGED: &str = ".damaged";
/// The suffix of a segment that the journal does not list: a cleaned one, or one of a replaced replica.
pub(super) const UNLISTED: &str = ".unlisted";

/// The name of a segment: its first Raft index, first offset and generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    /// The Raft index of the first entry.
    pub first_index: RaftIndex,
    /// The base offset of the first entry.
    pub first_offset: Offset,
    /// The generation number, which each truncation increments.
    pub generation: u32,
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:020}-{:020}-{:010}",
            self.first_index.0, self.first_offset.0, self.generation
        )
    }
}

impl SegmentName {
    /// Parses a file name without its suffix. Returns `None` unless the name is exactly in the
    /// format that [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(stem: &str) -> Option<Self> {
        let mut parts = stem.split('-');
        let name = Self {
            first_index: RaftIndex(parts.next()?.parse().ok()?),
            first_offset: Offset(parts.next()?.parse().ok()?),
            generation: parts.next()?.parse().ok()?,
        };
        (name.first_offset.0 >= 0 && name.to_string() == stem).then_some(name)
    }
}

/// Returns the directory of a partition's log.
#[must_use]
pub fn directory(id: PartitionId) -> String {
    format!("{TOPICS}/{}/{}", id.topic, id.partition)
}

/// The name of the subdirectory that holds a log's cleaned segments.
pub(super) const CLEANED: &str = "cleaned";

/// Returns the directory of a partition's cleaned segments.
pub(super) fn cleaned_directory(id: PartitionId) -> String {
    format!("{}/{CLEANED}", directory(id))
}

/// Returns the ancestors of a log's directory, innermost first. They must be synced before anything
/// in the log's directory is considered durable.
pub(super) fn parents(id: PartitionId) -> [String; 3] {
    [
        format!("{TOPICS}/{}", id.topic),
        TOPICS.to_owned(),
        String::new(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_name_round_trips_and_sorts_by_index() {
        let name = |index, offset, generation| SegmentName {
            first_index: RaftIndex(index),
            first_offset: Offset(offset),
            generation,
        };
        let early = name(9, 100, 4);
        assert_eq!(
            early.to_string(),
            "00000000000000000009-00000000000000000100-0000000004"
        );
        assert_eq!(SegmentName::parse(&early.to_string()), Some(early));
        assert!(early.to_string() < name(10, 0, 0).to_string());
        for junk in [
            "",
            "1-2-3",
            "00000000000000000009-00000000000000000100",
            "x",
            "-1-0-0",
        ] {
            assert_eq!(SegmentName::parse(junk), None, "{junk}");
        }
    }

    #[test]
    fn the_controller_log_is_stored_in_the_topics_directory() {
        assert_eq!(
            directory(PartitionId::CONTROLLER),
            "topics/00000000-0000-0000-0000-000000000001/0"
        );
    }
}
