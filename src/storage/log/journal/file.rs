//! The journal file: creation, recovery, appends, and replacement by a compacted file.

use std::io;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, Open, remove_if_exists};
use crate::journal::frame::{
    ALIGN, DecodeError, FORMAT_VERSION, FrameRead, Record, encode_frame, later_frame, read_frame,
};
use crate::journal::state::Groups;

/// The journal's file name.
pub const JOURNAL: &str = "raft.journal";
const NEW_JOURNAL: &str = "raft.journal.new";

/// The space that is always preallocated after the last frame.
const RESERVE_BYTES: u64 = 1 << 20;
/// The step by which the file's allocation grows.
const STEP_BYTES: u64 = 4 << 20;
/// The part of the reserve that other records must leave for votes on a full disk.
pub(super) const VOTES_BYTES: u64 = 256 << 10;
/// The step by which the requested reserve is reduced when the disk has no space for all of it.
const RESERVE_STEP_BYTES: u64 = 64 << 10;
/// The minimum number of obsolete bytes that justifies a compaction.
const DEAD_BYTES: u64 = 4 << 20;

/// An error from creating or opening the journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The journal is missing although the data directory has other content.
    #[error("{JOURNAL} is missing; run `ottla repair` to see the recovery options")]
    Missing,
    /// The journal already exists.
    #[error("{JOURNAL} already exists")]
    Exists,
    /// A frame is corrupt and is followed by valid frames.
    #[error(
        "{JOURNAL} is corrupt at byte {position}, with valid data after it; run `ottla repair` to \
         see the recovery options"
    )]
    Damaged {
        /// The file position of the first corrupt frame.
        position: u64,
    },
    /// The journal has a format version that this version of Ottla cannot read.
    #[error("{JOURNAL} has format version {found}, this Ottla reads version {FORMAT_VERSION}")]
    Version {
        /// The format version found in the file.
        found: u32,
    },
    /// The journal contains a record written by a newer version of Ottla.
    #[error(
        "{JOURNAL} has a record of kind {kind} at byte {position}: a newer version of Ottla wrote \
         it; use that version"
    )]
    Newer {
        /// The record's kind.
        kind: u8,
        /// The file position of the frame that contains the record.
        position: u64,
    },
    /// A disk operation failed.
    #[error("{JOURNAL}: {0}")]
    Io(#[from] io::Error),
}

#[derive(Debug)]
pub(super) struct JournalFile {
    file: Arc<dyn DiskFile>,
    end: u64,
    allocated: u64,
    /// The sequence number of the next frame.
    seq: u64,
    /// The file length at which to check again whether a compaction is worthwhile.
    check_at: u64,
    /// The compaction threshold. It is [`DEAD_BYTES`] unless a test lowers it.
    dead_bytes: u64,
    /// During a compaction, the payloads that were appended to this file and must still be copied
    /// to the new file.
    pub(super) missing_in_next: Option<Vec<Vec<u8>>>,
    /// Whether appends are disabled, because a write failed or because it is unknown whether a
    /// compaction's rename took effect.
    broken: bool,
}

impl JournalFile {
    pub(super) fn create(disk: &dyn Disk) -> Result<Self, JournalError> {
        if disk.list("")?.iter().any(|entry| entry.name == JOURNAL) {
            return Err(JournalError::Exists);
        }
        let mut first = Self::create_next(disk, 0)?;
        first.rename_into_place(disk)?;
        Ok(first)
    }

