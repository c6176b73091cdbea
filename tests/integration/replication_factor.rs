//! Tests `topics.round_up_replication_factor` on three brokers.

use ottla_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use ottla_protocol::messages::{CreateTopicsRequest, MetadataRequest};

use crate::support::client::topic;
use crate::support::cluster::{Cluster, eventually};

#[test]
fn two_replicas_are_rounded_up_to_three_unless_they_are_assigned_manually() {
    let cluster = Cluster::start(|_| vec![("TOPICS_ROUND_UP_REPLICATION_FACTOR", "true".into())]);
    let with_factor = |name, replication_factor| CreatableTopic {
        replication_factor,
        ..topic(name, 1)
    };
    let assigned = CreatableTopic {
        num_partitions: -1,
        assignments: vec![CreatableReplicaAssignment {
            partition_index: 0,
            broker_ids: vec![1, 2],
        }],
        ..with_factor("assigned", -1)
    };
    let request = CreateTopicsRequest {
        topics: vec![with_factor("one", 1), with_factor("two", 2), assigned],
        timeout_ms: 10_000,
        ..Default::default()
    };

    let mut client = cluster.broker(1).connect();
    let create = || {
        client.ask(&request);
        let topics = client.ask(&MetadataRequest::default()).topics;
        ["one", "two", "assigned"].map(|name| {
            let topic = topics.iter().find(|it| it.name.as_deref() == Some(name))?;
            Some(topic.partitions.first()?.replica_nodes.len())
        })
    };
    let replicas = eventually("the topics exist", create, |it| !it.contains(&None));
    assert_eq!(replicas, [1, 3, 2].map(Some));
}
