//! Asks the other brokers which release they run, without taking part in their cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::ids::BrokerId;
use ottla_controller::pacing::SMALL_CLUSTER_MAX;
use ottla_log::witness::Witness;
use ottla_net::Network;
use ottla_rpc::directory_report::{DirectoryReport, Phase};
use ottla_rpc::{Introduction, Peer, calls};
use ottla_state::metadata::ClusterVersion;

use crate::directory::exchange::NO_INCARNATION;
use crate::registration::{InterBrokerPort, SEED_POLL_INTERVAL};

/// What a peer's response shows about the migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerRelease {
    /// It has run in a cluster that needs no migration.
    Migrated,
    /// Its release serves at older cluster versions.
    Older,
    /// It waits for the migration, with its controller closed.
    Waiting,
    /// It has opened its controller for the migration.
    Migrating,
}

impl PeerRelease {
    fn of(peer: &Introduction, report: Option<&DirectoryReport>) -> Self {
        match report {
            // Runs are recorded only from cluster version 17 on.
            Some(report) if report.lineage.version.run > 0 => Self::Migrated,
            _ if peer.oldest < ClusterVersion::OLDEST_SERVED => Self::Older,
            Some(report) if report.phase != Phase::Checking => Self::Migrating,
            _ => Self::Waiting,
        }
    }
}

/// The brokers of this cluster that have responded.
#[derive(Debug, Default)]
pub(crate) struct Peers(pub(super) BTreeMap<BrokerId, PeerRelease>);

impl Peers {
    /// Asks the seeds, the `known` brokers and those that have called this one.
    pub(super) async fn ask(
        network: &Arc<dyn Network>,
        port: &InterBrokerPort,
        known: Vec<Peer>,
    ) -> Self {
        let me = port.handler.me();
        let known = known.into_iter().chain(port.handler.early_callers());
        let mut addresses: BTreeSet<String> = known.map(|(_, address)| address).collect();
        addresses.extend(me.seeds.iter().cloned());
        addresses.remove(&me.address);

        let found = join_all(
            addresses
                .iter()
                .map(|it| release_at(network, port, it, &me)),
        )
        .await;
        let others = found.into_iter().flatten();
        Self(others.filter(|(id, _)| *id != me.broker).collect())
    }

    pub(super) fn has(&self, release: PeerRelease) -> bool {
        self.0.values().any(|it| *it == release)
    }
}

/// Returns the pause between two rounds of [`Peers::ask`]. Each broker connects to every other, so
/// this keeps the cluster's rate of connections in proportion to its size.
pub(super) fn poll_interval(brokers: usize) -> Duration {
    SEED_POLL_INTERVAL
        * u32::try_from(brokers.div_ceil(SMALL_CLUSTER_MAX).max(1)).unwrap_or(u32::MAX)
}

/// Returns the broker at `address` and its release, if it responds and has the cluster id of `me`.
pub(crate) async fn release_at(
    network: &Arc<dyn Network>,
    port: &InterBrokerPort,
    address: &str,
    me: &Introduction,
) -> Option<(BrokerId, PeerRelease)> {
    // A peer sends its report only in return for one. In this phase, it does not add the caller.
    let own = port.handler.report().unwrap_or_else(|| DirectoryReport {
        phase: Phase::Checking,
        lineage: Witness::new(me.directory.0).own,
        seen: Vec::new(),
        is_reverted: false,
        controller_incarnation: NO_INCARNATION,
        controller: None,
        duplicate: None,
        replaced_by_epoch: None,
    });
    let hello = calls::compare_directories(network, address, (me, Some(&own)), port.timing);
    let (hello, report) = hello.await.ok()?;
    let release = PeerRelease::of(&hello.me, report.as_ref());
    (hello.me.cluster_id == me.cluster_id).then_some((hello.me.broker, release))
}
