//! A copy of what was appended to a log since its last flush began, for the write-ahead log, as long as that is little.

use super::entry::StampedEntry;
use crate::flaws::{Flaw, Flaws};
use crate::ids::RaftIndex;

/// A flush of more bytes syncs its segment: to write them twice would cost more.
pub const SMALL_FLUSH_BYTES: u64 = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct Unflushed {
    /// Whether copies are made at all.
    pub(super) is_kept: bool,
    pub(super) flaws: Flaws,
    /// The first of the copied entries. They end with the log's last entry.
    first: Option<RaftIndex>,
    bytes: Vec<u8>,
}

impl Unflushed {
    /// Takes entries that were appended. If that makes too many bytes, the copy begins again behind them.
    pub(super) fn push(&mut self, entries: &[StampedEntry]) {
        let bytes: u64 = entries.iter().map(StampedEntry::size).sum();
        if !self.is_kept || self.bytes.len() as u64 + bytes > SMALL_FLUSH_BYTES {
            return self.clear();
        }
        self.first = self.first.or(entries.first().map(|entry| entry.id.index));
        self.bytes.reserve(usize::try_from(bytes).expect("it is small"));
        entries.iter().flat_map(StampedEntry::slices).for_each(|slice| self.bytes.extend_from_slice(&slice));
    }

    pub(super) fn clear(&mut self) {
        (self.first, self.bytes) = (None, Vec::new());
    }

    /// Takes the copy, and returns it if it has all entries behind the `durable` one.
    pub(super) fn take(&mut self, durable: Option<RaftIndex>) -> Option<Vec<u8>> {
        let (first, bytes) = (self.first.take()?, std::mem::take(&mut self.bytes));
        (durable?.next() == first || self.flaws.has(Flaw::WalOvertakes)).then_some(bytes)
    }
}
