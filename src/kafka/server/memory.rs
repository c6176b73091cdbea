//! The memory budget for in-flight requests, shared by all connections. Memory is acquired from the
//! budget before it is allocated.
//!
//! A frame acquires memory as its bytes arrive, so a frame can hold memory while it waits for more.
//! Invariants:
//! - At least one frame can always make progress. When the budget is exhausted, one waiting frame
//!   at a time may overdraw it by as much as that frame still needs. Total memory is therefore
//!   bounded by the budget plus one request.
//! - Frames of up to `SMALL_FRAME_BYTES` do not wait behind large frames, because an eighth of the
//!   budget is reserved for small frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};

/// The number of bytes that one semaphore permit represents.
const UNIT_BYTES: usize = 1 << 10;
/// The largest frame that counts as small.
const SMALL_FRAME_BYTES: usize = 64 << 10;
/// The approximate memory needed for one partition's response until the response is encoded.
const PARTITION_RESPONSE_BYTES: usize = 512;
/// Responses for up to this many partitions do not count against the budget.
const FEW_PARTITIONS: usize = 64;
/// The approximate ratio of a request's memory use to its encoded size. A list element of tens of
/// bytes expands to hundreds of bytes of names, decisions and results.
const EXPANSION_FACTOR: usize = 32;

/// The memory budget for in-flight requests.
#[derive(Debug)]
pub struct RequestMemory {
    shared: Arc<Semaphore>,
    small: Arc<Semaphore>,
    overdraft: Arc<Semaphore>,
    waiting: AtomicUsize,
}

/// The part of the memory budget that one request holds. Dropping the permit releases the memory.
#[derive(Debug, Default)]
pub struct MemoryPermit {
    shared: Option<OwnedSemaphorePermit>,
    small: Option<OwnedSemaphorePermit>,
    beyond: Option<OwnedSemaphorePermit>,
    /// The budget of the request's tenant, and the part of that which it holds.
    tenant: Option<Box<(Arc<RequestMemory>, MemoryPermit)>>,
}

impl MemoryPermit {
    /// Returns an empty permit that also draws on a tenant's budget.
    pub(crate) fn within(budget: &Arc<RequestMemory>) -> Self {
        Self {
            tenant: Some(Box::new((Arc::clone(budget), Self::default()))),
            ..Self::default()
        }
    }
}

/// The error returned when the broker is shutting down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the broker is stopping")]
pub struct Stopping;

/// Counts a frame as waiting for memory until the guard is dropped.
struct WaiterGuard<'a>(&'a AtomicUsize);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX)
}

fn merge_permit(held: &mut Option<OwnedSemaphorePermit>, more: OwnedSemaphorePermit) {
    match held {
        Some(held) => held.merge(more),
        None => *held = Some(more),
    }
}

