//! Starts a cluster, chooses the broker that will fail, and makes it a leader and a follower.

use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_state::metadata::CoordinatorKind;

use super::leaders;
use super::workload::{GROUP, Operation, Workload};
use crate::cluster::clients::ClientContext;
use crate::cluster::fleet::{Fleet, until, wait_for};
use crate::cluster::schedule::BROKERS;
use crate::cluster::sim_cluster::host;
use crate::{deterministic_thread, draw};

/// The limit for operations whose duration is not under test.
pub const EVENTUALLY: Duration = Duration::from_secs(30);

type Configs = &'static [(&'static str, &'static str)];

pub fn pick<T: Copy>(turn: &mut u64, choices: &[T]) -> T {
    choices[usize::try_from(draw(turn, choices.len() as u64)).expect("small")]
}

pub fn report(event: &str) {
    println!("{:?}: {event}", deterministic_thread::elapsed());
}

/// Starts the first `count` brokers, and waits until the controller has all its voters.
pub async fn grow(fleet: &Fleet, count: usize) {
    fleet.start_brokers(count).await;
    let wanted = if count < 5 { 3 } else { 5 };
    let first = fleet.running(0).expect("it has started");
    until("the controller has all its voters", || {
        let voters = first.controller.group().members().voters;
        voters.len() == 1 && voters[0].len() == wanted
    })
    .await;
}

/// Waits until a group has a leader with a lease, and returns its broker.
pub async fn leader_of(fleet: &Fleet, id: PartitionId) -> usize {
    wait_for(&format!("{id} has a leader"), || {
        let leader = leaders::serving(fleet).remove(&id).flatten();
        leader.map(|it| it.broker).ok_or_else(String::new)
    })
    .await
}

pub struct Setup {
    pub fleet: Fleet,
    pub victim: usize,
    /// The victim and the two brokers that share `data` with it.
    pub replicas: [usize; 3],
    /// The victim leads partition 0 and follows in partition 1.
    pub data: ClientContext,
    /// The topic of the offset commits and the config changes.
    control: ClientContext,
    pub turn: u64,
}

impl Setup {
    /// Starts all brokers. `configs` are those of the data topic.
    pub async fn new(fleet: Fleet, turn: u64, configs: Configs) -> Result<Self, String> {
        let count = fleet.cluster.brokers.len();
        Self::with_brokers(fleet, count, turn, configs).await
    }

    /// Starts the first `count` brokers.
    pub async fn with_brokers(
        fleet: Fleet,
        count: usize,
        mut turn: u64,
        configs: Configs,
    ) -> Result<Self, String> {
        for broker in fleet.cluster.brokers.iter() {
            // Only faults may move a leadership.
            broker.adjust(|config| config.cluster.balance = false);
        }
        grow(&fleet, BROKERS).await;
        grow(&fleet, count).await;
        let control = fleet.create_topic("control", 1, 1).await;
        let mut first_commit = Workload::default();
        first_commit.add(&control, Operation::CommitOffset, 0);
        first_commit.await_success(EVENTUALLY).await?;
        drop(first_commit);
        leaders::await_preferred(&fleet).await?;

        let (controller, running) = fleet.controller_leader().await;
        let offsets = running
            .controller
            .read(|it| it.coordinator_for(CoordinatorKind::Group, GROUP));
        let coordinator = leader_of(&fleet, offsets.expect("an offset is committed")).await;
        let victim = pick(&mut turn, &[controller, coordinator, count - 1]);
        report(&format!(
            "the victim is {}, the controller leader {}, and the coordinator {}",
            host(victim),
            host(controller),
            host(coordinator)
        ));

        let replicas = [0, 1, 2].map(|nth| (victim + nth) % count);
        let mut setup = Self {
            fleet,
            victim,
            replicas,
            data: control.clone(),
            control,
            turn,
        };
        let assignments = [replicas, [replicas[1], victim, replicas[2]]];
        setup.data = setup.create_topic("data", &assignments, configs).await?;
        Ok(setup)
    }

    /// Creates a topic on the given brokers, and waits for its preferred leaders. Clients use at
    /// most two partitions.
    pub async fn create_topic<const N: usize>(
        &mut self,
        name: &'static str,
        assignments: &[[usize; N]],
        configs: Configs,
    ) -> Result<ClientContext, String> {
        let id = |broker: usize| i32::try_from(broker + 1).expect("few brokers");
        let assigned =
            (0..)
                .zip(assignments)
                .map(|(partition_index, brokers)| CreatableReplicaAssignment {
                    partition_index,
                    broker_ids: brokers.map(id).to_vec(),
                });
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        });
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: assigned.collect(),
                configs: configs.collect(),
            }],
            timeout_ms: 20_000,
            ..Default::default()
        };
        let admin = ClientContext {
            patience: EVENTUALLY,
            ..self.control.clone()
        };
        let mut client = admin.any_broker(&mut self.turn).await;
        let response = client.call(5, &request).await;
        let code = response.ok().map(|it| it.topics[0].error_code);
        if code != Some(ErrorCode::NONE) {
            return Err(format!(
                "availability-gap: creating {name} returned {code:?}"
            ));
        }

        // The topic exists, so this only registers it for the final checks.
        let used = i32::try_from(assignments.len().min(2)).expect("small");
        let topic = self.fleet.create_topic(name, assignments.len(), used).await;
        leader_of(&self.fleet, self.first_partition(name).await).await;
        leaders::await_preferred(&self.fleet).await?;
        Ok(topic)
    }

    pub async fn first_partition(&self, topic: &str) -> PartitionId {
        let (_, running) = self.fleet.controller_leader().await;
        running.controller.partition(topic, 0).expect("it exists")
    }

    /// Starts a client for each operation. All of them ask the victim first.
    pub fn start_workload(&self) -> Workload {
        let mut workload = Workload::default();
        for partition in 0..self.data.partitions {
            workload.add(&self.data, Operation::Produce(partition), self.victim);
            workload.add(&self.data, Operation::Fetch(partition), self.victim);
        }
        workload.add(&self.control, Operation::CommitOffset, self.victim);
        workload.add(&self.control, Operation::ChangeConfig, self.victim);
        for broker in self.replicas {
            workload.add_probe(&self.data, broker);
        }
        workload
    }
}
