//! Lets deletions through while followers have full disks (decision 45).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, LogId, PartitionId, Term};
use ottla_raft::node::Refusals;
use ottla_raft::transport::offsets;
use ottla_replica::Replica;

use super::state::Partitions;

/// How long a leader stays closed if its tail is from an earlier term, so that the followers elect
/// one of themselves.
const STAND_ASIDE: Duration = Duration::from_secs(3);

/// The local leaders that full followers blocked at the last check, with their term and last commit.
#[derive(Default)]
pub(crate) struct BlockedLeaders(BTreeMap<PartitionId, (Term, Option<LogId>)>);

impl Partitions {
    /// Reopens the leaders that have committed nothing since the last check because of `refusals`.
    pub(crate) async fn drop_blocked_tails(&self, refusals: &Refusals, last: &mut BlockedLeaders) {
        let before = std::mem::take(&mut last.0);
        let mut blocked = Vec::new();
        for (id, refusing) in refusals {
            let Some(replica) = self.replicas.get(*id) else {
                continue;
            };
            let (group, log) = (replica.group(), replica.log());
            let counts = |broker| !refusing.contains(&broker) && self.node.is_alive(broker);
            let lacks_majority = group.members().voters.iter().any(|voters| {
                2 * voters.iter().filter(|it| counts(it.broker)).count() <= voters.len()
            });
            let has_tail = log.state().last > log.committed();
            if let Some(term) = group.term().filter(|_| lacks_majority && has_tail) {
                let state = (term, log.committed());
                last.0.insert(*id, state);
                blocked.extend((before.get(id) == Some(&state)).then_some((replica, term)));
            }
        }
        if !self.node.flaws().has(Flaw::BlockedTailKept) {
            join_all(blocked.iter().map(|(it, term)| self.drop_tail(it, *term))).await;
        }
    }

    async fn drop_tail(&self, replica: &Arc<Replica>, term: Term) {
        let (id, reason) = (
            replica.id(),
            "its followers are full, so it is being reopened",
        );
        if !self.replicas.take_offline(replica, &reason.into()) {
            return;
        }
        self.stop_coordinator(id);
        let pause = match replica.close_without_tail(term).await {
            Ok(true) => {
                tracing::warn!(partition = %id, "dropped the unacknowledged records that full followers refuse, so that deletions can be committed");
                Duration::ZERO
            }
            Ok(false) => STAND_ASIDE,
            Err(error) => {
                tracing::error!(partition = %id, %error, "failed to drop the records that full followers refuse");
                STAND_ASIDE
            }
        };
        let (ended, controller) = (Arc::clone(&self.ended), Arc::clone(&self.controller));
        self.tasks.spawn(async move {
            tokio::time::sleep(pause).await;
            ended.request_reopen(&controller, id, Vec::new());
        });
    }

    /// Deletes the records that the leaders have deleted from the local replicas that have refused
    /// entries, because they may never get as far as the entry that says so.
    pub(crate) async fn follow_deletions(&self, refusals: &Refusals) {
        let mut by_leader: BTreeMap<BrokerId, Vec<PartitionId>> = BTreeMap::new();
        for (id, _) in refusals
            .iter()
            .filter(|(_, by)| by.contains(&self.node.me()))
        {
            if let Some((leader, _)) = self.node.leader(*id) {
                by_leader.entry(leader).or_default().push(*id);
            }
        }
        let ask = async |(leader, ids): (BrokerId, Vec<PartitionId>)| {
            Some(offsets::ask_deleted(&*self.node.peers().link(leader)?, &ids).await)
        };
        let deleted = join_all(by_leader.into_iter().map(ask)).await;
        for (id, offset) in deleted.into_iter().flatten().flatten() {
            if let Some(replica) = self.replicas.get(id).filter(|it| offset > it.log_start()) {
                replica.log().set_deleted_by_leader(offset);
                replica.group().purge().await;
            }
        }
    }
}
