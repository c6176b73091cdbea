//! Holds a starting broker back, before it opens its controller or records its run, for as long as
//! its cluster can neither serve nor migrate.

use std::sync::Arc;

use ottla_config::Config;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::journal::Journal;
use ottla_state::metadata::{ClusterMetadata, ClusterVersion};
use tokio::sync::mpsc;

use super::obstacles::obstacles;
use super::peers::{PeerRelease, Peers, poll_interval};
use crate::env::Env;
use crate::error::BrokerError;
use crate::identity::DataDir;
use crate::registration::InterBrokerPort;
use crate::retry::WaitLogger;
use crate::unsafe_recover::read_controller;
use crate::upgrade::raise_format;

/// Waits until the controller may be opened. Returns whether a migration is to follow.
pub(crate) async fn pass(
    config: &Config,
    env: &Env,
    port: Option<&InterBrokerPort>,
    (home, journal): (&Arc<DataDir>, &Arc<Journal>),
) -> Result<bool, BrokerError> {
    // The format is raised before the version, but only a run at version 17 records a witness. A
    // standalone broker records none, and has no older peers to stay away from.
    let is_raised = home.identity.format_version >= ClusterVersion::OLDEST_SERVED.0;
    if is_raised && (port.is_none() || journal.witness().is_some()) {
        return Ok(false);
    }
    let metadata = read_metadata(env, journal).await?;
    if is_raised && !(metadata.needs_migration() && metadata.broker_count() > 0) {
        return Ok(false);
    }

    let (me, accepted) = (config.broker.id, &config.cluster.migrate_accept);
    let Some(port) = port else {
        // Opening the controller explains that the others need `cluster.seeds`.
        let is_alone = metadata.broker_count() <= 1;
        return match obstacles(&metadata, me, &Peers::default(), accepted) {
            Some(why) if is_alone => Err(BrokerError::Migration(why)),
            _ => Ok(true),
        };
    };

    let (requests, mut received) = mpsc::channel(1);
    port.handler.wait_at_gate(requests);
    let mut waiting = WaitLogger::default();
    loop {
        let peers = Peers::ask(&env.network, port, metadata.cluster_addresses().collect()).await;
        if peers.has(PeerRelease::Migrated) {
            return Ok(false);
        }
        // This log may be behind that of a peer that has seen no obstacle.
        let follows = peers.has(PeerRelease::Migrating) && !peers.has(PeerRelease::Older);
        match obstacles(&metadata, me, &peers, accepted) {
            Some(why) if !follows => waiting.log_migration_obstacle(&why),
            _ => return Ok(true),
        }

        let request = tokio::time::timeout(poll_interval(metadata.broker_count()), received.recv());
        if let Ok(Some((version, reply))) = request.await {
            drop(reply.send(raise_format(&env.disk, home, version).await));
        }
    }
}

/// Replays the whole controller log, committed or not. A log that needs a repair counts as empty,
/// because the open controller checks everything again.
async fn read_metadata(env: &Env, journal: &Journal) -> Result<ClusterMetadata, BrokerError> {
    let group = journal.group(ottla_base::ids::PartitionId::CONTROLLER);
    let disk = Arc::clone(&env.disk);
    let read = on_disk(&env.disk, Lane::Read, move || {
        read_controller(&*disk, &group)
    });
    Ok(read.await?.map(|it| it.metadata).unwrap_or_default())
}
