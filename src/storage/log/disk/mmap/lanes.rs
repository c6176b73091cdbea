//! The disk's I/O threads: one queue and one thread pool for each [`Lane`] and [`BulkLane`].
//!
//! A pool starts with one thread and adds another, up to its limit, whenever a job arrives and no
//! thread is idle. It never shrinks. Each job wakes the thread that became idle last, whose stack is
//! most likely to be cached. A panic aborts the job but not its thread, except in the flush lane,
//! where it stops the broker.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, Thread};
use std::{fmt, io};

use crate::disk::mmap::options::MmapOptions;
use crate::disk::{BulkLane, Job, Lane};

/// The lowest limit on the threads that create files and allocate space.
const WRITE_THREADS_MIN: usize = 4;

pub(super) fn pause(time: std::time::Duration) {
    thread::sleep(time);
}

/// Locks a mutex, ignoring poisoning. These mutexes are outside the lock order, because jobs are
/// queued under any lock. No other lock is acquired while one of them is held.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The thread pools of all lanes. Dropping this runs the queued jobs and then stops the threads.
#[derive(Debug)]
pub(super) struct Lanes {
    flush: Pool,
    read: Pool,
    background: Pool,
    write: Pool,
    fetch: Pool,
    compaction: Pool,
    archive: Pool,
}

struct Pool {
    name: &'static str,
    limit: usize,
    shared: Arc<PoolShared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

#[derive(Default)]
struct PoolShared {
    /// Whether a panic in a job of this pool stops the broker.
    is_vital: bool,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// The threads that are waiting for a job and have not been woken.
    idle: Vec<Thread>,
    threads: usize,
    stop: bool,
}

impl Lanes {
    pub(super) fn start(options: &MmapOptions) -> io::Result<Self> {
        Ok(Self {
            flush: Pool::start("flush", options.flush_threads, true)?,
            read: Pool::start("read", options.read_threads, false)?,
            background: Pool::start("background", options.background_threads, false)?,
            write: Pool::start(
                "write",
                WRITE_THREADS_MIN.max(options.flush_threads / 4),
                false,
            )?,
            fetch: Pool::start("fetch", options.read_threads, false)?,
            // Each cleaner has one job at a time.
            compaction: Pool::start("compaction", usize::MAX, false)?,
            archive: Pool::start("archive", options.read_threads / 4, false)?,
        })
    }

    pub(crate) fn push(&self, lane: Lane, job: Job) {
        match lane {
            Lane::Flush => self.flush.push(job),
            Lane::Read => self.read.push(job),
            Lane::Background => self.background.push(job),
            Lane::Write => self.write.push(job),
        }
    }

    /// Uses temporary threads, because a job that waited for its own pool could wait forever.
    pub(super) fn run_each(
        &self,
        count: usize,
        work: &(dyn Fn(usize) -> io::Result<()> + Sync),
    ) -> io::Result<()> {
        let next = AtomicUsize::new(0);
        let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count);
        let run = || std::iter::from_fn(take).try_for_each(work);
        thread::scope(|scope| {
            let spawn = |_| thread::Builder::new().spawn_scoped(scope, run).ok();
            let others: Vec<_> = (1..count.min(self.flush.limit)).map_while(spawn).collect();
            run()?;
            others
                .into_iter()
                .try_for_each(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })
    }

    pub(crate) fn push_bulk(&self, lane: BulkLane, job: Job) {
        match lane {
            BulkLane::Fetch => self.fetch.push(job),
            BulkLane::Compaction => self.compaction.push(job),
            BulkLane::Archive => self.archive.push(job),
        }
    }
}

impl Pool {
    fn start(name: &'static str, limit: usize, is_vital: bool) -> io::Result<Self> {
        let pool = Self {
            name,
            limit,
            shared: Arc::new(PoolShared {
                is_vital,
                ..PoolShared::default()
            }),
            threads: Mutex::default(),
        };
        lock(&pool.shared.queue).threads = 1;
        pool.spawn(0)?;
        Ok(pool)
    }

    fn spawn(&self, number: usize) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new()
            .name(format!("{}-{number}", self.name))
            .spawn(move || shared.work())?;
        lock(&self.threads).push(thread);
        Ok(())
    }

    fn push(&self, job: Job) {
        let mut queue = lock(&self.shared.queue);
        queue.jobs.push_back(job);
        if let Some(thread) = queue.idle.pop() {
            drop(queue);
            thread.unpark();
        } else if queue.threads < self.limit {
            let number = queue.threads;
            queue.threads += 1;
            drop(queue);
            // If the thread cannot be started, the existing threads will run the job.
            if self.spawn(number).is_err() {
                lock(&self.shared.queue).threads -= 1;
            }
        }
    }
}

impl PoolShared {
    fn work(&self) {
        let me = thread::current();
        let mut queue = lock(&self.queue);
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                drop(queue);
                // If a read panics, its caller sees that the job was dropped. A panicked flush is
                // fatal, because nothing else would sync its data.
                if catch_unwind(AssertUnwindSafe(job)).is_err() && self.is_vital {
                    ottla_base::sync::broken("a flush");
                }
                queue = lock(&self.queue);
            } else if queue.stop {
                return;
            } else {
                queue.idle.push(me.clone());
                drop(queue);
                thread::park();
                queue = lock(&self.queue);
                // After a spurious wakeup, this thread is still listed.
                queue.idle.retain(|idle| idle.id() != me.id());
            }
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let idle = {
            let mut queue = lock(&self.shared.queue);
            queue.stop = true;
            std::mem::take(&mut queue.idle)
        };
        idle.iter().for_each(Thread::unpark);
        let threads = std::mem::take(&mut *lock(&self.threads));
        let own = thread::current().id();
        // A job may drop the last reference to the pool. Its thread cannot join itself, and exits
        // when the job is done.
        for thread in threads
            .into_iter()
            .filter(|thread| thread.thread().id() != own)
        {
            drop(thread.join());
        }
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queue = lock(&self.shared.queue);
        f.debug_struct("Pool")
            .field("name", &self.name)
            .field("threads", &queue.threads)
            .field("jobs", &queue.jobs.len())
            .finish_non_exhaustive()
    }
}
