//! Tests `follower.replication.throttled.rate` on three brokers.

use ottla_protocol::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreateTopicsRequest, MetadataRequest,
};

use crate::security::requests::{OK, set_broker_config};
use crate::support::client::{Client, topic};
use crate::support::cluster::{Cluster, eventually};

const TOPIC: &str = "moving";
const RATE: &str = "follower.replication.throttled.rate";

fn replicas(client: &mut Client) -> Vec<i32> {
    let topics = client.ask(&MetadataRequest::default()).topics;
    let topic = topics.iter().find(|it| it.name.as_deref() == Some(TOPIC));
    topic.map_or(Vec::new(), |it| it.partitions[0].replica_nodes.clone())
}

/// The partition has so few entries that the new replica counts as caught up from the start.
#[test]
fn a_throttled_replica_gets_no_vote_and_stalls_no_write_until_it_has_the_data() {
    let mut cluster = Cluster::start(|_| vec![("CLUSTER_BALANCE", "false".into())]);
    let (mut leader, mut receiver) = (cluster.broker(1).connect(), cluster.broker(2).connect());
    let create = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: vec![1],
            }],
            ..topic(TOPIC, -1)
        }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let write = || {
        leader.ask(&create);
        leader.try_produce(TOPIC, 0, 1, 1)
    };
    eventually("the topic takes writes", write, Result::is_ok).unwrap();
    for _ in 0..20 {
        leader.produce(TOPIC, 0, 1, 900_000);
    }

    assert_eq!(set_broker_config(&mut receiver, "", RATE, "1000"), OK);
    cluster
        .broker(2)
        .wait_for_line(&["set the replication throttle"]);
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(vec![2]),
    }];
    let topics = vec![ReassignableTopic {
        name: TOPIC.into(),
        partitions,
    }];
    leader.ask(&AlterPartitionReassignmentsRequest {
        topics,
        ..Default::default()
    });
    cluster.broker(1).wait_for_line(&["adding a replica"]);
    for restarts in [false, true] {
        if restarts {
            cluster.restart(2);
            receiver = cluster.broker(2).connect();
        }
        for _ in 0..15 {
            leader.produce(TOPIC, 0, 1, 1);
        }
        assert!(replicas(&mut leader).contains(&1));
    }

    assert_eq!(
        set_broker_config(&mut receiver, "2", RATE, "1000000000"),
        OK
    );
    eventually("the move ends", || replicas(&mut leader), |it| *it == [2]);
}
