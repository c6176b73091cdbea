//! OttlaDescribeActivity shows each user only what that user may describe.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{
    FindCoordinatorRequest, OffsetCommitRequest, OttlaDescribeActivityRequest,
    OttlaDescribeActivityResponse,
};
use ottla_state::access::Operation::{Describe, DescribeConfigs};
use ottla_state::access::{CLUSTER_NAME, ResourceType};

use super::kit::{admin, until, user};
use super::requests::{add_user, allow};
use super::site::{SASL, Site};
use crate::support::client::Client;

const TOPICS: [&str; 2] = ["open", "secret"];

fn describe(client: &mut Client, topics: Option<&[&str]>) -> OttlaDescribeActivityResponse {
    client.ask(&OttlaDescribeActivityRequest {
        topics: topics.map(|names| names.iter().map(|name| (*name).into()).collect()),
        include_history: true,
        include_groups: true,
        include_clients: true,
        ..Default::default()
    })
}

fn commit_to_all_topics(admin: &mut Client, group: &str) {
    let topic = |name: &str| OffsetCommitRequestTopic {
        name: name.into(),
        partitions: vec![OffsetCommitRequestPartition::default()],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        topics: TOPICS.map(topic).into(),
        ..Default::default()
    };
    let find = FindCoordinatorRequest {
        coordinator_keys: vec![group.into()],
        ..Default::default()
    };
    until("the offsets are committed", || {
        admin.ask(&find);
        let code = admin.ask(&request).topics[0].partitions[0].error_code;
        (code == ErrorCode::NONE).then_some(())
    });
}

#[test]
fn topics_groups_configs_and_clients_each_need_their_permission() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let mut ann = user(broker.address(), "ann");
    admin.set_client_id(&"é".repeat(10_000));
    for topic in TOPICS {
        admin.create_topic(topic, 1);
        admin.produce(topic, 0, 3, 10);
    }
    commit_to_all_topics(&mut admin, "ours");
    commit_to_all_topics(&mut admin, "theirs");
    until("the administrator sees all groups", || {
        (describe(&mut admin, None).groups.len() == 4).then_some(())
    });

    for topics in [None, Some(&["secret"][..])] {
        let seen = describe(&mut ann, topics);
        assert_eq!(
            (seen.topics, seen.groups, seen.clients),
            (vec![], vec![], None)
        );
    }

    allow(&mut admin, "ann", Describe, ResourceType::Topic, "open");
    let seen = describe(&mut ann, None);
    assert_eq!((seen.topics.len(), seen.groups.len()), (1, 0));
    let open = &seen.topics[0];
    assert_eq!((&*open.name, open.messages), ("open", 3));
    assert_eq!((&open.cleanup_policy, open.retention_ms), (&None, 0));

    allow(
        &mut admin,
        "ann",
        DescribeConfigs,
        ResourceType::Topic,
        "open",
    );
    allow(&mut admin, "ann", Describe, ResourceType::Group, "ours");
    let seen = describe(&mut ann, None);
    assert_eq!(seen.topics[0].cleanup_policy.as_deref(), Some("delete"));
    let groups = seen.groups.iter();
    let groups: Vec<_> = groups
        .map(|it| (&*it.group_id, &*it.topic, it.lag))
        .collect();
    assert_eq!(groups, [("ours", "open", 3)]);
    assert_eq!(seen.clients, None);

    allow(
        &mut admin,
        "ann",
        Describe,
        ResourceType::Cluster,
        CLUSTER_NAME,
    );
    let client = until("the producer is listed", || {
        admin.produce("secret", 0, 1, 10);
        describe(&mut ann, None).clients.unwrap().pop()
    });
    assert_eq!(*client.client_id, "é".repeat(127), "long ids are truncated");
    assert_eq!(&*client.principal, "User:admin");
}
