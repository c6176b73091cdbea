//! Replaces old cleaned segments with new ones. A swap is first written to the journal, then made
//! visible to readers, and finally the old files are deleted.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ottla_base::ids::Offset;

use super::error::CleanError;
use super::manifest::Manifest;
use super::set::CleanedSet;
use super::writer::NewSegment;
use crate::error::LogError;
use crate::partition_log::Log;
use crate::segment::Segment;

/// New, durable segments that will replace the cleaned segments in an offset range. Dropping the
/// swap removes the new files.
pub struct SegmentSwap {
    /// The swap count that the log must have for this swap to be valid, or `None` if the swap
    /// replaces all cleaned segments.
    pub(super) after: Option<u64>,
    pub(super) offsets: Range<Offset>,
    pub(super) segments: Vec<NewSegment>,
    pub(super) horizon: Offset,
}

impl SegmentSwap {
    /// Returns the segments that the log will have after the swap, and the segments that the swap
    /// removes.
    fn applied_to(&self, set: &CleanedSet) -> (Vec<Arc<Segment>>, Vec<Arc<Segment>>) {
        let stays = |segment: &Arc<Segment>| !self.offsets.contains(&segment.name.first_offset);
        let (mut segments, gone): (Vec<_>, Vec<_>) = set.segments.iter().cloned().partition(stays);
        segments.extend(self.segments.iter().map(|new| Arc::clone(&new.segment)));
        segments.sort_by_key(|segment| segment.name.first_offset);
        (segments, gone)
    }
}

impl Log {
    /// Installs new cleaned segments without blocking. Calls `done` once the swap is durable and
    /// visible to readers.
    pub fn swap(
        self: &Arc<Self>,
        swap: SegmentSwap,
        done: Box<dyn FnOnce(Result<(), CleanError>) + Send + Sync>,
    ) {
        let log = Arc::clone(self);
        let mut shared = self.shared_mut();
        let set = &mut shared.cleaned;
        if let Some(waiting) = &mut set.swapping {
            return waiting.push(Box::new(move || log.swap(swap, done)));
        }

        let fits = swap
            .after
            .map_or(set.state.end <= swap.offsets.end, |after| {
                after == set.state.swaps
            });
        if !fits || self.is_closed() {
            drop(shared);
            return done(Err(if fits {
                LogError::Closed.into()
            } else {
                CleanError::Superseded
            }));
        }
        let (segments, gone) = swap.applied_to(set);
        let gone_end = gone.last().map(|it| it.lock().end.offset);
        assert!(
            gone_end <= Some(swap.offsets.end),
            "compaction-loss: a swap removes more offsets than it replaces"
        );
        let (end, horizon) = (set.state.end.max(swap.offsets.end), swap.horizon);
        set.swapping = Some(Vec::new());
        drop(shared);

        let files = segments
            .iter()
            .filter_map(|segment| segment.cleaned.as_deref().cloned())
            .collect();
        // From here on the journal may list the new files, so they must not be removed on drop.
        // Startup removes them if they are unlisted.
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
        self.journal.put_cleaned(
            self.id,
            Manifest {
                end,
                horizon,
                files,
            },
            Box::new(written),
        );
    }

    fn remove_cleaned(&self, segments: Vec<Arc<Segment>>) {
        self.unload(&segments);
        let disk = self.disk();
        // Ignore errors: the next startup removes any leftover files.
        self.background.schedule(&self.disk, move || {
            segments
                .iter()
                .for_each(|it| drop(it.remove(disk.as_ref())))
        });
    }

    /// Calls `done` once no swap of this log is being written to the journal. The files of a closed
    /// log must not be reopened before then.
    pub fn after_swap(&self, done: Box<dyn FnOnce() + Send + Sync>) {
        if let Some(waiting) = &mut self.shared_mut().cleaned.swapping {
            return waiting.push(done);
        }
        done();
    }

    /// Returns a swap that deletes the cleaned segments below `log_start`, or `None` if there are
    /// none.
    #[must_use]
    pub fn cleaned_before(&self, log_start: Offset) -> Option<SegmentSwap> {
        let set = &self.shared().cleaned;
        let ends = set.segments.iter().map(|segment| segment.lock().end.offset);
        let offsets = Offset(0)..ends.take_while(|end| *end <= log_start).last()?;
        Some(SegmentSwap {
            after: Some(set.state.swaps),
            offsets,
            segments: Vec::new(),
            horizon: set.state.horizon,
        })
    }

    /// Allows the Raft log to be purged up to `upto`, capped at the cleaned end offset. Returns
    /// whether the purge limit advanced.
    pub fn allow_cut(&self, upto: Offset) -> bool {
        let state = &mut self.shared_mut().cleaned.state;
        let before = state.cut_limit;
        state.cut_limit = upto.min(state.end).max(before);
        state.cut_limit > before
    }
}
