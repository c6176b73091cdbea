//! The queue of segments whose files the pacer deletes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_base::ids::PartitionId;
use ottla_base::sync::{Mutex, order};
use ottla_log::disk::Disk;
use ottla_log::{Backlog, SegmentRemoval};
use tokio::time::Duration;

use crate::pacer::{Kind, PacedWork, STEP_BYTES};

/// How long a deletion may be put off. This counts toward the erasure limit.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Deletion is not paced while less than this part of the filesystem is free.
const LOW_SPACE_PART: u64 = 10;
/// Other jobs wait for a step, because its lane has one thread.
const SEGMENTS_PER_STEP_MAX: usize = 16;

pub(crate) struct Deletions {
    disk: Arc<dyn Disk>,
    /// Held during a step, so that segments are deleted in order.
    deleting: Mutex<(), order::Deletion>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    /// Each removal with its deadline, oldest first.
    removals: VecDeque<(SegmentRemoval, Duration)>,
    segments: usize,
    /// The number of removals in each directory, including the one in progress.
    dirs: BTreeMap<String, usize>,
    /// Whether the last step found the disk nearly full.
    is_space_low: bool,
}

impl Deletions {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self {
            disk,
            deleting: Mutex::default(),
            queue: Mutex::default(),
        })
    }

    pub(crate) fn push(&self, removal: SegmentRemoval, now: Duration) {
        let mut queue = self.queue.lock();
        queue.segments += removal.remaining();
        *queue.dirs.entry(removal.dir().to_owned()).or_default() += 1;
        queue.removals.push_back((removal, now + DELAY_MAX));
    }

    /// Returns whether one log, or any, has segments to delete.
    pub(crate) fn has_pending(&self, log: Option<PartitionId>) -> bool {
        let dirs = &self.queue.lock().dirs;
        !dirs.is_empty() && log.is_none_or(|log| dirs.contains_key(&ottla_log::directory(log)))
    }

    /// Deletes up to `count` segments, of one log or of any. Blocks.
    pub(crate) fn delete(&self, mut count: usize, log: Option<PartitionId>) {
        let dir = log.map(ottla_log::directory);
        let next = || {
            let removals = &mut self.queue.lock().removals;
            let at = removals
                .iter()
                .position(|(it, _)| dir.as_ref().is_none_or(|dir| dir == it.dir()))?;
            removals.remove(at)
        };
        let _alone = self.deleting.lock();
        while count > 0 {
            let Some((mut removal, deadline)) = next() else {
                return;
            };
            let before = removal.remaining();
            removal.step(count);
            count = count.saturating_sub(before);

            let mut queue = self.queue.lock();
            queue.segments -= before - removal.remaining();
            if removal.remaining() > 0 {
                queue.removals.push_front((removal, deadline));
            } else if let Some(count @ 2..) = queue.dirs.get_mut(removal.dir()) {
                *count -= 1;
            } else {
                queue.dirs.remove(removal.dir());
            }
        }
    }
}

impl PacedWork for Deletions {
    fn backlog(&self, _: Kind, now: Duration) -> Option<Backlog> {
        let queue = self.queue.lock();
        let (oldest, deadline) = queue.removals.front()?;
        Some(Backlog {
            bytes: queue.segments as u64 * STEP_BYTES,
            overdue_bytes: match (queue.is_space_low, *deadline <= now) {
                (true, _) => u64::MAX,
                (false, true) => oldest.remaining().max(1) as u64 * STEP_BYTES,
                (false, false) => 0,
            },
            deadline: queue.removals.back()?.1,
        })
    }

    fn step(&self, _: Kind, bytes: u64) -> bool {
        let space = self.disk.space();
        let is_space_low = space.is_ok_and(|it| it.free_bytes < it.total_bytes / LOW_SPACE_PART);
        self.queue.lock().is_space_low = is_space_low;
        let count = usize::try_from(bytes / STEP_BYTES).unwrap_or(usize::MAX);
        self.delete(count.min(SEGMENTS_PER_STEP_MAX), None);
        true
    }
}
