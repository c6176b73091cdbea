//! Tests the consumer protocol from the members' point of view.

use std::collections::BTreeSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;

use super::super::Effects;
use super::super::classic::MemberIdentity;
use super::super::offsets::OffsetReader;
use super::super::record::{GroupPart, part_key};
use super::Heartbeat;
use super::record::Partitions;
use super::test_kit::{Client, Harness, REBALANCE_MS, SESSION_MS, client, group, of, texts};

#[test]
fn the_first_member_is_assigned_all_partitions_immediately() {
    let mut kit = Harness::new(&[("t", 3), ("u", 2)]);
    let mut a = client("a");
    let told = kit.send(a.request());
    assert_eq!(
        (
            told.member_epoch,
            told.heartbeat_interval_ms,
            told.member_id.as_deref()
        ),
        (2, 5_000, Some("a"))
    );
    assert!(a.apply(&told));
    assert_eq!(a.numbers(), [0, 1, 2]);
    assert_eq!(kit.described().group_state, "Stable");
    let again = kit.send(Heartbeat {
        owned: None,
        ..a.request()
    });
    assert_eq!(
        (again.member_epoch, again.assignment),
        (2, None),
        "an unchanged assignment is not resent"
    );
}

#[test]
fn a_partition_moves_to_a_new_member_only_after_its_owner_revokes_it() {
    let mut kit = Harness::new(&[("t", 4)]);
    let (mut a, mut b) = (client("a"), client("b"));
    kit.poll(&mut a);
    let told = kit.send(b.request());
    assert_eq!(
        told.heartbeat_interval_ms, 502,
        "a waiting member gets a short heartbeat interval"
    );
    b.apply(&told);
    assert_eq!(
        (b.numbers(), b.epoch),
        (vec![], 3),
        "all partitions are still owned by `a`"
    );
    let before = a.clone();
    assert!(kit.poll(&mut a));
    assert_eq!(
        (a.numbers().len(), a.epoch),
        (2, 2),
        "`a` must revoke half of its partitions at its old epoch"
    );
    assert!(!kit.poll(&mut b), "`a` has not acknowledged the revocation");
    let still = kit.send(Heartbeat {
        owned: Some(before.has),
        ..a.request()
    });
    assert_eq!((still.member_epoch, still.assignment), (2, None));
    assert!(!kit.poll(&mut b));
    kit.poll(&mut a);
    assert_eq!(a.epoch, 3);
    assert!(kit.poll(&mut b));
    assert_eq!(
        (b.numbers().len(), kit.described().group_state.as_ref()),
        (2, "Stable")
    );
}

#[test]
fn reconciliation_continues_across_coordinator_failovers() {
    let mut kit = Harness::new(&[("t", 6)]);
    let (mut a, mut b, mut c) = (client("a"), client("b"), client("c"));
    for step in 0..40 {
        kit.take_over();
        kit.poll(&mut a);
        if step > 3 {
            kit.poll(&mut b);
        }
        if step > 6 {
            kit.poll(&mut c);
        }
    }
    assert_eq!(kit.settle(&mut [&mut a, &mut b, &mut c]), 0);
    assert!(
        [&a, &b, &c]
            .iter()
            .all(|client| client.numbers().len() == 2)
    );
    let epoch = kit.described().group_epoch;
    kit.take_over();
    kit.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(
        kit.described().group_epoch,
        epoch,
        "a failover causes no rebalance"
    );
}

