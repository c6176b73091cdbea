//! Deprecated names of renamed methods.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};
use ottla_base::scope::PartitionScope;

use crate::liveness::{Ack, Beat};
use crate::transport::ReplicaHandle;
use crate::{Group, Node};

impl Group {
    /// Deprecated name of [`Self::hibernate`].
    #[deprecated(note = "renamed to `hibernate`")]
    pub async fn rest(&self) -> bool {
        self.hibernate().await
    }

    /// Deprecated name of [`Self::is_hibernating`].
    #[deprecated(note = "renamed to `is_hibernating`")]
    pub fn is_resting(&self) -> bool {
        self.is_hibernating()
    }
}

impl Node {
    /// Deprecated name of [`Self::renotify_hook`].
    #[deprecated(note = "renamed to `renotify_hook`")]
    pub fn tell_again(&self, group: PartitionId) {
        self.renotify_hook(group)
    }

    /// Deprecated name of [`Self::reported_alive`].
    #[deprecated(note = "renamed to `reported_alive`")]
    pub fn heard_of(&self) -> BTreeSet<BrokerId> {
        self.reported_alive()
    }

    /// Deprecated name of [`Self::is_reported_alive`].
    #[deprecated(note = "renamed to `is_reported_alive`")]
    pub fn is_heard_of(&self, broker: BrokerId) -> bool {
        self.is_reported_alive(broker)
    }

    /// Deprecated name of [`Self::reachable_for`].
    #[deprecated(note = "renamed to `reachable_for`")]
    pub fn heard_for(&self, peer: BrokerId) -> Option<Duration> {
        self.reachable_for(peer)
    }

    /// Deprecated name of [`Self::handle_heartbeat`].
    #[deprecated(note = "renamed to `handle_heartbeat`")]
    pub fn heard(&self, from: BrokerId, beat: Beat) -> Option<Ack> {
        self.handle_heartbeat(from, beat)
    }

    /// Deprecated name of [`Self::leader_for_clients`].
    #[deprecated(note = "renamed to `leader_for_clients`")]
    pub fn told_leader(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        self.leader_for_clients(group)
    }

    /// Deprecated name of [`Self::has_seen_leader`].
    #[deprecated(note = "renamed to `has_seen_leader`")]
    pub fn was_led(&self, group: PartitionId) -> bool {
        self.has_seen_leader(group)
    }

    /// Deprecated name of [`Self::groups_with_seen_leader`].
    #[deprecated(note = "renamed to `groups_with_seen_leader`")]
    pub fn ever_led(&self, scope: &PartitionScope) -> Vec<PartitionId> {
        self.groups_with_seen_leader(scope)
    }

    /// Deprecated name of [`Self::suspicion_and_election_counts`].
    #[deprecated(note = "renamed to `suspicion_and_election_counts`")]
    pub fn counted(&self) -> (u64, u64) {
        self.suspicion_and_election_counts()
    }

    /// Deprecated name of [`Self::expired_lease_term`].
    #[deprecated(note = "renamed to `expired_lease_term`")]
    pub fn over(&self, group: PartitionId, member: &dyn ReplicaHandle) -> Option<Term> {
        self.expired_lease_term(group, member)
    }
}