    pub(super) fn open(disk: &dyn Disk) -> Result<(Self, Groups), JournalError> {
        let file = disk
            .open(JOURNAL, Open::Existing)
            .map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => JournalError::Missing,
                _ => error.into(),
            })?;
        file.keep_open();
        remove_if_exists(disk, NEW_JOURNAL)?;

        // Sync first, because the previous process may have left writes that exist only in the page
        // cache. Then evict the cache and read from disk, because the two can differ after an
        // unnoticed sync failure.
        file.sync()?;
        file.evict()?;
        let (mut groups, end, seq) = read(file.as_ref())?;
        groups.thin_all();

        let len = file.len()?;
        if len > end {
            file.set_len(end)?;
        }
        file.sync()?;
        // Also sync the directory, in case of a crash between a compaction's rename and its
        // directory sync.
        disk.sync_dir("")?;

        let mut journal = Self {
            end,
            allocated: end,
            ..Self::over(file, seq + 1)
        };
        match journal.extend(0) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error.into()),
            // The disk is full. Votes use whatever part of the reserve is available, and each later
            // frame retries the allocation.
            Err(_) => journal
                .allocate_partial_reserve()
                .map(|()| (journal, groups))
                .map_err(JournalError::from),
            Ok(()) => Ok((journal, groups)),
        }
    }

    /// Reads the journal's contents without modifying the file.
    pub(crate) fn inspect(disk: &dyn Disk) -> Result<Groups, JournalError> {
        let file = disk
            .open(JOURNAL, Open::ReadOnly)
            .map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => JournalError::Missing,
                _ => error.into(),
            })?;
        file.evict()?;
        read(file.as_ref()).map(|(groups, ..)| groups)
    }

    fn over(file: Arc<dyn DiskFile>, seq: u64) -> Self {
        let (check_at, dead_bytes) = (DEAD_BYTES, DEAD_BYTES);
        Self {
            file,
            end: 0,
            allocated: 0,
            seq,
            check_at,
            dead_bytes,
            missing_in_next: None,
            broken: false,
        }
    }

    /// Creates a new journal file under a temporary name. Its frames are numbered starting at
    /// `seq`.
    pub(super) fn create_next(disk: &dyn Disk, seq: u64) -> io::Result<Self> {
        remove_if_exists(disk, NEW_JOURNAL)?;
        let file = disk.open(NEW_JOURNAL, Open::New)?;
        file.keep_open();
        let mut new = Self::over(file, seq);
        let mut payload = Vec::new();
        Record::Format(FORMAT_VERSION).encode(&mut payload);
        new.write_frame(&payload)?;
        Ok(new)
    }

    /// Renames the new file to the journal's name. The rename is durable on return. On
    /// `ErrorKind::StorageFull`, nothing was renamed.
    fn rename_into_place(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.extend(0)?;
        self.sync()?;
        disk.rename(NEW_JOURNAL, JOURNAL).map_err(fatal)?;
        disk.sync_dir("").map_err(fatal)
    }

    /// Allocates space for the records plus the full reserve. Returns `false` if the disk is full.
    pub(super) fn allocate_for(&mut self, records: &[&Record]) -> io::Result<bool> {
        match self.extend(encoded_bytes(records)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the records fit into the allocated space with `left` bytes to spare.
    pub(super) fn fits(&self, records: &[&Record], left: u64) -> bool {
        self.end + encoded_bytes(records) + left <= self.allocated
    }

    /// Appends a frame and syncs it.
    pub(super) fn append(&mut self, records: &[&Record]) -> io::Result<()> {
        if self.broken {
            return Err(failed_before());
        }
        if records.is_empty() {
            return Ok(());
        }
        let mut payload = Vec::new();
        records
            .iter()
            .for_each(|record| record.encode(&mut payload));
        let written = self.write_frame(&payload).and_then(|()| self.sync());
        self.broken = written.is_err();
        if let Some(behind) = &mut self.missing_in_next {
            behind.push(payload);
        }
        written
    }

    pub(super) fn is_long(&self) -> bool {
        self.end >= self.check_at
    }

    #[cfg(test)]
    pub(super) fn compact_above(&mut self, dead_bytes: u64) {
        (self.dead_bytes, self.check_at) = (dead_bytes, 0);
    }

    /// Starts buffering appended payloads for a compacted file. Returns the sequence number of that
    /// file's first frame.
    pub(super) fn begin_compaction(&mut self) -> u64 {
        self.missing_in_next = Some(Vec::new());
        self.seq
    }

    /// Returns whether a compaction would save enough space, given that `live` bytes are still in
    /// use. If not, postpones the next check.
    pub(super) fn is_mostly_dead(&mut self, live: u64) -> bool {
        let most = live + self.dead_bytes.max(2 * live);
        if self.end <= most {
            (self.missing_in_next, self.check_at) = (None, most + 1);
        }
        self.end > most
    }

    /// Appends the buffered payloads to the new file and swaps it in. On `ErrorKind::StorageFull`,
    /// the current file stays in use. Returns the replaced file, which is slow to drop if it is large.
    pub(super) fn replace_by(&mut self, mut next: Self, disk: &dyn Disk) -> io::Result<Self> {
        if self.broken {
            return Err(failed_before());
        }
        self.missing_in_next
            .take()
            .unwrap_or_default()
            .iter()
            .try_for_each(|payload| next.write_frame(payload))?;
        let named = next.rename_into_place(disk);
        self.broken = named
            .as_ref()
            .is_err_and(|error| error.kind() != io::ErrorKind::StorageFull);
        named?;
        next.dead_bytes = self.dead_bytes;
        next.check_at = next.end + self.dead_bytes.max(2 * next.end);
        Ok(std::mem::replace(self, next))
    }

    /// Aborts a compaction because the disk has no space for the new file. The current file stays
    /// in use.
    pub(super) fn abort_compaction(&mut self, disk: &dyn Disk) -> io::Result<()> {
        (self.missing_in_next, self.check_at) = (None, self.end + self.dead_bytes);
        remove_if_exists(disk, NEW_JOURNAL)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync().map_err(fatal)
    }

    pub(super) fn write_frame(&mut self, payload: &[u8]) -> io::Result<()> {
        let frame = encode_frame(self.seq, payload);
        let len = u64::try_from(frame.len()).expect("a length");
        if self.allocated < self.end + len {
            self.extend(len)?;
        }
        self.file
            .write_at(self.end, &[io::IoSlice::new(&frame)])
            .map_err(fatal)?;
        self.end += len;
        self.seq += 1;
        Ok(())
    }

    /// Allocates as much of the reserve as possible on a full disk, including any space that the
    /// previous process had allocated.
    fn allocate_partial_reserve(&mut self) -> io::Result<()> {
        for bytes in (1..RESERVE_BYTES / RESERVE_STEP_BYTES)
            .rev()
            .map(|steps| steps * RESERVE_STEP_BYTES)
        {
            match self.file.allocate(self.end, bytes) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
                Err(error) => return Err(error),
                Ok(()) => {
                    self.allocated = self.end + bytes;
                    break;
                }
            }
        }
        Ok(())
    }

    /// Ensures that space is allocated for `bytes` more bytes plus the reserve.
    fn extend(&mut self, bytes: u64) -> io::Result<()> {
        let needed = self.end + bytes + RESERVE_BYTES;
        if needed <= self.allocated {
            return Ok(());
        }
        let wanted = needed.next_multiple_of(STEP_BYTES);
        let to = match self.file.allocate(self.allocated, wanted - self.allocated) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.file
                    .allocate(self.allocated, needed - self.allocated)?;
                needed
            }
            other => other.map(|()| wanted)?,
        };
        self.allocated = to;
        Ok(())
    }
}

