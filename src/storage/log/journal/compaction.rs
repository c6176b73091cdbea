//! Journal compaction: replaces the journal file with a new file that contains only the live
//! values.
//!
//! During a compaction, commits continue to go to the old file, which remains authoritative until
//! the rename is durable. Their frames are also appended to the new file before the rename. Commits
//! therefore block only during the last step, and whichever file survives a power failure contains
//! everything that was acknowledged.

use std::io;

use crate::journal::Journal;
use crate::journal::file::JournalFile;
use crate::journal::state::GroupsSnapshot;

/// The payload size at which a frame of the new file is finished.
const FRAME_BYTES: usize = 1 << 20;
/// The number of frames between two syncs of the new file. Votes and appends queue behind a sync on
/// the device, so a large file is not synced all at once.
const FRAMES_PER_SYNC: usize = 4;

impl Journal {
    /// Writes a compacted journal file and swaps it in, if that would save enough space.
    pub(super) fn replace_file(&self) -> io::Result<()> {
        let (seq, groups) = {
            let mut file = self.file.lock();
            // No commit is in progress while the file lock is held, so the in-memory state matches
            // the file exactly.
            (file.begin_compaction(), self.queue().groups.share())
        };
        let live = in_frames(&groups, |_| Ok(()))?;
        if !self.file.lock().is_mostly_dead(live) {
            return Ok(());
        }
        match self.write_next(seq, &groups) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.file.lock().abort_compaction(self.disk.as_ref())
            }
            written => written,
        }
    }

    fn write_next(&self, seq: u64, groups: &GroupsSnapshot) -> io::Result<()> {
        let mut next = JournalFile::create_next(self.disk.as_ref(), seq)?;
        let mut frames = 0_usize;
        in_frames(groups, |payload| {
            next.write_frame(payload)?;
            frames += 1;
            if frames.is_multiple_of(FRAMES_PER_SYNC) {
                next.sync()?;
            }
            Ok(())
        })?;
        next.sync()?;
        // Catch up on the frames committed during the bulk write, so that commits are blocked only
        // while the last few frames are copied.
        let behind = self
            .file
            .lock()
            .missing_in_next
            .replace(Vec::new())
            .expect("vote-lost: frames are buffered during a compaction");
        behind
            .iter()
            .try_for_each(|payload| next.write_frame(payload))?;
        next.sync()?;
        let replaced = self.file.lock().replace_by(next, self.disk.as_ref())?;
        // Close the old file outside the lock, because that frees all its pages and blocks.
        drop(replaced);
        Ok(())
    }
}

/// Encodes the group states and passes each frame's payload to `write`. Returns the total payload
/// size.
fn in_frames(
    groups: &GroupsSnapshot,
    mut write: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let (mut payload, mut bytes) = (Vec::new(), 0);
    let mut close = |payload: &mut Vec<u8>| {
        bytes += u64::try_from(payload.len()).expect("a length");
        let written = if payload.is_empty() {
            Ok(())
        } else {
            write(payload)
        };
        payload.clear();
        written
    };
    for record in groups
        .iter()
        .flat_map(|(group, state)| state.records(*group))
    {
        record.encode(&mut payload);
        if payload.len() >= FRAME_BYTES {
            close(&mut payload)?;
        }
    }
    close(&mut payload)?;
    Ok(bytes)
}
