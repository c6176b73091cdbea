//! A deterministic in-memory [`Disk`] for tests and the simulation. It can inject all the faults of
//! a real disk.
//!
//! The disk keeps two images of its 512-byte sectors and directory entries: the state visible to
//! the process and the state stored on the device. All random choices come from one seeded
//! generator. The disk has no threads and no clock. Its owner decides when to run the jobs passed
//! to [`Disk::offload`], for example on the simulated clock.
//!
//! # Faults
//! - **Power failure** ([`MemDisk::cut_power_at`], [`MemDisk::cut_power_in_write`],
//!   [`MemDisk::cut_power_now`], followed by [`MemDisk::after_power_cut`]): the interrupted write
//!   is torn. Any subset of the unsynced sectors, file lengths and directory entries survives, and
//!   a sector may survive in an older unsynced version. The zeros from [`DiskFile::set_len`] are
//!   unsynced like any other write, so a file that was truncated and then extended may show its old
//!   bytes.
//! - **Kill -9** ([`MemDisk::crash_process`], either between two operations or before the operation
//!   set with [`MemDisk::kill_at`]): all written data is still readable, and unsynced data remains
//!   unsynced.
//! - **Failed sync** ([`MemDisk::fail_sync_at`]): the sync returns an error and the pages are
//!   marked clean, so their data is lost after [`DiskFile::evict`] or a power failure. Later syncs
//!   are rejected, as on the real disk. After a restart, syncs return `Ok` again, as they do in the
//!   kernel.
//! - **Full disk** ([`MemDisk::set_capacity`]), **flipped bits** ([`MemDisk::flip_bit`]), **cold
//!   pages** ([`MemDisk::set_cold`]), and **failed directory removals**
//!   ([`MemDisk::refuse_removals`]).
//! - **Planted bugs**, which verify that tests detect missing syncs: [`MemDisk::set_sync_is_noop`],
//!   [`MemDisk::set_dir_sync_is_noop`], [`MemDisk::skip_syncs`].
//!
//! # Operations
//! Mutating operations are numbered from 0 on each disk, and the numbering resets on restart. They
//! are: writes, `allocate`, `set_len`, creations (each directory in `create_dir_all`, and the file
//! in `lock`), renames, removals (each entry in `remove_dir_all`), and file and directory syncs.
//! Failed operations are also counted.
//!
//! [`Disk`]: crate::disk::Disk
//! [`Disk::offload`]: crate::disk::Disk::offload
//! [`DiskFile::set_len`]: crate::disk::DiskFile::set_len
//! [`DiskFile::evict`]: crate::disk::DiskFile::evict

mod file;
mod handles;
mod pending;
mod random;
mod state;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_base::ids::Timestamp;

use self::pending::PendingJobs;
pub use self::state::Counters;
use self::state::{Power, State};
use crate::disk::{Job, Lane};

/// A scheduler that receives the jobs passed to [`Disk::offload`](crate::disk::Disk::offload) and
/// runs them on the simulated clock.
pub type Defer = Arc<dyn Fn(Lane, Job) + Send + Sync>;

/// A predicate that selects the paths whose syncs are skipped.
type SkipSync = Arc<dyn Fn(&MemDisk, &str) -> bool + Send + Sync>;

/// The operation code that is recorded in the trace hash.
#[derive(Clone, Copy)]
enum Op {
    CreateDir = 1,
    List,
    Open,
    Create,
    Rename,
    Remove,
    SyncDir,
    Lock,
    Offload,
    Write,
    Read,
    Allocate,
    SetLen,
    View,
    Evict,
    Sync,
    SyncFilesystem,
}

/// An in-memory disk. A clone is another handle to the same disk. See the module documentation.
#[derive(Clone)]
pub struct MemDisk {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    jobs: Jobs,
    pending: Mutex<PendingJobs>,
    skip_sync: Mutex<Option<SkipSync>>,
}

enum Jobs {
    Inline,
    Queued(Mutex<VecDeque<Job>>),
    Deferred(Defer),
}

