//! Replaces cleaned segments by new ones: in the journal, then for readers, then on the disk.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::error::CleanError;
use super::manifest::Manifest;
use super::set::CleanedSet;
use super::writer::NewSegment;
use crate::ids::Offset;
use crate::log::error::LogError;
use crate::log::partition_log::Log;
use crate::log::segment::Segment;

/// Durable segments that are to replace those of some offsets. If it is dropped, their files are removed.
pub struct Swap {
    /// How many swaps the log must have had; `None` if all its cleaned segments are replaced.
    pub(super) after: Option<u64>,
    pub(super) offsets: Range<Offset>,
    pub(super) segments: Vec<NewSegment>,
    pub(super) horizon: Offset,
}

impl Swap {
    /// Returns the segments that a log has after the swap, and those that go.
    fn applied_to(&self, set: &CleanedSet) -> (Vec<Arc<Segment>>, Vec<Arc<Segment>>) {
        let stays = |segment: &Arc<Segment>| !self.offsets.contains(&segment.name.first_offset);
        let (mut segments, gone): (Vec<_>, Vec<_>) = set.segments.iter().cloned().partition(stays);
        segments.extend(self.segments.iter().map(|new| Arc::clone(&new.segment)));
        segments.sort_by_key(|segment| segment.name.first_offset);
        (segments, gone)
    }
}

impl Log {
    /// Swaps cleaned segments in, and calls `done` when that is durable and readers see them. Does not block.
    pub fn swap(self: &Arc<Self>, swap: Swap, done: Box<dyn FnOnce(Result<(), CleanError>) + Send + Sync>) {
        let log = Arc::clone(self);
        let mut shared = self.shared_mut();
        let set = &mut shared.cleaned;
        if let Some(waiting) = &mut set.swapping {
            return waiting.push(Box::new(move || log.swap(swap, done)));
        }
        let fits = swap.after.map_or(set.state.end <= swap.offsets.end, |after| after == set.state.swaps);
        if !fits || self.is_closed() {
            drop(shared);
            return done(Err(if fits { LogError::Closed.into() } else { CleanError::Superseded }));
        }
        let (segments, gone) = swap.applied_to(set);
        let (end, horizon) = (set.state.end.max(swap.offsets.end), swap.horizon);
        set.swapping = Some(Vec::new());
        drop(shared);

        let files = segments.iter().filter_map(|segment| segment.cleaned.as_deref().cloned()).collect();
        // Once the journal may list the new files, only a start may remove them.
        let new: Vec<_> = swap.segments.into_iter().map(NewSegment::keep).collect();
        let written = move |outcome: io::Result<()>| {
            let waiting = {
                let set = &mut log.shared_mut().cleaned;
                if outcome.is_ok() {
                    (set.segments, set.state.end, set.state.horizon) = (segments, end, horizon);
                    set.state.swaps += 1;
                }
                set.swapping.take()
            };
            match &outcome {
                Ok(()) => log.remove_cleaned(gone),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => log.remove_cleaned(new),
                Err(_) => {}
            }
            done(outcome.map_err(CleanError::from));
            waiting.into_iter().flatten().for_each(|call| call());
        };
        self.journal.put_cleaned(self.id, Manifest { end, horizon, files }, Box::new(written));
    }

    fn remove_cleaned(&self, segments: Vec<Arc<Segment>>) {
        self.unload(&segments);
        let disk = self.disk();
        // What cannot be removed now, the next start removes.
        self.background.later(&self.disk, move || segments.iter().for_each(|it| drop(it.remove(disk.as_ref()))));
    }

    /// Calls `done` when the journal writes no swap of this log. A closed log's files are opened again only then.
    pub fn after_swap(&self, done: Box<dyn FnOnce() + Send + Sync>) {
        if let Some(waiting) = &mut self.shared_mut().cleaned.swapping {
            return waiting.push(done);
        }
        done();
    }

    /// Returns the swap that deletes the cleaned segments below log start, if there are any.
    #[must_use]
    pub fn cleaned_before(&self, log_start: Offset) -> Option<Swap> {
        let set = &self.shared().cleaned;
        let ends = set.segments.iter().map(|segment| segment.lock().end.offset);
        let offsets = Offset(0)..ends.take_while(|end| *end <= log_start).last()?;
        Some(Swap { after: Some(set.state.swaps), offsets, segments: Vec::new(), horizon: set.state.horizon })
    }

    /// Lets Raft's log be purged up to an offset, as far as it is cleaned. Returns whether that is further than before.
    pub fn allow_cut(&self, upto: Offset) -> bool {
        let state = &mut self.shared_mut().cleaned.state;
        let before = state.cut_limit;
        state.cut_limit = upto.min(state.end).max(before);
        state.cut_limit > before
    }
}
