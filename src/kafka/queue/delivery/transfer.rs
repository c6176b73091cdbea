//! Passes locks from one leader to the next.

use std::collections::BTreeMap;

use ottla_state::queues::TransferredLock;
use ottla_state::shard::Now;

use super::Delivery;
use crate::span::{BatchRef, Lock, LockKind, MemberId, Phase, Span};

impl Delivery {
    /// Returns whether a holder could not acknowledge its records at another leader.
    pub(crate) fn has_local_locks(&self) -> bool {
        self.window
            .locked()
            .filter_map(|it| it.lock())
            .any(|it| it.kind == LockKind::Local)
    }

    /// Makes the next command store the locks, if there are any.
    pub(crate) const fn transfer_locks(&mut self) {
        self.changes.transfers_locks = self.window.counts.locked > 0;
    }

    pub(super) fn locks_to_transfer(&self, now: Now) -> BTreeMap<i64, TransferredLock> {
        let mut locks = BTreeMap::new();
        for span in self.window.locked() {
            let Some(lock) = span.lock() else { continue };
            let until = match lock.kind {
                // Its holder cannot renew it while the partition has no leader.
                LockKind::Transferable | LockKind::Prefetched => self.lock_deadline(now),
                LockKind::Local | LockKind::Inherited => lock.until,
            };
            let transferred = TransferredLock {
                holder: lock.holder.0,
                deliveries: span.deliveries.into(),
                until: now
                    .wall
                    .0
                    .saturating_add_unsigned(until.0.saturating_sub(now.moment.0)),
            };
            locks.extend(span.offsets().map(|offset| (offset, transferred)));
        }
        locks
    }

    /// Takes over the stored locks. Those that have expired are removed by the next command.
    pub(super) fn inherit_locks(&mut self, locks: &BTreeMap<i64, TransferredLock>, now: Now) {
        for (&offset, stored) in locks {
            let left_ms = stored
                .until
                .saturating_sub(now.wall.0)
                .try_into()
                .unwrap_or(0);
            self.carry(Span {
                first: offset,
                end: offset + 1,
                batch: BatchRef::UNKNOWN,
                deliveries: stored.deliveries.try_into().unwrap_or(1),
                key: None,
                expires: None,
                phase: Phase::Locked(Lock {
                    holder: MemberId(stored.holder),
                    until: now.moment.after(left_ms).min(self.lock_deadline(now)),
                    kind: LockKind::Inherited,
                }),
            });
        }
    }
}
