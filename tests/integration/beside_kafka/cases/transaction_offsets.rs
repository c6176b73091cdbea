//! Tests when transactional offsets become visible and which members may commit them (KIP-447).

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::*;
use ottla_protocol::value::Text;

use super::group_offsets::{commit, fetch};
use super::kit::{create, versions};
use super::transaction_kit::{OTHER_ID, await_coordinators, end, start};
use super::{consumer_groups, groups};
use crate::beside_kafka::run::Run;
use crate::support::transactional::{ABORT, COMMIT, Identity, V1, V2};

const TOPIC: &str = "consumed";
/// The first version of OffsetFetch that can ask for stable offsets.
const STABLE_FROM: i16 = 7;
/// The first version of TxnOffsetCommit that names a member.
const MEMBERS_FROM: i16 = 3;

pub fn cases(run: &mut Run) {
    create(run, TOPIC, 2, &[]);
    await_coordinators(run);
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["any".into()],
        ..Default::default()
    };
    run.await_answer(&find, |found| {
        found.coordinators[0].error_code == ErrorCode::NONE
    });
    every_version(run);
    errors(run);
    pending(run);
    overtaken(run);
    classic_members(run);
    consumer_members(run);
}

fn stable(version: i16, group: &str) -> OffsetFetchRequest {
    OffsetFetchRequest {
        require_stable: true,
        ..fetch(version, group, Some(&[(TOPIC, &[0, 1])]))
    }
}

/// Starts a producer whose transaction has the group.
fn begin(run: &mut Run, name: &str, group: &str) -> Identity {
    let producer = start(run, name);
    assert_eq!(
        run.ask(&producer.add_offsets(group)).error_code,
        ErrorCode::NONE
    );
    producer
}

/// Starts a producer whose transaction has an offset.
fn pend(run: &mut Run, group: &str, offset: i64) -> Identity {
    let producer = begin(run, &format!("{group}-{offset}"), group);
    let request = producer.commit_offset(group, TOPIC, offset);
    run.await_answer(&request, |told| {
        told.topics[0].partitions[0].error_code == ErrorCode::NONE
    });
    producer
}

fn every_version(run: &mut Run) {
    run.case("TxnOffsetCommit");
    for version in versions::<TxnOffsetCommitRequest>() {
        let group = &format!("sent-v{version}");
        run.await_answer(&stable(9, group), |told| {
            told.groups[0].error_code == ErrorCode::NONE
        });
        let producer = start(run, group);
        let protocol = if version <= V1.offsets { V1 } else { V2 };
        run.step_once(
            "without AddOffsetsToTxn",
            version,
            &producer.commit_offset(group, TOPIC, 4),
        );
        if protocol == V1 {
            run.step_once("adds the group", version, &producer.add_offsets(group));
            run.step_once("adds it again", version, &producer.add_offsets(group));
        }
        let mut request = producer.commit_offset(group, TOPIC, 5);
        request.topics[0].partitions[0].committed_metadata = Some("kept".into());
        request.topics[0].partitions[0].committed_leader_epoch = 3;
        run.step_once("commits", version, &request);
        end(run, &producer, protocol, COMMIT);
        run.step_once(
            "after the end",
            version,
            &producer.commit_offset(group, TOPIC, 6),
        );
        run.step_once(
            &format!("what version {version} has committed"),
            STABLE_FROM,
            &stable(STABLE_FROM, group),
        );
    }
}

fn errors(run: &mut Run) {
    run.case("TxnOffsetCommit, errors");
    let group = "refused";
    let producer = begin(run, group, group);
    for (step, stranger) in [
        ("the epoch before", producer.off_by(0, -1)),
        ("an epoch to come", producer.off_by(0, 1)),
        ("another producer id", producer.off_by(OTHER_ID, 0)),
        (
            "an unknown transactional id",
            Identity {
                name: "unknown".into(),
                ..producer.clone()
            },
        ),
        (
            "an empty transactional id",
            Identity {
                name: "".into(),
                ..producer.clone()
            },
        ),
    ] {
        run.step(step, |_| stranger.commit_offset(group, TOPIC, 1));
    }
    let changed = |change: fn(&mut TxnOffsetCommitRequest)| {
        let mut request = producer.commit_offset(group, TOPIC, 1);
        change(&mut request);
        request
    };
    run.step_from("a member of no group", MEMBERS_FROM, |_| {
        changed(|it| (it.member_id, it.generation_id_or_member_epoch) = ("m".into(), 1))
    });
    run.step("no topic", |_| changed(|it| it.topics.clear()));
    run.step("a topic that is not there", |_| {
        producer.commit_offset(group, "none", 1)
    });
    run.step("a partition that is not there", |_| {
        changed(|it| it.topics[0].partitions[0].partition_index = 9)
    });
    run.step("metadata that are too long", |_| {
        changed(|it| it.topics[0].partitions[0].committed_metadata = Some("m".repeat(5000).into()))
    });
    run.step("adds an empty group id", |_| producer.add_offsets(""));
    run.step("an empty group id", |_| {
        producer.commit_offset("", TOPIC, 1)
    });
}

