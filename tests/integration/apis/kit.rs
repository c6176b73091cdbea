//! Helpers that start a broker on an in-memory disk and manipulate its replicas.

use std::convert::Infallible;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_config::{Config, Durability, HostPort};
use ottla_flush::flusher::Fatal;
use ottla_log::disk::mem_disk::MemDisk;

pub use crate::support::client::{Client, api_versions, topic, versions};
use crate::support::port::ReservedPort;
pub use crate::support::server::Server;

impl Server {
    /// Starts a broker on a disk in memory, which the test may fill or fail.
    pub fn start_in_memory(disk: &MemDisk) -> Self {
        Self::builder()
            .disk(disk)
            .config(|config| config.topics.retention_ms = None)
            .start()
    }

    /// Starts a page-cache broker on a disk in memory, under that boot id; `None` if the power is
    /// cut during the start.
    pub fn start_page_cache(disk: &MemDisk, boot_id: &str) -> Option<Self> {
        Self::start_page_cache_with(disk, boot_id, |_| {})
    }

    pub fn start_page_cache_with(
        disk: &MemDisk,
        boot_id: &str,
        also: impl FnOnce(&mut Config),
    ) -> Option<Self> {
        let adjust = |config: &mut Config| {
            config.topics.retention_ms = None;
            config.broker.durability = Durability::PageCache;
            also(config);
        };
        let off = disk.clone();
        let fatal = move |fatal: Fatal| {
            assert!(
                off.is_cut() || off.counters().failed_syncs > 0,
                "{}",
                fatal.reason
            );
        };
        let started = Self::builder()
            .disk(disk)
            .boot_id(boot_id)
            .fatal(fatal)
            .config(adjust)
            .try_start();
        started
            .inspect_err(|error| assert!(disk.is_cut(), "{error}"))
            .ok()
    }

    /// The incarnation of the only replica of a topic's first partition.
    pub fn incarnation(&self, topic: TopicId) -> u64 {
        let partition = PartitionId {
            topic,
            partition: PartitionIndex(0),
        };
        self.context()
            .controller
            .read(|controller| controller.replicas(partition).unwrap()[0].incarnation.0)
    }

    /// Replaces the only replica of a topic's first partition by a new incarnation, and waits until
    /// that is open.
    pub fn replace_replica(&self, topic: TopicId) {
        let partition = PartitionId {
            topic,
            partition: PartitionIndex(0),
        };
        let context = self.context();
        let replaced = context.controller.change(|controller| {
            let old = controller.replicas(partition).unwrap()[0];
            Ok::<_, Infallible>((controller.decide_replace_replicas(&[(partition, old)]), old))
        });
        let old = self.block_on(replaced).unwrap();
        while context
            .replicas
            .get(partition)
            .is_none_or(|replica| replica.group().me() == old)
        {
            std::thread::yield_now();
        }
    }

    /// Starts a broker that other brokers could join.
    pub fn start_for_others(disk: &MemDisk) -> Self {
        let port = ReservedPort::any();
        let address = HostPort::new("127.0.0.1", port.address().port());
        let server = Self::start_page_cache_with(disk, "boot", |config| {
            config.cluster.seeds = vec![address.clone()];
            config.cluster.listen = address;
        });
        server.unwrap()
    }
}
