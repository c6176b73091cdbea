//! Runs background jobs on a log's files, such as deletions, without holding the writer lock. Jobs
//! run one at a time until the log is closed.

use std::sync::Arc;

use ottla_base::sync::{Mutex, order};

use crate::disk::{Disk, Lane};

/// Serializes a log's background jobs and cancels them when the log is closed.
#[derive(Debug, Default)]
pub(super) struct BackgroundJobs {
    /// Whether the log is closed. The lock is held while a job runs.
    has_ended: Mutex<bool, order::Background>,
}

impl BackgroundJobs {
    /// Schedules a job. The job is skipped if the log is closed first, because files with the same
    /// names may then belong to another replica.
    pub(super) fn schedule(
        self: &Arc<Self>,
        disk: &Arc<dyn Disk>,
        chore: impl FnOnce() + Send + 'static,
    ) {
        let background = Arc::clone(self);
        let job = move || background.run_now(chore).unwrap_or_default();
        disk.offload(Lane::Background, Box::new(job));
    }

    /// Runs a job on the current thread, unless the log is closed.
    pub(super) fn run_now<T>(&self, job: impl FnOnce() -> T) -> Option<T> {
        let has_ended = self.has_ended.lock();
        (!*has_ended).then(job)
    }

    /// Prevents further jobs from running. Blocks until the current job finishes.
    pub(crate) fn end(&self) {
        *self.has_ended.lock() = true;
    }

    /// Like [`BackgroundJobs::end`], but returns `false` instead of blocking if a job is running.
    pub(super) fn try_end(&self) -> bool {
        self.has_ended
            .try_lock()
            .map(|mut has_ended| *has_ended = true)
            .is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use ottla_base::ids::{LogId, Offset, RaftIndex, Term};

    use super::*;
    use crate::disk::mem_disk::MemDisk;
    use crate::journal::Journal;
    use crate::test_kit::{Kit, PARTITION, batch};
    use crate::{Log, LogConfig, PreviousShutdown, directory};

    #[test]
    fn queued_deletions_of_a_closed_log_do_not_remove_files_of_a_re_created_log() {
        let disk = MemDisk::queued();
        Journal::create(Arc::new(disk.clone())).expect("a new disk");
        let old = Kit::open(disk, 4000, false);
        for seed in 0..4 {
            old.append(1, batch(seed, 1, 3000));
        }
        old.flush();
        old.log
            .purge(LogId {
                term: Term(1),
                index: RaftIndex(2),
            })
            .expect("in the log");
        assert_eq!(old.log.delete_before(Offset(3)).segments, 3);
        old.log.close();
        // Remove the replica while its file deletions are still queued, then create a new replica
        // in the same directory.
        let is_gone = Arc::new(AtomicBool::new(false));
        let goes = Arc::clone(&is_gone);
        old.journal.remove_group(
            PARTITION,
            Box::new(move |gone| goes.store(gone.is_ok(), Ordering::Relaxed)),
        );
        while !is_gone.load(Ordering::Relaxed) {
            assert!(old.disk.run_next(), "the journal is written");
        }
        old.disk
            .remove_dir_all(&directory(PARTITION))
            .expect("it is there");
        let (on, journal) = (Arc::new(old.disk.clone()), Arc::clone(&old.journal));
        let opened = Log::open(
            on,
            journal,
            PARTITION,
            LogConfig::default(),
            PreviousShutdown { clean: false },
        );
        let (log, recovered) = opened.expect("the disk works");
        let new = Kit {
            disk: old.disk.clone(),
            journal: Arc::clone(&old.journal),
            log,
            recovered,
        };
        new.append(1, batch(0, 1, 3000));
        let files = new.files("");
        assert!(new.disk.run_all() > 0, "jobs were queued");
        assert_eq!(new.files(""), files);
    }
}
