//! Tracks since when a partition has had changes that no head contains. Pure.

use std::collections::VecDeque;

use tokio::time::Instant;

/// A change is noticed at most this long after its acknowledgment.
pub(crate) const NOTICE_DELAY_MS: i64 = 2_000;
/// Beyond this many changes, neighbors are merged, which only makes the result older.
const CHANGES_MAX: usize = 64;

/// How far a partition's log, archive and head have come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) log_end: i64,
    pub(crate) archive_end: i64,
    pub(crate) revision: u64,
    pub(crate) published: Option<u64>,
    /// Whether the topic's configs have stopped its uploads, so that no record waits for one.
    pub(crate) is_paused: bool,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    /// A time before the change, if one is known.
    after: Option<i64>,
    noticed: Instant,
    log_end: i64,
    /// The revision that contains the change, once its records are uploaded.
    revision: Option<u64>,
}

/// The changes that no head contains, oldest first.
#[derive(Debug, Default)]
pub(crate) struct UnsavedChanges {
    changes: VecDeque<Change>,
    last: Position,
}

impl UnsavedChanges {
    /// Records the present position. What it adds to the last one has happened after `after`.
    pub(crate) fn observe(&mut self, position: Position, after: Option<i64>, noticed: Instant) {
        // Threads may deliver their observations out of order.
        if position.revision < self.last.revision {
            return;
        }
        let last = std::mem::replace(&mut self.last, position);
        if position.archive_end < last.archive_end {
            // The archive has started again.
            self.changes.clear();
        }
        if (position.log_end, position.revision) != (last.log_end, last.revision) {
            // The records that a pause has held back may be of any age.
            let has_resumed = last.is_paused && !position.is_paused;
            self.changes.push_back(Change {
                after: after.filter(|_| position.archive_end >= last.archive_end && !has_resumed),
                noticed,
                log_end: position.log_end,
                revision: None,
            });
        }
        for change in self
            .changes
            .iter_mut()
            .filter(|it| position.is_paused || it.log_end <= position.archive_end)
        {
            change.revision.get_or_insert(position.revision);
        }
        self.changes.retain(|it| {
            it.revision
                .is_none_or(|revision| revision > position.published.unwrap_or(0))
        });

        if self.changes.len() > CHANGES_MAX {
            let span = |at: &usize| self.changes[at + 1].noticed - self.changes[at - 1].noticed;
            let at = (1..CHANGES_MAX)
                .min_by_key(span)
                .expect("the range is not empty");
            let later = self.changes.remove(at).expect("it is within the queue");
            let earlier = &mut self.changes[at - 1];
            (earlier.log_end, earlier.revision) = (later.log_end, later.revision);
        } else if self.changes.is_empty() {
            self.changes.shrink_to_fit();
        }
    }

    /// Returns a time before the oldest change, if one is known, and when that change was noticed.
    pub(crate) fn oldest(&self) -> Option<(Option<i64>, Instant)> {
        self.changes.front().map(|it| (it.after, it.noticed))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Observes one position each second, and returns the time before the oldest unsaved change.
    fn since(positions: impl IntoIterator<Item = (i64, i64, u64, u64)>) -> Option<Option<i64>> {
        let (mut unsaved, start) = (UnsavedChanges::default(), Instant::now());
        for (second, (log_end, archive_end, revision, published)) in (0_u32..).zip(positions) {
            let position = Position {
                log_end,
                archive_end,
                revision,
                published: Some(published),
                is_paused: false,
            };
            unsaved.observe(
                position,
                Some(second.into()),
                start + Duration::from_secs(second.into()),
            );
            assert!(unsaved.changes.len() <= CHANGES_MAX);
        }
        unsaved.oldest().map(|it| it.0)
    }

    #[test]
    fn records_are_unsaved_until_a_head_lists_their_object() {
        let steps = [
            (0, 0, 1, 1),
            (5, 0, 1, 1),
            (9, 5, 2, 1),
            (9, 5, 2, 2),
            (9, 9, 3, 3),
            (9, 0, 4, 4),
        ];
        let results = [1, 2, 3, 4, 5, 6].map(|count| since(steps.into_iter().take(count)));
        assert_eq!(
            results,
            [
                None,
                Some(Some(1)),
                Some(Some(1)),
                Some(Some(2)),
                None,
                Some(None)
            ]
        );
    }

    #[test]
    fn records_do_not_wait_for_an_upload_while_uploads_are_paused() {
        let mut unsaved = UnsavedChanges::default();
        for (log_end, is_paused, published, expected) in [
            (9, false, 1, Some(Some(7))),
            // The head for the earlier uploads is still due.
            (0, true, 1, Some(Some(7))),
            (0, true, 2, None),
            (9, false, 2, Some(None)),
        ] {
            let position = Position {
                log_end,
                archive_end: 5,
                revision: 2,
                published: Some(published),
                is_paused,
            };
            unsaved.observe(position, Some(7), Instant::now());
            assert_eq!(unsaved.oldest().map(|it| it.0), expected, "{position:?}");
        }
    }

    #[test]
    fn a_long_backlog_errs_only_slightly_and_to_the_past() {
        let writes = (0..600).map(|second| (second, 0, 1, 1));
        let since = since(writes.chain([(599, 300, 2, 2)])).flatten().unwrap();
        assert!((280..=301).contains(&since), "{since}");
    }
}
