//! Reads a segment file entry by entry through one buffer: headers only, or whole entries.

use std::io;

use crate::log::disk::DiskFile;
use crate::log::entry::{Fault, Point, is_intact, may_be_newer, size_of};
use crate::protocol::batch::{BatchHeader, HEADER_BYTES};

/// Bytes to read ahead for headers.
const HEADER_WINDOW: usize = 16 << 10;
/// Bytes to read ahead for whole entries.
const SCAN_WINDOW: usize = 1 << 20;
/// Bytes to read ahead for the scrub and the cleaner, for which no client waits.
const DEVICE_WINDOW: usize = 256 << 10;

/// Is told before bytes are read through the page cache.
pub(in crate::log) trait ReadWatcher {
    fn will_read(&self, from: u64, to: u64);
}

/// See the module's documentation.
pub(in crate::log) struct EntryReader<'a> {
    file: &'a dyn DiskFile,
    /// Bytes from here on are not read.
    end: u64,
    window: usize,
    buf: Vec<u8>,
    buf_pos: u64,
    /// Whether the last entry was so large that reading ahead of the next header is wasted.
    far: bool,
    /// Whether to read from the device, not from the page cache.
    of_device: bool,
    watcher: Option<&'a dyn ReadWatcher>,
}

impl<'a> EntryReader<'a> {
    pub(in crate::log) fn headers(file: &'a dyn DiskFile, end: u64) -> Self {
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

    pub(in crate::log) fn entries(file: &'a dyn DiskFile, end: u64) -> Self {
        Self { window: SCAN_WINDOW, ..Self::headers(file, end) }
    }

    /// Walks over whole entries, and reads little ahead: the caller stops soon.
    pub(in crate::log) fn in_steps(file: &'a dyn DiskFile, end: u64) -> Self {
        Self { window: DEVICE_WINDOW, ..Self::headers(file, end) }
    }

    /// Walks over whole entries as the device holds them.
    pub(in crate::log) fn of_device(file: &'a dyn DiskFile, end: u64) -> Self {
        Self { window: DEVICE_WINDOW, of_device: true, ..Self::headers(file, end) }
    }

    pub(in crate::log) fn watched(self, by: &'a dyn ReadWatcher) -> Self {
        Self { watcher: Some(by), ..self }
    }

    /// The header at `point` and the point behind its entry.
    pub(in crate::log) fn header(&mut self, point: Point) -> io::Result<Result<(BatchHeader, Point), Fault>> {
        let bytes = self.bytes(point.pos, HEADER_BYTES)?;
        let Ok(header) = BatchHeader::parse(bytes) else { return Ok(Err(Fault::Header)) };
        let next = point.step(&header, self.end);
        self.far = size_of(&header) > u64::try_from(self.window).expect("a small number");
        Ok(next.map(|next| (header, next)))
    }

    /// As [`EntryReader::header`], but also checks the CRC of the whole entry. A whole entry of an unknown kind is
    /// [`Fault::Newer`].
    pub(in crate::log) fn entry(&mut self, point: Point) -> io::Result<Result<(BatchHeader, Point), Fault>> {
        let (header, next) = match self.header(point)? {
            Ok(found) => found,
            Err(Fault::Header) => return Ok(Err(self.newer(point)?.unwrap_or(Fault::Header))),
            Err(fault) => return Ok(Err(fault)),
        };
        let intact = is_intact(self.bytes(point.pos, header.size_bytes())?);
        Ok(if intact { Ok((header, next)) } else { Err(Fault::Crc) })
    }

    /// The fault for an entry that a newer version wrote here, if one did.
    fn newer(&mut self, point: Point) -> io::Result<Option<Fault>> {
        let header = BatchHeader::parse(self.bytes(point.pos, HEADER_BYTES)?).ok();
        let fits = |it: &BatchHeader| it.base_offset == point.offset.0 && size_of(it) <= self.end - point.pos;
        let Some(header) = header.filter(|it| may_be_newer(it) && fits(it)) else { return Ok(None) };
        let intact = is_intact(self.bytes(point.pos, header.size_bytes())?);
        Ok(intact.then_some(Fault::Newer(header.attributes)))
    }

    /// Up to `len` bytes at `pos`, fewer where the file or the part to be read ends.
    pub(in crate::log) fn bytes(&mut self, pos: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.end.saturating_sub(pos)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let skip = pos.checked_sub(self.buf_pos).and_then(|skip| usize::try_from(skip).ok());
        let have = skip.is_some_and(|skip| skip.saturating_add(len) <= self.buf.len());
        let skip = if have {
            skip.expect("it was just looked at")
        } else {
            let ahead = if self.far { len } else { len.max(self.window.min(left)) };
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
