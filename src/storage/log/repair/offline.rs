//! Offline repair: finds the unreadable parts of a log while the broker is stopped, and makes the
//! rest of the log usable.
//!
//! [`examine`] reads every byte and changes nothing. [`ExaminedLog::apply`] fills each [`Hole`]
//! with *lost-entry placeholders* that match the original entries in count, offsets and size. All
//! other entries therefore keep their index, offset and file position, and the offset of a lost
//! record is never reused. Readers skip the placeholders.
//!
//! # Invariants
//! - Bytes are overwritten only after they have been durably copied to another file.
//! - After a crash at any point, the next repair finishes the work.

use std::io::{self, IoSlice};

use bytes::Bytes;
use ottla_base::ids::{LogId, PartitionId, RaftIndex};
use ottla_protocol::batch::HEADER_BYTES;

use crate::checkpoint::{Checkpoint, FlushedPoint};
use crate::disk::{Disk, DiskFile, Open, remove_if_exists};
use crate::entry::{LostEntry, RaftEntryKind, SegmentPoint, kind_of, term_of};
use crate::epochs::EpochTable;
use crate::error::LogError;
use crate::journal::GroupState;
use crate::name::{DAMAGED, INDEX, LOG, cleaned_directory, directory};
use crate::recovery::files::SegmentFiles;
use crate::recovery::scan::{Scan, ScanResult, ScanStart};
use crate::repair::cleaned;
use crate::repair::holes::{Hole, HoleFinder};
use crate::segment::entry_reader::EntryReader;
use crate::segment::path;

/// The number of bytes to copy or write at a time.
const STEP_BYTES: usize = 1 << 20;

/// The result of scanning a log with [`examine`].
pub struct ExaminedLog {
    dir: String,
    files: SegmentFiles,
    outcome: ScanResult,
    read_bytes: u64,
    /// The id of the newest checkpoint. Recovery must replay the entries after it, because no
    /// durable state includes them.
    checkpoint: Option<LogId>,
    /// The unreadable ranges, in log order.
    pub holes: Vec<Hole>,
}

/// Scans a partition's entire log without modifying it. `group` is the partition's state in the
/// journal. Blocks.
///
/// # Errors
/// If a disk operation fails.
pub fn examine(
    disk: &dyn Disk,
    group: &GroupState,
    id: PartitionId,
) -> Result<ExaminedLog, LogError> {
    let dir = directory(id);
    let files = SegmentFiles::inspect(disk, &dir, group.purge_point())?;
    for file in &files.live {
        file.file.evict()?;
    }

    // Collect every position that the journal records, because none of them may end up inside a
    // hole.
    let marks = group
        .checkpoints
        .iter()
        .filter_map(Checkpoint::mark)
        .chain(group.mark);
    let marks: Vec<FlushedPoint> = marks
        .filter(|mark| files.durable_by(mark) == Some(mark.id.index))
        .collect();
    let at = files
        .live
        .first()
        .map(|file| SegmentPoint::start_of(file.name))
        .unwrap_or_default();
    let last = group
        .purge_point()
        .filter(|cut| cut.index.next() == at.index);
    let scan = Scan {
        files: &files,
        durable: files.durable(group),
        marks: marks.clone(),
        terms: group.terms(),
        epochs: EpochTable::default(),
        last: None,
    };
    let outcome = scan.run(ScanStart {
        file: 0,
        at,
        last,
        epochs: EpochTable::default(),
    })?;

    let search = HoleFinder {
        dir: &dir,
        files: &files,
        outcome: &outcome,
        marks: &marks,
        group,
    };
    let (mut holes, mut read_bytes) = (Vec::new(), outcome.read_bytes);
    for listed in group.cleaned.iter().flat_map(|manifest| &manifest.files) {
        holes.extend(cleaned::holes(disk, &cleaned_directory(id), listed)?);
        read_bytes += listed.end.pos;
    }
    holes.extend(search.holes());
    let checkpoint = group.checkpoint().map(|checkpoint| checkpoint.id);
    Ok(ExaminedLog {
        dir,
        files,
        outcome,
        read_bytes,
        checkpoint,
        holes,
    })
}

impl ExaminedLog {
    /// Returns how many bytes were read.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Returns the last entry that was found.
    #[must_use]
    pub fn last(&self) -> Option<LogId> {
        self.outcome.last
    }

    /// Returns the first hole after the newest checkpoint. Recovery needs the entries in such a
    /// hole, because no durable state includes them.
    #[must_use]
    pub fn first_hole_after_checkpoint(&self) -> Option<&Hole> {
        let checkpoint = self.checkpoint.map(|id| id.index);
        self.holes.iter().find(|hole| {
            checkpoint.is_none_or(|checkpoint| hole.damage.indexes.end.0 > checkpoint.0 + 1)
        })
    }