#[test]
fn a_member_that_stops_heartbeating_or_does_not_revoke_in_time_is_removed() {
    let mut kit = Harness::new(&[("t", 2)]);
    let (mut a, mut b) = (client("a"), client("b"));
    kit.settle(&mut [&mut a]);
    kit.settle(&mut [&mut a, &mut b]);
    kit.pass(SESSION_MS - 1);
    kit.poll(&mut b);
    kit.pass(1);
    assert_eq!(
        kit.send(a.request()).error_code,
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    kit.settle(&mut [&mut b]);
    assert_eq!(b.numbers(), [0, 1]);
    // `b` keeps sending heartbeats but never revokes its partitions.
    a = client("a");
    kit.poll(&mut a);
    let all = b.has.clone();
    for _ in 0..REBALANCE_MS / 5_000 {
        let told = kit.send(Heartbeat {
            owned: Some(all.clone()),
            ..b.request()
        });
        assert_eq!(
            (told.error_code, told.member_epoch),
            (ErrorCode::NONE, b.epoch)
        );
        kit.poll(&mut a);
        kit.pass(5_000);
    }
    assert_eq!(
        kit.send(b.request()).error_code,
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    kit.settle(&mut [&mut a]);
    assert_eq!(a.numbers(), [0, 1]);
}

#[test]
fn a_lost_response_is_tolerated_and_a_wrong_member_epoch_is_fenced() {
    let mut kit = Harness::new(&[("t", 2)]);
    let mut a = client("a");
    let lost = kit.send(a.request());
    let again = kit.send(a.request());
    assert_eq!(
        (&again.member_epoch, &again.assignment),
        (&lost.member_epoch, &lost.assignment)
    );
    a.apply(&again);
    for epoch in [a.epoch + 1, i32::MAX] {
        let fenced = kit.send(Heartbeat {
            epoch,
            ..a.request()
        });
        assert_eq!(fenced.error_code, ErrorCode::FENCED_MEMBER_EPOCH);
    }
    let mut b = client("b");
    kit.poll(&mut b);
    kit.poll(&mut a);
    let old = a.clone();
    kit.settle(&mut [&mut a, &mut b]);
    // The previous epoch is accepted if the member reports only partitions that are still assigned
    // to it.
    assert_eq!(kit.send(old.request()).error_code, ErrorCode::NONE);
    let all = Partitions::from([(*a.has.keys().next().unwrap(), BTreeSet::from([0, 1]))]);
    assert_eq!(
        kit.send(Heartbeat {
            owned: Some(all),
            ..old.request()
        })
        .error_code,
        ErrorCode::FENCED_MEMBER_EPOCH
    );
    assert_eq!(
        kit.send(Heartbeat {
            owned: None,
            ..old.request()
        })
        .error_code,
        ErrorCode::FENCED_MEMBER_EPOCH
    );
}

#[test]
fn a_fenced_member_can_rejoin_immediately() {
    let mut kit = Harness::new(&[("t", 4)]);
    let (mut a, mut b, mut c) = (client("a"), client("b"), client("c"));
    kit.settle(&mut [&mut a]);
    kit.settle(&mut [&mut a, &mut b]);
    kit.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(
        kit.send(Heartbeat {
            epoch: a.epoch + 1,
            ..a.request()
        })
        .error_code,
        ErrorCode::FENCED_MEMBER_EPOCH
    );
    let (epoch, had) = (a.epoch, a.numbers());
    a = client("a");
    kit.poll(&mut a);
    assert_eq!(
        (a.epoch, a.numbers()),
        (epoch, had),
        "the member gets its epoch and assignment back"
    );
    assert_eq!(kit.described().group_state, "Stable");
    // `a` rejoins while it must revoke half of its partitions. A joining member owns nothing, so
    // `b` gets that half immediately.
    a = client("a");
    kit.leave(&b, -1);
    kit.leave(&c, -1);
    kit.settle(&mut [&mut a]);
    b = client("b");
    kit.poll(&mut b);
    kit.poll(&mut a);
    a = client("a");
    kit.poll(&mut a);
    assert!(kit.poll(&mut b));
    assert_eq!(
        (a.numbers().len(), b.numbers().len(), a.epoch),
        (2, 2, b.epoch)
    );
}

#[test]
fn the_group_is_empty_and_can_be_deleted_after_the_last_member_leaves() {
    let mut kit = Harness::new(&[("t", 2)]);
    let (mut a, mut b) = (client("a"), client("b"));
    kit.settle(&mut [&mut a]);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!(kit.leave(&a, -1), ErrorCode::NONE);
    assert_eq!(kit.leave(&a, -1), ErrorCode::UNKNOWN_MEMBER_ID);
    kit.settle(&mut [&mut b]);
    assert_eq!(b.numbers(), [0, 1]);
    assert_eq!(kit.leave(&b, -1), ErrorCode::NONE);
    assert_eq!(
        (
            kit.described().group_state.as_ref(),
            kit.described().members.len()
        ),
        ("Empty", 0)
    );
    let (mut out, ticket) = (Effects::default(), kit.ticket());
    kit.shard.delete(&group(), &kit.committed, ticket, &mut out);
    kit.done(out);
    assert_eq!(kit.code(ticket), ErrorCode::NONE);
    assert_eq!(
        (kit.committed.bytes(), kit.described().error_code),
        (0, ErrorCode::GROUP_ID_NOT_FOUND)
    );
}

#[test]
fn a_rejoining_static_member_gets_its_previous_assignment() {
    let mut kit = Harness::new(&[("t", 4)]);
    let (mut a, mut b) = (
        Client {
            instance: Some("i"),
            ..client("a")
        },
        client("b"),
    );
    kit.settle(&mut [&mut a]);
    kit.settle(&mut [&mut a, &mut b]);
    let (epoch, had) = (kit.described().group_epoch, a.has.clone());
    let mut new = Client {
        id: "a2",
        epoch: 0,
        has: Partitions::new(),
        ..a.clone()
    };
    assert_eq!(
        kit.send(new.request()).error_code,
        ErrorCode::UNRELEASED_INSTANCE_ID,
        "the old member has not left"
    );
    assert_eq!(kit.leave(&a, -2), ErrorCode::NONE);
    assert_eq!(
        kit.send(a.request()).error_code,
        ErrorCode::FENCED_MEMBER_EPOCH
    );
    assert!(
        !kit.poll(&mut b),
        "the static member's partitions are not reassigned"
    );
    kit.take_over();
    assert!(kit.poll(&mut new));
    assert_eq!(
        (&new.has, kit.described().group_epoch),
        (&had, epoch),
        "no rebalance"
    );
    assert_eq!(
        kit.send(a.request()).error_code,
        ErrorCode::FENCED_INSTANCE_ID
    );
    assert_eq!(
        kit.send(Heartbeat {
            instance_id: Some("j".into()),
            ..a.request()
        })
        .error_code,
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    kit.settle(&mut [&mut new, &mut b]);
    // The same client rejoins with its old member ID.
    assert_eq!(kit.leave(&new, -2), ErrorCode::NONE);
    let mut same = Client {
        epoch: 0,
        has: Partitions::new(),
        ..new.clone()
    };
    assert_eq!(
        kit.send(same.request()).error_code,
        ErrorCode::NONE,
        "the first attempt succeeds"
    );
    assert!(kit.poll(&mut same));
    assert_eq!(
        (&same.has, kit.described().group_epoch),
        (&had, epoch),
        "no rebalance"
    );
    new = same;
    // An existing member cannot take over another member's instance ID.
    assert_eq!(kit.leave(&new, -2), ErrorCode::NONE);
    let taken = kit.send(Heartbeat {
        epoch: 0,
        instance_id: new.instance.map(Text::from),
        owned: Some(Partitions::new()),
        topics: Some(texts(&["t"])),
        rebalance_timeout_ms: REBALANCE_MS,
        ..b.request()
    });
    assert_eq!(taken.error_code, ErrorCode::UNRELEASED_INSTANCE_ID);
    new = Client {
        epoch: 0,
        has: Partitions::new(),
        ..new
    };
    kit.settle(&mut [&mut new, &mut b]);
    // A static member that does not rejoin is removed when its session expires.
    assert_eq!(kit.leave(&new, -2), ErrorCode::NONE);
    kit.pass(SESSION_MS / 2);
    kit.poll(&mut b);
    kit.pass(SESSION_MS / 2);
    kit.settle(&mut [&mut b]);
    assert_eq!(b.numbers(), [0, 1, 2, 3]);
}

#[test]
fn assignments_follow_topic_creation_expansion_and_deletion() {
    let mut kit = Harness::new(&[("t", 1), ("orders-1", 1), ("other", 1)]);
    let mut a = Client {
        topics: vec!["t", "later"],
        ..client("a")
    };
    let mut b = Client {
        topics: vec![],
        regex: Some("orders-.*"),
        ..client("b")
    };
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.numbers().len(), b.numbers().len()), (1, 1));
    kit.topics.set("later", 2);
    kit.topics.set("orders-2", 2);
    kit.topics.set("t", 3);
    kit.pass(2_000);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.numbers().len(), b.numbers().len()), (5, 3));
    kit.topics.delete("t");
    kit.topics.delete("orders-1");
    kit.pass(2_000);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.numbers().len(), b.numbers().len()), (2, 2));
    let epoch = kit.described().group_epoch;
    kit.topics.set("nobody-reads", 2);
    kit.pass(2_000);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!(kit.described().group_epoch, epoch);
    // Both members change their subscriptions.
    let told = kit.send(Heartbeat {
        topics: Some(texts(&["other"])),
        ..a.request()
    });
    a.apply(&told);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.numbers(), b.numbers().len()), (vec![0], 2));
    let told = kit.send(Heartbeat {
        regex: Some("".into()),
        topics: Some(texts(&["orders-2", "other"])),
        ..b.request()
    });
    b.apply(&told);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!(b.numbers().len(), 2);
}

