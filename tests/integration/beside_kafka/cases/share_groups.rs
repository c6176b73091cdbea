//! Share groups (KIP-932): membership, start offsets, and name clashes with other kinds of groups.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::*;
use ottla_protocol::value::Text;

use super::alter::{SET, change};
use super::coordinators::await_coordinator;
use super::kit::{append, batch, create};
use super::{consumer_groups, group_offsets, groups};
use crate::beside_kafka::run::Run;
use crate::support::share::{
    GROUP, alter_offsets, delete_offsets, describe, describe_offsets, heartbeat, join,
};

/// Three partitions, of which the first has ten records.
const TOPIC: &str = "shared";
/// One partition, so that every assignor gives every member the same assignment.
const SINGLE: &str = "shared-single";
const MISSING: &str = "shared-none";

pub fn cases(run: &mut Run) {
    create(run, TOPIC, 3, &[]);
    create(run, SINGLE, 1, &[]);
    append(run, TOPIC, 0, batch(1000, &["v"; 10]));
    await_share_coordinators(run, TOPIC);
    alone(run);
    several(run);
    invalid_heartbeats(run);
    offsets(run);
    offset_errors(run);
    other_protocols(run);
    configured_heartbeats(run);
}

/// Waits until Kafka has created and loaded its two internal topics for share groups.
pub(super) fn await_share_coordinators(run: &mut Run, topic: &str) {
    const NAME: &str = "share-warm-up";
    await_coordinator(run, 0);
    await_assignment(run, &join(NAME, "m", &[topic]));
    run.ask(&heartbeat(NAME, "m", -1));
    run.await_answer(&delete(NAME), |deleted| {
        deleted.results[0].error_code == ErrorCode::NONE
    });
}

/// Repeats a join until the member has partitions, and returns its epoch. Kafka assigns a topic
/// only after it has initialized the group's state for it.
pub(super) fn await_assignment(run: &mut Run, join: &ShareGroupHeartbeatRequest) -> i32 {
    let has_partitions = |response: &ShareGroupHeartbeatResponse| {
        let assignment = response.assignment.as_ref();
        assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty())
    };
    run.await_answer(join, has_partitions).member_epoch
}

fn delete(group: &str) -> DeleteGroupsRequest {
    DeleteGroupsRequest {
        groups_names: vec![group.into()],
    }
}

fn list(states: &[&str]) -> ListGroupsRequest {
    ListGroupsRequest {
        states_filter: states.iter().map(|state| (*state).into()).collect(),
        types_filter: vec!["share".into()],
    }
}

fn alone(run: &mut Run) {
    const NAME: &str = "share-alone";
    run.case("one member");
    let joining = ShareGroupHeartbeatRequest {
        rack_id: Some("rack".into()),
        ..join(NAME, "m", &[TOPIC])
    };
    run.step_once("joins", 1, &joining);
    let epoch = await_assignment(run, &joining);
    run.step_once("joins again", 1, &joining);
    run.step_once("is alive", 1, &heartbeat(NAME, "m", epoch));
    run.step("repeats its subscription", |_| ShareGroupHeartbeatRequest {
        member_epoch: epoch,
        ..joining.clone()
    });
    run.step_once("is described", 1, &describe(&[NAME]));
    run.step("is described without operations", |_| {
        ShareGroupDescribeRequest {
            include_authorized_operations: false,
            ..describe(&[NAME])
        }
    });
    run.step_once("is listed", 5, &list(&[]));
    run.step_once("is not listed as empty", 5, &list(&["Empty"]));
    run.step("offsets before the first fetch", |_| {
        describe_offsets(NAME, None)
    });

    run.step_once("a future epoch", 1, &heartbeat(NAME, "m", epoch + 50));
    run.step_once("an unknown member", 1, &heartbeat(NAME, "x", epoch));
    run.step_once("an unknown member leaves", 1, &heartbeat(NAME, "x", -1));
    run.step("the group is not empty", |_| delete(NAME));
    run.step("the group is not empty", |_| {
        alter_offsets(NAME, &[(TOPIC, &[(0, 1)])])
    });
    run.step("the group is not empty", |_| delete_offsets(NAME, &[TOPIC]));

    run.step_once("leaves", 1, &heartbeat(NAME, "m", -1));
    run.step_once("after leaving", 1, &heartbeat(NAME, "m", epoch));
    run.step_once("the empty group", 1, &describe(&[NAME]));
    run.step_once("the empty group", 5, &list(&["empty"]));
    run.step_once("the group is deleted", 3, &delete(NAME));
    run.step_once("the deleted group", 1, &describe(&[NAME]));
    run.step_once("the deleted group", 5, &list(&[]));
    run.step_once("the deleted group", 3, &delete(NAME));
    run.step("the deleted group", |_| describe_offsets(NAME, None));
}