    /// Returns whether the group's membership is still known, from a checkpoint or from a readable
    /// entry.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn has_membership(&self) -> Result<bool, LogError> {
        let mut found = self.checkpoint.is_some();
        self.raft_entries(RaftIndex(0), |_, kind, _| {
            found |= kind == RaftEntryKind::Membership
        })?;
        Ok(found)
    }

    /// Calls `each` for every readable Raft-internal entry at or after index `from`.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn raft_entries(
        &self,
        from: RaftIndex,
        mut each: impl FnMut(LogId, RaftEntryKind, Bytes),
    ) -> Result<(), LogError> {
        for (file, scanned) in self.files.live.iter().zip(&self.outcome.files) {
            let mut walker = EntryReader::entries(file.file.as_ref(), scanned.end.pos);
            let mut at = scanned.from;
            while at.pos < scanned.end.pos {
                if let Some(bad) = scanned.bad.iter().find(|bad| bad.from.pos == at.pos) {
                    at = bad.to;
                    continue;
                }
                let Ok((header, next)) = walker.header(at)? else {
                    break;
                };
                if let Some(kind) = kind_of(&header).filter(|_| at.index >= from) {
                    let bytes = Bytes::copy_from_slice(walker.bytes(at.pos, header.size_bytes())?);
                    let id = LogId {
                        term: term_of(&header),
                        index: at.index,
                    };
                    each(id, kind, bytes.slice(HEADER_BYTES..));
                }
                at = next;
            }
        }
        Ok(())
    }

    /// Fills the holes with lost-entry placeholders, oldest first. For each hole, returns the path
    /// of the file that preserves the overwritten bytes, or `None` if there were none. Blocks.
    ///
    /// # Errors
    /// [`LogError::Full`] if there is no space for the backup copies, or another disk error.
    pub fn apply(&self, disk: &dyn Disk) -> Result<Vec<Option<String>>, LogError> {
        let mut kept = Vec::with_capacity(self.holes.len());
        for hole in &self.holes {
            kept.push(self.fill(disk, hole)?);
        }
        Ok(kept)
    }

    fn fill(&self, disk: &dyn Disk, hole: &Hole) -> Result<Option<String>, LogError> {
        let (name, dir) = (hole.damage.segment, directory_of(hole));
        if dir != self.dir {
            disk.create_dir_all(dir)?;
            disk.sync_dir(&self.dir)?;
        }
        let log = path(dir, name, LOG);
        let file = match disk.open(&log, Open::Existing) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => disk.open(&log, Open::New)?,
            other => other?,
        };

        let position = hole.damage.position.clone();
        let stands = position.start < position.end.min(file.len()?);
        let kept_as = if stands {
            Some(self.back_up(disk, file.as_ref(), hole)?)
        } else {
            None
        };
        remove_if_exists(disk, &path(dir, name, INDEX))?;

        let mut pos = position.start;
        for lost in hole.entries()? {
            pos = write(file.as_ref(), pos, &lost)?;
        }
        if hole.ends_file {
            file.set_len(pos)?;
        }
        file.sync()?;
        disk.sync_dir(dir)?;
        Ok(kept_as)
    }

    /// Copies the current bytes of a hole to a backup file and returns its path. The copy is
    /// durable on return.
    fn back_up(&self, disk: &dyn Disk, file: &dyn DiskFile, hole: &Hole) -> io::Result<String> {
        let stem = format!(
            "{}/{}-{:020}",
            self.dir, hole.damage.segment, hole.damage.position.start
        );
        let mut to = format!("{stem}{DAMAGED}");
        let mut number = 1;
        let copy = loop {
            match disk.open(&to, Open::New) {
                // Keep the copy from an earlier, possibly interrupted, repair and pick another
                // name.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    number += 1;
                    to = format!("{stem}-{number}{DAMAGED}");
                }
                other => break other?,
            }
        };

        let (mut at, mut buf) = (hole.damage.position.start, vec![0; STEP_BYTES]);
        while at < hole.damage.position.end {
            let want = usize::try_from(hole.damage.position.end - at)
                .unwrap_or(STEP_BYTES)
                .min(STEP_BYTES);
            let read = file.read_at(at, &mut buf[..want])?;
            if read == 0 {
                break;
            }
            copy.write_at(
                at - hole.damage.position.start,
                &[IoSlice::new(&buf[..read])],
            )?;
            at += u64::try_from(read).expect("a length");
        }
        copy.sync()?;
        disk.sync_dir(&self.dir)?;
        Ok(to)
    }
}

fn directory_of(hole: &Hole) -> &str {
    hole.damage.path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Writes a lost-entry placeholder at `pos` and returns its end position.
fn write(file: &dyn DiskFile, pos: u64, lost: &LostEntry) -> io::Result<u64> {
    file.write_at(pos, &[IoSlice::new(&lost.header)])?;
    let mut at = pos + u64::try_from(lost.header.len()).expect("a length");
    let end = at + lost.body_bytes;
    let zeros = vec![0; STEP_BYTES];
    while at < end {
        let step = usize::try_from(end - at)
            .unwrap_or(STEP_BYTES)
            .min(STEP_BYTES);
        file.write_at(at, &[IoSlice::new(&zeros[..step])])?;
        at += u64::try_from(step).expect("a length");
    }
    Ok(end)
}