/// Replays all frames except a torn last frame. Returns the group states, and the end position and
/// sequence number of the last valid frame.
fn read(file: &dyn DiskFile) -> Result<(Groups, u64, u64), JournalError> {
    let len = file.len()?;
    let (mut groups, mut end, mut seq) = (Groups::default(), 0, None);
    while let FrameRead::Frame {
        seq: found,
        payload,
        next,
    } = read_frame(file, end, len)?
    {
        if seq.is_some_and(|last: u64| found != last + 1) {
            return Err(JournalError::Damaged { position: end });
        }
        let records = Record::decode_all(payload).map_err(|why| match why {
            DecodeError::Malformed => JournalError::Damaged { position: end },
            DecodeError::Newer(kind) => JournalError::Newer {
                kind,
                position: end,
            },
        })?;
        match (seq, records.first()) {
            (Some(_), _) | (None, Some(Record::Format(FORMAT_VERSION))) => {}
            (None, Some(Record::Format(found))) => {
                return Err(JournalError::Version { found: *found });
            }
            (None, _) => return Err(JournalError::Damaged { position: end }),
        }
        records.into_iter().for_each(|record| groups.apply(record));
        (end, seq) = (next, Some(found));
    }

    // The file is renamed to the journal's name only after its first frame is durable, so a missing
    // first frame is corruption.
    let Some(seq) = seq else {
        return Err(JournalError::Damaged { position: 0 });
    };
    if later_frame(file, end + ALIGN, len, seq)? {
        return Err(JournalError::Damaged { position: end });
    }
    Ok((groups, end, seq))
}

/// Returns an upper bound on the size of a frame with these records.
fn encoded_bytes(records: &[&Record]) -> u64 {
    let mut payload = Vec::new();
    records
        .iter()
        .for_each(|record| record.encode(&mut payload));
    u64::try_from(payload.len()).expect("a length") + 2 * ALIGN
}

pub(super) fn failed_before() -> io::Error {
    io::Error::other("the journal stopped after an earlier failed write")
}

/// Wraps an error as fatal, because the file's contents on disk are now unknown. The error kind is
/// dropped so that not even a full disk looks recoverable.
fn fatal(error: io::Error) -> io::Error {
    io::Error::other(format!("{JOURNAL}: {error}"))
}
