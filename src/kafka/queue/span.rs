//! A *span*: consecutive unfinished offsets of one batch that have the same state. A record with an
//! ordering key has its own span.

use std::ops::Range;

use ottla_base::ids::Timestamp;
use ottla_state::queues::DeadLetterCause;
use ottla_state::shard::Moment;
use siphasher::sip::SipHasher13;

/// Identifies a member, or another holder of locks, on every broker. Transferred locks store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberId(pub(crate) u64);

impl MemberId {
    pub(crate) fn of(name: &str) -> Self {
        Self(SipHasher13::new().hash(name.as_bytes()))
    }
}

/// The position and size of a batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchRef {
    pub(crate) first: i64,
    pub(crate) end: i64,
    pub(crate) bytes: usize,
}

impl BatchRef {
    /// The batch of a span that a scan has yet to find.
    pub(crate) const UNKNOWN: Self = Self {
        first: 0,
        end: 0,
        bytes: 0,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockKind {
    /// Its holder acknowledges only at this leader, as Kafka's clients do.
    Local,
    /// Its holder acknowledges at the current leader.
    Transferable,
    /// An earlier leader granted it, and its holder has not renewed it since.
    Inherited,
    /// Like `Transferable`, for a consumer that prefetches. Such locks have their own limit.
    Prefetched,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) holder: MemberId,
    pub(crate) until: Moment,
    pub(crate) kind: LockKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Ready,
    /// Waits for a retry or for its scheduled time.
    Delayed(Timestamp),
    /// Waits for an earlier record of its key, and then for this time.
    Blocked(Timestamp),
    Locked(Lock),
    /// Its new state is not committed yet.
    Settling,
    /// Waits for its dead letter to be written.
    Dead(DeadLetterCause),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: i64,
    pub(crate) end: i64,
    pub(crate) batch: BatchRef,
    pub(crate) deliveries: i16,
    /// The hash of the ordering key. A collision only orders two keys needlessly.
    pub(crate) key: Option<u64>,
    pub(crate) expires: Option<Timestamp>,
    pub(crate) phase: Phase,
}

impl Span {
    pub(crate) const fn len(&self) -> i64 {
        self.end - self.first
    }

    pub(crate) const fn offsets(&self) -> Range<i64> {
        self.first..self.end
    }

    pub(crate) const fn with_phase(self, phase: Phase) -> Self {
        Self { phase, ..self }
    }

    pub(crate) const fn lock(&self) -> Option<Lock> {
        match self.phase {
            Phase::Locked(lock) => Some(lock),
            _ => None,
        }
    }

    pub(crate) fn is_held_by(&self, holder: MemberId) -> bool {
        self.lock().is_some_and(|it| it.holder == holder)
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        matches!(
            self.phase,
            Phase::Ready | Phase::Delayed(_) | Phase::Blocked(_)
        )
    }

    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }

    /// Returns when the span becomes ready or expires.
    pub(crate) fn timer(&self) -> Option<Timestamp> {
        match self.phase {
            Phase::Delayed(due) => Some(self.expires.map_or(due, |at| at.min(due))),
            // A record that a member is working on does not expire.
            _ => self.expires.filter(|_| self.is_waiting()),
        }
    }
}
