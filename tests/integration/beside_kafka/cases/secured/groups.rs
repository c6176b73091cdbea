//! Tests permissions on groups of both protocols and on their offsets.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_delete::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::*;
use ottla_protocol::value::Text;
use ottla_security::ADMIN;

use super::rights::*;
use crate::beside_kafka::cases::consumer_groups;
use crate::beside_kafka::cases::coordinators::{await_coordinator, find};
use crate::beside_kafka::cases::group_offsets::{commit, fetch};
use crate::beside_kafka::cases::groups::{describe, heartbeat, join, leave, sync};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

const MEMBERS: &str = "ours-members";

pub fn cases(run: &mut Run, site: &Site) {
    await_coordinator(run, 0);
    run.await_answer(&fetch(9, OURS, None), |fetched| {
        fetched.groups[0].error_code == ErrorCode::NONE
    });
    for (group, topic) in [(OURS, OURS), (OURS, THEIRS), (THEIRS, OURS)] {
        run.ask(&commit(
            10,
            group,
            &Text::default(),
            -1,
            topic,
            &[(0, 1, None)],
        ));
    }
    told(run, site);
    offsets(run, site);
    classic(run, site);
    modern(run, site);
    expression(run, site);
    tried(run, site, &[(Delete, Group)], |_| DeleteGroupsRequest {
        groups_names: NAMES.map(Text::from).to_vec(),
    });
}

fn told(run: &mut Run, site: &Site) {
    stages(run, site, &[(Describe, Group)], |run, rights| {
        run.case("FindCoordinator");
        run.step(rights, |version| find(0, &[OURS, THEIRS], version));
        run.case("ListGroups");
        run.step(rights, |_| ListGroupsRequest::default());
        run.case("DescribeGroups");
        run.step(rights, |version| DescribeGroupsRequest {
            include_authorized_operations: version >= 3,
            ..describe(&NAMES)
        });
    });
    // The viewer may describe the cluster, which shows all groups. This client may not.
    run.case("ListGroups");
    with(run, site, &[(Read, Group)]);
    run.step("Read", |_| ListGroupsRequest::default());
}

fn offsets(run: &mut Run, site: &Site) {
    tried(run, site, &[(Read, Group), (Read, Topic)], |version| {
        let one = |topic: &str| commit(version, OURS, &Text::default(), -1, topic, &[(0, 2, None)]);
        OffsetCommitRequest {
            topics: names(version, 10)
                .iter()
                .flat_map(|it| one(it).topics)
                .collect(),
            ..one(OURS)
        }
    });
    stages(
        run,
        site,
        &[(Describe, Group), (Describe, Topic)],
        |run, rights| {
            run.case("OffsetFetch");
            run.step(rights, |version| {
                let topics: Vec<(&str, &[i32])> = names(version, 10)
                    .iter()
                    .map(|name| (*name, &[0][..]))
                    .collect();
                fetch(version, OURS, Some(&topics))
            });
            run.case("OffsetFetch of all topics");
            run.step_from(rights, 2, |version| {
                let mut request = fetch(version, OURS, None);
                request.groups.extend(fetch(version, THEIRS, None).groups);
                request
            });
        },
    );
    let topic = |name: &str| OffsetDeleteRequestTopic {
        name: name.into(),
        partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
    };
    let request = OffsetDeleteRequest {
        group_id: OURS.into(),
        topics: NAMES.map(topic).to_vec(),
    };
    tried(run, site, &[(Delete, Group), (Read, Topic)], |_| {
        request.clone()
    });
    run.enter(site.user(ADMIN));
    run.step_once(
        "what is left",
        9,
        &fetch(9, OURS, Some(&[(OURS, &[0]), (THEIRS, &[0])])),
    );
}

fn classic(run: &mut Run, site: &Site) {
    run.enter(site.user(ADMIN));
    let joined = run.ask_in(
        3,
        &JoinGroupRequest {
            session_timeout_ms: 600_000,
            ..join(MEMBERS, &Text::default())
        },
    );
    let member = &joined.member_id;
    stages(run, site, &[(Read, Group)], |run, rights| {
        run.case("JoinGroup");
        run.step(rights, |version| {
            join(&format!("ours-joined-v{version}"), &Text::default())
        });
        run.case("SyncGroup");
        run.step(rights, |_| sync(MEMBERS, &joined, &[(member, "a share")]));
        run.case("Heartbeat");
        run.step(rights, |_| heartbeat(MEMBERS, member, joined.generation_id));
        run.case("LeaveGroup");
        run.step(rights, |version| leave(version, MEMBERS, member));
    });
}

fn subscribe(group: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    let subscribed_topic_names = Some(topics.iter().map(|topic| (*topic).into()).collect());
    ConsumerGroupHeartbeatRequest {
        subscribed_topic_names,
        ..consumer_groups::join(group, "one")
    }
}

fn modern(run: &mut Run, site: &Site) {
    tried(run, site, &[(Read, Group), (Describe, Topic)], |version| {
        subscribe(&format!("ours-modern-v{version}"), &[OURS])
    });
    run.step("their topic besides", |_| {
        subscribe("ours-greedy", &[OURS, THEIRS])
    });
    run.step("their topic that is not there", |_| {
        subscribe("ours-greedy", &[NAMES[3]])
    });
    run.enter(site.user(ADMIN));
    let groups = [
        ("theirs-modern", OURS),
        ("ours-modern", OURS),
        ("ours-reads-theirs", THEIRS),
    ];
    for (group, topic) in groups {
        assert_eq!(
            run.ask(&subscribe(group, &[topic])).error_code,
            ErrorCode::NONE
        );
    }
    let group_ids: Vec<Text> = groups
        .iter()
        .map(|(group, _)| group)
        .chain(&NAMES[2..])
        .map(|it| (*it).into())
        .collect();
    tried(run, site, &[(Describe, Group), (Describe, Topic)], |_| {
        ConsumerGroupDescribeRequest {
            group_ids: group_ids.clone(),
            include_authorized_operations: true,
        }
    });
}

/// The epochs depend on when Kafka has matched the expression, so only the outcome is recorded.
fn expression(run: &mut Run, site: &Site) {
    run.case("an expression that fits both topics");
    with(run, site, &[(Read, Group), (Describe, Topic)]);
    let subscribed_topic_regex = Some(format!("{OURS}|{THEIRS}").into());
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex,
        ..subscribe("ours-matching", &[])
    };
    let has_topics = |told: &ConsumerGroupHeartbeatResponse| {
        told.assignment
            .as_ref()
            .is_some_and(|assignment| !assignment.topic_partitions.is_empty())
    };
    let assigned = run
        .await_answer(&request, has_topics)
        .assignment
        .unwrap()
        .topic_partitions;
    let topics = assigned.iter().map(|it| metadata::MetadataRequestTopic {
        topic_id: it.topic_id,
        name: None,
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        ..Default::default()
    };
    run.step_once("the topics that are assigned", 13, &request);
}
