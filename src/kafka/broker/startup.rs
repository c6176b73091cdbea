//! Opens a broker's components and registers it, which starts over if its data directory turns out
//! to be replaced or reverted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_bucket::ObjectStore;
use ottla_config::Config;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_raft::node::cluster_clock::ClusterClock;
use ottla_security::Security;
use tokio::time::Instant;

use crate::components::BrokerComponents;
use crate::env::{Env, Tuning};
use crate::error::BrokerError;
use crate::identity::{self, DataDir};
use crate::listeners::Listeners;
use crate::migration::Migration;
use crate::registration::{InterBrokerPort, RegisterError};
use crate::remote_offsets;

/// How long the tasks of an abandoned attempt may take to release the data directory.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What all attempts to join the cluster share.
pub(crate) struct Startup<'a> {
    pub(crate) config: &'a Config,
    pub(crate) env: &'a Env,
    pub(crate) tuning: Tuning,
    pub(crate) store: Option<Arc<dyn ObjectStore>>,
    pub(crate) listeners: &'a Listeners,
    pub(crate) security: Arc<Security>,
    pub(crate) clock: Arc<ClusterClock>,
}

impl Startup<'_> {
    /// Returns once the broker has the current cluster metadata, and is registered in it.
    pub(crate) async fn join_cluster(
        self,
    ) -> Result<(BrokerComponents, Option<InterBrokerPort>), BrokerError> {
        let (mut env, mut peers) = (self.env.clone(), Vec::new());
        loop {
            let disk = Arc::clone(&env.disk);
            let stored = on_disk(&env.disk, Lane::Read, move || identity::stored(&disk)).await??;
            let port = InterBrokerPort::open(self.config, &env, stored.as_ref()).await?;
            let parts = BrokerComponents::open(
                self.config,
                &env,
                (self.tuning, self.store.clone()),
                self.listeners,
                Arc::clone(&self.security),
                (port.as_ref(), &self.clock),
                (stored.is_none(), &peers),
            )
            .await?;
            parts.register_leadership_callback();
            let (membership, partitions) = (&parts.membership, &parts.partitions);
            let migration = |port| Migration::new(self.config, membership, port, parts.migrates);
            let Some(port) = port else {
                Box::pin(migration(None).run_alone()).await?;
                return Ok((parts, None));
            };

            remote_offsets::serve(&partitions.node, &partitions.replicas);
            membership.refresh_peers();
            let caller = || (Arc::clone(&membership.network), port.handler.me());
            partitions.directories.caller.get_or_init(caller);
            port.serve_all(membership, &partitions.transactions, &partitions.queues);
            let machine = (&*partitions.directories, &*env.clock);
            let migration = migration(Some(&port));
            match membership
                .register(&port, self.listeners, migration, machine)
                .await
            {
                Ok(()) => return Ok((parts, Some(port))),
                Err(RegisterError::Failed(error)) => return Err(error),
                Err(RegisterError::CheckAgain) => {}
            }

            peers = partitions.node.peers().addresses();
            port.close().await;
            partitions.node.close(PartitionId::CONTROLLER);
            parts.close(&env.boot_id).await?;
            let home = Arc::downgrade(&parts.home);
            drop(parts);
            await_release(&home).await;
            // Peers must take the next attempt for a new process.
            env.seed = env.seed.rotate_left(7).wrapping_add(1);
        }
    }
}

/// Waits for the directory's lock. If it is not released, opening the directory reports that.
async fn await_release(home: &Weak<DataDir>) {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while home.strong_count() > 0 && Instant::now() < deadline {
        tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
    }
}
