//! Reads a log the way clients do and compares the result with the model.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use ottla_base::ids::{Offset, Timestamp};
use ottla_protocol::batch::{BatchHeader, crc_matches};

use super::test_kit::Replica;
use super::test_model::{Outcome, Row, ensure};
use crate::name::{INDEX, LOG};
use crate::{FetchedBatches, Log, LogReadOutcome, TimedOffset};

/// Performs one fetch, loading cold data into the page cache as needed.
pub(super) fn fetch(log: &Log, range: &Range<Offset>, max_bytes: usize) -> Outcome<FetchedBatches> {
    for _ in 0..100 {
        match log.read(range.start, max_bytes, range.end)? {
            LogReadOutcome::Fetched(fetched) => return Ok(fetched),
            LogReadOutcome::NeedsDevice(cold) => drop(log.warm(cold)?),
        }
    }
    Err("the data is still cold after 100 attempts".into())
}

/// Returns the records of a fetch result at or after offset `from`.
pub(super) fn rows_of(fetched: &FetchedBatches, from: Offset) -> Outcome<Vec<Row>> {
    let (mut bytes, mut all) = (Bytes::from(fetched.slices.concat()), Vec::new());
    while !bytes.is_empty() {
        let header = BatchHeader::parse(&bytes)?;
        let batch = bytes.split_to(header.size_bytes());
        let rows = Row::all_of(&batch)?;
        ensure!(
            crc_matches(&batch) && header.last_offset() >= from.0,
            "invalid batch {header:?} was served for offset {from}"
        );
        ensure!(
            rows.last().map(|row| row.record.offset) == Some(header.last_offset()),
            "{header:?} ends with a gap"
        );
        let latest = rows.iter().map(|row| row.record.timestamp).max();
        ensure!(
            latest == Some(header.max_timestamp),
            "{header:?} has the timestamp of a removed record"
        );
        all.extend(rows.into_iter().filter(|row| row.offset() >= from));
    }
    Ok(all)
}

/// A `read_committed` consumer.
#[derive(Clone, Default)]
pub(super) struct Consumer {
    pub(super) position: Offset,
    pub(super) rows: Vec<Row>,
}

impl Consumer {
    pub(super) fn at(position: Offset) -> Self {
        Self {
            position,
            rows: Vec::new(),
        }
    }

    /// Fetches once, and drops aborted records as the Java client does.
    pub(super) fn poll(&mut self, log: &Log, last_stable: Offset, max_bytes: usize) -> Outcome {
        let fetched = fetch(log, &(self.position..last_stable), max_bytes)?;
        let mut aborted = log.aborted(
            &(self.position..fetched.next_offset),
            log.state().log_end_offset,
        )?;
        let mut aborting = BTreeSet::new();
        for row in rows_of(&fetched, self.position)? {
            aborting.extend(
                aborted
                    .extract_if(.., |it| it.first <= row.offset())
                    .map(|it| Some(it.producer.0)),
            );
            match row.commits {
                Some(false) => drop(aborting.remove(&row.transaction)),
                None if !aborting.contains(&row.transaction) => self.rows.push(row),
                Some(true) | None => {}
            }
        }
        ensure!(
            fetched.next_offset > self.position || self.position == last_stable,
            "stuck at {}",
            self.position
        );
        self.position = fetched.next_offset;
        Ok(())
    }
}

impl Replica {
    /// Returns all records and transaction markers from the log start offset onward.
    pub(super) fn rows(&self) -> Outcome<Vec<Row>> {
        let (mut left, mut rows) = (self.model.log_start..self.model.end(), Vec::new());
        while !left.is_empty() {
            let fetched = fetch(&self.log, &left, 2000)?;
            ensure!(fetched.next_offset > left.start, "stuck at {}", left.start);
            rows.extend(rows_of(&fetched, left.start)?);
            left.start = fetched.next_offset;
        }
        Ok(rows)
    }

    pub(super) fn offsets(&self) -> Outcome<Vec<i64>> {
        Ok(self.rows()?.iter().map(|row| row.record.offset).collect())
    }

    /// Verifies reads from the start of the log and from every offset.
    pub(super) fn check(&mut self) -> Outcome {
        self.check_every(1)?;
        self.check_files()
    }

