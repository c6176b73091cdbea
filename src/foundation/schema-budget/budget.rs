//! The budget's shares, and the reservations that work takes from them.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};

use ottla_base::ids::TopicId;
use ottla_schema::Dependency;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Duration, Instant, timeout_at};

use crate::cache::Cache;
use crate::dedicated_thread::DedicatedThread;
use crate::shortage::Shortage;
use crate::turns::Turns;

/// How long work waits for memory if its request has no timeout of its own.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// The number of bytes that one semaphore permit represents.
const UNIT_BYTES: usize = 16 << 10;
/// The most memory that small work takes.
const SMALL_BYTES_MAX: usize = 8 << 20;
/// The measured peak memory of parsing a dense schema: per byte of its text, and per `{`.
const PARSING_FACTOR: usize = 144;
const PARSING_BYTES_PER_BRACE: usize = 1536;
/// The size of the cache in a program that is not a broker.
const CLIENT_CACHE_BYTES: usize = 1 << 30;

/// Half of the cores. Counting them reads files, so it is done once.
static TOPIC_THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, |it| (it.get() / 2).max(1)));

/// The share of either small or large work. Both semaphores serve their waiters in order.
struct Lane {
    bytes: usize,
    memory: Arc<Semaphore>,
    threads: Arc<Semaphore>,
}

impl Lane {
    fn new(bytes: usize) -> Self {
        let permits = (bytes / UNIT_BYTES).min(u32::MAX as usize);
        Self {
            bytes: permits * UNIT_BYTES,
            memory: Semaphore::new(permits).into(),
            threads: Semaphore::new(*TOPIC_THREADS + 1).into(),
        }
    }

    fn used_bytes(&self) -> usize {
        self.bytes - self.memory.available_permits() * UNIT_BYTES
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}

struct Shares {
    cache: Cache,
    small: Lane,
    large: Lane,
    dedicated_thread: DedicatedThread,
    turns: Turns,
    busy_refusals: AtomicU64,
    size_refusals: AtomicU64,
}

impl Shares {
    fn small_bytes_max(&self) -> usize {
        SMALL_BYTES_MAX.min(self.small.bytes)
    }

    fn lane_for(&self, bytes: usize) -> &Lane {
        match bytes <= self.small_bytes_max() {
            true => &self.small,
            false => &self.large,
        }
    }

    const fn needs_dedicated_thread(&self, bytes: usize) -> bool {
        bytes > SMALL_BYTES_MAX && bytes > self.large.bytes / 8
    }

    const fn shortage(&self, needed_bytes: usize) -> Shortage {
        Shortage {
            needed_bytes,
            share_bytes: self.large.bytes,
        }
    }
}

/// The current use of a budget, and its refusals so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BudgetUsage {
    /// The size of the cached schemas.
    pub cached_bytes: usize,
    /// The memory that work has reserved.
    pub reserved_bytes: usize,
    /// The refusals of work that would have fit later.
    pub busy_refusals: u64,
    /// The refusals of work that can never fit.
    pub size_refusals: u64,
}

/// A handle to a memory budget. The default, which is for clients, limits only the cache.
#[derive(Clone)]
pub struct MemoryBudget(Arc<Shares>);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::with_shares(CLIENT_CACHE_BYTES, usize::MAX, usize::MAX)
    }
}

impl std::fmt::Debug for MemoryBudget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemoryBudget")
    }
}