impl Jobs {
    fn for_restart(&self) -> Self {
        match self {
            Self::Inline => Self::Inline,
            Self::Queued(_) => Self::Queued(Mutex::default()),
            Self::Deferred(defer) => Self::Deferred(Arc::clone(defer)),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn power_is_off() -> io::Error {
    io::Error::other("the disk's power is off")
}

impl MemDisk {
    /// Creates a disk that runs jobs immediately, inside `Disk::offload`. Intended for unit tests.
    #[must_use]
    pub fn inline() -> Self {
        Self::new(State::new(0), Jobs::Inline)
    }

    /// Creates a disk that queues jobs until the test calls [`Self::run_next`] or
    /// [`Self::run_all`].
    #[must_use]
    pub fn queued() -> Self {
        Self::new(State::new(0), Jobs::Queued(Mutex::default()))
    }

    /// Creates a disk that passes its jobs to `defer`. Jobs submitted by a killed process become
    /// no-ops. A job counts as pending I/O until it has run.
    #[must_use]
    pub fn with_defer(defer: Defer) -> Self {
        Self::new(State::new(0), Jobs::Deferred(defer))
    }

    /// Sets the seed for the disk's random choices. The default seed is 0.
    #[must_use]
    pub fn seeded(self, seed: u64) -> Self {
        lock(&self.shared.state).rng = random::Rng::new(seed);
        self
    }

    fn new(state: State, jobs: Jobs) -> Self {
        Self {
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                jobs,
                pending: Mutex::default(),
                skip_sync: Mutex::default(),
            }),
        }
    }

    // ---- jobs ----

    /// Runs the oldest pending job of a [`Self::queued`] disk. Returns `false` if the queue is
    /// empty.
    pub fn run_next(&self) -> bool {
        let job = match &self.shared.jobs {
            Jobs::Queued(queue) => lock(queue).pop_front(),
            Jobs::Inline | Jobs::Deferred(_) => None,
        };
        job.map(|job| job()).is_some()
    }

    /// Runs all pending jobs of a [`Self::queued`] disk, including any jobs that they enqueue.
    /// Returns the number of jobs run.
    pub fn run_all(&self) -> usize {
        std::iter::repeat_with(|| self.run_next())
            .take_while(|&ran| ran)
            .count()
    }

    /// Returns the number of pending jobs of a [`Self::queued`] disk.
    #[must_use]
    pub fn waiting_jobs(&self) -> usize {
        match &self.shared.jobs {
            Jobs::Queued(queue) => lock(queue).len(),
            Jobs::Inline | Jobs::Deferred(_) => 0,
        }
    }

    // ---- faults ----

    /// Schedules a power failure during operation number `op`, or during the next operation if `op`
    /// has already run. The interrupted operation completes an arbitrary part of its work and
    /// fails. Later operations fail without effect.
    pub fn cut_power_at(&self, op: u64) {
        lock(&self.shared.state).cut_at = Some(op);
    }

    /// Schedules a process kill before operation number `op`, or before the next operation if `op`
    /// has already run. That operation and all later ones fail without effect. To get the disk for
    /// the next process, call [`Self::crash_process`], or [`Self::after_power_cut`] to simulate a
    /// power failure before the restart.
    pub fn kill_at(&self, op: u64) {
        lock(&self.shared.state).kill_at = Some(op);
    }

    /// Cuts the power between two operations.
    pub fn cut_power_now(&self) {
        let hook = {
            let mut state = lock(&self.shared.state);
            match state.power {
                Power::On | Power::Killed => {
                    state.power = Power::Cut;
                    state.on_cut.take()
                }
                Power::Cut | Power::Gone => None,
            }
        };
        if let Some(hook) = hook {
            hook();
        }
    }

    /// Sets a hook that runs once when the power is cut. It runs inside the interrupted operation,
    /// with no lock held.
    pub fn on_cut(&self, hook: impl FnOnce() + Send + 'static) {
        lock(&self.shared.state).on_cut = Some(Box::new(hook));
    }

    /// Returns whether the power was cut or the process was killed, in which case every operation
    /// fails.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        lock(&self.shared.state).power != Power::On
    }

    /// Returns a new disk in a state that is possible after a power failure: all synced data and an
    /// arbitrary subset of the unsynced data. Cuts the power first if it is still on. Each call may
    /// return a different state. Planted bugs and the capacity limit carry over, while scheduled
    /// faults and locks are cleared.
    ///
    /// # Panics
    /// Panics if [`Self::crash_process`] has moved the state to another disk.
    #[must_use]
    pub fn after_power_cut(&self) -> Self {
        self.cut_power_now();
        let mut state = lock(&self.shared.state);
        assert!(
            state.power == Power::Cut,
            "the state has moved to another disk"
        );
        self.restarted(state.after_power_cut())
    }

