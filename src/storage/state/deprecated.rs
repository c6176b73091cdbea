//! Deprecated names of renamed methods.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::{BrokerId, Offset, PartitionId, ProducerId, ReplicaId, Term};
use ottla_protocol::error_code::ErrorCode;

use crate::access::{Acl, Acls, Client, Operation, ResourceType};
use crate::groups::consumer::Group;
use crate::groups::{Effects, Now, Ticket};
use crate::metadata::balance::Availability;
use crate::metadata::lost_majority::RemainingReplicas;
use crate::metadata::{
    ClusterMetadata, ClusterVersion, ControllerError, DirectoryId, PendingReassignment, Record,
};
use crate::producer_state::{ExpiredProducer, IdleProducerTracker};
use crate::transactions::{PendingMarkers, TransactionShard};

impl Acl {
    /// Deprecated name of [`Self::matches_resource`].
    #[deprecated(note = "renamed to `matches_resource`")]
    pub fn is_about(&self, name: &str) -> bool {
        self.matches_resource(name)
    }
}

impl Acls {
    /// Deprecated name of [`Self::deciding_acl`].
    #[deprecated(note = "renamed to `deciding_acl`")]
    pub fn deciding(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Option<&Acl> {
        self.deciding_acl(client, operation, kind, name)
    }
}

impl ClusterMetadata {
    /// Deprecated name of [`Self::decide_rebalance`].
    #[deprecated(note = "renamed to `decide_rebalance`")]
    pub fn decide_moves(&self, presence: &Availability, evens_out: bool) -> Vec<Record> {
        self.decide_rebalance(presence, evens_out)
    }

    /// Deprecated name of [`Self::decide_bootstrap`].
    #[deprecated(note = "renamed to `decide_bootstrap`")]
    pub fn decide_found(
        &self,
        cluster_id: &str,
        broker: BrokerId,
        directory: DirectoryId,
    ) -> Option<Vec<Record>> {
        self.decide_bootstrap(cluster_id, broker, directory)
    }

    /// Deprecated name of [`Self::quorum_lost_to_disk_failures`].
    #[deprecated(note = "renamed to `quorum_lost_to_disk_failures`")]
    pub fn outnumbered(&self) -> impl Iterator<Item = (PartitionId, RemainingReplicas)> {
        self.quorum_lost_to_disk_failures()
    }

    /// Deprecated name of [`Self::is_directory_lost`].
    #[deprecated(note = "renamed to `is_directory_lost`")]
    pub fn is_given_up(&self, directory: DirectoryId) -> bool {
        self.is_directory_lost(directory)
    }

    /// Deprecated name of [`Self::decide_declare_lost`].
    #[deprecated(note = "renamed to `decide_declare_lost`")]
    pub fn decide_give_up(
        &self,
        broker: BrokerId,
        is_alive: bool,
    ) -> Result<Vec<Record>, ControllerError> {
        self.decide_declare_lost(broker, is_alive)
    }

    /// Deprecated name of [`Self::decide_force_recovery`].
    #[deprecated(note = "renamed to `decide_force_recovery`")]
    pub fn decide_refound(&self, partitions: &[(PartitionId, ReplicaId)]) -> Vec<Record> {
        self.decide_force_recovery(partitions)
    }

    /// Deprecated name of [`Self::pending_reassignment`].
    #[deprecated(note = "renamed to `pending_reassignment`")]
    pub fn pending_move(&self, partition: PartitionId) -> Option<&PendingReassignment> {
        self.pending_reassignment(partition)
    }

    /// Deprecated name of [`Self::pending_reassignments`].
    #[deprecated(note = "renamed to `pending_reassignments`")]
    pub fn all_moving(&self) -> impl Iterator<Item = (PartitionId, &PendingReassignment)> {
        self.pending_reassignments()
    }

    /// Deprecated name of [`Self::cluster_version`].
    #[deprecated(note = "renamed to `cluster_version`")]
    pub const fn level(&self) -> ClusterVersion {
        self.cluster_version()
    }

    /// Deprecated name of [`Self::decide_upgrade`].
    #[deprecated(note = "renamed to `decide_upgrade`")]
    pub fn decide_level(
        &self,
        to: ClusterVersion,
        ready: &BTreeMap<BrokerId, DirectoryId>,
    ) -> Result<Vec<Record>, ControllerError> {
        self.decide_upgrade(to, ready)
    }

    /// Deprecated name of [`Self::check_upgrade`].
    #[deprecated(note = "renamed to `check_upgrade`")]
    pub fn check_level(&self, to: ClusterVersion) -> Result<(), ControllerError> {
        self.check_upgrade(to)
    }

    /// Deprecated name of [`Self::check_joining_broker`].
    #[deprecated(note = "renamed to `check_joining_broker`")]
    pub fn check_newcomer(&self, newest: ClusterVersion) -> Result<(), ControllerError> {
        self.check_joining_broker(newest)
    }
}

impl Group {
    /// Deprecated name of [`Self::delete_all_records`].
    #[deprecated(note = "renamed to `delete_all_records`")]
    pub fn forget_all(&self, out: &mut Effects) {
        self.delete_all_records(out)
    }

    /// Deprecated name of [`Self::write_upgrade_records`].
    #[deprecated(note = "renamed to `write_upgrade_records`")]
    pub fn remember_upgrade(&self, now: Now, out: &mut Effects) {
        self.write_upgrade_records(now, out)
    }
}

impl IdleProducerTracker {
    /// Deprecated name of [`Self::find_idle`].
    #[deprecated(note = "renamed to `find_idle`")]
    pub fn look(
        &mut self,
        last_batches: impl IntoIterator<Item = (ProducerId, Offset)>,
        now: Duration,
        idle: Duration,
        limit: usize,
    ) -> Vec<ExpiredProducer> {
        self.find_idle(last_batches, now, idle, limit)
    }
}

impl<A> crate::shard::Effects<A> {
    /// Deprecated name of [`Self::respond`].
    #[deprecated(note = "renamed to `respond`")]
    pub fn answer(&mut self, ticket: Ticket, answer: impl Into<A>) {
        self.respond(ticket, answer)
    }
}

impl TransactionShard {
    /// Deprecated name of [`Self::take_pending_markers`].
    #[deprecated(note = "renamed to `take_pending_markers`")]
    pub fn take_debts(&mut self, term: Term) -> Vec<PendingMarkers> {
        self.take_pending_markers(term)
    }
}

impl crate::groups::classic::Group {
    /// Deprecated name of [`Self::persist_after_leave`].
    #[deprecated(note = "renamed to `persist_after_leave`")]
    pub fn remember_leave(&self, codes: &[ErrorCode], out: &mut Effects) {
        self.persist_after_leave(codes, out)
    }
}
