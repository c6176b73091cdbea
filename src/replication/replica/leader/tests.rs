use ottla_base::ids::LogId;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use ottla_state::{CommittedEntry, Payload, StateMachine};

use super::awaited_retries::WAITS_MAX;
use super::*;

const TERM: Term = Term(3);
const START: PredictedPosition = PredictedPosition {
    index: RaftIndex(5),
    base_offset: Offset(10),
};

fn header(base_sequence: i32) -> BatchHeader {
    let producer = Producer {
        id: 7,
        epoch: 0,
        base_sequence,
    };
    let mut builder = BatchBuilder::new(Compression::None).producer(producer);
    for _ in 0..2 {
        builder.push(&NewRecord {
            timestamp: 1,
            key: None,
            value: Some(b"v"),
            headers: &[],
        });
    }
    BatchHeader::parse(&builder.build()).unwrap()
}

fn propose(leader: &mut Leader, machine: &PartitionState, base_sequence: i32) -> PredictedPosition {
    match leader.decide(machine, &header(base_sequence)) {
        Decision::Propose(place) => {
            assert_eq!(leader.proposed_batch(&header(base_sequence), 100), place)
        }
        other => panic!("{other:?}"),
    }
    PredictedPosition {
        index: RaftIndex(leader.next.index.0 - 1),
        base_offset: Offset(leader.next.base_offset.0 - 2),
    }
}

/// Applies a batch at its predicted position, as the Raft group would.
fn apply(machine: &mut PartitionState, place: PredictedPosition, base_sequence: i32) {
    let stamped = BatchHeader {
        base_offset: place.base_offset.0,
        ..header(base_sequence)
    };
    let id = LogId {
        term: TERM,
        index: place.index,
    };
    machine
        .apply(CommittedEntry {
            id,
            payload: Payload::Records {
                header: &stamped,
                batch: None,
            },
        })
        .unwrap();
}

