//! The write path for one of the WAL's two files.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use super::frame::{BLOCK_BYTES, HEADERS_BYTES, LENGTH_AT, encode_headers, encode_length};
use crate::append::space_for_batches;
use crate::disk::{Disk, DiskFile, Open};

/// The names of the WAL files, in the root of the data directory.
pub const FILES: [&str; 2] = ["wal.0", "wal.1"];

/// The step by which a file is extended or overwritten with zeros. A frame may have to wait for it.
pub(super) const STEP_BYTES: u64 = 256 << 10;

pub(super) static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

#[derive(Debug)]
pub(super) struct WalFile {
    /// The index of this file in [`FILES`].
    pub(super) number: usize,
    pub(super) epoch: u64,
    pub(super) file: Arc<dyn DiskFile>,
    /// The position of the next frame.
    pub(super) end: u64,
    /// The number of bytes backed by allocated blocks. Syncing a write within this range needs no
    /// filesystem metadata update.
    pub(super) filled: u64,
    /// The length that the header has for this epoch.
    recorded: u64,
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
            recorded: 0,
        };
        this.begin_epoch(epoch)?;
        Ok(this)
    }

    /// Starts a new epoch, which durably invalidates all existing frames.
    pub(super) fn begin_epoch(&mut self, epoch: u64) -> io::Result<()> {
        (self.epoch, self.end, self.recorded) = (epoch, 0, 0);
        self.append(&[IoSlice::new(&encode_headers(epoch))])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.end == HEADERS_BYTES as u64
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
        write_zeros(self.file.as_ref(), &(end..to))?;
        self.filled = to;
        Ok(true)
    }

    /// Writes and syncs bytes. The caller must have ensured that they fit.
    pub(super) fn append(&mut self, slices: &[IoSlice<'_>]) -> io::Result<()> {
        self.file.write_at(self.end, slices)?;
        self.end += slices.iter().map(|it| it.len() as u64).sum::<u64>();
        // A failed sync is fatal, so drop the error kind to keep it from looking like a full disk.
        self.file.sync().map_err(io::Error::other)
    }

    /// Records the length in the header, so that recovery notices a truncated copy. The length must
    /// be durable already. The record itself becomes durable with the next frame.
    pub(super) fn record_length(&mut self) -> io::Result<()> {
        if self.recorded == self.filled {
            return Ok(());
        }
        self.recorded = self.filled;
        let bytes = encode_length(self.epoch, self.filled);
        self.file
            .write_at(LENGTH_AT as u64, &[IoSlice::new(&bytes)])
    }
}

fn len_of(range: &Range<u64>) -> usize {
    usize::try_from(range.end - range.start).expect("at most a step")
}

pub(super) fn write_zeros(file: &dyn DiskFile, range: &Range<u64>) -> io::Result<()> {
    let len = len_of(range);
    let block = |at: usize| IoSlice::new(&ZEROS[..BLOCK_BYTES.min(len - at)]);
    let zeros: Vec<_> = (0..len).step_by(BLOCK_BYTES).map(block).collect();
    file.write_at(range.start, &zeros)
}

pub(super) fn has_only_zeros(file: &dyn DiskFile, range: &Range<u64>) -> io::Result<bool> {
    let mut bytes = vec![0; len_of(range)];
    file.read_at(range.start, &mut bytes)?;
    let mut blocks = bytes.chunks(BLOCK_BYTES);
    Ok(blocks.all(|block| *block == ZEROS[..block.len()]))
}
