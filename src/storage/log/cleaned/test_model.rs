//! A reference model that tracks every record written to a log and computes which ones must survive
//! compaction. It shares no code with the cleaner.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_base::ids::{Offset, Term};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::marker::Marker;
use ottla_protocol::record::{Record, read_records};

use super::CompactionTarget;

pub(super) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Like `assert!`, but returns an error instead of panicking, so that tests can check that planted
/// bugs are detected.
macro_rules! ensure {
    ($holds:expr, $($why:tt)+) => {
        if !$holds {
            return Err(format!($($why)+).into());
        }
    };
}
pub(super) use ensure;

/// A record or transaction marker, together with the batch metadata that a client sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) record: Record,
    pub(super) epoch: Term,
    /// The producer ID, if the record belongs to a transaction.
    pub(super) transaction: Option<i64>,
    /// For a transaction marker, whether it is a commit. `None` for a data record.
    pub(super) commits: Option<bool>,
    attributes: i16,
    sequence: i64,
}

impl Row {
    pub(super) fn all_of(batch: &Bytes) -> Outcome<Vec<Self>> {
        let header = BatchHeader::parse(batch)?;
        let row = |record: Record| Self {
            epoch: Term(header.leader_epoch.unsigned_abs().into()),
            transaction: header.is_transactional().then_some(header.producer_id),
            commits: header
                .is_control()
                .then(|| Marker::decode(batch).expect("a marker").commits),
            attributes: header.attributes,
            sequence: i64::from(header.base_sequence) + record.offset - header.base_offset,
            record,
        };
        Ok(read_records(batch, 64 << 20)?
            .map(|record| record.map(row))
            .collect::<Result<_, _>>()?)
    }

    pub(super) fn offset(&self) -> Offset {
        Offset(self.record.offset)
    }
}

/// Returns the offset of each key's current value, as seen by a consumer that reads `rows` in
/// order.
pub(super) fn table<'a>(rows: impl IntoIterator<Item = &'a Row>) -> BTreeMap<&'a Bytes, Offset> {
    let mut table = BTreeMap::new();
    for row in rows {
        match (&row.record.key, &row.record.value) {
            (Some(key), Some(_)) => drop(table.insert(key, row.offset())),
            (Some(key), None) => drop(table.remove(key)),
            (None, _) => {}
        }
    }
    table
}

#[derive(Clone, Default)]
pub(super) struct Model {
    /// The records and markers written, one per offset.
    pub(super) rows: Vec<Row>,
    /// The base offset of each batch.
    pub(super) batches: Vec<Offset>,
    /// The start offset of each term.
    pub(super) terms: Vec<(Term, Offset)>,
    pub(super) flushed: Offset,
    pub(super) log_start: Offset,
    pub(super) cleaning: CompactionTarget,
    /// The cleaned end offset after the last swap that was reported as complete.
    pub(super) swapped: Offset,
    /// The offsets that a reader has already observed as removed.
    gone: BTreeSet<Offset>,
}

impl Model {
    pub(super) fn end(&self) -> Offset {
        self.rows
            .last()
            .map_or(Offset(0), |row| row.offset().next())
    }

    pub(super) fn rows_from(&self, offset: Offset) -> &[Row] {
        &self.rows[usize::try_from(offset.0).expect("small")..]
    }

    fn marker_of(&self, row: &Row) -> Option<&Row> {
        row.transaction?;
        self.rows_from(row.offset())
            .iter()
            .find(|it| it.commits.is_some() && it.transaction == row.transaction)
    }

    pub(super) fn is_committed(&self, row: &Row) -> bool {
        row.commits.is_none()
            && (row.transaction.is_none()
                || self
                    .marker_of(row)
                    .is_some_and(|it| it.commits == Some(true)))
    }

    pub(super) fn last_stable(&self) -> Offset {
        let is_open = |row: &&Row| row.transaction.is_some() && self.marker_of(row).is_none();
        self.rows
            .iter()
            .find(is_open)
            .map_or(self.end(), Row::offset)
    }

