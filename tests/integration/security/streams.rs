//! Tests that the internal topics of a streams group are created with a member's permissions.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::MetadataRequest;
use ottla_protocol::messages::streams_group_heartbeat::Status;
use ottla_state::access::Operation::{Create, Describe, Read};
use ottla_state::access::ResourceType::{Group, Topic};

use crate::security::kit::{admin, until, user};
use crate::security::requests::{TOPIC, add_user, allow, set_config};
use crate::security::site::{SASL, Site};
use crate::support::client::Client;
use crate::support::streams::{accepted, join, subtopology};

#[test]
fn internal_topics_need_the_create_permission_and_the_status_says_so() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    admin.create_topic("input", 3);
    add_user(&mut admin, "ann");
    allow(&mut admin, "ann", Read, Group, "app");
    allow(&mut admin, "ann", Describe, Topic, "*");
    let partitions = |admin: &mut Client| {
        let topics = admin.ask(&MetadataRequest::default()).topics;
        let mut all = topics.iter();
        let changelog = all.find(|it| it.name.as_deref() == Some("app-changelog"));
        changelog.map(|it| it.partitions.len())
    };

    let mut ann = user(broker.address(), "ann");
    let request = join("app", "m", &[subtopology(&["input"], &["app-changelog"])]);
    let status = accepted(&mut ann, &request).status.unwrap().remove(0);
    assert_eq!(status.status_code, Status::MISSING_INTERNAL_TOPICS);
    let refusal = "Unauthorized to CREATE on topics app-changelog";
    assert!(status.status_detail.contains(refusal), "{status:?}");
    let altered = set_config(&mut admin, TOPIC, "app-changelog", "retention.ms", "1");
    assert_eq!(altered, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);

    allow(&mut admin, "ann", Create, Topic, "app-changelog");
    until("the topic is no longer missing", || {
        let statuses = accepted(&mut ann, &request).status.unwrap();
        let is_missing = |it: &Status| it.status_code == Status::MISSING_INTERNAL_TOPICS;
        (!statuses.iter().any(is_missing)).then_some(())
    });
    until("a partition for each task has a leader", || {
        partitions(&mut admin).filter(|count| *count == 3)
    });
}