    /// Simulates `kill -9` and returns the disk for the next process. All written data is still
    /// readable, but a later power failure can still lose unsynced data. Pending jobs are dropped
    /// and locks are released. From now on, every operation on this disk and its files fails.
    ///
    /// # Panics
    /// Panics if the power was cut or if this method was already called.
    #[must_use]
    pub fn crash_process(&self) -> Self {
        let next = {
            let mut state = lock(&self.shared.state);
            assert!(
                matches!(state.power, Power::On | Power::Killed),
                "only a running process can be killed"
            );
            state.after_kill()
        };
        if let Jobs::Queued(queue) = &self.shared.jobs {
            let waiting = std::mem::take(&mut *lock(queue));
            drop(waiting);
        }
        self.restarted(next)
    }

    fn restarted(&self, state: State) -> Self {
        let next = Self::new(state, self.shared.jobs.for_restart());
        lock(&next.shared.skip_sync).clone_from(&lock(&self.shared.skip_sync));
        next
    }

    /// Plants a bug: file syncs return `Ok` without making anything durable.
    pub fn set_sync_is_noop(&self, noop: bool) {
        lock(&self.shared.state).sync_is_noop = noop;
    }

    /// Plants a bug: directory syncs return `Ok` without making anything durable.
    pub fn set_dir_sync_is_noop(&self, noop: bool) {
        lock(&self.shared.state).dir_sync_is_noop = noop;
    }

    /// Plants a bug: all future syncs are ignored, and a power failure rolls the disk back to the
    /// state that is durable now. That state is consistent, so the data loss cannot be detected
    /// from the disk contents.
    pub fn ignore_syncs(&self) {
        let mut state = lock(&self.shared.state);
        (state.sync_is_noop, state.dir_sync_is_noop, state.merciless) = (true, true, true);
    }

    /// Sets whether a power failure loses all unsynced data instead of a random subset.
    pub fn set_lose_all_unsynced(&self, merciless: bool) {
        lock(&self.shared.state).merciless = merciless;
    }

    /// Cuts the power during the next write to a file whose path ends with `name_ends`, tearing
    /// that write.
    pub fn cut_power_in_write(&self, name_ends: &str) {
        lock(&self.shared.state).cut_in_write = Some(name_ends.to_owned());
    }

    /// Plants a bug: syncs of the files and directories for which `skip` returns `true` succeed
    /// without making anything durable. `skip` is called with the disk and the path under which the
    /// file was opened.
    pub fn skip_syncs(&self, skip: impl Fn(&Self, &str) -> bool + Send + Sync + 'static) {
        *lock(&self.shared.skip_sync) = Some(Arc::new(skip));
    }

    fn tear_if_due(&self, path: &str) {
        let mut state = lock(&self.shared.state);
        if state
            .cut_in_write
            .as_ref()
            .is_some_and(|ends| path.ends_with(ends.as_str()))
        {
            (state.cut_in_write, state.cuts_now) = (None, true);
        }
    }

    fn skips_sync(&self, path: &str) -> bool {
        let skip = lock(&self.shared.skip_sync).clone();
        skip.is_some_and(|skip| skip(self, path))
    }

    /// Makes sync number `nth` fail (see [`Counters::syncs`]). All later syncs by this process are
    /// rejected.
    pub fn fail_sync_at(&self, nth: u64) {
        lock(&self.shared.state).fail_sync_at = Some(nth);
    }

    /// Like [`Self::fail_sync_at`], but the device fails permanently for this process, so the
    /// failure itself cannot be recorded durably either.
    pub fn die_at_sync(&self, nth: u64) {
        let mut state = lock(&self.shared.state);
        (state.fail_sync_at, state.dies) = (Some(nth), true);
    }

    /// Makes the next `count` recursive directory removals fail without removing anything.
    pub fn refuse_removals(&self, count: u64) {
        lock(&self.shared.state).refused_removals = count;
    }

