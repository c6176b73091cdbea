//! Moves a member's current assignment toward its target, without letting two members run a task.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::value::Text;

use super::group::Group;
use super::task::{Grant, Role, Task, Tasks};
use crate::groups::Now;

/// The tasks that a member says it owns. A faulty client may name a task in several roles.
pub(super) type OwnedTasks = BTreeSet<(Task, Role)>;

impl Group {
    /// Advances a member by one step. `owned` is `None` if the heartbeat does not list the member's
    /// tasks. Returns whether the member has changed.
    pub(super) fn reconcile(&mut self, now: Now, id: &Text, owned: Option<&OwnedTasks>) -> bool {
        let member = &self.members[id];
        // Giving up a task means closing its state store, whatever the member calls the task: it
        // may have missed the response that changed its role.
        let may_own = |task: Task, keeps_copy: bool| {
            let roles: &[Role] = if keeps_copy {
                &[Role::Active]
            } else {
                &Role::ALL
            };
            owned.is_none_or(|owned| roles.iter().any(|role| owned.contains(&(task, *role))))
        };
        let is_current = member.epoch == self.target_epoch && member.is_complete;
        let mut revoking = member.revoking.iter();
        if (is_current && member.revoking.is_empty())
            || revoking.any(|(task, _)| may_own(*task, member.assigned.contains_key(task)))
        {
            return false;
        }

        let empty = Tasks::new();
        let target = self.targets.get(id).filter(|_| !self.is_stale(member));
        let target = target.unwrap_or(&empty);
        let (mut assigned, mut revoking) = (BTreeMap::new(), BTreeMap::new());
        for (task, grant) in &member.assigned {
            let wanted = target.get(task).copied();
            let is_demoted = grant.role == Role::Active && wanted != Some(Role::Active);
            if (wanted.is_none() || is_demoted) && may_own(*task, wanted.is_some()) {
                revoking.insert(*task, *grant);
            }
            match wanted {
                None => {}
                // A copy stays open until it is promoted below.
                Some(Role::Active) => drop(assigned.insert(*task, *grant)),
                Some(role) => drop(assigned.insert(*task, Grant { role, ..*grant })),
            }
        }

        let mut epoch = member.epoch;
        if revoking.is_empty() {
            epoch = self.target_epoch;
            for (task, role) in target {
                let has_it = assigned.get(task).is_some_and(|it| it.role == *role);
                if !has_it && self.is_free(*task, *role, id) {
                    assigned.insert(
                        *task,
                        Grant {
                            role: *role,
                            since: epoch,
                        },
                    );
                }
            }
        }
        let roles = assigned.iter().map(|(task, grant)| (task, &grant.role));
        let is_complete = roles.eq(target);
        if epoch == member.epoch && assigned == member.assigned && revoking == member.revoking {
            self.update_member(id, |member| member.is_complete = is_complete);
            return false;
        }

        self.set_tasks(id, assigned, revoking);
        self.update_member(id, |member| {
            if member.epoch != epoch {
                (member.previous_epoch, member.epoch) = (member.epoch, epoch);
            }
            member.is_complete = is_complete;
            member.start_revocation(now.moment);
        });
        true
    }

    /// Returns whether a member may get a task: no other member of its process has a copy, and the
    /// task does not become active twice.
    fn is_free(&self, task: Task, role: Role, id: &Text) -> bool {
        let process = &self.members[id].metadata.process_id;
        let holders = self.holders.get(&task).into_iter().flatten();
        let mut others = holders.filter(|it| *it != id).map(|it| &self.members[it]);
        others.all(|other| {
            other.metadata.process_id != *process
                && (role != Role::Active || other.active_since(task).is_none())
        })
    }

    /// Replaces a member's tasks, and updates `holders`.
    pub(super) fn set_tasks(
        &mut self,
        id: &Text,
        assigned: BTreeMap<Task, Grant>,
        revoking: BTreeMap<Task, Grant>,
    ) {
        for task in self.members[id].held().collect::<Vec<_>>() {
            self.release(task, id);
        }
        for (task, grant) in assigned.iter().chain(&revoking) {
            assert!(
                self.is_free(*task, grant.role, id),
                "dual-active: {task:?} of {} is not free for {id}",
                self.id
            );
        }
        let member = self.members.get_mut(id).expect("the member exists");
        if member.metadata.endpoint.is_some() && member.assigned != assigned {
            self.endpoints = None;
        }
        (member.assigned, member.revoking) = (assigned, revoking);
        for task in member.held() {
            self.holders.entry(task).or_default().push(id.clone());
        }
    }

    pub(super) fn release(&mut self, task: Task, id: &Text) {
        if let Some(holders) = self.holders.get_mut(&task) {
            holders.retain(|holder| holder != id);
            if holders.is_empty() {
                self.holders.remove(&task);
            }
        }
    }

    /// Rebuilds `holders` from loaded members. If a round was committed only in part, two of them
    /// may claim a task. The older grant wins, because the newer one was never sent to its member.
    pub(super) fn rebuild_holders(&mut self) {
        let mut claims = Vec::new();
        for (id, member) in &mut self.members {
            let lists = [&mut member.assigned, &mut member.revoking].map(std::mem::take);
            if member.metadata.topology_checksum != self.topology.checksum {
                continue;
            }
            for (is_revoking, tasks) in [false, true].into_iter().zip(lists) {
                claims.extend(tasks.into_iter().map(|it| (it, id.clone(), is_revoking)));
            }
        }
        claims.sort_by_key(|((_, grant), ..)| grant.since);

        for ((task, grant), id, is_revoking) in claims {
            if !self.is_free(task, grant.role, &id) {
                continue;
            }
            let member = self.members.get_mut(&id).expect("the member exists");
            match is_revoking {
                true => member.revoking.insert(task, grant),
                false => member.assigned.insert(task, grant),
            };
            let holders = self.holders.entry(task).or_default();
            if !holders.contains(&id) {
                holders.push(id);
            }
        }
    }
}
