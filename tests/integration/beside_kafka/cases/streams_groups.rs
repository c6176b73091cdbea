//! StreamsGroupHeartbeat, StreamsGroupDescribe and StreamsGroupTopologyDescriptionUpdate.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::{
    CopartitionGroup, Endpoint, KeyValue, Subtopology, TopicInfo,
};
use ottla_protocol::messages::{
    DeleteGroupsRequest, ListGroupsRequest, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest as Beat, StreamsGroupHeartbeatResponse,
};

use super::alter::{SET, change};
use super::coordinators::await_coordinator;
use super::group_offsets::commit;
use super::kit::{create, versions};
use super::{configs, consumer_groups, groups};
use crate::beside_kafka::run::Run;
use crate::support::share::GROUP;
use crate::support::streams::{
    describe, heartbeat, internal_topic, join, subtopology, update_description,
};

/// A topic with two partitions.
const INPUT: &str = "streams-input";
const SINGLE: &str = "streams-single";
const NEWEST: i16 = 1;
/// The group configs with which Kafka assigns tasks in the heartbeat that calls for it.
pub(super) const WITHOUT_DELAYS: [(&str, &str); 3] = [
    ("streams.initial.rebalance.delay.ms", "0"),
    ("streams.assignment.interval.ms", "0"),
    ("streams.assignor.offload.enable", "false"),
];

type Change = fn(&mut Beat);

pub fn cases(run: &mut Run) {
    create(run, INPUT, 2, &[]);
    create(run, SINGLE, 1, &[]);
    versions::<Beat>().for_each(|version| one_member(run, version));
    internal_topics(run);
    standby_tasks(run);
    static_member(run);
    statuses(run);
    invalid_requests(run);
    invalid_topologies(run);
    other_groups(run);
}

/// Sets these group configs and [`WITHOUT_DELAYS`], and waits for the group's coordinator.
pub(super) fn prepare(run: &mut Run, group: &str, more: &[(&str, &str)]) {
    let all = WITHOUT_DELAYS.iter().chain(more);
    let changes: Vec<_> = all.map(|(name, it)| (*name, SET, Some(*it))).collect();
    let changed = run.ask(&change(GROUP, group, &changes));
    assert_eq!(changed.responses[0].error_code, ErrorCode::NONE);
    let delay = configs::describe(GROUP, group, Some(&[WITHOUT_DELAYS[0].0]));
    run.await_answer(&delay, |response| {
        response.results[0].configs[0].value.as_deref() == Some("0")
    });
    await_coordinator(run, 0);
    run.await_answer(&describe(&[group]), |response| {
        response.groups[0].error_code == ErrorCode::GROUP_ID_NOT_FOUND
    });
}

/// Repeats a join until the member has active tasks.
pub(super) fn await_tasks(run: &mut Run, join: &Beat) -> StreamsGroupHeartbeatResponse {
    run.await_answer(join, |response| {
        let tasks = response.active_tasks.as_ref();
        tasks.is_some_and(|tasks| !tasks.is_empty())
    })
}

/// The heartbeat that reports the tasks that a response assigned.
fn acknowledge(group: &str, response: &StreamsGroupHeartbeatResponse) -> Beat {
    Beat {
        active_tasks: response.active_tasks.clone(),
        standby_tasks: response.standby_tasks.clone(),
        warmup_tasks: response.warmup_tasks.clone(),
        endpoint_information_epoch: response.endpoint_information_epoch,
        ..heartbeat(group, &response.member_id, response.member_epoch)
    }
}

