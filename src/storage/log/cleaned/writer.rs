//! Writes one cleaned segment.
//!
//! As in any segment, each entry starts at the offset where the previous one ends. Base offsets are
//! verified this way, because the CRC does not cover them. The writer therefore fills removed
//! offset ranges with placeholder entries.

use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{LogId, Offset, RaftIndex, Term, Timestamp};
use ottla_protocol::batch::{BatchHeader, stamp_crc};

use super::error::CleanError;
use super::manifest::CleanedFile;
use crate::append::space_for_compaction;
use crate::disk::{DiskFile, Open};
use crate::entry::{LostEntry, SegmentPoint, term_of};
use crate::error::LogError;
use crate::index::Index;
use crate::name::{INDEX, LOG, SegmentName, cleaned_directory};
use crate::partition_log::Log;
use crate::segment::{Segment, path};

/// The number of buffered bytes that triggers a write.
const WRITE_BYTES: usize = 256 << 10;
/// The number of bytes written between syncs. Syncing incrementally keeps producer syncs from
/// waiting behind the sync of a whole segment.
const SYNC_BYTES: u64 = 2 << 20;

/// A guard that, when dropped, removes the files of a segment that the journal does not list yet.
struct UnlistedSegmentGuard(Option<(Arc<Log>, SegmentName)>);

impl Drop for UnlistedSegmentGuard {
    fn drop(&mut self) {
        let Some((log, name)) = self.0.take() else {
            return;
        };
        let (disk, dir) = (log.disk(), cleaned_directory(log.id));
        // Ignore errors: the next startup removes any leftover files.
        let remove = move || {
            [LOG, INDEX]
                .iter()
                .for_each(|suffix| drop(disk.remove_file(&path(&dir, name, suffix))))
        };
        log.background.schedule(&log.disk, remove);
    }
}

/// A durable segment that has not been swapped in yet.
pub(super) struct NewSegment {
    pub(super) segment: Arc<Segment>,
    unlisted: UnlistedSegmentGuard,
}

impl NewSegment {
    pub(super) fn keep(mut self) -> Arc<Segment> {
        self.unlisted.0 = None;
        self.segment
    }
}

pub(super) struct SegmentWriter {
    log: Arc<Log>,
    file: Arc<dyn DiskFile>,
    unlisted: UnlistedSegmentGuard,
    /// The manifest metadata for the entries added so far.
    listed: CleanedFile,
    index: Index,
    /// The bytes that have not been written to the file yet.
    buffer: Vec<u8>,

    written: u64,
    synced: u64,
}

