//! Re-creates a topic while a group's coordinator is cut off from the controller leader.

use std::time::Duration;

use ottla_broker::Tuning;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use ottla_protocol::messages::txn_offset_commit::TxnOffsetCommitRequestTopic;
use ottla_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest,
    OffsetCommitRequest, OffsetFetchRequest, TxnOffsetCommitRequest,
};
use ottla_state::metadata::CoordinatorKind;

use crate::client::Client;
use crate::cluster::clients::{ClientContext, pause};
use crate::cluster::fleet::{Fleet, FleetPlan, play, until};
use crate::cluster::sim_cluster::host;

const TOPIC: &str = "orders";
const TRANSACTION: &str = "billing";
const RETRY: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;

/// A group that has committed offset 100, and whose coordinator is not the controller leader.
struct Group {
    fleet: Fleet,
    /// Sends its requests to the controller leader.
    admin: ClientContext,
    leader: usize,
    id: String,
    /// The replicas of the group's partition. The first is the coordinator.
    replicas: Vec<usize>,
    client: Client,
}

impl Group {
    async fn start(fleet: Fleet, brokers: usize) -> Self {
        for broker in fleet.cluster.brokers.iter() {
            broker.adjust(|config| config.cluster.balance = false);
        }
        fleet.start_brokers(3).await;
        fleet.start_brokers(brokers).await;
        let first = fleet.running(0).expect("it has started");
        until("all brokers are controller voters", || {
            let voters = first.controller.group().members().voters;
            voters.len() == 1 && voters[0].len() == brokers
        })
        .await;
        let topic = fleet.create_topic(TOPIC, 1, 0).await;
        let (leader, running) = fleet.controller_leader().await;
        let admin = ClientContext {
            cluster: fleet.cluster.with_only(leader),
            patience: Duration::from_secs(10),
            ..topic
        };

        let number = |id: i32| usize::try_from(id - 1).expect("few brokers");
        for id in (0..).map(|nth| format!("group-{nth}")) {
            let (coordinator, client) = find_coordinator(&admin, 0, &id).await;
            let mut replicas: Vec<_> = running.controller.read(|it| {
                let partition = it
                    .coordinator_for(CoordinatorKind::Group, &id)
                    .expect("the offsets topic exists");
                let replicas = it
                    .replicas(partition)
                    .expect("the offsets topic exists")
                    .iter();
                replicas.map(|replica| number(replica.broker.0)).collect()
            });
            replicas.sort_by_key(|it| (*it != number(coordinator), *it == leader));
            if replicas[0] != leader {
                let mut group = Self {
                    fleet,
                    admin,
                    leader,
                    id,
                    replicas,
                    client,
                };
                group.commit_with_retries(100).await;
                return group;
            }
        }
        unreachable!("there are more group ids")
    }

    fn cut(&self, one: usize, other: usize) {
        self.fleet.switch.cut(one, other);
        self.fleet.switch.cut(other, one);
    }

