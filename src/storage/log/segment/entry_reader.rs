//! Buffered, entry-by-entry reading of a segment file.

use std::io;

use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};

use crate::disk::DiskFile;
use crate::entry::{EntryFault, SegmentPoint, is_intact, may_be_newer, size_of};

/// The read-ahead size when reading only headers.
const HEADER_WINDOW: usize = 16 << 10;
/// The read-ahead size when reading complete entries.
const SCAN_WINDOW: usize = 1 << 20;
/// The read-ahead size for the scrub and the log cleaner, which run in the background.
const DEVICE_WINDOW: usize = 256 << 10;

/// An observer that is notified before bytes are read through the page cache.
pub(crate) trait ReadWatcher {
    fn will_read(&self, from: u64, to: u64);
}

/// A buffered reader for the headers or complete entries of a segment file.
pub(crate) struct EntryReader<'a> {
    file: &'a dyn DiskFile,
    /// The file position at which reading stops.
    end: u64,
    window: usize,
    buf: Vec<u8>,
    buf_pos: u64,
    /// Whether the last entry was larger than the read-ahead window. If so, read-ahead is skipped
    /// because it would be wasted.
    far: bool,
    /// Whether to bypass the page cache and read from the device.
    of_device: bool,
    watcher: Option<&'a dyn ReadWatcher>,
}

impl<'a> EntryReader<'a> {
    pub(crate) fn headers(file: &'a dyn DiskFile, end: u64) -> Self {
        Self {
            file,
            end,
            window: HEADER_WINDOW,
            buf: Vec::new(),
            buf_pos: 0,
            far: false,
            of_device: false,
            watcher: None,
        }
    }

    pub(crate) fn entries(file: &'a dyn DiskFile, end: u64) -> Self {
        Self {
            window: SCAN_WINDOW,
            ..Self::headers(file, end)
        }
    }

    /// Creates a reader for complete entries with a small read-ahead, for callers that read only a
    /// little at a time.
    pub(crate) fn incremental(file: &'a dyn DiskFile, end: u64) -> Self {
        Self {
            window: DEVICE_WINDOW,
            ..Self::headers(file, end)
        }
    }

    /// Creates a reader for complete entries that bypasses the page cache.
    pub(crate) fn direct(file: &'a dyn DiskFile, end: u64) -> Self {
        Self {
            window: DEVICE_WINDOW,
            of_device: true,
            ..Self::headers(file, end)
        }
    }

    pub(crate) fn watched(self, by: &'a dyn ReadWatcher) -> Self {
        Self {
            watcher: Some(by),
            ..self
        }
    }

    /// Reads the header at `point`. Returns the header and the boundary after its entry.
    pub(crate) fn header(
        &mut self,
        point: SegmentPoint,
    ) -> io::Result<Result<(BatchHeader, SegmentPoint), EntryFault>> {
        let bytes = self.bytes(point.pos, HEADER_BYTES)?;
        let Ok(header) = BatchHeader::parse(bytes) else {
            return Ok(Err(EntryFault::Header));
        };
        let next = point.step(&header, self.end);
        self.far = size_of(&header) > u64::try_from(self.window).expect("a small number");
        Ok(next.map(|next| (header, next)))
    }

    /// Like [`EntryReader::header`], but confirms the boundary after the entry: it is the known
    /// `end`, a header starts there, or the entry's CRC matches. Otherwise a corrupt length would
    /// be blamed on the next entry, at a position where no replica has one.
    pub(crate) fn confirmed_header(
        &mut self,
        point: SegmentPoint,
        end: SegmentPoint,
    ) -> io::Result<Result<(BatchHeader, SegmentPoint), EntryFault>> {
        match self.header(point)? {
            Ok((_, next)) if next != end && self.header(next)?.is_err() => self.entry(point),
            found => Ok(found),
        }
    }

    /// Like [`EntryReader::header`], but also verifies the CRC of the complete entry. An intact
    /// entry of an unknown kind is reported as [`EntryFault::Newer`].
    pub(crate) fn entry(
        &mut self,
        point: SegmentPoint,
    ) -> io::Result<Result<(BatchHeader, SegmentPoint), EntryFault>> {
        let (header, next) = match self.header(point)? {
            Ok(found) => found,
            Err(EntryFault::Header) => {
                return Ok(Err(self.newer(point)?.unwrap_or(EntryFault::Header)));
            }
            Err(fault) => return Ok(Err(fault)),
        };
        let intact = is_intact(self.bytes(point.pos, header.size_bytes())?);
        Ok(if intact {
            Ok((header, next))
        } else {
            Err(EntryFault::Crc)
        })
    }

    /// Returns [`EntryFault::Newer`] if the entry at `point` is intact and was written by a newer
    /// version.
    fn newer(&mut self, point: SegmentPoint) -> io::Result<Option<EntryFault>> {
        let header = BatchHeader::parse(self.bytes(point.pos, HEADER_BYTES)?).ok();
        let fits = |it: &BatchHeader| {
            it.base_offset == point.offset.0 && size_of(it) <= self.end - point.pos
        };
        let Some(header) = header.filter(|it| may_be_newer(it) && fits(it)) else {
            return Ok(None);
        };
        let intact = is_intact(self.bytes(point.pos, header.size_bytes())?);
        Ok(intact.then_some(EntryFault::Newer(header.attributes)))
    }

    /// Returns up to `len` bytes at `pos`. The result is shorter if the file or the readable range
    /// ends first.
    pub(crate) fn bytes(&mut self, pos: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.end.saturating_sub(pos)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let skip = pos
            .checked_sub(self.buf_pos)
            .and_then(|skip| usize::try_from(skip).ok());
        let have = skip.is_some_and(|skip| skip.saturating_add(len) <= self.buf.len());
        let skip = if have {
            skip.expect("`have` implies that `skip` is set")
        } else {
            let ahead = if self.far {
                len
            } else {
                len.max(self.window.min(left))
            };
            self.buf.resize(ahead, 0);
            self.buf_pos = pos;
            if let Some(watcher) = self.watcher {
                watcher.will_read(pos, pos + ahead as u64);
            }
            let read = match self.of_device {
                true => self.file.read_direct(pos, &mut self.buf)?,
                false => self.file.read_at(pos, &mut self.buf)?,
            };
            self.buf.truncate(read);
            0
        };
        let to = (skip + len).min(self.buf.len());
        Ok(&self.buf[skip.min(to)..to])
    }
}