    /// Returns the committed records from the log start offset up to `end`.
    fn committed(&self, end: Offset) -> impl Iterator<Item = &Row> {
        self.rows_from(self.log_start)
            .iter()
            .filter(move |row| row.offset() < end && self.is_committed(row))
    }

    /// Returns the offsets that must survive compaction.
    fn surviving_offsets(&self) -> BTreeSet<Offset> {
        let CompactionTarget { upto, horizon, .. } = self.cleaning;
        let newest: BTreeMap<_, _> = self
            .committed(upto)
            .map(|row| (&row.record.key, row.offset()))
            .collect();
        let mut staying = BTreeSet::new();
        for row in self.committed(upto) {
            let has_expired = row.record.value.is_none() && row.offset() < horizon;
            if row.record.key.is_none() || (newest[&row.record.key] == row.offset() && !has_expired)
            {
                staying.insert(row.offset());
                staying.extend(self.marker_of(row).map(Row::offset));
            }
        }
        let is_young =
            |row: &&Row| row.offset() >= if row.commits.is_some() { horizon } else { upto };
        staying.extend(
            self.rows_from(self.log_start)
                .iter()
                .filter(is_young)
                .map(Row::offset),
        );
        staying
    }

    /// Checks the records `seen` by a full read of the log against the model. Until compaction is
    /// done, the log may still hold records that compaction will remove.
    pub(super) fn check(&mut self, seen: &[Row], cleaned_end: Offset, is_done: bool) -> Outcome {
        ensure!(
            seen.is_sorted_by(|a, b| a.offset() < b.offset()),
            "time-travel: offsets are not increasing"
        );
        let (offsets, staying) = (
            seen.iter().map(Row::offset).collect::<BTreeSet<_>>(),
            self.surviving_offsets(),
        );
        let lost: Vec<_> = staying.difference(&offsets).collect();
        ensure!(
            lost.is_empty(),
            "compaction-loss: offsets {lost:?} were lost by {:?}",
            self.cleaning
        );

        // Records below the log start offset may still be stored, in which case their markers are
        // kept too.
        let deleted = self
            .rows
            .iter()
            .filter(|row| row.offset() < self.log_start && self.is_committed(row));
        let may_stay: Vec<_> = deleted
            .filter_map(|row| self.marker_of(row))
            .map(Row::offset)
            .collect();
        let mut keys = BTreeSet::new();
        for row in seen {
            let at = row.offset();
            ensure!(
                self.rows_from(at).first() == Some(row),
                "{row:?} was not written"
            );
            ensure!(
                !self.gone.contains(&at),
                "time-travel: removed offset {at} has reappeared"
            );
            ensure!(
                self.marker_of(row)
                    .is_none_or(|it| offsets.contains(&it.offset())),
                "{at} has lost its marker"
            );
            if at < cleaned_end && row.commits.is_none() {
                ensure!(
                    self.is_committed(row),
                    "aborted record {at} is in a cleaned segment"
                );
                ensure!(
                    row.record.key.as_ref().is_none_or(|key| keys.insert(key)),
                    "the key at offset {at} is duplicated"
                );
            }
            ensure!(
                !is_done || staying.contains(&at) || may_stay.contains(&at),
                "{at} was not removed by {:?}",
                self.cleaning
            );
        }
        self.gone = self
            .rows
            .iter()
            .map(Row::offset)
            .filter(|at| !offsets.contains(at))
            .collect();
        Ok(())
    }

    /// Checks the records that a `read_committed` consumer received between the log start offset
    /// and the last stable offset.
    pub(super) fn check_consumed(&self, consumed: &[Row]) -> Outcome {
        ensure!(
            consumed.is_sorted_by(|a, b| a.offset() < b.offset()),
            "time-travel: offsets are not increasing"
        );
        ensure!(
            consumed.iter().all(|row| self.is_committed(row)),
            "an aborted record was consumed"
        );
        let (has, wanted) = (table(consumed), table(self.committed(self.last_stable())));
        ensure!(
            has == wanted,
            "compaction-loss: a consumer has {has:?}, not {wanted:?}"
        );
        Ok(())
    }
}
