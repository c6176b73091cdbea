//! Lets requests check a leader lease without taking the failure detector's lock (`stale-read`).
//!
//! The failure detector publishes two values for the whole broker: a *generation*, which changes
//! with every event that can end a lease early, and a *deadline*, which acknowledgments extend. A
//! replica checks its lease under the lock once per generation and caches the result.
//!
//! Both values are published before the lock is released. A vote or a withdrawn claim can only reach
//! another broker after that, so a reader that still sees the old generation is ordered before it.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ottla_base::ids::{PartitionId, Term};
use ottla_base::sync::{ReadGuard, RwLock, WriteGuard, order};

use crate::liveness::Liveness;

/// The last lease that was observed for one group. Used with one node only.
#[derive(Debug)]
pub struct CachedLease {
    pub(super) group: PartitionId,
    generation: AtomicU64,
    term: AtomicU64,
    /// When the group's use is next reported to the failure detector, in seconds since startup.
    pub(super) report_use_at: AtomicU64,
}

impl CachedLease {
    /// Creates an empty cache for a group.
    #[must_use]
    pub fn new(group: PartitionId) -> Self {
        Self {
            group,
            generation: AtomicU64::new(u64::MAX),
            term: AtomicU64::new(0),
            report_use_at: AtomicU64::new(0),
        }
    }
}

/// Aligned so that writes to the lock do not evict these values from the readers' CPU caches.
#[repr(align(128))]
struct PublishedValidity {
    generation: AtomicU64,
    deadline_nanos: AtomicU64,
}

/// The failure detector, and the part of its state that can be read without its lock.
pub(super) struct SharedLiveness {
    liveness: RwLock<Liveness, order::Liveness>,
    published: Box<PublishedValidity>,
}

impl SharedLiveness {
    pub(super) fn new(liveness: Liveness) -> Self {
        let (generation, deadline) = liveness.lease_validity();
        Self {
            liveness: RwLock::new(liveness),
            published: Box::new(PublishedValidity {
                generation: AtomicU64::new(generation),
                deadline_nanos: AtomicU64::new(nanos(deadline)),
            }),
        }
    }

    #[track_caller]
    pub(super) fn lock(&self) -> LivenessGuard<'_> {
        LivenessGuard {
            liveness: self.liveness.write(),
            published: &self.published,
        }
    }

    #[track_caller]
    pub(super) fn read(&self) -> ReadGuard<'_, Liveness, order::Liveness> {
        self.liveness.read()
    }

    /// Returns the current generation, or `None` if the deadline has passed.
    pub(super) fn generation(&self, now: Duration) -> Option<u64> {
        // Load the deadline first, so that it cannot belong to a later generation.
        let deadline = self.published.deadline_nanos.load(SeqCst);
        (nanos(now) < deadline).then(|| self.published.generation.load(SeqCst))
    }

    /// Returns the term of a cached lease, or `None` if the lease must be checked under the lock.
    pub(super) fn cached_term(&self, lease: &CachedLease, now: Duration) -> Option<Term> {
        let generation = lease.generation.load(SeqCst);
        let term = Term(lease.term.load(SeqCst));
        // Check the generation last. If `term` was cached in a later one, the check fails.
        (self.generation(now) == Some(generation)).then_some(term)
    }
}

/// The failure detector's exclusive guard. Publishes the generation and deadline when dropped.
pub(super) struct LivenessGuard<'a> {
    liveness: WriteGuard<'a, Liveness, order::Liveness>,
    published: &'a PublishedValidity,
}

impl LivenessGuard<'_> {
    /// Caches a lease that was observed under this guard, at `now` or later.
    pub(super) fn cache(&self, lease: &CachedLease, term: Term, now: Duration) {
        if self.may_cache_lease(lease.group, now) {
            let generation = self.publish();
            lease.term.store(term.0, SeqCst);
            lease.generation.store(generation, SeqCst);
        }
    }

    /// Publishes the generation and then the deadline, and returns the generation.
    fn publish(&self) -> u64 {
        let (generation, deadline) = self.lease_validity();
        for (published, value) in [
            (&self.published.generation, generation),
            (&self.published.deadline_nanos, nanos(deadline)),
        ] {
            if published.load(SeqCst) != value {
                published.store(value, SeqCst);
            }
        }
        generation
    }
}

impl Deref for LivenessGuard<'_> {
    type Target = Liveness;

    fn deref(&self) -> &Liveness {
        &self.liveness
    }
}

impl DerefMut for LivenessGuard<'_> {
    fn deref_mut(&mut self) -> &mut Liveness {
        &mut self.liveness
    }
}

impl Drop for LivenessGuard<'_> {
    fn drop(&mut self) {
        self.publish();
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
