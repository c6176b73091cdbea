//! The cleaned segments of an open log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ottla_base::ids::Offset;

use super::manifest::{CleanedFile, Manifest};
use crate::disk::{Disk, Open};
use crate::entry::{EntryFault, SegmentPoint};
use crate::name::{INDEX, LOG, SegmentName, UNLISTED};
use crate::segment::{CorruptSpan, Segment, path};
use crate::set_aside;

/// A point-in-time summary of a log's cleaned segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanedState {
    /// The cleaned end offset. The cleaned segments cover all offsets below it.
    pub end: Offset,
    /// The tombstone horizon: all tombstones below this offset have been removed.
    pub horizon: Offset,
    /// The offset up to which the Raft log may be purged. It is at most `end`.
    pub cut_limit: Offset,
    /// The number of segment swaps since the log was opened.
    pub swaps: u64,
    /// The number of chunks served to other replicas since the log was opened.
    pub lendings: u64,
}

#[derive(Default)]
pub(crate) struct CleanedSet {
    pub(crate) state: CleanedState,
    /// The open cleaned segments, oldest first.
    pub(crate) segments: Vec<Arc<Segment>>,
    /// The highest generation number assigned to a file.
    pub(super) generation: u32,
    /// Set while the journal is writing a swap. Holds the callbacks to run when the write
    /// completes.
    pub(super) swapping: Option<Vec<Box<dyn FnOnce() + Send + Sync>>>,
}

impl CleanedSet {
    /// Opens the segments in `dir` that the manifest lists. Unlisted segments are left over from a
    /// crash before or after a swap, and are removed.
    ///
    /// A crash never removes a listed segment or the start of the Raft log. If either is missing,
    /// the journal may have lost a swap, and the unlisted segments may hold the only copy of their
    /// records. In that case they are renamed instead of removed.
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &str,
        manifest: &Manifest,
        has_raft_start: bool,
    ) -> io::Result<Self> {
        disk.create_dir_all(dir)?;
        let listed: BTreeSet<SegmentName> = manifest.files.iter().map(|file| file.name).collect();
        let mut generation = listed.iter().map(|name| name.generation).max().unwrap_or(0);
        let entries = disk.list(dir)?;
        let present: BTreeSet<SegmentName> = entries
            .iter()
            .filter_map(|entry| SegmentName::parse(entry.name.strip_suffix(LOG)?))
            .collect();
        let is_whole = has_raft_start && listed.is_subset(&present);

        for entry in entries {
            let name = [LOG, INDEX]
                .iter()
                .find_map(|suffix| entry.name.strip_suffix(suffix));
            if let Some(name) = name
                .and_then(SegmentName::parse)
                .filter(|name| !listed.contains(name))
            {
                generation = generation.max(name.generation);
                let path = format!("{dir}/{}", entry.name);
                if is_whole || !path.ends_with(LOG) {
                    disk.remove_file(&path)?;
                } else {
                    tracing::error!(
                        path,
                        "the journal does not list this cleaned segment; it is kept as *{UNLISTED}"
                    );
                    set_aside::rename(disk, &path, &format!("{path}{UNLISTED}"))?;
                    // Sync the rename now. The missing segment is about to be replaced by an empty
                    // file, which hides that it was missing.
                    disk.sync_dir(dir)?;
                }
            }
        }

        let segments = manifest
            .files
            .iter()
            .map(|file| open(disk, dir, file))
            .collect::<io::Result<_>>()?;
        let state = CleanedState {
            end: manifest.end,
            horizon: manifest.horizon,
            ..CleanedState::default()
        };
        Ok(Self {
            state,
            segments,
            generation,
            swapping: None,
        })
    }
}

/// Opens a listed segment. If the file is missing or too short, the whole segment is marked
/// corrupt.
fn open(disk: &dyn Disk, dir: &str, listed: &CleanedFile) -> io::Result<Arc<Segment>> {
    let path = path(dir, listed.name, LOG);
    let file = match disk.open(&path, Open::Existing) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.open(&path, Open::New)?,
        opened => opened?,
    };
    let is_short = file.len()? < listed.end.pos;
    let segment = Segment::cleaned(dir, listed.clone(), file);
    if is_short {
        segment.lock().add_corruption(CorruptSpan {
            from: SegmentPoint::start_of(listed.name),
            to: listed.end,
            fault: EntryFault::Missing,
        });
    }
    Ok(segment)
}
