//! Raises a cluster of an older version to [`ClusterVersion::OLDEST_SERVED`] before its brokers
//! serve clients (decision 15).
//!
//! - [`gate`] keeps the controller closed until the raise can go ahead, so that an older cluster
//!   sees only a broker that is offline.
//! - [`Migration`] then raises the version through the open controller.
//! - [`peers`] asks the other brokers what they run, and [`mod@obstacles`] decides from that.

pub(crate) mod gate;
mod obstacles;
pub(crate) mod peers;

use std::sync::Arc;
use std::time::Duration;

use ottla_config::{Config, MigrationEffect};
use ottla_state::metadata::{ClusterMetadata, ClusterVersion};
use tokio::time::Instant;

use crate::error::BrokerError;
use crate::registration::{InterBrokerPort, Membership, RegisterError};
use crate::retry::WaitLogger;
use crate::upgrade::Upgrader;
use obstacles::obstacles;
use peers::{PeerRelease, Peers, poll_interval};

/// How long a broker leaves the raise to each broker that precedes it. Concurrent attempts would
/// make each other's format changes fail.
const TURN: Duration = Duration::from_secs(1);

/// The migration, once this broker's controller is open.
pub(crate) struct Migration<'a> {
    membership: &'a Arc<Membership>,
    port: Option<&'a InterBrokerPort>,
    accepted: &'a [MigrationEffect],
    /// Whether the cluster is known to be older. The applied state of any other broker may be below
    /// the cluster version only because it has yet to catch up.
    is_expected: bool,
    ready_since: Option<Instant>,
    next_poll: Instant,
    waiting: WaitLogger,
}

impl<'a> Migration<'a> {
    pub(crate) fn new(
        config: &'a Config,
        membership: &'a Arc<Membership>,
        port: Option<&'a InterBrokerPort>,
        is_expected: bool,
    ) -> Self {
        Self {
            membership,
            port,
            accepted: &config.cluster.migrate_accept,
            is_expected,
            ready_since: None,
            next_poll: Instant::now(),
            waiting: WaitLogger::default(),
        }
    }

    /// Migrates a standalone broker. It fails instead of waiting, because nothing else can remove an
    /// obstacle.
    pub(crate) async fn run_alone(mut self) -> Result<(), BrokerError> {
        if self.is_due() {
            let raised = self.try_raise(&Peers::default()).await;
            raised.map_err(BrokerError::Migration)?;
            self.finish();
        }
        Ok(())
    }

    /// Takes one step, and returns whether the broker may register. `is_current` tells whether it has
    /// just caught up with the controller leader.
    pub(crate) async fn advance(&mut self, is_current: bool) -> Result<bool, RegisterError> {
        if !self.is_due() {
            self.finish();
            return Ok(true);
        }
        self.is_expected |= is_current;
        let is_poll_due = self.is_expected && Instant::now() >= self.next_poll;
        let Some(port) = self.port.filter(|_| is_poll_due) else {
            return Ok(false);
        };

        let Membership { network, node, .. } = &**self.membership;
        let known = node.peers().addresses();
        self.next_poll = Instant::now() + poll_interval(known.len());
        let peers = Peers::ask(network, port, known).await;
        if peers.has(PeerRelease::Migrated) {
            return Ok(false);
        }
        // A broker has gone back to its old release, whose cluster this one must not lead.
        if peers.has(PeerRelease::Older) {
            return Err(RegisterError::CheckAgain);
        }
        if is_current && let Err(why) = self.try_raise(&peers).await {
            self.waiting.log_migration_obstacle(&why);
        }
        Ok(false)
    }

    fn is_due(&self) -> bool {
        (self.membership.controller).read(ClusterMetadata::needs_migration)
    }

    fn finish(&mut self) {
        if std::mem::take(&mut self.is_expected) {
            let version = ClusterVersion::OLDEST_SERVED;
            tracing::info!("migrated to cluster version {version}");
        }
    }

    /// Raises the cluster version, unless it is another broker's turn. Returns the obstacles, if any.
    async fn try_raise(&mut self, peers: &Peers) -> Result<(), String> {
        let (controller, me) = (&self.membership.controller, self.membership.broker);
        let (found, predecessors) = controller.read(|it| {
            let predecessors = it.brokers().take_while(|(id, _)| *id != me).count();
            (obstacles(it, me, peers, self.accepted), predecessors)
        });
        if let Some(why) = found {
            return Err(why);
        }
        // Only one broker needs the operator's consent, and it may not be the leader.
        let turn = TURN * u32::try_from(predecessors + 1).unwrap_or(u32::MAX);
        let waited = self.ready_since.get_or_insert_with(Instant::now).elapsed();
        if self.port.is_some() && !controller.leads() && waited < turn {
            return Ok(());
        }

        self.ready_since = None;
        let version = ClusterVersion::OLDEST_SERVED;
        tracing::info!("migrating to cluster version {version}");
        let upgrader = Upgrader::new(self.membership, self.port);
        (upgrader.raise_cluster_version(self.membership, version, false)).await
    }
}