fn one_member(run: &mut Run, version: i16) {
    run.case("one member");
    let group = &format!("streams-one-v{version}");
    prepare(run, group, &[]);
    let request = Beat {
        rack_id: Some("rack".into()),
        user_endpoint: Some(Endpoint {
            host: "app".into(),
            port: 7070,
        }),
        client_tags: Some(vec![KeyValue {
            key: "zone".into(),
            value: "a".into(),
        }]),
        ..join(group, "m", &[subtopology(&[INPUT], &[])])
    };
    let joined = run.step_once("joins", version, &request).unwrap();
    let epoch = joined.member_epoch;
    run.step_once("reports its tasks", version, &acknowledge(group, &joined));
    let request = StreamsGroupDescribeRequest {
        include_topology_description: version >= 1,
        ..describe(&[group])
    };
    run.step_once("is described", version, &request);
    let request = heartbeat(group, "m", epoch + 1);
    run.step_once("an epoch to come", version, &request);
    run.step_once("an unknown member", version, &heartbeat(group, "x", epoch));

    let delete = DeleteGroupsRequest {
        groups_names: vec![group.as_str().into()],
    };
    if version == NEWEST {
        run.step("describes its topology", |_| update_description(group, "m"));
        run.step_from("is listed", 5, |_| ListGroupsRequest {
            types_filter: vec!["streams".into()],
            ..Default::default()
        });
        for (step, member, epoch) in [
            ("commits", "m", epoch),
            ("commits in an epoch to come", "m", epoch + 1),
            ("an unknown member commits", "x", epoch),
            ("a tool commits", "", -1),
        ] {
            run.step_in(step, 8..=9, |version| {
                commit(
                    version,
                    group,
                    &member.into(),
                    epoch,
                    INPUT,
                    &[(0, 1, None)],
                )
            });
        }
        run.step_once("is not a classic group", 6, &groups::describe(&[group]));
        let request = consumer_groups::join(group, "c");
        run.step_once("is not a consumer group", 1, &request);
    }
    run.step_once("is not deleted", version, &delete);
    run.step_once("leaves", version, &heartbeat(group, "m", -1));
    run.step_once("is empty", version, &describe(&[group]));
    run.step_once("is deleted", version, &delete);
    run.step_once("is gone", version, &describe(&[group]));
}

fn internal_topics(run: &mut Run) {
    const NAME: &str = "streams-internal";
    const REPARTITION: &str = "streams-internal-repartition";
    const CHANGELOG: &str = "streams-internal-changelog";
    run.case("internal topics");
    prepare(run, NAME, &[]);
    let writer = Subtopology {
        repartition_sink_topics: vec![REPARTITION.into()],
        ..subtopology(&[INPUT], &[])
    };
    let reader = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![internal_topic(REPARTITION)],
        state_changelog_topics: vec![TopicInfo {
            topic_configs: vec![KeyValue {
                key: "cleanup.policy".into(),
                value: "compact".into(),
            }],
            ..internal_topic(CHANGELOG)
        }],
        ..Default::default()
    };
    let request = join(NAME, "m", &[writer, reader]);
    run.step_once("are missing", NEWEST, &request);
    let joined = await_tasks(run, &request);
    run.record("have been created", NEWEST, &joined);
    run.step_once("are described", NEWEST, &describe(&[NAME]));
    let request = configs::describe(configs::TOPIC, CHANGELOG, Some(&["cleanup.policy"]));
    run.step_once("have their configs", 4, &request);
}

fn standby_tasks(run: &mut Run) {
    const NAME: &str = "streams-standby";
    const CHANGELOG: &str = "streams-standby-changelog";
    run.case("standby tasks");
    create(run, CHANGELOG, 1, &[]);
    prepare(run, NAME, &[("streams.num.standby.replicas", "1")]);
    let topology = [subtopology(&[SINGLE], &[CHANGELOG])];
    let first = await_tasks(run, &join(NAME, "a", &topology));
    let second = run.step_once("a second joins", NEWEST, &join(NAME, "b", &topology));
    run.step_once("the first goes on", NEWEST, &acknowledge(NAME, &first));
    let request = Beat {
        shutdown_application: true,
        ..heartbeat(NAME, "a", -1)
    };
    run.step_once("the first fails", NEWEST, &request);
    let request = acknowledge(NAME, &second.unwrap());
    run.step_once("the second is promoted and told to stop", NEWEST, &request);
}

fn static_member(run: &mut Run) {
    const NAME: &str = "streams-static";
    run.case("a static member");
    prepare(run, NAME, &[]);
    let of_instance = |request| Beat {
        instance_id: Some("instance".into()),
        ..request
    };
    let join = |member| {
        of_instance(Beat {
            process_id: Some("process".into()),
            ..join(NAME, member, &[subtopology(&[INPUT], &[])])
        })
    };
    for (step, request) in [
        ("joins", join("a")),
        ("has not left", join("b")),
        ("leaves for a while", of_instance(heartbeat(NAME, "a", -2))),
        ("is replaced", join("b")),
        ("is fenced", of_instance(heartbeat(NAME, "a", 1))),
    ] {
        run.step_once(step, NEWEST, &request);
    }
}

