//! Deprecated names of renamed methods.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::Offset;

use crate::cleaned::{CleanError, CleanedChunk, CleanedCopy};
use crate::mem_disk::MemDisk;
use crate::repair::ExaminedLog;
use crate::{Hole, Log, OnlineRepairError, RepairableRange};

impl Log {
    /// Deprecated name of [`Self::read_cleaned_chunk`].
    #[deprecated(note = "renamed to `read_cleaned_chunk`")]
    pub fn lend_cleaned(
        &self,
        range: Range<Offset>,
        max_bytes: u64,
    ) -> Result<CleanedChunk, CleanError> {
        self.read_cleaned_chunk(range, max_bytes)
    }

    /// Deprecated name of [`Self::check_compaction_space`].
    #[deprecated(note = "renamed to `check_compaction_space`")]
    pub fn check_room_to_clean(&self, bytes: u64) -> Result<(), CleanError> {
        self.check_compaction_space(bytes)
    }

    /// Deprecated name of [`Self::repair_range`].
    #[deprecated(note = "renamed to `repair_range`")]
    pub fn mend(&self, gap: &mut RepairableRange, lent: &Bytes) -> Result<bool, OnlineRepairError> {
        self.repair_range(gap, lent)
    }

    /// Deprecated name of [`Self::repairs_corruption`].
    #[deprecated(note = "renamed to `repairs_corruption`")]
    pub fn mends_damage(&self) -> bool {
        self.repairs_corruption()
    }
}

impl CleanedCopy {
    /// Deprecated name of [`Self::for_corrupt_segment`].
    #[deprecated(note = "renamed to `for_corrupt_segment`")]
    pub fn of_damaged(log: &Arc<Log>, offset: Offset) -> Option<Self> {
        Self::for_corrupt_segment(log, offset)
    }

    /// Deprecated name of [`Self::remaining_offsets`].
    #[deprecated(note = "renamed to `remaining_offsets`")]
    pub fn wanted(&self) -> Range<Offset> {
        self.remaining_offsets()
    }

    /// Deprecated name of [`Self::write_chunk`].
    #[deprecated(note = "renamed to `write_chunk`")]
    pub fn take(&mut self, lent: &CleanedChunk) -> Result<(), CleanError> {
        self.write_chunk(lent)
    }
}

impl MemDisk {
    /// Deprecated name of [`Self::set_lose_all_unsynced`].
    #[deprecated(note = "renamed to `set_lose_all_unsynced`")]
    pub fn set_merciless(&self, merciless: bool) {
        self.set_lose_all_unsynced(merciless)
    }
}

impl ExaminedLog {
    /// Deprecated name of [`Self::first_hole_after_checkpoint`].
    #[deprecated(note = "renamed to `first_hole_after_checkpoint`")]
    pub fn behind_checkpoint(&self) -> Option<&Hole> {
        self.first_hole_after_checkpoint()
    }
}
