//! A model of the valid states of a log after a crash, based on the submitted and acknowledged
//! operations.

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex, Term};
use ottla_protocol::batch::BatchHeader;

use crate::entry::{EntryBody, NewEntry, StoredEntry};
use crate::test_kit::stamped;
use crate::{Checkpoint, Log, LogError, LogRecoveryReport};

/// One possible history of the log, with all its entries, including purged ones.
#[derive(Clone, Debug, Default)]
pub(super) struct LogHistory {
    /// The last entry of the received snapshot, if the log was reset to one. `origin_offset` is the
    /// offset after that entry.
    pub(super) origin: Option<LogId>,
    origin_offset: Offset,
    pub(crate) entries: Vec<StoredEntry>,
    /// The number of entries that were reported as durable.
    pub(crate) durable: usize,
}

impl LogHistory {
    pub(super) fn behind(id: LogId, offset: Offset) -> Self {
        Self {
            origin: Some(id),
            origin_offset: offset,
            ..Self::default()
        }
    }

    pub(super) fn first(&self) -> RaftIndex {
        self.origin.map_or(RaftIndex(0), |id| id.index.next())
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.id).or(self.origin)
    }

    pub(super) fn next_offset(&self) -> Offset {
        self.entries.last().map_or(self.origin_offset, behind)
    }

    /// Returns the number of entries before `index`.
    pub(super) fn before(&self, index: RaftIndex) -> usize {
        usize::try_from(index.0.saturating_sub(self.first().0))
            .expect("a small log")
            .min(self.entries.len())
    }

    pub(super) fn get(&self, index: RaftIndex) -> Option<&StoredEntry> {
        self.entries
            .get(self.before(index))
            .filter(|entry| entry.id.index == index)
    }

    fn keep(&mut self, count: usize) {
        self.entries.truncate(count);
        self.durable = self.durable.min(count);
    }
}

/// Returns the offset after an entry.
fn behind(entry: &StoredEntry) -> Offset {
    match &entry.body {
        EntryBody::Records(batch) => {
            Offset(BatchHeader::parse(batch).expect("a batch").next_offset())
        }
        EntryBody::Raft { .. } => entry.base_offset,
    }
}

/// The expected state of the log, including the alternatives that a crash may produce.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) now: LogHistory,
    /// Earlier histories that a crash may restore, because the truncation that replaced them has
    /// not returned yet.
    pub(super) before: Vec<LogHistory>,
    /// The highest term of any truncated entry. Later entries come from a new leader and need a
    /// higher term.
    ended: Term,
    pub(super) committed: Option<LogId>,
    /// The last requested purge point. `purged_durable` is the last one that was reported as
    /// durable.
    pub(super) purged: Option<LogId>,
    pub(super) purged_durable: Option<LogId>,
    /// Every checkpoint that was submitted. `described` is the newest one that was reported as
    /// durable.
    pub(super) checkpoints: Vec<Checkpoint>,
    pub(super) described: Option<LogId>,
}

impl Model {
    /// Adds an entry as the log will store it. Called before the write, because even a failed
    /// append may persist the entry.
    pub(super) fn append(&mut self, entry: &NewEntry) {
        let base_offset = self.now.next_offset();
        let body = match &entry.body {
            EntryBody::Records(batch) => {
                EntryBody::Records(stamped(batch, base_offset.0, entry.id.term.epoch()).into())
            }
            raft => raft.clone(),
        };
        self.now.entries.push(StoredEntry {
            id: entry.id,
            base_offset,
            body,
        });
    }

    /// Returns the term for the next entry. It is at least the last term, and higher than the term
    /// of any truncated entry.
    pub(super) fn term(&self) -> Term {
        self.now
            .last()
            .map_or(Term(1), |last| last.term)
            .max(self.ended.next())
    }

    fn end_term(&mut self) {
        self.ended = self
            .ended
            .max(self.now.last().map_or(Term(0), |last| last.term));
    }

    pub(super) fn truncate(&mut self, from: RaftIndex) {
        self.end_term();
        self.before.push(self.now.clone());
        let kept = self.now.before(from);
        self.now.keep(kept);
    }

    /// Resets the log to a snapshot from another replica. Until the snapshot is durable, a crash
    /// may restore the old history.
    pub(super) fn reset_to_snapshot(&mut self, id: LogId, offset: Offset) {
        self.end_term();
        self.before.push(std::mem::replace(
            &mut self.now,
            LogHistory::behind(id, offset),
        ));
    }

    /// Records that a flush reported the entries up to `upto` as durable.
    pub(super) fn flushed(&mut self, upto: LogId) {
        self.now.durable = self.now.durable.max(self.now.before(upto.index.next()));
    }

