//! A log's epoch table, which records where each term starts (Kafka's leader epoch cache).
//!
//! A term is added with its first entry (the new leader's blank entry) and removed when that entry
//! is truncated. Terms and indexes are strictly increasing, and start offsets never decrease.
//! `OffsetForLeaderEpoch` requests are served from this table (KIP-101).

use std::ops::RangeInclusive;

use ottla_base::ids::{LogId, Offset, RaftIndex, Term};

/// The start of a term in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The term, which is also the Kafka leader epoch.
    pub term: Term,
    /// The index of the term's first entry.
    pub index: RaftIndex,
    /// The base offset of the term's first entry.
    pub offset: Offset,
}

/// The start of each term in a log, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochTable(Vec<EpochStart>);

impl EpochTable {
    /// Creates a table from the term starts stored in a checkpoint. Returns `None` if they are not
    /// in increasing order.
    #[must_use]
    pub fn new(starts: Vec<EpochStart>) -> Option<Self> {
        let rises = |pair: &[EpochStart]| {
            pair[0].term < pair[1].term
                && pair[0].index < pair[1].index
                && pair[0].offset <= pair[1].offset
        };
        starts.windows(2).all(rises).then_some(Self(starts))
    }

    /// Returns the start of each term, oldest first.
    #[must_use]
    pub fn starts(&self) -> &[EpochStart] {
        &self.0
    }

    /// Records the term of a newly appended entry, if the term is new.
    ///
    /// # Panics
    /// If the term is lower than the last term. The caller must check this first.
    pub fn observe(&mut self, id: LogId, base_offset: Offset) {
        match self.0.last() {
            Some(last) if last.term == id.term => {}
            Some(last) => {
                assert!(
                    last.term < id.term && last.index < id.index,
                    "the terms and indexes of a log must increase"
                );
                self.0.push(EpochStart {
                    term: id.term,
                    index: id.index,
                    offset: base_offset,
                });
            }
            None => self.0.push(EpochStart {
                term: id.term,
                index: id.index,
                offset: base_offset,
            }),
        }
    }

    /// Corrects the table with the actual term of a repaired entry. Must be called in log order.
    pub(super) fn correct(&mut self, id: LogId, base_offset: Offset) {
        if let Some(known) = self.0.iter_mut().find(|start| start.term == id.term) {
            if known.index < id.index {
                return;
            }
            if known.index == id.index {
                known.offset = base_offset;
                return;
            }
        }

        let mut starts = self.0.clone();
        // Drop term starts that were guessed for other corrupt entries and contradict this entry.
        starts.retain(|start| {
            let is_other = start.term != id.term && start.index != id.index;
            is_other && (start.term < id.term) == (start.index < id.index)
        });
        let at = starts.partition_point(|start| start.index < id.index);
        starts.insert(
            at,
            EpochStart {
                term: id.term,
                index: id.index,
                offset: base_offset,
            },
        );
        if let Some(corrected) = Self::new(starts) {
            *self = corrected;
        }
    }

    /// Removes the terms that start at or after `index`.
    pub fn truncate_from(&mut self, index: RaftIndex) {
        self.0.retain(|start| start.index < index);
    }

    /// Removes the terms that end before the entry at `index`. This works by index, because a term
    /// without records shares its start offset with the next term.
    pub fn forget_before(&mut self, index: RaftIndex) {
        let keep = self
            .0
            .partition_point(|start| start.index <= index)
            .saturating_sub(1);
        self.0.drain(..keep);
    }

    /// Returns the table as it was when `index` was the last entry.
    #[must_use]
    pub fn upto(&self, index: RaftIndex) -> Vec<EpochStart> {
        self.0
            .iter()
            .copied()
            .take_while(|start| start.index <= index)
            .collect()
    }

    /// Returns the term of the entry at `index`, or `None` if the table starts later.
    #[must_use]
    pub fn term_at(&self, index: RaftIndex) -> Option<Term> {
        let after = self.0.partition_point(|start| start.index <= index);
        after.checked_sub(1).map(|at| self.0[at].term)
    }

    /// Returns the id of the last entry of each term within `range`, oldest first. Returns `None`
    /// if the table starts after the start of the range.
    #[must_use]
    pub fn last_ids(&self, range: RangeInclusive<RaftIndex>) -> Option<Vec<LogId>> {
        let (first, last) = range.into_inner();
        self.term_at(first)?;
        let ends = self
            .0
            .iter()
            .skip(1)
            .map(|next| RaftIndex(next.index.0 - 1))
            .chain([last]);
        let ids = self.0.iter().zip(ends).map(|(start, end)| LogId {
            term: start.term,
            index: end.min(last),
        });
        let begun = self.0.partition_point(|start| start.index <= last);
        Some(ids.take(begun).filter(|id| id.index >= first).collect())
    }

    /// Returns the term of the batch that contains `offset`, or `None` if the table starts later.
    #[must_use]
    pub fn term_at_offset(&self, offset: Offset) -> Option<Term> {
        let after = self.0.partition_point(|start| start.offset <= offset);
        after.checked_sub(1).map(|at| self.0[at].term)
    }

    /// Returns the first index of the term that contains `offset`, or 0 if the table starts later.
    pub(super) fn start_of(&self, offset: Offset) -> RaftIndex {
        self.0
            .iter()
            .rev()
            .find(|start| start.offset <= offset)
            .map_or(RaftIndex(0), |start| start.index)
    }