fn pending(run: &mut Run) {
    let group = "pending";
    for (case, offset, commits) in [
        ("the first offset", 5, COMMIT),
        ("an offset that is aborted", 9, ABORT),
    ] {
        run.case(case);
        let producer = pend(run, group, offset);
        run.step("pends", |version| OffsetFetchRequest {
            require_stable: false,
            ..stable(version, group)
        });
        run.step_from("is not stable", STABLE_FROM, |version| {
            stable(version, group)
        });
        run.step_from("among all stable ones", STABLE_FROM, |version| {
            OffsetFetchRequest {
                require_stable: true,
                ..fetch(version, group, None)
            }
        });
        run.step_once("its group", groups::DESCRIBE, &groups::describe(&[group]));
        end(run, &producer, V2, commits);
        run.step_from("after the end", STABLE_FROM, |version| {
            stable(version, group)
        });
    }
}

/// Tests events that occur between a TxnOffsetCommit and its transaction marker.
fn overtaken(run: &mut Run) {
    let mut case = |case: &str, group: &str, meanwhile: fn(&mut Run, &str)| {
        run.case(case);
        let producer = pend(run, group, 5);
        meanwhile(run, group);
        run.step_once(
            "before the marker",
            STABLE_FROM,
            &stable(STABLE_FROM, group),
        );
        end(run, &producer, V2, COMMIT);
        run.step_once("after the marker", STABLE_FROM, &stable(STABLE_FROM, group));
    };
    case("overtaken by a plain commit", "by-plain", |run, group| {
        run.step_once(
            "commits",
            9,
            &commit(9, group, &Text::default(), -1, TOPIC, &[(0, 7, None)]),
        );
    });
    case(
        "overtaken by another transaction",
        "by-other",
        |run, group| {
            let other = pend(run, group, 7);
            end(run, &other, V2, COMMIT);
        },
    );
    case(
        "pending in a group that is deleted",
        "group-deleted",
        |run, group| {
            run.step_once(
                "deletes",
                3,
                &DeleteGroupsRequest {
                    groups_names: vec![group.into()],
                },
            );
        },
    );
    case("pending and deleted", "offset-deleted", |run, group| {
        let partitions = vec![offset_delete::OffsetDeleteRequestPartition { partition_index: 0 }];
        let topics = vec![offset_delete::OffsetDeleteRequestTopic {
            name: TOPIC.into(),
            partitions,
        }];
        run.step_once(
            "deletes",
            0,
            &OffsetDeleteRequest {
                group_id: group.into(),
                topics,
            },
        );
    });
}

/// Commits offsets as the static member "i" and as other members.
fn members(run: &mut Run, group: &str, member: &str, generation: i32) {
    let producer = begin(run, group, group);
    run.step("no member", |_| producer.commit_offset(group, TOPIC, 1));
    for (step, member, instance, generation) in [
        ("the member", member, Some("i"), generation),
        (
            "the member without its instance id",
            member,
            None,
            generation,
        ),
        ("the generation before", member, Some("i"), generation - 1),
        ("a generation to come", member, Some("i"), generation + 1),
        ("no generation", member, None, -1),
        ("a generation alone", "", None, generation),
        ("an unknown member", "x", None, generation),
        (
            "another member with its instance id",
            "x",
            Some("i"),
            generation,
        ),
        ("an unknown instance id", member, Some("j"), generation),
    ] {
        run.step_from(step, MEMBERS_FROM, |_| TxnOffsetCommitRequest {
            member_id: member.into(),
            group_instance_id: instance.map(Text::from),
            generation_id_or_member_epoch: generation,
            ..producer.commit_offset(group, TOPIC, 1)
        });
    }
}

fn classic_members(run: &mut Run) {
    let group = "classic-reader";
    let joined = run.ask(&JoinGroupRequest {
        group_instance_id: Some("i".into()),
        ..groups::join(group, &Text::default())
    });
    run.case("a classic group that rebalances");
    members(run, group, &joined.member_id, joined.generation_id);
    assert_eq!(
        run.ask(&groups::sync(group, &joined, &[])).error_code,
        ErrorCode::NONE
    );
    run.case("a classic group");
    members(run, group, &joined.member_id, joined.generation_id);
}

fn consumer_members(run: &mut Run) {
    run.case("a group of the consumer protocol");
    let group = "modern-reader";
    let joined = run.ask(&ConsumerGroupHeartbeatRequest {
        instance_id: Some("i".into()),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..consumer_groups::join(group, "m")
    });
    assert_eq!(joined.error_code, ErrorCode::NONE);
    members(run, group, "m", joined.member_epoch);
}
