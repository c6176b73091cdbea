//! Deletes the files of segments that are no longer in their log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::sync::Mutex;

use crate::background::BackgroundJobs;
use crate::disk::Disk;
use crate::segment::Segment;

/// Receives each removal once the journal has recorded that its segments are obsolete.
pub type RemovalQueue = Arc<dyn Fn(SegmentRemoval) + Send + Sync>;

/// The pending deletion of some of a log's segments.
#[derive(Debug)]
pub struct SegmentRemoval {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: String,
    /// Oldest first.
    pub(super) segments: VecDeque<Arc<Segment>>,
    /// Whether the directory has entries that are not durable yet.
    pub(super) has_new_names: bool,
    pub(super) background: Arc<BackgroundJobs>,
    pub(super) failed: Arc<AtomicBool>,
    /// The segments that the log will try to delete again.
    pub(super) retries: Arc<Mutex<Vec<Arc<Segment>>>>,
}

impl SegmentRemoval {
    /// Returns the number of segments that remain to be deleted.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.segments.len()
    }

    /// Returns the log's [directory](crate::directory).
    #[must_use]
    pub fn dir(&self) -> &str {
        &self.dir
    }

    /// Deletes up to `count` segments. Gives up on all of them if the log is closed, because files
    /// with the same names may then belong to another replica. Blocks.
    pub fn step(&mut self, count: usize) {
        match Arc::clone(&self.background).run_now(|| self.remove(count)) {
            Some(Ok(())) => return,
            // A directory sync failed, so it is unknown which files exist on disk.
            Some(Err(_)) => self.failed.store(true, Ordering::Release),
            None => {}
        }
        self.segments.clear();
    }

    fn remove(&mut self, count: usize) -> std::io::Result<()> {
        // The WAL does not sync an unlinked segment. If a power failure restores that segment
        // without its tail, recovery must be able to find the next file, so sync new
        // directory entries first.
        if std::mem::take(&mut self.has_new_names) {
            self.disk.sync_dir(&self.dir)?;
        }
        for _ in 0..count.min(self.remaining()) {
            if let Err(error) = self.segments[0].remove(self.disk.as_ref()) {
                tracing::warn!(dir = self.dir, %error, "failed to delete a segment; will retry");
                self.retry_later();
                return Ok(());
            }
            self.segments.pop_front();
        }
        match self.segments.is_empty() {
            true => self.disk.sync_dir(&self.dir),
            false => Ok(()),
        }
    }

    /// Returns the segments to their log, ahead of any that were queued since, so that the oldest
    /// files are deleted first.
    pub(super) fn retry_later(&mut self) {
        self.retries.lock().splice(..0, self.segments.drain(..));
    }
}