impl MemoryBudget {
    /// Creates a budget: a third for the cache, a twelfth for small work, and the rest for large work.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let (cache, small) = (bytes / 3, bytes / 12);
        Self::with_shares(cache, small, bytes - cache - small)
    }

    fn with_shares(cache: usize, small: usize, large: usize) -> Self {
        Self(Arc::new(Shares {
            cache: Cache::new(cache),
            small: Lane::new(small),
            large: Lane::new(large),
            dedicated_thread: DedicatedThread::default(),
            turns: Turns::default(),
            busy_refusals: 0.into(),
            size_refusals: 0.into(),
        }))
    }

    /// Returns the cache of parsed schemas.
    #[must_use]
    pub fn cache(&self) -> &Cache {
        &self.0.cache
    }

    /// Returns the values for the metrics.
    #[must_use]
    pub fn usage(&self) -> BudgetUsage {
        BudgetUsage {
            cached_bytes: self.0.cache.bytes(),
            reserved_bytes: self.0.small.used_bytes() + self.0.large.used_bytes(),
            busy_refusals: self.0.busy_refusals.load(Relaxed),
            size_refusals: self.0.size_refusals.load(Relaxed),
        }
    }

    /// Counts a shortage that a client is about to see, and returns it.
    #[must_use]
    pub fn refuse(&self, shortage: Shortage) -> Shortage {
        match shortage.is_retriable() {
            true => self.0.busy_refusals.fetch_add(1, Relaxed),
            false => self.0.size_refusals.fetch_add(1, Relaxed),
        };
        shortage
    }

    /// Returns an empty reservation.
    #[must_use]
    pub fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            permits: RefCell::default(),
            held_bytes: Cell::new(0),
            kept_bytes: Cell::new(0),
            is_blocking: false,
            shortage: Cell::new(None),
        }
    }

    /// Returns an empty reservation for a first attempt on one of the caller's blocking threads. If
    /// it falls short, the caller repeats the work with [`Self::run_blocking`].
    #[must_use]
    pub fn blocking_reservation(&self) -> Reservation {
        Reservation {
            is_blocking: true,
            ..self.reservation()
        }
    }

    /// Reserves memory, and waits for it for up to [`WAIT_MAX`]. The caller must hold no other
    /// reservation, and must drop this one before it waits for a broker or a socket.
    ///
    /// # Errors
    /// Fails at once if the work can never fit, and otherwise if the wait times out.
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation, Shortage> {
        let reservation = self.reservation();
        match reservation.fit(bytes) {
            Ok(()) => Ok(reservation),
            Err(_) => Box::pin(self.wait(bytes, false, Some(Instant::now() + WAIT_MAX))).await,
        }
    }

    /// Runs `work` on this thread. If its reservation could not grow, its result is discarded, and it
    /// runs again when the memory is available.
    ///
    /// # Errors
    /// Fails at once if the work can never fit, and otherwise if it still waits at the deadline.
    pub async fn run<T>(
        &self,
        deadline: Option<Instant>,
        mut work: impl FnMut(&Reservation) -> T,
    ) -> Result<T, Shortage> {
        let mut reservation = self.reservation();
        loop {
            match reservation.attempt(&mut work) {
                Ok(result) => return Ok(result),
                Err(bytes) => reservation = self.wait(bytes, false, deadline).await?,
            }
        }
    }

    /// Like [`Self::run`], but on a blocking thread. Returns `None` if `work` panics.
    ///
    /// # Errors
    /// Fails at once if the work can never fit, and otherwise if it still waits at the deadline.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        deadline: Option<Instant>,
        mut work: impl FnMut(&Reservation) -> T + Send + 'static,
    ) -> Result<Option<T>, Shortage> {
        let mut bytes = 0;
        loop {
            // The reservation moves with the work, which goes on if the caller is canceled.
            let reservation = self.wait(bytes, true, deadline).await?;
            let is_dedicated = self.0.needs_dedicated_thread(reservation.held_bytes.get());
            let attempt = move || (reservation.attempt(&mut work), work);
            let running = match is_dedicated {
                true => self.0.dedicated_thread.run(attempt),
                false => tokio::task::spawn_blocking(attempt),
            };
            match running.await {
                Ok((Ok(result), _)) => return Ok(Some(result)),
                Ok((Err(needed), again)) => (bytes, work) = (needed, again),
                Err(_) => return Ok(None),
            }
        }
    }

    /// Like [`Self::run_blocking`], but the work of one topic leaves a thread free for others.
    ///
    /// # Errors
    /// Fails at once if the work can never fit, and otherwise if it still waits at the deadline.
    pub async fn run_for_topic<T: Send + 'static>(
        &self,
        topic: TopicId,
        deadline: Option<Instant>,
        mut work: impl FnMut(&Reservation) -> T + Send + 'static,
    ) -> Result<Option<T>, Shortage> {
        let acquire = self
            .0
            .turns
            .semaphore(topic, *TOPIC_THREADS)
            .acquire_owned();
        let mut turn = match deadline {
            Some(deadline) => timeout_at(deadline, acquire)
                .await
                .map_err(|_| self.refuse(self.0.shortage(0)))?
                .ok(),
            None => acquire.await.ok(),
        };
        let work = move |reservation: &Reservation| {
            let result = work(reservation);
            turn.take_if(|_| !reservation.is_short());
            result
        };
        self.run_blocking(deadline, work).await
    }

    async fn wait(
        &self,
        bytes: usize,
        needs_thread: bool,
        deadline: Option<Instant>,
    ) -> Result<Reservation, Shortage> {
        let (lane, shortage) = (self.0.lane_for(bytes), self.0.shortage(bytes));
        // The thread comes first, so that only running work holds memory.
        let acquire = async {
            let thread = match needs_thread {
                true => Some(Arc::clone(&lane.threads).acquire_owned().await.ok()?),
                false => None,
            };
            let memory = Arc::clone(&lane.memory).acquire_many_owned(units(bytes));
            let memory = Some(memory.await.ok()?);
            Some(Permits { memory, thread })
        };
        let permits = match deadline {
            _ if !shortage.is_retriable() => None,
            Some(deadline) => timeout_at(deadline, acquire).await.ok().flatten(),
            None => acquire.await,
        };
        Ok(Reservation {
            permits: permits.ok_or_else(|| self.refuse(shortage))?.into(),
            held_bytes: bytes.next_multiple_of(UNIT_BYTES).into(),
            is_blocking: needs_thread,
            ..self.reservation()
        })
    }
}

