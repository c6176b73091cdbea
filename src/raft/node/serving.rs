//! Determines which groups this broker serves as leader, and notifies the serving hook of changes.

use std::collections::BTreeSet;

use ottla_base::ids::PartitionId;
use ottla_base::sync::{MutexGuard, order};

use super::served::Serving;
pub use super::served::ServingHook;
use super::state::Node;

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

        let waits = claims && serving.is_none();
        let waited = if waits {
            !served.pending.insert(group)
        } else {
            served.pending.remove(&group)
        };
        let before = match serving {
            Some(term) => served.told.insert(group, term),
            None => served.told.remove(&group),
        };

        if before != serving || waited != waits {
            // The status changed after the last full check, so force another full check.
            served.inputs = None;
        }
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

    /// Checks all groups, unless the inputs to their leases are unchanged since the last full
    /// check.
    pub(super) fn refresh_all(&self) {
        let inputs = || self.liveness().inputs(self.now());
        let before = inputs();
        let groups: BTreeSet<PartitionId> = {
            let mut served = self.served();
            if served.inputs.as_ref() == Some(&before) {
                return;
            }
            served.inputs = None;
            served.told.keys().chain(&served.pending).copied().collect()
        };
        groups.into_iter().for_each(|group| self.refresh(group));
        // If the inputs changed during the loop, some groups saw stale inputs. Leave `inputs` unset
        // so that the next call checks all groups again.
        if inputs() == before {
            self.served().inputs = Some(before);
        }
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
