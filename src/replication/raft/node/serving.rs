//! Determines which groups this broker serves as leader, and notifies the serving hook of changes.

use std::ops::Bound::{Excluded, Unbounded};

use ottla_base::ids::PartitionId;
use ottla_base::sync::{MutexGuard, order};

use super::served::Serving;
pub use super::served::ServingHook;
use super::state::Node;

const UNSERVED_PER_TICK: usize = 32;

impl Node {
    pub(super) fn served(&self) -> MutexGuard<'_, Serving, order::Serving> {
        self.serving.lock()
    }

    /// Checks whether a group is served, and notifies the hook if that has changed.
    pub(super) fn refresh(&self, group: PartitionId) {
        self.update_serving_status(group, false);
        self.notify_hook();
    }

    /// Updates a group's serving status. Queues a notification for the hook if the status changed
    /// or `again` is set.
    fn update_serving_status(&self, group: PartitionId, again: bool) {
        let mut served = self.served();
        let (serving, claims) = {
            let liveness = self.liveness();
            (self.serving_now(&liveness, group), liveness.claims(group))
        };

        if claims && serving.is_none() {
            served.pending.insert(group);
        } else {
            served.pending.remove(&group);
        }
        let before = match serving {
            Some(term) => served.told.insert(group, term),
            None => served.told.remove(&group),
        };

        if (before != serving || again) && self.hook.get().is_some() {
            served.news.push_back((group, serving));
        }
    }

    /// Delivers the pending notifications to the hook. No lock is held during the call, because the
    /// hook takes locks itself. Only one thread delivers at a time, so that the hook always
    /// receives the current state last.
    fn notify_hook(&self) {
        let Some(hook) = self.hook.get() else { return };
        if std::mem::replace(&mut self.served().telling, true) {
            return;
        }
        loop {
            let next = {
                let mut served = self.served();
                let next = served.news.pop_front();
                served.telling = next.is_some();
                next
            };
            let Some((group, term)) = next else { return };
            hook(group, term);
        }
    }

    /// Checks the next groups whose lease may have begun or ended.
    pub(super) fn refresh_changed(&self) {
        let groups = self.liveness().take_lease_checks();
        groups.into_iter().for_each(|group| self.refresh(group));
    }

    /// Checks a few of the groups that are claimed but not served, in rotation. The failure detector
    /// reports all changes, but a missed one must not leave a group unavailable.
    pub(super) fn refresh_some_unserved(&self) {
        let groups: Vec<PartitionId> = {
            let mut served = self.served();
            let start = served.last_checked.map_or(Unbounded, Excluded);
            let next = served.pending.range((start, Unbounded)).copied();
            let groups: Vec<PartitionId> = next.take(UNSERVED_PER_TICK).collect();
            served.last_checked = groups.get(UNSERVED_PER_TICK - 1).copied();
            groups
        };
        groups.into_iter().for_each(|group| self.refresh(group));
    }

    /// Notifies the hook of a group's serving status even if it is unchanged. The hook may not have
    /// known about the replica at the time of the previous notification.
    pub fn renotify_hook(&self, group: PartitionId) {
        self.update_serving_status(group, true);
        self.notify_hook();
    }
}

#[cfg(test)]
mod interleavings;