    /// Verifies reads from the start of the log and from every `stride`-th offset.
    pub(super) fn check_every(&mut self, stride: usize) -> Outcome {
        let (seen, cleaned) = (self.rows()?, self.log.cleaned());
        self.model
            .check(&seen, cleaned.end, self.model.cleaning.is_done(cleaned))?;

        let (mut consumer, last_stable) =
            (Consumer::at(self.model.log_start), self.model.last_stable());
        while consumer.position < last_stable {
            consumer.poll(&self.log, last_stable, 1000)?;
        }
        self.model.check_consumed(&consumer.rows)?;

        let first = usize::try_from(self.disk.ops())? % stride;
        for row in self
            .model
            .rows_from(self.model.log_start)
            .iter()
            .skip(first)
            .step_by(stride)
        {
            self.check_from(row.offset(), &seen, last_stable)?;
            self.check_lookups(row, &seen)?;
        }

        let found = self
            .log
            .max_timestamp(self.model.log_start..self.model.end())?;
        let latest = seen
            .iter()
            .rev()
            .max_by_key(|row| row.record.timestamp)
            .map(timed);
        let is_deleted = found.is_some_and(|it| it.offset < self.model.log_start);
        ensure!(
            found == latest || is_deleted,
            "the latest record is {latest:?}, not {found:?}"
        );

        let is_tombstone = |row: &&Row| row.record.key.is_some() && row.record.value.is_none();
        if let Some(first) = seen
            .iter()
            .find(is_tombstone)
            .map(Row::offset)
            .filter(|at| *at < cleaned.end)
        {
            ensure!(
                self.log.first_expiring().is_some_and(|at| at <= first),
                "the tombstone at {first} is not tracked"
            );
        }
        Ok(())
    }

    fn check_from(&self, from: Offset, seen: &[Row], last_stable: Offset) -> Outcome {
        let end = self.model.end();
        let upto = |end: Offset| {
            seen.iter()
                .filter(move |row| (from..end).contains(&row.offset()))
        };
        for fetched in [
            fetch(&self.log, &(from..end), 1)?,
            self.log.read_copy(from, 1, end)?,
        ] {
            let rows = rows_of(&fetched, from)?;
            ensure!(
                rows.iter().eq(upto(fetched.next_offset)),
                "a reader from {from} sees {rows:?}"
            );
            ensure!(
                rows.first() == upto(end).next(),
                "a reader from {from} gets no record"
            );
        }
        if from < last_stable {
            let mut consumer = Consumer::at(from);
            consumer.poll(&self.log, last_stable, 300)?;
            let committed = upto(consumer.position).filter(|row| self.model.is_committed(row));
            ensure!(
                consumer.rows.iter().eq(committed),
                "a consumer from {from} sees {:?}",
                consumer.rows
            );
        }
        Ok(())
    }

    /// Verifies the timestamp and leader epoch lookups for a record, which compaction may have
    /// removed.
    fn check_lookups(&self, row: &Row, seen: &[Row]) -> Outcome {
        let (time, end) = (row.record.timestamp, self.model.end());
        for start in [self.model.log_start, row.offset()] {
            let found = self.log.offset_for_time(Timestamp(time), start..end)?;
            let first = seen
                .iter()
                .find(|it| it.offset() >= start && it.record.timestamp >= time)
                .map(timed);
            ensure!(
                found == first,
                "timestamp {time} from offset {start}: expected {first:?}, found {found:?}"
            );
        }
        let next = self
            .model
            .terms
            .iter()
            .find(|(term, _)| *term > row.epoch)
            .map_or(end, |(_, first)| *first);
        let found = (
            self.log.epoch_at(row.offset()),
            self.log.end_offset_for_epoch(row.epoch),
        );
        ensure!(
            found == (Some(row.epoch), Some((row.epoch, next))),
            "{found:?} is not the epoch of {row:?}"
        );
        Ok(())
    }

    /// Verifies that every file in the `cleaned` directory belongs to a listed segment.
    pub(super) fn check_files(&self) -> Outcome {
        self.disk.run_all();
        let listed = self.cleaned_paths();
        for file in self.cleaned_files() {
            ensure!(
                listed.contains(&file.replace(INDEX, LOG)),
                "{file} is left over"
            );
        }
        Ok(())
    }
}

fn timed(row: &Row) -> TimedOffset {
    TimedOffset {
        offset: row.offset(),
        timestamp: Timestamp(row.record.timestamp),
        epoch: row.epoch,
    }
}