#[test]
fn a_regex_subscription_matches_only_authorized_topics_and_follows_acl_changes() {
    let mut kit = Harness::new(&[("open", 1), ("secret", 2)]);
    kit.topics.hide(&[("a", "secret")]);
    let mut a = Client {
        topics: vec![],
        regex: Some(".*"),
        ..client("a")
    };
    let mut b = Client {
        topics: vec!["secret"],
        ..client("b")
    };
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.numbers().len(), b.numbers().len()), (1, 2));
    let epoch = kit.described().group_epoch;
    kit.take_over();
    kit.pass(2_000);
    kit.settle(&mut [&mut b, &mut a]);
    assert_eq!(kit.described().group_epoch, epoch);
    assert_eq!(
        (a.numbers().len(), b.numbers().len()),
        (1, 2),
        "a new coordinator also applies the ACLs"
    );
    for (hidden, count) in [
        (&[("a", "secret"), ("a", "open")][..], 0),
        (&[("a", "secret")], 1),
    ] {
        kit.topics.hide(hidden);
        kit.pass(2_000);
        kit.settle(&mut [&mut a, &mut b]);
        assert_eq!((a.numbers().len(), b.numbers().len()), (count, 2));
    }
}

#[test]
fn a_new_topic_is_matched_against_a_regex_without_rescanning_all_topics() {
    const MANY: usize = 300;
    let names: Vec<String> = (0..MANY).map(|at| format!("orders-{at}")).collect();
    let topics: Vec<(&str, i32)> = names.iter().map(|name| (name.as_str(), 1)).collect();
    let mut kit = Harness::new(&topics);
    let mut a = Client {
        topics: vec![],
        regex: Some("orders-.*"),
        ..client("a")
    };
    kit.settle(&mut [&mut a]);
    assert!(kit.topics.take_listed() >= MANY);
    kit.topics.set("orders-new", 2);
    kit.pass(2_000);
    kit.settle(&mut [&mut a]);
    assert_eq!((a.has.len(), kit.topics.take_listed()), (MANY + 1, 1));
    let epoch = kit.described().group_epoch;
    kit.topics.set("others", 1);
    kit.topics.delete("others");
    kit.pass(2_000);
    kit.settle(&mut [&mut a]);
    assert_eq!(
        (kit.described().group_epoch, kit.topics.take_listed()),
        (epoch, 2)
    );
    // Without a change history, the regex must be matched against all topics.
    kit.topics.delete("orders-0");
    kit.topics.set("orders-0-again", 1);
    kit.topics.forget_changes();
    kit.pass(2_000);
    kit.settle(&mut [&mut a]);
    assert_eq!(a.has.len(), MANY + 1);
    assert!(kit.topics.take_listed() >= MANY);
}

