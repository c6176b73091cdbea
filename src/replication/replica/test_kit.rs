//! Opens a single replica on an in-memory disk, for the tests of this crate and of the crates above
//! it.

#![allow(missing_docs, clippy::unwrap_used, reason = "test code")]

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, Incarnation, PartitionId, PartitionIndex, ReplicaId, TopicId};
use ottla_base::sync::Mutex;
use ottla_flush::Flusher;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::journal::Journal;
use ottla_log::{Log, PreviousShutdown};
use ottla_metrics::Metrics;
use ottla_net::TokioNetwork;
use ottla_raft::applier::SnapshotSource;
use ottla_raft::{GroupConfig, Node, Peers};
use ottla_state::StateMachine as _;
use ottla_state::partition::PartitionState;
use ottla_state::topic_config::{BrokerValues, TopicConfig, Values};

use super::*;

pub const ID: PartitionId = PartitionId {
    topic: TopicId([9; 16]),
    partition: PartitionIndex(0),
};

pub struct TestPartition {
    pub replica: Arc<Replica>,
    pub disk: MemDisk,
    pub journal: Arc<Journal>,
}

/// Builds a topic config from name-value pairs.
pub fn config(values: &[(&str, &str)]) -> Arc<TopicConfig> {
    let values: Values = values
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect();
    let none = Values::default();
    Arc::new(TopicConfig::resolve(
        &values,
        BrokerValues {
            dynamic: &none,
            dynamic_default: &none,
            from_file: &none,
        },
    ))
}

/// Opens a partition. A new partition uses `machine` as its initial state.
pub async fn open(
    disk: MemDisk,
    config: Arc<TopicConfig>,
    machine: PartitionState,
) -> TestPartition {
    open_with(disk, config, machine, false).await
}

/// Opens a regular partition without starting its Raft core.
pub async fn open_hibernating(disk: MemDisk, config: Arc<TopicConfig>) -> TestPartition {
    open_with(disk, config, PartitionState::default(), true).await
}

async fn open_with(
    disk: MemDisk,
    config: Arc<TopicConfig>,
    machine: PartitionState,
    may_hibernate: bool,
) -> TestPartition {
    let shared: Arc<dyn ottla_log::disk::Disk> = Arc::new(disk.clone());
    let journal = Journal::open(Arc::clone(&shared))
        .or_else(|_| Journal::create(Arc::clone(&shared)))
        .unwrap();
    let (log, recovered) = Log::open(
        Arc::clone(&shared),
        Arc::clone(&journal),
        ID,
        log_config(&config),
        PreviousShutdown { clean: false },
    )
    .unwrap();
    let machine = match &recovered.checkpoint {
        Some(checkpoint) => PartitionState::restore(&checkpoint.machine).unwrap(),
        None => machine,
    };
    let machine = Arc::new(Mutex::new(machine));
    let me = ReplicaId {
        broker: BrokerId(1),
        incarnation: Incarnation(1),
    };
    let node = Node::new(
        me.broker,
        Peers::new(Arc::new(TokioNetwork), "test"),
        1,
        Flaws::NONE,
    );
    let published = Publisher::new(ID, Arc::default(), Arc::clone(&node));
    let group = GroupConfig {
        me,
        initial_voters: BTreeSet::from([me]),
        order: Vec::new(),
        node,
        log: Arc::new(log),
        journal: Arc::clone(&journal),
        flusher: Flusher::new(
            shared,
            Arc::new(Metrics::new(&[], &[])),
            Arc::new(|fatal| panic!("{fatal:?}")),
        ),
        page_cache: false,
        machine: Arc::clone(&machine) as _,
        checkpoint: recovered.checkpoint,
        observer: Arc::clone(&published) as _,
        snapshots: SnapshotSource::AtLogStart,
        seed: 5,
    };
    let replica = Replica::open_with(group, machine, config, published, may_hibernate)
        .await
        .unwrap();
    replica.serves(replica.group().term());
    TestPartition {
        replica,
        disk,
        journal,
    }
}
