//! State shared by the clients of one run, and their admin operations.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteTopicsRequest;
use ottla_protocol::messages::delete_topics::DeleteTopicState;

use super::connections::{Connections, Target};
use super::history::History;
use crate::cluster::clients::{ClientContext, pause};
use crate::cluster::schedule::BROKERS;
use crate::cluster::sim_cluster::{SimCluster, host};
use crate::sim_broker::SimBroker;

/// The topic that the readers follow.
pub const TOPIC: &str = "transacted";
pub const PARTITIONS: i32 = 3;
/// A single-partition topic that is deleted and re-created during a transaction.
pub const RECREATED: &str = "recreated";
/// The broker that coordinates the group when a run begins.
pub const GROUP_COORDINATOR: usize = 1;
/// The client request timeout. It is shorter than the inter-broker timeout, so that retries
/// overtake the original requests.
const PATIENCE: Duration = Duration::from_millis(600);

#[derive(Clone)]
pub struct Context {
    pub clients: ClientContext,
    /// The group for which transactions commit offsets.
    pub group: String,
    history: Rc<RefCell<History>>,
    draws: Rc<Cell<u64>>,
}

impl Context {
    pub fn new(
        cluster: &SimCluster,
        seed: u64,
        configs: &'static [(&'static str, &'static str)],
    ) -> Self {
        let clients = ClientContext {
            history: Default::default(),
            evidence: Default::default(),
            cluster: cluster.clone(),
            topic: TOPIC,
            partitions: PARTITIONS,
            patience: PATIENCE,
            configs,
            may_lose: false,
        };
        Self {
            clients,
            group: String::new(),
            history: Rc::default(),
            draws: Rc::new(Cell::new(seed ^ 0x74_786e)),
        }
    }

    pub fn history(&self) -> RefMut<'_, History> {
        self.history.borrow_mut()
    }

    /// Returns a random number less than `below`.
    pub fn draw(&self, below: u64) -> u64 {
        let mut state = self.draws.get();
        let drawn = crate::draw(&mut state, below);
        self.draws.set(state);
        drawn
    }

    pub fn one_in(&self, chance: u64) -> bool {
        self.draw(chance) == 0
    }

    /// Creates the topics, and chooses the group.
    pub async fn set_up(&mut self) {
        // Wait until all brokers are reachable, so that leadership is balanced from the start. A
        // broker that is still unreachable would get partitions only through a rebalance.
        let hears_all = |broker: &SimBroker| {
            broker
                .running()
                .is_some_and(|it| it.node.alive().len() == BROKERS - 1)
        };
        while !self.clients.cluster.brokers.iter().all(hears_all) {
            pause().await;
        }
        self.create(TOPIC, PARTITIONS).await;
        self.create(RECREATED, 1).await;
        self.group = self.key_on(GROUP_COORDINATOR, Target::Group).await;
    }

    async fn create(&self, topic: &'static str, partitions: i32) {
        ClientContext {
            topic,
            partitions,
            ..self.clients.clone()
        }
        .create_topic(&mut self.draw(u64::MAX))
        .await;
    }

    /// Returns a group or a transactional id that this broker coordinates.
    pub async fn key_on(&self, broker: usize, kind: fn(String) -> Target) -> String {
        let connections = Connections::new(self);
        loop {
            let key = format!("key-{}", self.draw(1 << 20));
            if connections.find(&kind(key.clone())).await == host(broker) {
                return key;
            }
        }
    }

    /// Returns a partition that this broker leads.
    pub async fn partition_on(&self, broker: usize) -> i32 {
        let connections = Connections::new(self);
        loop {
            for partition in 0..PARTITIONS {
                if connections.find(&Target::Leader(TOPIC, partition)).await == host(broker) {
                    return partition;
                }
            }
            pause().await;
        }
    }

    /// Deletes and re-creates [`RECREATED`]. Deletes by id, so that a delayed request cannot delete
    /// the new topic.
    pub async fn recreate(&self) {
        let connections = Connections::new(self);
        let old = loop {
            if let Some(id) = connections.topic_id(RECREATED).await {
                break id;
            }
            pause().await;
        };
        let topics = vec![DeleteTopicState {
            name: None,
            topic_id: old,
        }];
        let request = DeleteTopicsRequest {
            topics,
            timeout_ms: 500,
            ..Default::default()
        };
        while connections
            .topic_id(RECREATED)
            .await
            .is_none_or(|id| id == old)
        {
            let code = connections
                .ask_any(6, &request)
                .await
                .map(|reply| reply.responses[0].error_code);
            if matches!(code, Some(ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_ID)) {
                self.create(RECREATED, 1).await;
            }
            pause().await;
        }
    }

    /// Starts the next step of the fault schedule and waits for it to finish. Its faults may stay
    /// active.
    pub async fn next_step(&self) {
        let cluster = &self.clients.cluster;
        let before = cluster.scenes_over();
        cluster.open_gate();
        while cluster.scenes_over() == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
