//! The cleaned segments of an open log.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::manifest::{CleanedFile, Manifest};
use crate::ids::Offset;
use crate::log::disk::{Disk, Open};
use crate::log::entry::{Fault, Point};
use crate::log::name::{INDEX, LOG, SegmentName, UNLISTED};
use crate::log::segment::{DamagedRange, Segment, path};
use crate::log::set_aside;

/// A log's cleaned segments at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanedState {
    /// The cleaned end: they hold all offsets below it.
    pub end: Offset,
    /// No tombstone is left below this offset.
    pub horizon: Offset,
    /// Raft's log may be purged up to this offset, which is at most `end`.
    pub cut_limit: Offset,
    /// How often they were swapped since the log was opened.
    pub swaps: u64,
    /// How often some of their entries were lent since then.
    pub lendings: u64,
}

#[derive(Default)]
pub(in crate::log) struct CleanedSet {
    pub(in crate::log) state: CleanedState,
    /// Oldest first.
    pub(in crate::log) segments: Vec<Arc<Segment>>,
    /// The highest generation that a file was given.
    pub(super) generation: u32,
    /// While the journal writes a swap: what is to be called after it.
    pub(super) swapping: Option<Vec<Box<dyn FnOnce() + Send + Sync>>>,
}

impl CleanedSet {
    /// Opens the listed segments in `dir`, and removes others: a crash has left them before or after a swap. But no
    /// crash takes a listed one away, or the beginning of Raft's log. If either is missing, the journal may have lost a
    /// swap, and the others may be the only copy of their records: they are set aside.
    pub(in crate::log) fn open(
        disk: &dyn Disk,
        dir: &str,
        manifest: &Manifest,
        has_raft_start: bool,
    ) -> io::Result<Self> {
        disk.create_dir_all(dir)?;
        let listed: BTreeSet<SegmentName> = manifest.files.iter().map(|file| file.name).collect();
        let mut generation = listed.iter().map(|name| name.generation).max().unwrap_or(0);
        let entries = disk.list(dir)?;
        let present: BTreeSet<SegmentName> =
            entries.iter().filter_map(|entry| SegmentName::parse(entry.name.strip_suffix(LOG)?)).collect();
        let is_whole = has_raft_start && listed.is_subset(&present);
        for entry in entries {
            let name = [LOG, INDEX].iter().find_map(|suffix| entry.name.strip_suffix(suffix));
            if let Some(name) = name.and_then(SegmentName::parse).filter(|name| !listed.contains(name)) {
                generation = generation.max(name.generation);
                let path = format!("{dir}/{}", entry.name);
                if is_whole || !path.ends_with(LOG) {
                    disk.remove_file(&path)?;
                } else {
                    tracing::error!(path, "the journal does not list this cleaned segment; it is kept as *{UNLISTED}");
                    set_aside::rename(disk, &path, &format!("{path}{UNLISTED}"))?;
                    // Before an empty file takes the place of the missing one, which hides that it was missing.
                    disk.sync_dir(dir)?;
                }
            }
        }
        let segments = manifest.files.iter().map(|file| open(disk, dir, file)).collect::<io::Result<_>>()?;
        let state = CleanedState { end: manifest.end, horizon: manifest.horizon, ..CleanedState::default() };
        Ok(Self { state, segments, generation, swapping: None })
    }
}

/// Opens a segment. One that is missing or too short is damaged as a whole.
fn open(disk: &dyn Disk, dir: &str, listed: &CleanedFile) -> io::Result<Arc<Segment>> {
    let path = path(dir, listed.name, LOG);
    let file = match disk.open(&path, Open::Existing) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.open(&path, Open::New)?,
        opened => opened?,
    };
    let is_short = file.len()? < listed.end.pos;
    let segment = Segment::cleaned(dir, listed.clone(), file);
    if is_short {
        segment.lock().add_bad(DamagedRange {
            from: Point::start_of(listed.name),
            to: listed.end,
            fault: Fault::Missing,
        });
    }
    Ok(segment)
}