#[test]
fn the_regex_record_is_not_rewritten_for_each_new_matching_topic() {
    const COMING: usize = 60;
    let mut kit = Harness::new(&[("t-0", 1)]);
    let mut a = Client {
        topics: vec![],
        regex: Some("t-.*"),
        ..client("a")
    };
    kit.settle(&mut [&mut a]);
    let key = part_key(&group(), &GroupPart::Regex("t-.*".into()));
    let (mut stored, mut times) = (kit.committed.get(&key).map(<[u8]>::to_vec), 0);
    for number in 1..=COMING {
        kit.topics.set(&format!("t-{number}"), 1);
        kit.pass(10_000);
        kit.settle(&mut [&mut a]);
        assert_eq!(a.has.len(), number + 1);
        let now = kit.committed.get(&key).map(<[u8]>::to_vec);
        times += usize::from(stored != now);
        stored = now;
    }
    assert_eq!(
        times, 1,
        "the regex record is rewritten once in ten minutes"
    );
    let epoch = kit.described().group_epoch;
    kit.take_over();
    kit.settle(&mut [&mut a]);
    assert_eq!(
        (kit.described().group_epoch, a.has.len()),
        (epoch, COMING + 1),
        "a failover loses no topics"
    );
}

#[test]
fn invalid_heartbeats_are_rejected_without_writing_state() {
    let mut kit = Harness::new(&[("t", 1)]);
    let a = client("a");
    let beat = |change: fn(&mut Heartbeat)| {
        let mut beat = client("a").request();
        change(&mut beat);
        beat
    };
    let invalid: [fn(&mut Heartbeat); 8] = [
        |beat| beat.member_id = "".into(),
        |beat| beat.rebalance_timeout_ms = -1,
        |beat| beat.owned = None,
        |beat| beat.topics = None,
        |beat| beat.instance_id = Some("".into()),
        |beat| beat.rack_id = Some("".into()),
        |beat| beat.epoch = -3,
        |beat| beat.epoch = -2,
    ];
    for change in invalid {
        assert_eq!(
            kit.send(beat(change)).error_code,
            ErrorCode::INVALID_REQUEST
        );
    }
    let of = [
        (
            beat(|beat| beat.assignor = Some("sticky".into())),
            ErrorCode::UNSUPPORTED_ASSIGNOR,
        ),
        (beat(|beat| beat.epoch = 1), ErrorCode::GROUP_ID_NOT_FOUND),
        (beat(|beat| beat.epoch = -1), ErrorCode::GROUP_ID_NOT_FOUND),
    ];
    for (beat, code) in of {
        assert_eq!(kit.send(beat).error_code, code);
    }
    assert_eq!(kit.committed.bytes(), 0);
    kit.settle(&mut [&mut a.clone()]);
    assert_eq!(
        kit.send(Heartbeat {
            epoch: 1,
            ..client("b").request()
        })
        .error_code,
        ErrorCode::UNKNOWN_MEMBER_ID
    );
}