impl RequestMemory {
    /// Creates a budget of `bytes` bytes.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let permits = (bytes / UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        let small = permits / 8;
        Self {
            shared: semaphore(permits - small),
            small: semaphore(small),
            overdraft: semaphore(1),
            waiting: 0.into(),
        }
    }

    /// Acquires `bytes` more bytes for a frame whose total size is `whole`, waiting until the
    /// memory is available.
    ///
    /// # Errors
    /// Fails if the broker is shutting down.
    pub async fn grow(
        &self,
        held: &mut MemoryPermit,
        bytes: usize,
        whole: usize,
    ) -> Result<(), Stopping> {
        // The holder of the broker's overdraft waits for nothing, so some frame always makes progress.
        if held.beyond.is_none()
            && let Some((budget, part)) = held.tenant.as_deref_mut()
        {
            Box::pin(budget.take(part, bytes, whole)).await?;
        }
        self.take(held, bytes, whole).await
    }

    async fn take(
        &self,
        held: &mut MemoryPermit,
        bytes: usize,
        whole: usize,
    ) -> Result<(), Stopping> {
        if held.beyond.is_some() {
            return Ok(());
        }
        // A request that needs more than the entire budget proceeds once it gets the overdraft
        // permit.
        let more = units(bytes);
        match Arc::clone(&self.shared).try_acquire_many_owned(more) {
            Ok(permit) => {
                merge_permit(&mut held.shared, permit);
                return Ok(());
            }
            Err(TryAcquireError::Closed) => return Err(Stopping),
            Err(TryAcquireError::NoPermits) => {}
        }

        self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = WaiterGuard(&self.waiting);
        let is_small = whole <= SMALL_FRAME_BYTES;
        let (other, others) = if is_small {
            (&self.small, more)
        } else {
            (&self.overdraft, 1)
        };
        tokio::select! {
            biased;
            permit = Arc::clone(&self.shared).acquire_many_owned(more) => merge_permit(&mut held.shared, permit.map_err(|_| Stopping)?),
            permit = Arc::clone(other).acquire_many_owned(others) => {
                let permit = permit.map_err(|_| Stopping)?;
                merge_permit(if is_small { &mut held.small } else { &mut held.beyond }, permit);
            }
        }
        Ok(())
    }

    /// Acquires memory for a response with `partitions` partitions. Responses with few partitions
    /// need none.
    ///
    /// # Errors
    /// Fails if the broker is shutting down.
    pub async fn grow_for_responses(
        &self,
        held: &mut MemoryPermit,
        partitions: usize,
    ) -> Result<(), Stopping> {
        match partitions {
            ..=FEW_PARTITIONS => Ok(()),
            _ => {
                self.grow(
                    held,
                    partitions.saturating_mul(PARTITION_RESPONSE_BYTES),
                    usize::MAX,
                )
                .await
            }
        }
    }

    /// Acquires extra memory for the arrays that a large request decodes to, given its body size.
    /// Not needed for requests that carry records.
    ///
    /// # Errors
    /// Fails if the broker is shutting down.
    pub async fn grow_for_lists(
        &self,
        held: &mut MemoryPermit,
        bytes: usize,
    ) -> Result<(), Stopping> {
        match bytes {
            ..=SMALL_FRAME_BYTES => Ok(()),
            _ => {
                self.grow(held, bytes.saturating_mul(EXPANSION_FACTOR), usize::MAX)
                    .await
            }
        }
    }

    /// Returns whether any frame is waiting for memory.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const KIB: usize = 1 << 10;

    fn grow(memory: &RequestMemory, held: &mut MemoryPermit, bytes: usize, whole: usize) -> bool {
        memory
            .grow(held, bytes, whole)
            .now_or_never()
            .is_some_and(|outcome| outcome.is_ok())
    }

    #[test]
    fn only_one_frame_at_a_time_may_overdraw_the_memory_budget() {
        let memory = RequestMemory::new(800 * KIB);
        let (mut one, mut two, mut three) = (
            MemoryPermit::default(),
            MemoryPermit::default(),
            MemoryPermit::default(),
        );
        assert!(grow(&memory, &mut one, 400 * KIB, 800 * KIB));
        assert!(grow(&memory, &mut two, 300 * KIB, 800 * KIB));
        assert!(
            grow(&memory, &mut one, 400 * KIB, 800 * KIB),
            "one frame may overdraw the budget"
        );
        assert!(
            !grow(&memory, &mut two, 400 * KIB, 800 * KIB),
            "only one frame at a time may overdraw the budget"
        );
        assert!(!memory.is_short(), "no request is still waiting");
        drop(one);
        assert!(grow(&memory, &mut two, 400 * KIB, 800 * KIB));
        assert!(grow(&memory, &mut three, 100 * KIB, 100 * KIB));
    }

    #[test]
    fn small_frames_do_not_wait_behind_large_ones() {
        let memory = RequestMemory::new(800 * KIB);
        let (mut large, mut small) = (MemoryPermit::default(), MemoryPermit::default());
        assert!(grow(&memory, &mut large, 700 * KIB, 1000 * KIB));
        assert!(grow(&memory, &mut large, 300 * KIB, 1000 * KIB));
        assert!(
            grow(&memory, &mut small, 60 * KIB, 60 * KIB),
            "small frames use their own reserve"
        );
        assert!(
            !grow(&memory, &mut MemoryPermit::default(), 60 * KIB, 60 * KIB),
            "the reserve is limited"
        );
        let answers = memory.grow_for_responses(&mut small, 2000).now_or_never();
        assert_eq!(
            answers, None,
            "a request waits for the memory that its response needs"
        );
        drop((large, small));
        assert!(grow(
            &memory,
            &mut MemoryPermit::default(),
            60 * KIB,
            60 * KIB
        ));
        assert_eq!(
            memory
                .grow_for_responses(&mut MemoryPermit::default(), 2000)
                .now_or_never(),
            Some(Ok(()))
        );
    }

    #[test]
    fn only_one_request_with_large_arrays_may_overdraw_the_memory_budget() {
        let memory = RequestMemory::new(32 << 20);
        let mut held: [MemoryPermit; 3] = Default::default();
        let mut grow = |number: usize, bytes| {
            memory
                .grow_for_lists(&mut held[number], bytes)
                .now_or_never()
        };
        assert_eq!(grow(0, 700 * KIB), Some(Ok(())));
        assert_eq!(
            grow(1, 700 * KIB),
            Some(Ok(())),
            "one request may overdraw the budget"
        );
        assert_eq!(grow(2, 700 * KIB), None);
        assert_eq!(
            grow(2, 64 * KIB),
            Some(Ok(())),
            "a small request needs no extra memory"
        );
    }
}