fn statuses(run: &mut Run) {
    run.case("statuses");
    let joined = Subtopology {
        copartition_groups: vec![CopartitionGroup {
            source_topics: vec![0, 1],
            ..Default::default()
        }],
        ..subtopology(&[INPUT, SINGLE], &[])
    };
    for (name, subtopology) in [
        ("missing-source", subtopology(&["streams-none"], &[])),
        ("unequal-sources", joined),
        ("small-changelog", subtopology(&[INPUT], &[SINGLE])),
    ] {
        let group = &format!("streams-{name}");
        prepare(run, group, &[]);
        run.step_once(name, NEWEST, &join(group, "m", &[subtopology]));
    }
    let request = describe(&["streams-missing-source"]);
    run.step_once("a group that is not ready", NEWEST, &request);

    let group = "streams-changed";
    prepare(run, group, &[]);
    await_tasks(run, &join(group, "a", &[subtopology(&[INPUT], &[])]));
    let request = join(group, "b", &[subtopology(&[SINGLE], &[])]);
    run.step_once("another topology", NEWEST, &request);
}

fn invalid_requests(run: &mut Run) {
    const NAME: &str = "streams-invalid";
    run.case("invalid requests");
    prepare(run, NAME, &[]);
    let changes: [(&str, Change); 9] = [
        ("no group id", |it| it.group_id = "".into()),
        ("no member id", |it| it.member_id = "".into()),
        ("an empty instance id", |it| {
            it.instance_id = Some("".into())
        }),
        ("an empty rack", |it| it.rack_id = Some("".into())),
        ("no rebalance timeout", |it| it.rebalance_timeout_ms = -1),
        ("no topology", |it| it.topology = None),
        ("no tasks", |it| it.active_tasks = None),
        ("a topology after joining", |it| it.member_epoch = 1),
        ("epoch -3", |it| *it = heartbeat(NAME, "m", -3)),
    ];
    for (step, change) in changes {
        let mut request = join(NAME, "m", &[subtopology(&[INPUT], &[])]);
        change(&mut request);
        run.step(step, |_| request.clone());
    }
    run.step("epoch -2 without an instance id", |_| {
        heartbeat(NAME, "m", -2)
    });
    run.step("no such group", |_| heartbeat(NAME, "m", 1));
    run.step("no group id to describe", |_| describe(&[""]));
    run.step("nothing to describe", |_| describe(&[]));
}

fn invalid_topologies(run: &mut Run) {
    run.case("invalid topologies");
    let plain = || subtopology(&[INPUT], &[]);
    let pattern = Subtopology {
        source_topic_regex: vec!["streams-.*".into()],
        ..plain()
    };
    let sized = Subtopology {
        state_changelog_topics: vec![TopicInfo {
            partitions: 2,
            ..internal_topic("streams-sized")
        }],
        ..plain()
    };
    for (step, subtopology) in [
        ("an invalid name", subtopology(&["a/b"], &[])),
        ("the offsets", subtopology(&["__consumer_offsets"], &[])),
        ("a pattern", pattern),
        ("a changelog with a size", sized),
    ] {
        let request = join("streams-invalid", "m", &[subtopology]);
        run.step(step, |_| request.clone());
    }
}

fn other_groups(run: &mut Run) {
    const OFFSETS: &str = "streams-offsets";
    const CONSUMERS: &str = "streams-consumers";
    run.case("other groups");
    let topology = [subtopology(&[INPUT], &[])];
    prepare(run, OFFSETS, &[]);
    let request = commit(9, OFFSETS, &"".into(), -1, INPUT, &[(0, 1, None)]);
    run.ask_in(9, &request);
    prepare(run, CONSUMERS, &[]);
    run.ask(&consumer_groups::join(CONSUMERS, "c"));
    for (step, group) in [("only offsets", OFFSETS), ("consumers", CONSUMERS)] {
        run.step(step, |_| describe(&[group]));
        run.step_once(step, NEWEST, &join(group, "m", &topology));
    }
}