#[derive(Default)]
struct Permits {
    memory: Option<OwnedSemaphorePermit>,
    thread: Option<OwnedSemaphorePermit>,
}

/// The memory that one piece of work holds until this is dropped. It grows without waiting.
pub struct Reservation {
    budget: MemoryBudget,
    permits: RefCell<Permits>,
    held_bytes: Cell<usize>,
    /// The part of `held_bytes` that stays allocated between the steps of the work.
    kept_bytes: Cell<usize>,
    /// Whether the work runs on a blocking thread, and so can start again on the dedicated one.
    is_blocking: bool,
    /// The first failure to grow.
    shortage: Cell<Option<Shortage>>,
}

impl Reservation {
    /// Makes space for a step that frees its `bytes` before the next step.
    ///
    /// # Errors
    /// Fails if the memory is not available now.
    #[inline]
    pub fn fit(&self, bytes: usize) -> Result<(), Shortage> {
        let total = self.kept_bytes.get().saturating_add(bytes);
        if total <= self.held_bytes.get() || self.grow(total).is_some() {
            return Ok(());
        }
        let shortage = self.budget.0.shortage(total);
        self.shortage.set(self.shortage.get().or(Some(shortage)));
        Err(shortage)
    }

    /// Makes space for `bytes` that stay allocated until the work ends.
    ///
    /// # Errors
    /// Fails if the memory is not available now.
    pub fn keep(&self, bytes: usize) -> Result<(), Shortage> {
        self.fit(bytes)?;
        self.kept_bytes.set(self.kept_bytes.get() + bytes);
        Ok(())
    }

    /// Makes space for parsing a schema. Most texts cost far less than the estimate, so a long one
    /// takes the whole share instead of being refused.
    ///
    /// # Errors
    /// Fails if the memory is not available now.
    pub fn fit_parsing(&self, text: &str, dependencies: &[Dependency<'_>]) -> Result<(), Shortage> {
        let cost = |it: &str| {
            it.len() * PARSING_FACTOR + it.matches('{').count() * PARSING_BYTES_PER_BRACE
        };
        let bytes = cost(text) + dependencies.iter().map(|it| cost(it.text)).sum::<usize>();
        let available = self.budget.0.large.bytes - self.kept_bytes.get();
        self.fit(bytes.min(available))
    }

    /// Treats the work as large once it has `input_bytes` to process, so that a long batch of small
    /// records does not occupy a thread for small work.
    ///
    /// # Errors
    /// Fails if there is no capacity for large work now.
    pub fn fit_input(&self, input_bytes: usize) -> Result<(), Shortage> {
        let large = self.budget.0.small_bytes_max() + 1;
        match input_bytes < large {
            true => Ok(()),
            false => self.fit(large.saturating_sub(self.kept_bytes.get())),
        }
    }

    /// Returns whether the reservation has failed to grow, so that the work's result is void.
    #[must_use]
    pub const fn is_short(&self) -> bool {
        self.shortage.get().is_some()
    }

    fn grow(&self, total: usize) -> Option<()> {
        let lane = Some(self.budget.0.lane_for(total)).filter(|it| total <= it.bytes)?;
        let take =
            |from: &Arc<Semaphore>, count| Arc::clone(from).try_acquire_many_owned(count).ok();
        let permits = &mut *self.permits.borrow_mut();
        let (before, after) = (self.held_bytes.get(), total.next_multiple_of(UNIT_BYTES));
        let is_dedicated = |bytes| self.budget.0.needs_dedicated_thread(bytes);
        if self.is_blocking && is_dedicated(before) != is_dedicated(after) {
            return None;
        }
        match &mut permits.memory {
            Some(held) if Arc::ptr_eq(held.semaphore(), &lane.memory) => {
                held.merge(take(&lane.memory, units(after - before))?);
            }
            _ => {
                let thread = match permits.thread {
                    Some(_) => Some(take(&lane.threads, 1)?),
                    None => None,
                };
                let memory = Some(take(&lane.memory, units(total))?);
                *permits = Permits { memory, thread };
            }
        }
        self.held_bytes.set(after);
        Some(())
    }

    /// Runs `work` and releases the memory. Fails with the size of the next attempt's reservation,
    /// which doubles so that there are few attempts.
    fn attempt<T>(self, work: impl FnOnce(&Self) -> T) -> Result<T, usize> {
        let result = work(&self);
        let Some(Shortage { needed_bytes, .. }) = self.shortage.get() else {
            return Ok(result);
        };
        let limit = match self.budget.0.small_bytes_max() {
            small if needed_bytes <= small => small,
            _ => self.budget.0.large.bytes,
        };
        Err(needed_bytes.max(limit.min(2 * self.held_bytes.get())))
    }
}