    /// Compares the log with each possible history, and continues with the one that matches.
    pub(super) fn check(&mut self, log: &Log, recovered: &LogRecoveryReport) -> Result<(), String> {
        if recovered.forgotten || !recovered.damage.is_empty() {
            return Err(format!(
                "unexpected lost entries or corruption: {recovered:?}"
            ));
        }
        self.check_purged(log)?;

        let state = log.state();
        let candidates: Vec<LogHistory> = self
            .before
            .iter()
            .rev()
            .chain([&self.now])
            .rev()
            .cloned()
            .collect();
        let mut why = Vec::new();
        let found = candidates
            .into_iter()
            .find_map(|version| match fits(&version, log) {
                Ok(count) => {
                    let mut version = version;
                    version.entries.truncate(count);
                    version.durable = count;
                    Some(version)
                }
                Err(reason) => {
                    why.push(reason);
                    None
                }
            });
        let Some(found) = found else {
            return Err(format!(
                "the recovered state {state:?} matches no possible history: {why:#?}"
            ));
        };

        (self.now, self.before) = (found, Vec::new());
        self.purged = state.purged;
        self.purged_durable = state.purged;
        self.committed = self.committed.min(self.now.last());
        if state.flushed != state.last
            || state.last != self.now.last()
            || state.log_end_offset != self.now.next_offset()
        {
            return Err(format!(
                "the log state does not match the entries: {state:?}, {:?}",
                self.now.last()
            ));
        }
        self.check_checkpoint(recovered)?;
        match recovered.committed {
            Some(committed) if Some(committed) > self.committed => {
                Err(format!("not committed: {committed}"))
            }
            _ => Ok(()),
        }
    }

    fn check_purged(&self, log: &Log) -> Result<(), String> {
        let purged = log.state().purged;
        if purged < self.purged_durable || purged > self.purged {
            let (from, to) = (self.purged_durable, self.purged);
            return Err(format!(
                "the purge point is {purged:?}, not between {from:?} and {to:?}"
            ));
        }
        Ok(())
    }

    fn check_checkpoint(&self, recovered: &LogRecoveryReport) -> Result<(), String> {
        let found = recovered.checkpoint.as_ref();
        if found.is_some_and(|found| !self.checkpoints.contains(found)) {
            return Err(format!(
                "recovered a checkpoint that was never stored: {found:?}"
            ));
        }
        if found.map(|found| found.id) < self.described {
            return Err(format!(
                "the checkpoint at {:?} was durable, but recovery found {found:?}",
                self.described
            ));
        }
        Ok(())
    }
}

/// Returns the number of entries of `version` that the log contains, or an error if the log is not
/// a valid prefix of that history.
fn fits(version: &LogHistory, log: &Log) -> Result<usize, String> {
    let state = log.state();
    let first = state.purged.map_or(version.first(), |purged| {
        purged.index.next().max(version.first())
    });
    let next = state.last.map_or(version.first(), |last| last.index.next());
    if state.last < version.origin {
        return Err(format!(
            "the log ends before the snapshot at {:?}",
            version.origin
        ));
    }
    let count = version.before(next);
    if version.first().0 + u64::try_from(count).expect("small") != next.0 {
        return Err(format!(
            "the log continues to {next}, past {:?}",
            version.last()
        ));
    }
    if count < version.durable {
        return Err(format!(
            "lost entries: the log ends before {next}, {} were durable but {count} remain",
            version.durable
        ));
    }

    let found = match log.read_entries(first..next, u64::MAX) {
        Ok(found) => found,
        Err(LogError::NoSuchEntries { .. }) if first == next => Vec::new(),
        Err(error) => return Err(format!("cannot be read: {error}")),
    };
    let expected = &version.entries[version.before(first)..count];
    if let Some((expected, found)) = expected
        .iter()
        .zip(&found)
        .find(|(expected, found)| expected != found)
    {
        return Err(format!(
            "expected entry {}, found {} at index {}",
            expected.id, found.id, expected.id.index
        ));
    }
    if expected.len() != found.len() {
        let next = RaftIndex(first.0 + u64::try_from(found.len()).expect("small"));
        let why = log
            .read_entries(next..next.next(), 1)
            .map(|_| ())
            .map_err(|error| error.to_string());
        return Err(format!(
            "{} entries instead of {}: {why:?}",
            found.len(),
            expected.len()
        ));
    }
    served(&version.entries[..count], log).map(|()| count)
}

/// Checks that a consumer reads exactly the batches in `entries`, starting at the first locally
/// stored offset.
fn served(entries: &[StoredEntry], log: &Log) -> Result<(), String> {
    let (from, end) = (log.local_log_start_offset(), log.state().log_end_offset);
    let batches = entries
        .iter()
        .filter(|entry| entry.base_offset >= from)
        .filter_map(|entry| match &entry.body {
            EntryBody::Records(batch) => Some(batch.clone()),
            EntryBody::Raft { .. } => None,
        });
    let expected: Vec<Bytes> = batches.collect();
    let read = log
        .read_copy(from, usize::MAX, end)
        .map_err(|error| format!("cannot be served: {error}"))?;
    if read.slices.concat() == expected.concat() {
        Ok(())
    } else {
        Err(format!("wrong data served from {from}"))
    }
}
