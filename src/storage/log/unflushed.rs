//! Buffers a copy of the bytes appended to a log since its last flush started, for the write-ahead
//! log. Only small amounts are buffered.

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::RaftIndex;

use crate::entry::StampedEntry;

/// The maximum size of a flush that goes through the WAL. Larger flushes sync their segment, which
/// is cheaper than writing the bytes twice.
pub const SMALL_FLUSH_BYTES: u64 = 48 << 10;

#[derive(Debug, Default)]
pub(super) struct UnflushedBuffer {
    /// Whether appended bytes are copied at all.
    pub(super) is_kept: bool,
    pub(super) flaws: Flaws,
    /// The index of the first copied entry. The copy extends to the log's last entry.
    first: Option<RaftIndex>,
    bytes: Vec<u8>,
}

impl UnflushedBuffer {
    /// Copies newly appended entries. If the copy would grow too large, it is discarded and
    /// restarts after these entries.
    pub(super) fn push(&mut self, entries: &[StampedEntry]) {
        let bytes: u64 = entries.iter().map(StampedEntry::size).sum();
        if !self.is_kept || self.bytes.len() as u64 + bytes > SMALL_FLUSH_BYTES {
            return self.clear();
        }
        self.first = self.first.or(entries.first().map(|entry| entry.id.index));
        self.bytes
            .reserve(usize::try_from(bytes).expect("the size is at most SMALL_FLUSH_BYTES"));
        entries
            .iter()
            .flat_map(StampedEntry::slices)
            .for_each(|slice| self.bytes.extend_from_slice(&slice));
    }

    pub(super) fn clear(&mut self) {
        (self.first, self.bytes) = (None, Vec::new());
    }

    /// Clears the copy, and returns it if it contains every entry after `durable`.
    pub(super) fn take(&mut self, durable: Option<RaftIndex>) -> Option<Vec<u8>> {
        let (first, bytes) = (self.first.take()?, std::mem::take(&mut self.bytes));
        (durable?.next() == first || self.flaws.has(Flaw::WalOvertakes)).then_some(bytes)
    }
}