    /// Sets the disk capacity, or removes the limit if `bytes` is `None`. Existing data is kept
    /// even if it exceeds the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        lock(&self.shared.state).capacity_bytes = bytes;
    }

    /// Sets the modification time reported for all files. The disk has no clock, so by default
    /// files have no modification time.
    pub fn set_modified(&self, time: Timestamp) {
        lock(&self.shared.state).modified = Some(time);
    }

    /// Flips one bit of the byte at `pos`, both on the device and in the page cache. Bit 0 is the
    /// least significant.
    ///
    /// # Errors
    /// Fails if the file does not exist or `pos` is beyond its end.
    ///
    /// # Panics
    /// Panics if `bit` is greater than 7.
    pub fn flip_bit(&self, path: &str, pos: u64, bit: u32) -> io::Result<()> {
        assert!(bit < 8, "a byte has eight bits");
        let mut state = lock(&self.shared.state);
        let id = state.find(path)?;
        let (file, _) = state.file_mut(id)?;
        if pos >= file.len() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        file.flip_bit(pos, bit);
        Ok(())
    }

    /// Flips one bit like [`Self::flip_bit`], but only on the device. The page cache keeps the
    /// original byte.
    ///
    /// # Errors
    /// Fails if the file does not exist.
    pub fn rot_bit(&self, path: &str, pos: u64, bit: u32) -> io::Result<()> {
        let mut state = lock(&self.shared.state);
        let id = state.find(path)?;
        state.file_mut(id)?.0.rot_bit(pos, bit);
        Ok(())
    }

    /// Marks a file's pages as cold (not in the page cache) until they are next read or written.
    ///
    /// # Errors
    /// Fails if the file does not exist.
    pub fn set_cold(&self, path: &str) -> io::Result<()> {
        let mut state = lock(&self.shared.state);
        let id = state.find(path)?;
        state.file_mut(id)?.0.mark_cold();
        Ok(())
    }

    /// Returns the disk's I/O counters.
    #[must_use]
    pub fn counters(&self) -> Counters {
        lock(&self.shared.state).counters
    }

    /// Returns the number that the next mutating operation will get.
    #[must_use]
    pub fn ops(&self) -> u64 {
        self.counters().ops
    }

    /// Returns a hash of all operations on this disk, including those before restarts. Two runs
    /// with the same hash performed the same operations, with the same data, in the same order.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        lock(&self.shared.state).trace.hash()
    }
}

impl fmt::Debug for MemDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = lock(&self.shared.state);
        f.debug_struct("MemDisk")
            .field("power", &state.power)
            .field("counters", &state.counters)
            .finish_non_exhaustive()
    }
}

impl Shared {
    /// Runs and traces an operation that is not numbered, because it changes nothing that a power
    /// failure could lose.
    fn run_traced<T>(
        &self,
        op: Op,
        words: &[u64],
        act: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = lock(&self.state);
        if state.power != Power::On {
            return Err(power_is_off());
        }
        state.trace.word(op as u64);
        for &word in words {
            state.trace.word(word);
        }
        act(&mut state)
    }

    /// Runs a numbered operation. The second argument of `act` says whether the power fails during
    /// the operation, in which case `act` may do an arbitrary part of its work.
    fn change<T>(
        &self,
        op: Op,
        words: &[u64],
        act: impl FnOnce(&mut State, bool) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut hook = None;
        let result = self.run_traced(op, words, |state| {
            if state.kill_at.is_some_and(|at| at <= state.counters.ops) {
                state.power = Power::Killed;
                return Err(power_is_off());
            }
            let last = state.cut_at.is_some_and(|at| at <= state.counters.ops)
                || std::mem::take(&mut state.cuts_now);
            state.counters.ops += 1;
            let result = act(state, last);
            if last {
                state.power = Power::Cut;
                hook = state.on_cut.take();
                return Err(power_is_off());
            }
            result
        });
        if let Some(hook) = hook {
            hook();
        }
        result
    }

    /// Runs a numbered operation that is atomic with respect to power failures.
    fn change_atomically<T>(
        &self,
        op: Op,
        path: &str,
        act: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.change(op, &[], |state, last| {
            state.trace.bytes(path.as_bytes());
            if last && state.rng.coin() {
                return Err(power_is_off());
            }
            act(state)
        })
    }
}

impl MemDisk {
    fn is_gone(&self) -> bool {
        lock(&self.shared.state).power == Power::Gone
    }
}
