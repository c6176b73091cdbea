//! Overwrites invalidated frames with zeros, because their records may have been deleted since.

use std::io::{self, ErrorKind};

use ottla_base::flaws::Flaw;

use super::extents::{Extent, Extents};
use super::file::{STEP_BYTES, has_only_zeros, write_zeros};
use super::writer::Wal;
use crate::backlog::Backlog;

/// Selects the extent of a file to zero next.
type Select = fn(&Extents) -> Option<&Extent>;

impl Wal {
    /// Returns the work that remains for [`Wal::erase_step`]. Does not block.
    #[must_use]
    pub fn erase_backlog(&self) -> Option<Backlog> {
        self.contents.lock().erase_backlog()
    }

    /// Durably zeroes about `bytes` of the oldest frames that new frames will not overwrite in
    /// time. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn erase_step(&self, bytes: u64) -> io::Result<()> {
        self.zero(bytes, |it| it.due().min_by_key(|extent| extent.written_at))
    }

    /// Like [`Wal::drain`], but also overwrites the records with zeros. Blocks.
    ///
    /// # Errors
    /// If a write or sync fails. The error is fatal, as for [`Wal::write`].
    pub fn erase(&self) -> io::Result<()> {
        self.drain()?;
        self.zero(u64::MAX, |it| it.stale().next())
    }

    /// Returns whether both WAL files are free of record data.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        let contents = self.contents.lock();
        !contents.has_unsynced_zeros && contents.extents.iter().all(Extents::is_empty)
    }

    /// Returns whether a frame is older than the erasure limit.
    #[must_use]
    pub fn is_erasure_late(&self) -> bool {
        self.contents.lock().is_erasure_late()
    }

    fn zero(&self, mut budget: u64, select: Select) -> io::Result<()> {
        let _alone = self.erasing.lock();
        let mut is_written = [false; 2];
        while budget > 0
            && let Some(number) = self.oldest_file(select)
        {
            is_written[number] = true;
            match self.zero_next(number, budget.min(STEP_BYTES), select) {
                Ok(bytes) => budget -= bytes,
                // A copy-on-write filesystem needs free space even for an overwrite. The next tick
                // selects the frames again.
                Err(error) if error.kind() == ErrorKind::StorageFull => {
                    for extents in &mut self.contents.lock().extents {
                        extents.set_due(|_| false);
                    }
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        for (file, _) in self.files.iter().zip(is_written).filter(|(_, it)| *it) {
            file.sync().map_err(io::Error::other)?;
        }
        self.contents.lock().has_unsynced_zeros = false;
        Ok(())
    }

    fn oldest_file(&self, select: Select) -> Option<usize> {
        let contents = self.contents.lock();
        let age = |number: usize| Some((select(&contents.extents[number])?.written_at, number));
        (0..2).filter_map(age).min().map(|(_, number)| number)
    }

    /// Zeroes up to `bytes` at the start of the selected extent, and returns how many.
    fn zero_next(&self, number: usize, bytes: u64, select: Select) -> io::Result<u64> {
        let next = || {
            let mut extent = select(&self.contents.lock().extents[number])?.clone();
            extent.range.end = extent.range.end.min(extent.range.start + bytes);
            Some(extent)
        };
        // After a clean shutdown the file is already erased, so startup writes nothing. The read may
        // be cold, and must not delay a frame.
        let file = self.files[number].as_ref();
        let clean = match next() {
            Some(it) if it.written_at.is_none() && has_only_zeros(file, &it.range)? => Some(it),
            _ => None,
        };

        let _no_frame = self.zeroing[number].lock();
        let Some(extent) = next() else { return Ok(0) };
        let is_needed = clean.as_ref() != Some(&extent);
        let (bytes, range) = (extent.bytes(), extent.range);
        let valid_end = self.contents.lock().extents[number].valid_end();
        assert!(
            valid_end <= Some(range.start) || self.flaws.has(Flaw::WalValidFrameZeroed),
            "wal-erases-valid: {range:?} starts before {valid_end:?}"
        );
        if is_needed {
            write_zeros(file, &range)?;
        }

        let mut contents = self.contents.lock();
        contents.extents[number].zeroed(&range);
        contents.has_unsynced_zeros = true;
        contents.counts.zero_bytes += if is_needed { bytes } else { 0 };
        Ok(bytes)
    }
}
