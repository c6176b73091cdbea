//! Brings a starting broker up to date with the controller, and registers it there.

use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_controller::handle::ChangeError;
use ottla_controller::pacing::SMALL_CLUSTER_MAX;
use ottla_state::metadata::{ClusterMetadata, DirectoryId};
use tokio::time::Instant;

use crate::announcements::Announcements;
use crate::directory::exchange::{Directories, fork_message, is_replaced};
use crate::error::BrokerError;
use crate::listeners::Listeners;
use crate::migration::Migration;
use crate::partitions::divergence::first_lost_entry;
use crate::registration::{InterBrokerPort, Membership, RegisterError, SEED_POLL_INTERVAL};
use crate::retry::WaitLogger;

/// How long a starting broker of a large cluster waits before it announces itself again. Each Hello
/// response lists all brokers.
const LARGE_CLUSTER_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Membership {
    fn check_registered(&self, metadata: &ClusterMetadata) -> Result<(), RegisterError> {
        let directory = DirectoryId(self.home.identity.directory());
        let incarnation = self.controller.group().me().incarnation;
        match metadata.broker(self.broker).map(|it| it.directory) {
            _ if is_replaced(metadata, (self.broker, directory), incarnation) => {
                Err(RegisterError::CheckAgain)
            }
            Some(known) if known != directory => Err(self.superseded().into()),
            None => Err(self.removed().into()),
            Some(_) => Ok(()),
        }
    }

    /// Fails if the controller replica has stopped because its leader lacks committed entries.
    async fn check_not_diverged(&self) -> Result<(), BrokerError> {
        let log = self.controller.log();
        if self.controller.is_alive() || first_lost_entry(&self.node, log).await.is_none() {
            return Ok(());
        }
        Err(BrokerError::Cluster(fork_message("the controller")))
    }

    /// Waits until this broker has caught up with the controller log and any migration is complete,
    /// then registers its addresses with the controller.
    ///
    /// # Errors
    /// Fails if the cluster has removed or replaced this broker, or if the seeds belong to another
    /// cluster.
    pub(super) async fn register(
        &self,
        port: &InterBrokerPort,
        listeners: &Listeners,
        mut migration: Migration<'_>,
        (directories, clock): (&Directories, &dyn Clock),
    ) -> Result<(), RegisterError> {
        let mut waiting = WaitLogger::default();
        let directory = DirectoryId(self.home.identity.directory());
        let (mut announcements, mut next_hello) = (Announcements::new(self.broker), Instant::now());
        loop {
            // The controller leader may have changed its address while this broker was down. The
            // entries that it replicates meanwhile contain the new one.
            self.refresh_peers();
            if Instant::now() >= next_hello {
                self.introduce(port, &mut announcements, &mut waiting)
                    .await?;
                if self.node.peers().addresses().len() > SMALL_CLUSTER_MAX {
                    next_hello = Instant::now() + LARGE_CLUSTER_POLL_INTERVAL;
                }
            }
            if directories.needs_check() {
                return Err(RegisterError::CheckAgain);
            }
            if self.controller.leader().is_some() {
                self.check_not_diverged().await?;
                directories.begin_run(&self.controller, clock).await;
            }
            let is_current = self.controller.catch_up().await;
            if is_current {
                self.refresh_peers();
                self.controller.read(|it| self.check_registered(it))?;
            }
            let is_migrated = Box::pin(migration.advance(is_current)).await?;
            if is_current && is_migrated {
                // A directory restored from a backup may have an older format than the cluster
                // version.
                let level = self.controller.read(ClusterMetadata::cluster_version);
                (self.upgrade_data_dir(level).await).map_err(BrokerError::Cluster)?;

                let endpoints = self.endpoints();
                let join = |controller: &ClusterMetadata| {
                    self.check_registered(controller)?;
                    let mut records = controller
                        .decide_join(self.broker, directory, &endpoints)
                        .records;
                    records.extend(listeners.registration_record(controller, self.broker));
                    Ok((records, ()))
                };
                match self.controller.change(join).await {
                    Ok(()) if directories.needs_check() => return Err(RegisterError::CheckAgain),
                    Ok(()) if directories.register_epoch(&self.controller).await => {
                        directories.begin_run(&self.controller, clock).await;
                        return Ok(());
                    }
                    Ok(()) => {
                        waiting.log_reason("the data directory's new epoch is not recorded yet")
                    }
                    Err(ChangeError::Refused(error)) => return Err(error),
                    Err(ChangeError::Unavailable(error)) => waiting.log_reason(&error.to_string()),
                }
            } else if !is_current {
                let why = match self.controller.leader() {
                    None => "the controller has no leader: a majority of its voters must be online",
                    Some(_) => "the controller leader is not responding",
                };
                waiting.log_reason(why);
            }
            tokio::time::sleep(SEED_POLL_INTERVAL).await;
        }
    }
}