fn several(run: &mut Run) {
    const NAME: &str = "share-several";
    run.case("two members");
    let first = await_assignment(run, &join(NAME, "a", &[SINGLE]));
    let second = await_assignment(run, &join(NAME, "b", &[SINGLE]));
    run.step_once("the first is alive", 1, &heartbeat(NAME, "a", first));
    run.step_once("its response was lost", 1, &heartbeat(NAME, "a", first));
    run.step_once("share one partition", 1, &describe(&[NAME]));

    // Kafka computes the new assignment in the background.
    let unsubscribe = ShareGroupHeartbeatRequest {
        member_epoch: second,
        ..join(NAME, "b", &[])
    };
    let response = run.await_answer(&unsubscribe, |response| response.member_epoch > second);
    run.record("the second unsubscribes", 1, &response);

    run.case("ShareGroupDescribe");
    run.step_once("no groups", 1, &describe(&[]));
    run.step_once("a missing group", 1, &describe(&[MISSING]));
    run.step_once("an empty group id", 1, &describe(&[""]));
}

fn invalid_heartbeats(run: &mut Run) {
    const NAME: &str = "share-invalid";
    run.case("ShareGroupHeartbeat");
    let with_rack = |rack: &str| ShareGroupHeartbeatRequest {
        rack_id: Some(rack.into()),
        ..join(NAME, "m", &[TOPIC])
    };
    for (what, request) in [
        ("an empty group id", join("", "m", &[TOPIC])),
        ("a blank group id", join(" ", "m", &[TOPIC])),
        ("an empty member id", join(NAME, "", &[TOPIC])),
        ("a long member id", join(NAME, &"m".repeat(37), &[TOPIC])),
        ("an empty rack", with_rack("")),
        ("a join without topics", join(NAME, "m", &[])),
        ("a join with null topics", heartbeat(NAME, "m", 0)),
        ("the epoch of a static member", heartbeat(NAME, "m", -2)),
        ("a missing group", heartbeat(NAME, "m", 1)),
        ("leaving a missing group", heartbeat(NAME, "m", -1)),
        ("a missing topic", join("share-missing", "m", &[MISSING])),
        ("an invalid topic", join("share-bad-topic", "m", &["a/b"])),
    ] {
        run.step_once(what, 1, &request);
    }
}

fn offsets(run: &mut Run) {
    const NAME: &str = "share-offsets";
    run.case("start offsets");
    run.step("are set for a new group", |_| {
        alter_offsets(NAME, &[(TOPIC, &[(0, 2), (1, 0), (2, 0)])])
    });
    run.step_once("the new group", 1, &describe(&[NAME]));
    run.step("all", |_| describe_offsets(NAME, None));
    run.step("of one partition", |_| {
        describe_offsets(NAME, Some(&[(TOPIC, &[0])]))
    });
    run.step("of no topics", |_| describe_offsets(NAME, Some(&[])));
    run.step("of another topic", |_| {
        describe_offsets(NAME, Some(&[(SINGLE, &[0])]))
    });
    run.step("of a missing topic", |_| {
        describe_offsets(NAME, Some(&[(MISSING, &[0])]))
    });
    run.step("of two groups", |_| {
        let mut request = describe_offsets(NAME, Some(&[(TOPIC, &[1])]));
        request
            .groups
            .extend(describe_offsets(MISSING, None).groups);
        request
    });

    run.step("one is changed", |_| {
        alter_offsets(NAME, &[(TOPIC, &[(0, 7)])])
    });
    run.step_once("after the change", 1, &describe_offsets(NAME, None));
    run.step("past the end", |_| {
        alter_offsets(NAME, &[(TOPIC, &[(1, 50)])])
    });
    run.step_once(
        "past the end",
        1,
        &describe_offsets(NAME, Some(&[(TOPIC, &[1])])),
    );

    run.step("are deleted", |_| delete_offsets(NAME, &[TOPIC, MISSING]));
    run.step("after the deletion", |_| describe_offsets(NAME, None));
    run.step("are deleted again", |_| delete_offsets(NAME, &[TOPIC]));
    run.step("no topics", |_| delete_offsets(NAME, &[]));
}

