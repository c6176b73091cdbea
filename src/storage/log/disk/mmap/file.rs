//! The [`DiskFile`] implementation of [`MmapDisk`](crate::disk::mmap::MmapDisk).

use std::fs::File;
use std::io::{self, ErrorKind, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_base::platform;
use rustix::io::Errno;

use crate::disk::args::{end_of, to_file_len};
use crate::disk::mmap::open_files::{FileAccess, SharedFile, map_quota_error};
use crate::disk::{DiskFile, FileSize, Writeback};

/// The maximum number of buffers that the kernel accepts in one vectored write.
const BUFFERS_PER_WRITE_MAX: usize = 1024;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// An open file of a [`MmapDisk`](crate::disk::mmap::MmapDisk).
#[derive(Debug)]
pub(super) struct MmapFile {
    entry: Arc<SharedFile>,
    writable: bool,
}

impl MmapFile {
    pub(super) fn new(entry: Arc<SharedFile>, writable: bool) -> Self {
        Self { entry, writable }
    }

    fn change<T>(&self, act: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        if self.writable {
            let _pending = self.entry.shared.pending.transfer();
            self.entry.change(act)
        } else {
            Err(ErrorKind::PermissionDenied.into())
        }
    }
}

/// Converts a file range to start and end positions within a memory map.
fn map_range(pos: u64, len: u64) -> io::Result<(usize, usize)> {
    let end = end_of(pos, len)?;
    match (usize::try_from(pos), usize::try_from(end)) {
        (Ok(start), Ok(end)) => Ok((start, end)),
        _ => Err(ErrorKind::InvalidInput.into()),
    }
}

/// Writes all of `bufs`, handling short writes and the kernel's limit on buffers per call.
fn write_all(file: &File, mut pos: u64, bufs: &[IoSlice<'_>]) -> io::Result<()> {
    let (mut rest, mut skip) = (bufs, 0);
    while let Some(first) = rest.first() {
        if skip == first.len() {
            (rest, skip) = (&rest[1..], 0);
            continue;
        }
        let written = if skip == 0 {
            rustix::io::pwritev(file, &rest[..rest.len().min(BUFFERS_PER_WRITE_MAX)], pos)
        } else {
            rustix::io::pwrite(file, &first[skip..], pos)
        };
        let mut written = match written {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => written,
            Err(Errno::INTR) => continue,
            Err(error) => return Err(map_quota_error(error)),
        };

        pos += to_file_len(written);
        while written > 0 {
            let here = written.min(rest[0].len() - skip);
            written -= here;
            skip += here;
            if skip == rest[0].len() {
                (rest, skip) = (&rest[1..], 0);
            }
        }
    }
    Ok(())
}

impl DiskFile for MmapFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.entry.reader()?.metadata()?.len())
    }

    fn size(&self) -> io::Result<FileSize> {
        let stat = self.entry.reader()?.metadata()?;
        Ok(FileSize {
            len: stat.len(),
            allocated: stat.blocks().saturating_mul(STAT_BLOCK_BYTES),
        })
    }

    fn write_at(&self, pos: u64, bufs: &[IoSlice<'_>]) -> io::Result<()> {
        end_of(pos, bufs.iter().map(|buf| to_file_len(buf.len())).sum())?;
        self.change(|file| write_all(file, pos, bufs))
    }

    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        if end_of(pos, to_file_len(buf.len())).is_err() {
            return Ok(0);
        }
        let file = self.entry.reader()?;
        let _pending = self.entry.shared.pending.transfer();
        let mut read = 0;
        while read < buf.len() {
            match file.read_at(&mut buf[read..], pos + to_file_len(read)) {
                Ok(0) => break,
                Ok(n) => read += n,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn read_direct(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        match self.entry.read_direct(pos, buf) {
            // The filesystem does not support direct I/O. Read through the page cache, then evict
            // the pages.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::InvalidInput | ErrorKind::Unsupported
                ) =>
            {
                let read = self.read_at(pos, buf)?;
                let file = self.entry.reader()?;
                platform::evict(&file, pos, NonZeroU64::new(to_file_len(read)))?;
                Ok(read)
            }
            other => other,
        }
    }

    fn allocate(&self, pos: u64, len: u64) -> io::Result<()> {
        end_of(pos, len)?;
        if len == 0 {
            return Ok(());
        }
        if !self.writable {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let _pending = self.entry.shared.pending.transfer();
        let file = self.entry.descriptor(FileAccess::Allocate)?;
        platform::allocate(&file, pos, len).map_err(map_quota_error)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        end_of(0, len)?;
        self.change(|file| file.set_len(len).map_err(map_quota_error))
    }

    fn view(&self, pos: u64, len: usize) -> io::Result<Bytes> {
        let (start, end) = map_range(pos, to_file_len(len))?;
        if len == 0 {
            return Ok(Bytes::new());
        }
        if let Some(map) = self.entry.current_map(&self.entry.open.lock(), end) {
            return Ok(map.slice(start, end));
        }
        Ok(self.entry.map(end)?.slice(start, end))
    }

    fn resident(&self, pos: u64, len: u64) -> io::Result<bool> {
        let (start, end) = map_range(pos, len)?;
        if len == 0 {
            Ok(true)
        } else {
            self.entry.map(end)?.resident(start, end)
        }
    }

    fn evict(&self) -> io::Result<()> {
        let map = self.entry.open.lock().map.clone();
        if let Some(map) = map {
            map.release_pages()?;
        }
        let file = self.entry.reader()?;
        platform::evict(&file, 0, None)
    }

    fn prefetch(&self, pos: u64, len: u64) {
        // A length of zero would mean the rest of the file.
        if let (Ok(file), Some(len)) = (self.entry.reader(), NonZeroU64::new(len)) {
            let _ = platform::prefetch(&file, pos, len);
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.entry.sync()
    }

    fn write_back(&self, range: Range<u64>, phase: Writeback) -> io::Result<()> {
        // To the kernel, a length of zero means the rest of the file.
        if range.is_empty() {
            return Ok(());
        }
        self.entry.write_back_by(|file| {
            platform::write_back(file, range, matches!(phase, Writeback::Await))
        })
    }

    fn close_when_idle(&self) {
        self.entry.is_sealed.store(true, Ordering::Relaxed);
    }

    fn release(&self) -> bool {
        self.close_when_idle();
        self.entry.release()
    }

    fn keep_open(&self) {
        self.entry.is_kept.store(true, Ordering::Relaxed);
    }
}
