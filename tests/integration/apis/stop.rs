//! Checks for leaked resources after a broker and its runtime stop inside a running process.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_base::ids::{PartitionId, PartitionIndex};
use ottla_log::disk::mem_disk::MemDisk;

use crate::apis::kit::Server;

/// The timeout for threads to exit after shutdown.
const PATIENCE: Duration = Duration::from_secs(60);

fn stop(server: Server) {
    server.connect().create_topic("t", 1);
    let topic = server.context().controller.topic_id("t").unwrap();
    let replica = server
        .context()
        .replicas
        .get(PartitionId {
            topic,
            partition: PartitionIndex(0),
        })
        .unwrap();
    let log = Arc::downgrade(replica.log());
    drop((replica, server));
    let since = Instant::now();
    while log.strong_count() > 0 {
        assert!(
            since.elapsed() < PATIENCE,
            "something still holds a log of the stopped broker"
        );
        std::thread::yield_now();
    }
}

#[test]
fn a_stopped_broker_releases_its_logs() {
    stop(Server::start_in_memory(&MemDisk::inline()));
}

#[test]
fn a_stopped_broker_in_cluster_mode_releases_its_logs() {
    stop(Server::start_for_others(&MemDisk::inline()));
}