fn offset_errors(run: &mut Run) {
    const NAME: &str = "share-offset-errors";
    run.case("start offsets, errors");
    run.step("a missing partition and a missing topic", |_| {
        alter_offsets(NAME, &[(MISSING, &[(0, 1)]), (SINGLE, &[(0, 0), (9, 1)])])
    });
    run.step("no topics", |_| alter_offsets(NAME, &[]));
    run.step("an empty group id", |_| {
        alter_offsets("", &[(TOPIC, &[(0, 1)])])
    });
    run.step("an empty group id", |_| delete_offsets("", &[TOPIC]));
    run.step("an empty group id", |_| describe_offsets("", None));
    run.step("a missing group", |_| delete_offsets(MISSING, &[TOPIC]));
    run.step("a missing group", |_| {
        describe_offsets(MISSING, Some(&[(TOPIC, &[0])]))
    });
    run.step("no groups", |_| DescribeShareGroupOffsetsRequest::default());
}

fn other_protocols(run: &mut Run) {
    const NAME: &str = "share-clash";
    let no_member = Text::default();
    let commit = |group| group_offsets::commit(9, group, &no_member, -1, TOPIC, &[(0, 1, None)]);

    run.case("other APIs on a share group");
    let epoch = await_assignment(run, &join(NAME, "m", &[SINGLE]));
    run.step_once("joins", 9, &groups::join(NAME, &no_member));
    run.step_once("joins", 1, &consumer_groups::join(NAME, "c"));
    run.step_once("is alive", 4, &groups::heartbeat(NAME, &"m".into(), epoch));
    run.step_in("describes", 5..=6, |_| groups::describe(&[NAME]));
    run.step("describes", |_| ConsumerGroupDescribeRequest {
        group_ids: vec![NAME.into()],
        ..Default::default()
    });
    run.step_once("commits", 9, &commit(NAME));
    run.step_once(
        "fetches offsets",
        9,
        &group_offsets::fetch(9, NAME, Some(&[(TOPIC, &[0])])),
    );
    run.ask(&heartbeat(NAME, "m", -1));
    run.step_once("commits to the empty group", 9, &commit(NAME));
    run.step_once(
        "joins the empty group",
        1,
        &consumer_groups::join(NAME, "c"),
    );

    run.ask_in(9, &commit("only-offsets"));
    run.ask(&consumer_groups::join("has-consumers", "c"));
    for group in ["only-offsets", "has-consumers"] {
        run.case(&format!("share APIs on the group {group}"));
        run.step("joins", |_| join(group, "m", &[TOPIC]));
        run.step("describes", |_| describe(&[group]));
        run.step("describes offsets", |_| describe_offsets(group, None));
        run.step("alters offsets", |_| {
            alter_offsets(group, &[(TOPIC, &[(0, 1)])])
        });
        run.step("deletes offsets", |_| delete_offsets(group, &[TOPIC]));
    }
}

fn configured_heartbeats(run: &mut Run) {
    run.case("a group's heartbeat interval");
    for (group, config) in [
        ("share-slow", "share.heartbeat.interval.ms"),
        ("consumer-slow", "consumer.heartbeat.interval.ms"),
    ] {
        run.ask(&change(GROUP, group, &[(config, SET, Some("7000"))]));
    }
    run.step("a share group", |_| join("share-slow", "m", &[MISSING]));
    let joining = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: Some(vec![MISSING.into()]),
        ..consumer_groups::join("consumer-slow", "m")
    };
    run.step_once("a consumer group", 1, &joining);
}