#[test]
fn a_retry_of_an_in_flight_batch_waits_for_the_original_entry() {
    let (mut machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    let first = propose(&mut leader, &machine, 0);
    let second = propose(&mut leader, &machine, 2);
    assert_eq!(
        (first.base_offset, second.base_offset),
        (Offset(10), Offset(12))
    );
    let retried = leader.decide(&machine, &header(2));
    assert_eq!(
        retried,
        Decision::After(second.index, BatchResponse::Duplicate(Offset(12)))
    );
    apply(&mut machine, first, 0);
    leader.applied(first.index);
    assert_eq!(
        leader.decide(&machine, &header(2)),
        retried,
        "the original batch is still in flight"
    );
    apply(&mut machine, second, 2);
    leader.applied(second.index);
    assert_eq!(
        leader.decide(&machine, &header(2)),
        Decision::Now(BatchResponse::Duplicate(Offset(12)))
    );
    assert!(leader.is_idle() && leader.in_flight_bytes() == 0);
}

#[test]
fn a_rejection_that_depends_on_an_in_flight_batch_waits_for_that_batch() {
    let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    let first = propose(&mut leader, &machine, 0);
    match leader.decide(&machine, &header(9)) {
        Decision::After(index, BatchResponse::Refused(_)) => assert_eq!(index, first.index),
        other => panic!("{other:?}"),
    }
}

#[test]
fn any_failed_proposal_poisons_the_overlay_until_it_is_rebuilt() {
    for failing in 0..4u64 {
        let (mut machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
        let places: Vec<PredictedPosition> = (0..4)
            .map(|n| propose(&mut leader, &machine, n * 2))
            .collect();
        let mut applied = START;
        for (n, place) in (0u64..).zip(&places) {
            // Once one proposal fails, all later proposals fail too.
            if n < failing {
                apply(&mut machine, *place, i32::try_from(n * 2).unwrap());
                leader.applied(place.index);
                applied = PredictedPosition {
                    index: place.index.next(),
                    base_offset: place.base_offset.plus(2),
                };
            } else {
                leader.failed(place.index);
            }
        }
        assert!(leader.is_poisoned());
        leader.rebuild(TERM.next(), applied);
        let again = propose(&mut leader, &machine, i32::try_from(failing * 2).unwrap());
        assert_eq!(
            again, applied,
            "the retried batch should land at the actual end of the log"
        );
    }
}

#[test]
fn a_poisoned_overlay_defers_new_batches() {
    let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    let place = propose(&mut leader, &machine, 0);
    leader.failed(place.index);
    assert_eq!(leader.decide(&machine, &header(2)), Decision::NotNow);
}

#[test]
fn batches_after_a_rejected_batch_wait_for_its_retry() {
    let mut leader = Leader::new(
        Term(1),
        PredictedPosition {
            index: RaftIndex(0),
            base_offset: Offset(0),
        },
    );
    let batch = |epoch: i16, sequence: i32| {
        let mut header = BatchHeader::parse(&[&[0; 11][..], &[49], &[0; 49]].concat()).unwrap();
        (
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        ) = (7, epoch, sequence);
        header
    };
    assert!(
        !leader.must_wait_for_retry(&PartitionState::default(), &batch(0, 5)),
        "an unknown producer may start at any sequence number"
    );
    leader.expect_retry(&batch(0, 3));
    leader.expect_retry(&batch(0, 0));
    leader.expect_retry(&batch(0, 6));
    assert!(
        leader.must_wait_for_retry(&PartitionState::default(), &batch(0, 3)),
        "sequence 0 is still missing"
    );
    leader.rebuild(
        Term(2),
        PredictedPosition {
            index: RaftIndex(4),
            base_offset: Offset(0),
        },
    );
    assert!(
        leader.must_wait_for_retry(&PartitionState::default(), &batch(0, 6)),
        "the wait should survive a term change"
    );
    assert!(
        !leader.must_wait_for_retry(&PartitionState::default(), &batch(0, 0)),
        "the missing batch should be accepted"
    );
    let mut leader = Leader::new(TERM, START);
    leader.expect_retry(&batch(0, i32::MAX));
    assert!(
        leader.must_wait_for_retry(&PartitionState::default(), &batch(0, 2)),
        "sequence numbers wrap around"
    );
    assert!(
        !leader.must_wait_for_retry(&PartitionState::default(), &batch(1, 0)),
        "a new epoch should not wait"
    );
    assert!(
        !leader.must_wait_for_retry(&PartitionState::default(), &batch(0, 2)),
        "a new epoch should clear the wait"
    );
    assert!(leader.starts_mid_sequence(&PartitionState::default(), &batch(0, 2)));
    assert!(!leader.starts_mid_sequence(&PartitionState::default(), &batch(0, 0)));
}

#[test]
fn a_sequence_gap_caused_by_the_leader_is_not_reported_to_a_known_producer() {
    let (mut machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    let first = propose(&mut leader, &machine, 0);
    apply(&mut machine, first, 0);
    leader.applied(first.index);
    // The second batch was rejected, and the third arrives before the second is retried.
    leader.expect_retry(&header(2));
    assert!(leader.must_wait_for_retry(&machine, &header(4)));
    leader.expect_retry(&header(4));
    assert!(
        !leader.must_wait_for_retry(&machine, &header(0)),
        "a duplicate of a stored batch should not wait"
    );
    assert!(
        leader.must_wait_for_retry(&machine, &header(4)),
        "a duplicate should not clear the wait"
    );
    assert!(!leader.must_wait_for_retry(&machine, &header(2)));
    let second = propose(&mut leader, &machine, 2);
    assert!(!leader.must_wait_for_retry(&machine, &header(4)));
    apply(&mut machine, second, 2);
    leader.applied(second.index);
    propose(&mut leader, &machine, 4);
    // A sequence gap caused by the producer itself is rejected.
    assert!(!leader.must_wait_for_retry(&machine, &header(8)));
    assert!(matches!(
        leader.decide(&machine, &header(8)),
        Decision::After(_, BatchResponse::Refused(_))
    ));
}

#[test]
fn the_leader_does_not_wait_for_a_retry_that_another_leader_has_accepted() {
    let (mut machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    let first = propose(&mut leader, &machine, 0);
    apply(&mut machine, first, 0);
    leader.applied(first.index);
    leader.expect_retry(&header(2));
    // Another leader has since accepted the rejected batch and the one after it.
    for (at, sequence) in (0u64..).zip([2, 4]) {
        let index = RaftIndex(first.index.0 + 1 + at);
        apply(
            &mut machine,
            PredictedPosition {
                index,
                base_offset: Offset(12 + 2 * i64::try_from(at).unwrap()),
            },
            sequence,
        );
    }
    assert!(!leader.must_wait_for_retry(&machine, &header(6)));
    assert!(matches!(
        leader.decide(&machine, &header(6)),
        Decision::Propose(_)
    ));
}

#[test]
fn the_wait_for_a_retry_that_never_arrives_is_bounded() {
    let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    leader.expect_retry(&header(0));
    assert!((0..WAITS_MAX).all(|_| leader.must_wait_for_retry(&machine, &header(2))));
    assert!(!leader.must_wait_for_retry(&machine, &header(2)));
}

/// Returns the state after batches with the sequence numbers 0, 2 and 4, and the next position.
fn three_batches() -> (PartitionState, PredictedPosition) {
    let (mut machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    for sequence in [0, 2, 4] {
        let position = propose(&mut leader, &machine, sequence);
        apply(&mut machine, position, sequence);
    }
    (machine, leader.next)
}

#[test]
fn a_rejected_batch_that_another_leader_stored_does_not_hide_a_later_rejection() {
    let (machine, _) = three_batches();
    for stored in [0, 4] {
        let mut leader = Leader::new(TERM, START);
        leader.expect_retry(&header(stored));
        leader.expect_retry(&header(6));
        assert!(leader.must_wait_for_retry(&machine, &header(8)));
    }
}

#[test]
fn the_retry_of_one_batch_does_not_end_the_wait_for_the_next() {
    let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    leader.expect_retry(&header(0));
    leader.expect_retry(&header(2));
    assert!(!leader.must_wait_for_retry(&machine, &header(0)));
    propose(&mut leader, &machine, 0);
    assert!(leader.must_wait_for_retry(&machine, &header(4)));
}

#[test]
fn a_new_leader_reports_a_sequence_gap_only_when_the_batch_is_retried() {
    let (machine, next) = three_batches();
    let mut leader = Leader::new(TERM, START);
    assert!(!leader.must_wait_for_retry(&machine, &header(8)));

    leader.rebuild(Term(4), next);
    for sequence in [8, 10] {
        assert!(leader.must_wait_for_retry(&machine, &header(sequence)));
        leader.expect_retry(&header(sequence));
    }
    assert!(!leader.must_wait_for_retry(&machine, &header(8)));
}

#[test]
fn an_accepted_retry_does_not_delay_a_producer_that_resumes_after_it_has_expired() {
    let (expired, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    leader.expect_retry(&header(0));
    let position = propose(&mut leader, &expired, 0);
    leader.applied(position.index);
    assert!(!leader.must_wait_for_retry(&expired, &header(2)));
}

#[test]
fn a_wait_that_ends_admits_the_earliest_waiting_batch_first() {
    for in_flight in 1..=5 {
        let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
        leader.expect_retry(&header(0));
        let mut arrivals = (1..=in_flight).map(|it| 2 * it).cycle().take(100);
        let admitted = arrivals.find(|it| {
            let waits = leader.must_wait_for_retry(&machine, &header(*it));
            leader.expect_retry(&header(*it));
            !waits
        });
        assert_eq!(admitted, Some(2));
    }
}

#[test]
fn a_wait_lasts_while_the_missing_batch_keeps_being_rejected() {
    let ((machine, _), mut leader) = (three_batches(), Leader::new(TERM, START));
    for _ in 0..2 * WAITS_MAX {
        leader.expect_retry(&header(6));
        assert!(leader.must_wait_for_retry(&machine, &header(8)));
        leader.expect_retry(&header(8));
    }
}

#[test]
fn a_batch_that_is_rejected_for_another_reason_is_not_overtaken_when_a_wait_ends() {
    let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    leader.expect_retry(&header(0));
    for _ in 0..2 * WAITS_MAX {
        leader.expect_retry(&header(10));
        assert!(leader.must_wait_for_retry(&machine, &header(12)));
        leader.expect_retry(&header(12));
    }
}

#[test]
fn after_a_leader_change_an_unknown_producer_starts_mid_sequence_only_with_a_retry() {
    let (machine, mut leader) = (PartitionState::default(), Leader::new(TERM, START));
    leader.has_peers = true;
    assert!(!leader.must_wait_for_retry(&machine, &header(0)));
    assert!(leader.must_wait_for_retry(&machine, &header(2)));
    leader.expect_retry(&header(2));
    assert!(!leader.must_wait_for_retry(&machine, &header(2)));
}

#[test]
fn a_batch_without_a_producer_id_never_waits() {
    let mut leader = Leader::new(TERM, START);
    leader.has_peers = true;
    let batch = BatchHeader {
        producer_id: -1,
        ..header(2)
    };
    assert!(!leader.must_wait_for_retry(&PartitionState::default(), &batch));
}