#[test]
fn a_group_limits_its_regex_count_and_its_size_in_bytes() {
    let mut kit = Harness::new(&[("t", 1)]);
    let join = |id: usize, regex: String, topics: Vec<Text>| Heartbeat {
        member_id: format!("m{id}").into(),
        regex: Some(regex.into()),
        topics: Some(topics),
        ..client("m").request()
    };
    let codes: BTreeSet<ErrorCode> = (0..101)
        .map(|at| kit.send(join(at, format!("t{at}"), vec![])).error_code)
        .collect();
    assert_eq!(
        codes,
        BTreeSet::from([ErrorCode::NONE, ErrorCode::INVALID_REGULAR_EXPRESSION])
    );
    assert_eq!(kit.described().members.len(), 100);
    let many: Vec<Text> = (0..40_000).map(|at| format!("{at:0>240}").into()).collect();
    assert_eq!(
        kit.send(join(200, String::new(), many)).error_code,
        ErrorCode::GROUP_MAX_SIZE_REACHED
    );
}

#[test]
fn a_commit_at_an_old_epoch_is_accepted_only_for_partitions_owned_since_then() {
    let mut kit = Harness::new(&[("t", 2)]);
    let (mut a, mut b) = (client("a"), client("b"));
    kit.settle(&mut [&mut a]);
    assert_eq!(kit.commit("a", 2, 0), ErrorCode::NONE);
    assert_eq!(kit.commit("a", 3, 0), ErrorCode::STALE_MEMBER_EPOCH);
    assert_eq!(kit.commit("", -1, 0), ErrorCode::UNKNOWN_MEMBER_ID);
    kit.settle(&mut [&mut a, &mut b]);
    let (mine, others) = (a.numbers()[0], b.numbers()[0]);
    assert_eq!(a.epoch, 3);
    assert_eq!(
        kit.commit("a", 2, mine),
        ErrorCode::NONE,
        "`a` has owned the partition since epoch 2"
    );
    assert_eq!(
        kit.commit("a", 2, others),
        ErrorCode::STALE_MEMBER_EPOCH,
        "zombie-commit"
    );
    assert_eq!(
        kit.commit("b", 2, others),
        ErrorCode::STALE_MEMBER_EPOCH,
        "`b` did not own it at epoch 2"
    );
    let fetch = |kit: &Harness, member: Option<&str>, epoch| {
        let reader = OffsetReader {
            member_id: member.map(Text::from),
            epoch,
        };
        kit.shard
            .fetch(&group(), &reader, None, &kit.committed)
            .map(|found| found.is_empty())
    };
    assert_eq!(fetch(&kit, None, -1), Ok(false));
    assert_eq!(fetch(&kit, Some("a"), 3), Ok(false));
    assert_eq!(
        fetch(&kit, Some("a"), 2),
        Err(ErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(fetch(&kit, Some("z"), 1), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    assert_eq!(
        (kit.leave(&a, -1), kit.leave(&b, -1)),
        (ErrorCode::NONE, ErrorCode::NONE)
    );
    assert_eq!(
        kit.commit("", -1, 0),
        ErrorCode::NONE,
        "the group has no members"
    );
}

#[test]
fn a_commit_at_an_old_epoch_is_rejected_if_another_member_owned_the_partition_since() {
    let mut kit = Harness::new(&[("t", 6)]);
    let (mut a, mut b) = (
        Client {
            instance: Some("i"),
            ..client("a")
        },
        client("b"),
    );
    kit.settle(&mut [&mut a]);
    kit.settle(&mut [&mut a, &mut b]);
    let old_epoch = a.epoch;
    // `other` replaces `a` as the static member. At a later epoch, `a` replaces `other` again.
    assert_eq!(kit.leave(&a, -2), ErrorCode::NONE);
    let mut other = Client {
        id: "other",
        epoch: 0,
        has: Partitions::new(),
        ..a.clone()
    };
    let mut c = client("c");
    kit.settle(&mut [&mut other, &mut b, &mut c]);
    assert_eq!(kit.leave(&other, -2), ErrorCode::NONE);
    a = Client {
        epoch: 0,
        has: Partitions::new(),
        ..a
    };
    kit.settle(&mut [&mut a, &mut b, &mut c]);
    let mine = a.numbers()[0];
    assert_eq!(kit.commit("a", a.epoch, mine), ErrorCode::NONE);
    assert_eq!(
        kit.commit("a", old_epoch, mine),
        ErrorCode::STALE_MEMBER_EPOCH,
        "zombie-commit"
    );
}

#[test]
fn the_group_uses_the_assignor_that_its_members_request() {
    let mut kit = Harness::new(&[("t", 4), ("u", 4)]);
    let range = |id| Client {
        assignor: Some("range"),
        topics: vec!["t", "u"],
        ..client(id)
    };
    let (mut a, mut b) = (range("a"), range("b"));
    kit.settle(&mut [&mut a]);
    kit.settle(&mut [&mut a, &mut b]);
    assert_eq!(
        (a.numbers(), b.numbers()),
        (vec![0, 1, 0, 1], vec![2, 3, 2, 3])
    );
    assert_eq!(kit.described().assignor_name, "range");
}

#[test]
fn a_classic_group_migrates_member_by_member_and_back() {
    let mut kit = Harness::new(&[("t", 4)]);
    let joined = kit.join("", &[]);
    let id = joined.member_id.clone();
    assert_eq!(
        kit.sync(&joined, &[(&id, &[0, 1, 2, 3])]),
        Ok(vec![0, 1, 2, 3])
    );
    // The first consumer protocol member joins. The classic member must rejoin, but can still
    // commit offsets until then.
    let mut new = client("new");
    kit.poll(&mut new);
    assert_eq!(new.numbers(), [0; 0]);
    assert_eq!(
        kit.classic_heartbeat(&joined),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
    assert_eq!(kit.commit(&id, joined.generation_id, 0), ErrorCode::NONE);
    kit.take_over();
    // A cooperative member reports its owned partitions, revokes those that it may not keep, and
    // rejoins.
    let joined = kit.join(&id, &[0, 1, 2, 3]);
    let keeps = kit.sync(&joined, &[]).unwrap();
    assert_eq!(keeps.len(), 2);
    assert!(!kit.poll(&mut new), "dual-owner");
    assert_eq!(
        kit.classic_heartbeat(&joined),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
    let joined = kit.join(&id, &keeps);
    assert_eq!(kit.sync(&joined, &[]), Ok(keeps.clone()));
    assert!(kit.poll(&mut new));
    assert_eq!(
        (new.numbers().len(), kit.described().group_state.as_ref()),
        (2, "Stable")
    );
    assert!(
        new.numbers()
            .iter()
            .all(|partition| !keeps.contains(partition)),
        "dual-owner"
    );
    assert_eq!(kit.classic_heartbeat(&joined), ErrorCode::NONE);
    assert_eq!(
        kit.described()
            .members
            .iter()
            .map(|it| it.member_type)
            .collect::<Vec<_>>(),
        [0, 1]
    );
    // The last consumer protocol member leaves, so the group is downgraded to a classic group.
    assert_eq!(kit.leave(&new, -1), ErrorCode::NONE);
    assert_eq!(kit.described().error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(
        kit.classic_heartbeat(&joined),
        ErrorCode::REBALANCE_IN_PROGRESS,
        "the generation is still valid"
    );
    assert_eq!(kit.commit(&id, joined.generation_id, 0), ErrorCode::NONE);
    kit.take_over();
    let joined = kit.join(&id, &keeps);
    assert_eq!((joined.error_code, &joined.leader), (ErrorCode::NONE, &id));
    assert_eq!(
        kit.sync(&joined, &[(&id, &[0, 1, 2, 3])]),
        Ok(vec![0, 1, 2, 3])
    );
}

#[test]
fn a_commit_from_a_replaced_static_member_returns_fenced_instance_id() {
    let mut kit = Harness::new(&[("t", 2)]);
    kit.settle(&mut [&mut client("new")]);
    let old = MemberIdentity {
        instance_id: Some("i".into()),
        ..of(&kit.join_as("", Some("i"), &[]))
    };
    let taken = kit.join_as("", Some("i"), &[]);
    assert_eq!(taken.error_code, ErrorCode::NONE);
    // Two clients share one instance ID. If `old` got UNKNOWN_MEMBER_ID, it would rejoin and the
    // two would keep replacing each other.
    assert_eq!(kit.commit_as(old.clone(), 0), ErrorCode::FENCED_INSTANCE_ID);
    assert_eq!(
        kit.commit_as(
            MemberIdentity {
                instance_id: None,
                ..old.clone()
            },
            0
        ),
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    let other = MemberIdentity {
        instance_id: Some("j".into()),
        ..old
    };
    assert_eq!(kit.commit_as(other, 0), ErrorCode::UNKNOWN_MEMBER_ID);
    let now = MemberIdentity {
        instance_id: Some("i".into()),
        ..of(&taken)
    };
    assert_eq!(kit.commit_as(now, 0), ErrorCode::NONE);
}

#[test]
fn a_classic_member_that_does_not_rejoin_during_migration_is_removed() {
    let mut kit = Harness::new(&[("t", 2)]);
    let joined = kit.join("", &[]);
    let id = joined.member_id.clone();
    kit.sync(&joined, &[(&id, &[0, 1])]).unwrap();
    let mut new = client("new");
    kit.poll(&mut new);
    // The classic member keeps sending heartbeats but does not rejoin.
    for _ in 0..REBALANCE_MS / 5_000 {
        assert_eq!(
            kit.classic_heartbeat(&joined),
            ErrorCode::REBALANCE_IN_PROGRESS
        );
        kit.poll(&mut new);
        kit.pass(5_000);
    }
    assert_eq!(kit.classic_heartbeat(&joined), ErrorCode::UNKNOWN_MEMBER_ID);
    kit.settle(&mut [&mut new]);
    assert_eq!(new.numbers(), [0, 1]);
}

#[test]
fn migration_does_not_reassign_partitions_that_a_cooperative_member_has_not_revoked() {
    let mut kit = Harness::new(&[("t", 4)]);
    let joined = kit.join("", &[]);
    let id = joined.member_id.clone();
    kit.sync(&joined, &[(&id, &[0, 1, 2, 3])]).unwrap();
    // The member rejoins while owning all partitions and is assigned half of them. It has not
    // revoked the other half yet.
    let joined = kit.join(&id, &[0, 1, 2, 3]);
    kit.sync(&joined, &[(&id, &[0, 1])]).unwrap();
    let mut new = client("new");
    kit.poll(&mut new);
    assert_eq!(new.numbers(), [0; 0], "dual-owner");
    assert_eq!(
        kit.classic_heartbeat(&joined),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
    let joined = kit.join(&id, &[0, 1]);
    assert_eq!(kit.sync(&joined, &[]), Ok(vec![0, 1]));
    kit.poll(&mut new);
    assert_eq!(new.numbers(), [2, 3]);
}

#[test]
fn a_rejected_classic_join_leaves_an_empty_consumer_group_unchanged() {
    let mut kit = Harness::new(&[("t", 2)]);
    let a = client("a");
    kit.settle(&mut [&mut a.clone()]);
    kit.leave(&a, -1);
    assert_eq!(
        kit.join("zombie", &[]).error_code,
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    assert_eq!(
        (
            kit.described().error_code,
            kit.described().group_state.as_ref()
        ),
        (ErrorCode::NONE, "Empty")
    );
}

#[test]
fn an_empty_group_can_switch_between_the_classic_and_consumer_protocols() {
    let mut kit = Harness::new(&[("t", 2)]);
    let mut a = client("a");
    kit.settle(&mut [&mut a]);
    kit.leave(&a, -1);
    let joined = kit.join("", &[]);
    assert_eq!(
        (joined.error_code, &joined.leader),
        (ErrorCode::NONE, &joined.member_id),
        "the group is classic"
    );
    let id = joined.member_id.clone();
    kit.sync(&joined, &[(&id, &[0, 1])]).unwrap();
    assert!(kit.shard.describe(&group()).is_some());
    kit.pass(10_000);
    a.epoch = 0;
    kit.settle(&mut [&mut a]);
    assert_eq!(
        a.numbers(),
        [0, 1],
        "the group uses the consumer protocol again"
    );
}

#[test]
fn many_members_that_join_at_once_converge_within_a_few_heartbeats() {
    let mut kit = Harness::new(&[("t", 300)]);
    let ids: Vec<&'static str> = (0..60)
        .map(|at| &*Box::leak(format!("m{at}").into_boxed_str()))
        .collect();
    let mut clients: Vec<Client> = ids.into_iter().map(client).collect();
    for client in &mut clients {
        kit.poll(client);
    }
    kit.pass(10);
    for _ in 0..4 {
        for client in &mut clients {
            kit.poll(client);
        }
        kit.pass(10);
    }
    assert!(clients.iter().all(|client| client.numbers().len() == 5));
    assert_eq!(kit.described().group_state, "Stable");
}
