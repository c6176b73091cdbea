//! The write path for one of the WAL's two files.

use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;

use super::frame::{BLOCK_BYTES, HEADERS_BYTES, encode_headers};
use crate::append::space_for_batches;
use crate::disk::{Disk, DiskFile, Open};

/// The names of the WAL files, in the root of the data directory.
pub const FILES: [&str; 2] = ["wal.0", "wal.1"];

/// The step by which a file is extended with zeros. The frame that triggers an extension has to
/// wait for it.
const STEP_BYTES: u64 = 256 << 10;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

#[derive(Debug)]
pub(super) struct WalFile {
    /// The index of this file in [`FILES`].
    pub(super) number: usize,
    pub(super) epoch: u64,
    file: Arc<dyn DiskFile>,
    /// The position of the next frame.
    end: u64,
    /// The number of bytes backed by allocated blocks. Syncing a write within this range needs no
    /// filesystem metadata update.
    filled: u64,
    /// The position up to which the file may contain record data, from this epoch or an earlier
    /// one.
    used: u64,
}

impl WalFile {
    /// Opens or creates a WAL file and invalidates its existing frames. Does not sync the
    /// directory.
    pub(super) fn open(disk: &dyn Disk, number: usize, epoch: u64) -> io::Result<Self> {
        let file = match disk.open(FILES[number], Open::Existing) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                disk.open(FILES[number], Open::New)?
            }
            opened => opened?,
        };
        file.keep_open();
        // After a power failure, the file may have its length but not its blocks.
        let filled = file.len()?.max(HEADERS_BYTES as u64);
        file.allocate(0, filled)?;
        let mut this = Self {
            number,
            epoch,
            file,
            end: 0,
            filled,
            used: filled,
        };
        this.begin_epoch(epoch)?;
        Ok(this)
    }

    /// Starts a new epoch, which durably invalidates all existing frames.
    pub(super) fn begin_epoch(&mut self, epoch: u64) -> io::Result<()> {
        (self.epoch, self.end) = (epoch, 0);
        self.append(&encode_headers(epoch))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.end == HEADERS_BYTES as u64
    }

    /// Returns whether the file contains no record data, not even from earlier epochs.
    pub(super) fn is_erased(&self) -> bool {
        self.used <= HEADERS_BYTES as u64
    }

    /// Overwrites the frames of earlier epochs with zeros. The file must have no current frames, so
    /// replay does not need any of them.
    pub(super) fn erase(&mut self) -> io::Result<()> {
        assert!(
            self.is_empty(),
            "wal-reused-early: only invalidated frames may be erased"
        );
        if self.is_erased() {
            return Ok(());
        }

        let mut chunk = vec![0; usize::try_from(STEP_BYTES).expect("a constant fits")];
        for at in (self.end..self.used).step_by(chunk.len()) {
            let wanted = usize::try_from((self.used - at).min(STEP_BYTES)).expect("at most a step");
            let read = self.file.read_at(at, &mut chunk[..wanted])?;
            // Skip chunks that are already zero. After a clean shutdown all of them are, so startup
            // writes nothing.
            if chunk[..read]
                .chunks(BLOCK_BYTES)
                .any(|block| *block != ZEROS[..block.len()])
            {
                chunk.fill(0);
                self.file.write_at(at, &[IoSlice::new(&chunk[..read])])?;
            }
        }
        self.file.sync().map_err(io::Error::other)?;
        self.used = self.end;
        Ok(())
    }

    /// Extends the file for a frame if necessary, and returns whether the frame fits. The file
    /// never grows past `limit` or into the disk space that is off limits to record batches.
    pub(super) fn ensure_space(
        &mut self,
        disk: &dyn Disk,
        frame_bytes: usize,
        limit: u64,
    ) -> io::Result<bool> {
        let end = self.end + frame_bytes as u64;
        if end > limit || end <= self.filled {
            return Ok(end <= limit);
        }

        let to = end
            .next_multiple_of(STEP_BYTES)
            .min(limit.next_multiple_of(BLOCK_BYTES as u64));
        if space_for_batches(disk.space()?) < to - self.filled {
            return Ok(false);
        }
        match self.file.allocate(self.filled, to - self.filled) {
            Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(false),
            allocated => allocated?,
        }
        let zeros: Vec<_> = (end..to)
            .step_by(BLOCK_BYTES)
            .map(|_| IoSlice::new(&ZEROS))
            .collect();
        self.file.write_at(end, &zeros)?;
        self.filled = to;
        Ok(true)
    }

    /// Writes and syncs bytes. The caller must have ensured that they fit.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(self.end, &[IoSlice::new(bytes)])?;
        self.end += bytes.len() as u64;
        self.used = self.used.max(self.end);
        // A failed sync is fatal, so drop the error kind to keep it from looking like a full disk.
        self.file.sync().map_err(io::Error::other)
    }
}