    async fn recreate_topic(&self) {
        let request = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            ..Default::default()
        };
        let mut client = self.admin.any_broker(&mut 0).await;
        let deleted = client.call(4, &request).await.expect("the broker responds");
        assert_eq!(deleted.responses[0].error_code, ErrorCode::NONE);
        self.create_topic(TOPIC).await;
    }

    /// Creates a topic whose only replica is on the controller leader.
    async fn create_topic(&self, name: &'static str) {
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: vec![CreatableReplicaAssignment {
                    partition_index: 0,
                    broker_ids: vec![i32::try_from(self.leader + 1).expect("few brokers")],
                }],
                ..Default::default()
            }],
            timeout_ms: 5_000,
            ..Default::default()
        };
        let mut client = self.admin.any_broker(&mut 0).await;
        let created = &client
            .call(5, &request)
            .await
            .expect("the broker responds")
            .topics[0];
        assert_eq!(created.error_code, ErrorCode::NONE, "{created:?}");
    }

    async fn commit(&mut self, committed_offset: i64) -> ErrorCode {
        let request = OffsetCommitRequest {
            group_id: self.id.as_str().into(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.client
            .call(8, &request)
            .await
            .expect("the broker responds")
            .topics[0]
            .partitions[0]
            .error_code
    }

    async fn commit_with_retries(&mut self, offset: i64) {
        while self.commit(offset).await.is_error() {
            pause().await;
            (_, self.client) = find_coordinator(&self.admin, 0, &self.id).await;
        }
    }

    async fn fetch(&mut self) -> Result<i64, ErrorCode> {
        let request = OffsetFetchRequest {
            group_id: self.id.as_str().into(),
            topics: Some(vec![OffsetFetchRequestTopic {
                name: TOPIC.into(),
                partition_indexes: vec![0],
            }]),
            ..Default::default()
        };
        let response = self
            .client
            .call(7, &request)
            .await
            .expect("the broker responds");
        match response.error_code {
            ErrorCode::NONE => Ok(response.topics[0].partitions[0].committed_offset),
            code => Err(code),
        }
    }

    /// Starts a transactional producer, and returns a request that commits an offset.
    async fn transactional_commit(&self) -> TxnOffsetCommitRequest {
        let init = InitProducerIdRequest {
            transactional_id: Some(TRANSACTION.into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let producer = loop {
            let (_, mut client) = find_coordinator(&self.admin, 1, TRANSACTION).await;
            let producer = client.call(4, &init).await.expect("the broker responds");
            if !producer.error_code.is_error() {
                break producer;
            }
            pause().await;
        };
        TxnOffsetCommitRequest {
            transactional_id: TRANSACTION.into(),
            group_id: self.id.as_str().into(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![Default::default()],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    async fn send(&mut self, request: &TxnOffsetCommitRequest) -> ErrorCode {
        self.client
            .call(5, request)
            .await
            .expect("the broker responds")
            .topics[0]
            .partitions[0]
            .error_code
    }

    async fn check_retry_after_healing(&mut self) {
        self.fleet.switch.heal();
        self.commit_with_retries(7).await;
        self.fleet.converge().await;
        (_, self.client) = find_coordinator(&self.admin, 0, &self.id).await;
        assert_eq!(self.fetch().await, Ok(7));
    }
}

/// Returns the coordinator's broker id, and a connection to it.
async fn find_coordinator(admin: &ClientContext, key_type: i8, key: &str) -> (i32, Client) {
    let request = FindCoordinatorRequest {
        key: key.into(),
        key_type,
        ..Default::default()
    };
    loop {
        let mut client = admin.any_broker(&mut 0).await;
        let found = client.call(2, &request).await.expect("the broker responds");
        if !found.error_code.is_error() {
            let broker = usize::try_from(found.node_id - 1).expect("few brokers");
            return (
                found.node_id,
                admin
                    .connect(&host(broker))
                    .await
                    .expect("the broker responds"),
            );
        }
        pause().await;
    }
}

fn plan(seed: u64, brokers: usize) -> FleetPlan {
    FleetPlan {
        seed,
        brokers,
        tuning: Tuning::default(),
        tick: Duration::from_millis(10),
        patience: Duration::from_secs(10),
        flaw: None,
    }
}

#[test]
fn a_coordinator_behind_a_cut_link_serves_offsets_until_it_misses_a_deletion() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        play(plan(seed, 3), async |fleet| {
            let mut group = Box::pin(Group::start(fleet, 3)).await;
            let in_transaction = group.transactional_commit().await;
            group.cut(group.leader, group.replicas[0]);
            group.create_topic("unrelated").await;
            assert_eq!(group.commit(101).await, ErrorCode::NONE);
            assert_eq!(group.fetch().await, Ok(101));

            group.recreate_topic().await;
            let responses = (
                group.commit(7).await,
                group.send(&in_transaction).await,
                group.fetch().await,
            );
            assert_eq!(responses, (RETRY, RETRY, Err(RETRY)));
            group.check_retry_after_healing().await;
        });
    }
}

#[test]
fn a_coordinator_that_reaches_a_minority_of_the_controller_voters_still_serves_offsets() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        play(plan(seed, 5), async |fleet| {
            let mut group = Box::pin(Group::start(fleet, 5)).await;
            let minority = &group.replicas[..2];
            for other in (0..5).filter(|it| !minority.contains(it)) {
                minority.iter().for_each(|it| group.cut(*it, other));
            }
            group.create_topic("unrelated").await;
            assert_eq!(group.fetch().await, Ok(100));
            assert_eq!(group.commit(101).await, ErrorCode::NONE);
            group.check_retry_after_healing().await;
        });
    }
}
