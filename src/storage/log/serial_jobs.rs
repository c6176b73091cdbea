//! Feeds jobs into the disk's background lane one at a time, so that flushed marks, checkpoints and
//! retention do not wait behind thousands of them.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_base::sync::Mutex;

use crate::disk::{Disk, Job, Lane};

/// A queue of jobs, of which at most one is in the background lane.
#[derive(Default)]
pub(super) struct SerialJobs {
    /// `None` while no job is in the lane.
    waiting: Mutex<Option<VecDeque<Job>>>,
}

impl std::fmt::Debug for SerialJobs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SerialJobs")
    }
}

impl SerialJobs {
    pub(super) fn push(self: &Arc<Self>, disk: &Arc<dyn Disk>, job: Job) {
        {
            let mut waiting = self.waiting.lock();
            match &mut *waiting {
                Some(jobs) => return jobs.push_back(job),
                None => *waiting = Some(VecDeque::new()),
            }
        }
        Arc::clone(self).offload(disk, job);
    }

    /// Returns the number of jobs behind the one in the lane, or `None` if there is none.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> Option<usize> {
        self.waiting.lock().as_ref().map(VecDeque::len)
    }

    fn offload(self: Arc<Self>, disk: &Arc<dyn Disk>, job: Job) {
        let next_disk = Arc::clone(disk);
        let run = move || {
            job();
            let next = {
                let mut waiting = self.waiting.lock();
                let next = waiting.as_mut().and_then(VecDeque::pop_front);
                waiting.take_if(|_| next.is_none());
                next
            };
            if let Some(next) = next {
                self.offload(&next_disk, next);
            }
        };
        disk.offload(Lane::Background, Box::new(run));
    }
}
