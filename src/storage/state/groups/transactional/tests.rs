use ottla_base::ids::{Offset, ProducerIdentity, Timestamp};

use super::*;
use crate::groups::classic::MemberIdentity;
use crate::groups::record::CommittedOffset;
use crate::groups::test_topics::TestTopics;
use crate::groups::{GroupResponse, Limits};
use crate::shard::{Moment, Shard, Ticket};

const NOW: Now = Now {
    moment: Moment(100),
    wall: Timestamp(0),
};

fn commit(offset: i64) -> OffsetCommit {
    let committed = CommittedOffset {
        offset: Offset(offset),
        leader_epoch: -1,
        metadata: Text::default(),
        at: NOW.wall,
        expires: None,
        topic: None,
    };
    let member = MemberIdentity {
        generation: -1,
        ..MemberIdentity::default()
    };
    OffsetCommit {
        ticket: Ticket(0),
        member,
        offsets: vec![("t".into(), PartitionIndex(0), committed)],
        knows_member_epochs: true,
    }
}

#[derive(Clone, Copy)]
enum Step {
    Plain(i64),
    /// A transactional offset commit: producer ID, transaction number and offset.
    Pend(i64, i32, i64),
    /// A transaction marker: producer ID, transaction number and whether the transaction commits.
    End(i64, i32, bool),
}
use Step::{End, Pend, Plain};

fn take(shard: &mut GroupShard, step: Step, age_ms: u64) -> Effects {
    let (group, mut out) = ("g".into(), Effects::default());
    match step {
        Plain(offset) => shard.commit_offsets(NOW, &group, commit(offset), &mut out),
        Pend(producer, number, offset) => {
            let verified = VerifiedTransaction {
                producer: ProducerId(producer),
                number: TransactionNumber(number),
                age_ms,
            };
            shard.commit_in_transaction(NOW, &group, commit(offset), verified, &mut out);
        }
        End(producer, number, commits) => {
            let (producer, number) = (
                ProducerIdentity::new(producer, 0),
                Some(TransactionNumber(number)),
            );
            shard.end_transaction(
                NOW,
                Marker {
                    producer,
                    commits,
                    number,
                    coordinator_epoch: 0,
                },
                &mut out,
            );
        }
    }
    shard.end_turn(&mut out);
    out
}

fn load(values: &LastValues) -> GroupShard {
    GroupShard::load(values, Limits::default(), NOW, TestTopics::new(&[])).0
}

/// Runs the steps with a coordinator failover before each one, and returns the committed records.
fn stored(steps: &[Step]) -> LastValues {
    let mut values = LastValues::default();
    for step in steps {
        for record in take(&mut load(&values), *step, 0).records {
            values.put(&record.key, record.value.as_deref());
        }
    }
    values
}

/// Runs the steps and returns the committed offset and whether it is stable.
fn after(steps: &[Step]) -> (i64, bool) {
    let values = stored(steps);
    let value = values.get(&offset_key(&"g".into(), &"t".into(), PartitionIndex(0)));
    (
        value.map_or(-1, |value| CommittedOffset::decode(value).unwrap().offset.0),
        load(&values)
            .unstable(&"g".into(), None, &values)
            .is_empty(),
    )
}

#[test]
fn pending_offsets_take_effect_only_on_their_own_transactions_commit_marker() {
    assert_eq!(after(&[Plain(5), Pend(1, 1, 9)]), (5, false));
    assert_eq!(
        after(&[Plain(5), Pend(1, 1, 9), End(1, 1, false)]),
        (5, true)
    );
    assert_eq!(after(&[Pend(1, 1, 9), End(1, 1, true)]), (9, true));
    assert_eq!(
        after(&[Pend(1, 2, 9), End(1, 1, true), End(2, 2, true)]),
        (-1, false)
    );
}

#[test]
fn the_last_offset_commit_wins_regardless_of_marker_order() {
    assert_eq!(
        after(&[Pend(1, 1, 9), Plain(5), End(1, 1, true)]),
        (5, true)
    );
    let both = |first, second| after(&[Pend(2, 1, 20), Pend(1, 1, 10), first, second]);
    assert_eq!(both(End(1, 1, true), End(2, 1, true)), (10, true));
    assert_eq!(both(End(2, 1, true), End(1, 1, true)), (10, true));
    assert_eq!(both(End(1, 1, false), End(2, 1, true)), (20, true));
}

#[test]
fn an_offset_stays_unstable_during_the_round_that_handles_its_marker() {
    let values = stored(&[Plain(5), Pend(1, 1, 9)]);
    let mut shard = load(&values);
    take(&mut shard, End(1, 1, true), 0);
    assert_eq!(
        shard
            .unstable(&"g".into(), Some(&[("t".into(), vec![0, 1])]), &values)
            .len(),
        1
    );
}

#[test]
fn an_offset_commit_that_may_have_arrived_after_its_marker_is_rejected() {
    let mut shard = load(&LastValues::default());
    take(&mut shard, End(1, 1, false), 0);
    for (producer, age_ms, code) in [
        (1, 0, ErrorCode::INVALID_TXN_STATE),
        (2, NOW.moment.0, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    ] {
        let out = take(&mut shard, Pend(producer, 1, 9), age_ms);
        assert_eq!(
            (out.records, out.answers),
            (vec![], vec![(Ticket(0), GroupResponse::Code(code))])
        );
    }
}
