//! What a partition's log records about its table.

use prost::Message;

/// The number of marks that a partition keeps.
const MARKS_MAX: usize = 64;

/// Evidence that this log is the one from which a leader has read for the table.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mark {
    /// A random number that one leader uses in one term. The table stores it with its offset.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The leader has read only offsets below this one.
    #[prost(int64, tag = "2")]
    pub end: i64,
}

/// Records how far the table has come, and what a leader is about to read.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TableCommand {
    /// See [`super::Table::since`].
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// See [`TableProgress::is_append`].
    #[prost(bool, tag = "2")]
    pub is_append: bool,
    /// See [`TableProgress::committed`].
    #[prost(int64, tag = "3")]
    pub committed: i64,
    /// See [`TableProgress::start`].
    #[prost(int64, tag = "4")]
    pub start: i64,
    /// The id of the mark that the table has. Earlier marks can no longer reach the table.
    #[prost(fixed64, tag = "5")]
    pub committed_mark: u64,
    /// The mark to add or extend.
    #[prost(message, optional, tag = "6")]
    pub mark: Option<Mark>,
    /// See [`TableProgress::compacted`].
    #[prost(int64, tag = "7")]
    pub compacted: i64,
}

/// A partition's progress in its table.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TableProgress {
    /// See [`super::Table::since`].
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// Whether the table needs every record, so that the partition must not be compacted.
    #[prost(bool, tag = "2")]
    pub is_append: bool,
    /// The table needs no offset below this one.
    #[prost(int64, tag = "3")]
    pub committed: i64,
    /// The log start offset that a table of latest values reflects.
    #[prost(int64, tag = "4")]
    pub start: i64,
    /// Oldest first.
    #[prost(message, repeated, tag = "5")]
    marks: Vec<Mark>,
    /// The offset up to which the log was already compacted when the table began.
    #[prost(int64, tag = "6")]
    pub compacted: i64,
}

impl TableProgress {
    /// Returns whether the offsets below `mark.end` are those that the mark's leader has read.
    #[must_use]
    pub fn has(&self, mark: Mark) -> bool {
        (self.marks.iter()).any(|it| it.id == mark.id && it.end >= mark.end)
    }

    pub(crate) fn apply(&mut self, command: TableCommand) {
        if command.since < self.since {
            return;
        }
        if command.since > self.since {
            *self = Self {
                since: command.since,
                is_append: command.is_append,
                compacted: command.compacted,
                ..Self::default()
            };
        }
        // Only an export has compared the topic's policy with the table's.
        if command.mark.is_some() {
            self.is_append = command.is_append;
        }
        self.committed = self.committed.max(command.committed);
        self.start = self.start.max(command.start);
        let committed = (self.marks.iter()).position(|it| it.id == command.committed_mark);
        self.marks.drain(..committed.unwrap_or(0));
        match (self.marks.last_mut(), command.mark) {
            (Some(last), Some(mark)) if last.id == mark.id => last.end = last.end.max(mark.end),
            (_, mark) => self.marks.extend(mark),
        }
        if self.marks.len() > MARKS_MAX {
            // The first may be the table's.
            self.marks.remove(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(since: u64, committed_mark: u64, id: u64, end: i64) -> TableCommand {
        TableCommand {
            since,
            committed_mark,
            mark: Some(Mark { id, end }),
            ..Default::default()
        }
    }

    #[test]
    fn the_mark_of_the_table_outlasts_any_number_of_leaders_that_commit_nothing() {
        let (mut progress, mark) = (TableProgress::default(), |id, end| Mark { id, end });
        progress.apply(command(1, 0, 1, 5));
        (2..200).for_each(|id| progress.apply(command(1, 1, id, 9)));
        assert!(progress.has(mark(1, 5)) && progress.has(mark(199, 7)));
        assert!(
            !progress.has(mark(1, 6)),
            "its leader did not read that far"
        );
        assert_eq!(progress.marks.len(), MARKS_MAX);

        progress.apply(command(1, 199, 199, 12));
        assert_eq!(progress.marks, [mark(199, 12)]);
    }

    #[test]
    fn a_rebuild_starts_again_and_its_predecessor_has_no_effect() {
        let mut progress = TableProgress::default();
        for (since, committed) in [(1, 9), (2, 3), (1, 20), (2, 1)] {
            progress.apply(TableCommand {
                committed,
                ..command(since, 0, since, 20)
            });
        }
        assert_eq!((progress.committed, progress.marks.len()), (3, 1));
    }
}