impl SegmentWriter {
    pub(super) fn create(log: &Arc<Log>, first_offset: Offset) -> Result<Self, CleanError> {
        let generation = {
            let set = &mut log.shared_mut().cleaned;
            set.generation = set.generation.wrapping_add(1);
            set.generation
        };
        let (dir, name) = (
            cleaned_directory(log.id),
            SegmentName {
                first_index: RaftIndex(0),
                first_offset,
                generation,
            },
        );
        let file = while_open(log, || {
            log.disk.create_dir_all(&dir)?;
            log.disk.open(&path(&dir, name, LOG), Open::New)
        })?;
        let start = SegmentPoint::start_of(name);
        Ok(Self {
            log: Arc::clone(log),
            file,
            unlisted: UnlistedSegmentGuard(Some((Arc::clone(log), name))),
            listed: CleanedFile {
                name,
                end: start,
                first_expiring: None,
                terms: Vec::new(),
            },
            index: Index::new(start),
            buffer: Vec::new(),
            written: 0,
            synced: 0,
        })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Returns the first batch timestamp in the segment, if any batch has one.
    pub(super) fn first_timestamp(&self) -> Option<Timestamp> {
        Some(self.index.first_timestamp()).filter(|time| time.0 >= 0)
    }

    /// Records that the segment has a tombstone or marker at `offset` that can be removed once the
    /// tombstone horizon passes it.
    pub(super) fn record_expiring(&mut self, offset: Offset) {
        self.listed.first_expiring.get_or_insert(offset);
    }

    /// Appends a batch. `records` must be in stored (possibly compressed) form. The length and CRC
    /// in the header are recomputed.
    pub(super) fn append_batch(
        &mut self,
        header: &BatchHeader,
        records: &[u8],
    ) -> Result<(), CleanError> {
        self.fill_gap(Offset(header.base_offset))?;
        let header = header
            .with_records(records.len())
            .ok_or(CleanError::Unfit("a batch is too long"))?;
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&header.encode());
        self.buffer.extend_from_slice(records);
        stamp_crc(&mut self.buffer[start..]);
        self.track_entry(&header)?;
        if self.buffer.len() >= WRITE_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Appends placeholder entries to fill the offset gap up to `next`.
    fn fill_gap(&mut self, next: Offset) -> Result<(), CleanError> {
        while self.listed.end.offset < next {
            let SegmentPoint { index, offset, .. } = self.listed.end;
            let id = LogId {
                term: self.listed.term_at(index).unwrap_or(Term(0)),
                index,
            };
            let entry =
                LostEntry::new(id, offset, (next.0 - offset.0).min(i32::MAX.into()), 0).header;
            self.buffer.extend_from_slice(&entry);
            self.track_entry(&BatchHeader::parse(&entry).expect("it was just encoded"))?;
        }
        Ok(())
    }

    fn track_entry(&mut self, header: &BatchHeader) -> Result<(), CleanError> {
        let at = self.listed.end;
        self.listed.end = at
            .step(header, u64::MAX)
            .map_err(|_| CleanError::Unfit("batches overlap"))?;
        self.index.add(at, header, self.listed.end);
        if self
            .listed
            .terms
            .last()
            .is_none_or(|(_, term)| *term != term_of(header))
        {
            self.listed.terms.push((at.index, term_of(header)));
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), CleanError> {
        let bytes = self.buffer.len() as u64;
        if space_for_compaction(self.log.disk.space()?) < bytes {
            return Err(CleanError::Room(2 * self.size_bytes()));
        }
        while_open(&self.log, || {
            // Preallocate, because some filesystems only report a full disk at sync time, and a
            // failed sync stops the broker.
            self.file.allocate(self.written, bytes)?;
            self.file
                .write_at(self.written, &[IoSlice::new(&self.buffer)])
        })?;
        self.written += bytes;
        self.buffer.clear();
        if self.written - self.synced >= SYNC_BYTES {
            while_open(&self.log, || self.file.sync())?;
            self.synced = self.written;
        }
        Ok(())
    }

    /// Ends the segment at offset `end` and makes it durable.
    pub(super) fn finish(mut self, end: Offset, flaws: Flaws) -> Result<NewSegment, CleanError> {
        self.fill_gap(end)?;
        if self.listed.end.offset != end {
            return Err(CleanError::Unfit(
                "a batch extends past the end of the segment",
            ));
        }
        self.write()?;

        let Self {
            log,
            file,
            unlisted,
            listed,
            index,
            ..
        } = self;
        let (dir, index) = (
            cleaned_directory(log.id),
            index.encode(listed.name, listed.end),
        );
        let segment = Segment::cleaned(&dir, listed, file);
        while_open(&log, || {
            if !flaws.has(Flaw::CleanedBytesUnsynced) {
                segment.file.sync()?;
            }
            // Ignore errors, because the index file is only a cache.
            drop(segment.write_index_file(log.disk.as_ref(), INDEX, &index));
            if !flaws.has(Flaw::CleanedNameUnsynced) {
                log.disk.sync_dir(&dir)?;
            }
            log.disk.sync_dir(&log.dir)
        })?;
        Ok(NewSegment { segment, unlisted })
    }
}

impl Log {
    /// Checks that the disk has space for `bytes` of cleaned segments in addition to half of
    /// the broker's reserve. This call blocks.
    ///
    /// # Errors
    /// Returns [`CleanError::Room`] if there is not enough space, or any I/O error from the disk.
    pub fn check_compaction_space(&self, bytes: u64) -> Result<(), CleanError> {
        if space_for_compaction(self.disk.space()?) < bytes {
            Err(CleanError::Room(bytes))
        } else {
            Ok(())
        }
    }
}

/// Runs `change` on the log's files unless the log is closed. The files of a closed log may already
/// belong to another replica.
fn while_open<T>(log: &Log, change: impl FnOnce() -> io::Result<T>) -> Result<T, CleanError> {
    Ok(log
        .background
        .run_now(|| (!log.is_closed()).then(change))
        .flatten()
        .ok_or(LogError::Closed)??)
}