    /// Returns the largest known term that is at most `term`, and that term's end offset. If all
    /// known terms are higher, returns `term` itself and the first known offset. Returns `None` if
    /// `term` is higher than all known terms.
    #[must_use]
    pub fn end_offset_for(&self, term: Term, next_offset: Offset) -> Option<(Term, Offset)> {
        let last = self.0.last()?;
        if term > last.term {
            return None;
        }
        if term == last.term {
            return Some((term, next_offset));
        }
        let after = self.0.partition_point(|start| start.term <= term);
        match after.checked_sub(1) {
            Some(at) => Some((self.0[at].term, self.0[after].offset)),
            None => Some((term, self.0[0].offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(term: u64, index: u64, offset: i64) -> EpochStart {
        EpochStart {
            term: Term(term),
            index: RaftIndex(index),
            offset: Offset(offset),
        }
    }

    fn table() -> EpochTable {
        EpochTable::new(vec![
            start(1, 0, 0),
            start(3, 5, 10),
            start(4, 9, 10),
            start(7, 12, 30),
        ])
        .expect("rises")
    }

    #[test]
    fn an_epoch_ends_where_the_next_one_begins() {
        let end = |term| {
            table()
                .end_offset_for(Term(term), Offset(44))
                .map(|(term, offset)| (term.0, offset.0))
        };
        assert_eq!(end(1), Some((1, 10)));
        assert_eq!(
            end(2),
            Some((1, 10)),
            "a term without entries resolves to the previous term"
        );
        assert_eq!(end(3), Some((3, 10)), "a term without records is empty");
        assert_eq!(end(6), Some((4, 30)));
        assert_eq!(end(7), Some((7, 44)));
        assert_eq!(end(8), None);
        assert_eq!(
            end(0),
            Some((0, 0)),
            "a term older than all known terms ends at the first known offset"
        );
        assert_eq!(
            EpochTable::default().end_offset_for(Term(1), Offset(0)),
            None
        );
    }

    #[test]
    fn term_lookups_follow_truncation_appends_and_prefix_removal() {
        let mut table = table();
        assert_eq!(table.term_at(RaftIndex(8)), Some(Term(3)));
        assert_eq!(table.term_at_offset(Offset(29)), Some(Term(4)));
        table.truncate_from(RaftIndex(9));
        assert_eq!(table.term_at(RaftIndex(11)), Some(Term(3)));
        table.observe(
            LogId {
                term: Term(9),
                index: RaftIndex(9),
            },
            Offset(20),
        );
        table.observe(
            LogId {
                term: Term(9),
                index: RaftIndex(10),
            },
            Offset(20),
        );
        assert_eq!(table.starts().last(), Some(&start(9, 9, 20)));
        table.forget_before(RaftIndex(8));
        assert_eq!(table.starts(), [start(3, 5, 10), start(9, 9, 20)]);
        assert_eq!(table.upto(RaftIndex(8)), [start(3, 5, 10)]);
    }

    #[test]
    fn correcting_an_entry_replaces_a_guessed_epoch_start() {
        // Term 3 was guessed to start at index 10, but actually starts one entry later.
        let mut table = EpochTable::new(vec![start(1, 0, 0), start(3, 10, 50)]).unwrap();
        table.correct(
            LogId {
                term: Term(2),
                index: RaftIndex(10),
            },
            Offset(50),
        );
        table.correct(
            LogId {
                term: Term(3),
                index: RaftIndex(11),
            },
            Offset(51),
        );
        assert_eq!(
            table.starts(),
            [start(1, 0, 0), start(2, 10, 50), start(3, 11, 51)]
        );
        // Term 2 starts before its first readable entry.
        table.correct(
            LogId {
                term: Term(2),
                index: RaftIndex(8),
            },
            Offset(40),
        );
        assert_eq!(
            table.starts(),
            [start(1, 0, 0), start(2, 8, 40), start(3, 11, 51)]
        );
        table.correct(
            LogId {
                term: Term(2),
                index: RaftIndex(9),
            },
            Offset(45),
        );
        assert_eq!(
            table.starts(),
            [start(1, 0, 0), start(2, 8, 40), start(3, 11, 51)]
        );
    }

    #[test]
    fn a_table_with_a_repeated_term_or_a_decreasing_offset_is_rejected() {
        assert_eq!(EpochTable::new(vec![start(2, 0, 0), start(2, 4, 9)]), None);
        assert_eq!(EpochTable::new(vec![start(2, 5, 9), start(3, 6, 8)]), None);
    }

    #[test]
    fn last_ids_returns_the_last_entry_of_each_term_in_a_range() {
        let table =
            EpochTable::new(vec![start(1, 0, 0), start(4, 5, 10), start(9, 6, 20)]).unwrap();
        let id = |term, index| LogId {
            term: Term(term),
            index: RaftIndex(index),
        };
        let ids = |first, last| table.last_ids(RaftIndex(first)..=RaftIndex(last)).unwrap();
        assert_eq!(ids(0, 8), [id(1, 4), id(4, 5), id(9, 8)]);
        assert_eq!(ids(3, 3), [id(1, 3)]);
        assert_eq!(ids(5, 6), [id(4, 5), id(9, 6)]);
        assert_eq!(ids(7, 8), [id(9, 8)]);
        let late = EpochTable::new(vec![start(4, 5, 10)]).unwrap();
        assert_eq!(late.last_ids(RaftIndex(3)..=RaftIndex(6)), None);
    }
}
