use ottla_base::ids::Term;
use ottla_protocol::batch::{HEADER_BYTES, MAGIC};
use proptest::prelude::*;

use super::*;

fn header(producer: i64, epoch: i16, first: i32, records: i32) -> BatchHeader {
    let zero = BatchHeader::parse(
        &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0]
            .iter()
            .copied()
            .chain([0; HEADER_BYTES])
            .collect::<Vec<_>>(),
    );
    BatchHeader {
        magic: MAGIC,
        producer_id: producer,
        producer_epoch: epoch,
        base_sequence: first,
        record_count: records,
        last_offset_delta: records - 1,
        ..zero.unwrap()
    }
}

fn at(header: BatchHeader, base_offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset,
        ..header
    }
}

fn id(index: u64) -> LogId {
    LogId {
        term: Term(1),
        index: RaftIndex(index),
    }
}

fn state(batches: &[BatchHeader]) -> ProducerState {
    let mut state = ProducerState::default();
    for batch in batches {
        state.apply(batch);
    }
    state
}

fn decide(state: &ProducerState, header: &BatchHeader) -> BatchDecision {
    state.decide(&PendingBatches::default(), header)
}

fn rejected(verdict: BatchDecision) -> ProducerError {
    match verdict {
        BatchDecision::Refuse { why, .. } => why,
        other => panic!("expected a rejection, got {other:?}"),
    }
}

#[test]
fn batches_must_have_consecutive_sequence_numbers() {
    let state = state(&[at(header(1, 0, 0, 10), 100)]);
    assert_eq!(decide(&state, &header(1, 0, 10, 3)), BatchDecision::Append);
    let gap = ProducerError::OutOfOrder {
        producer: ProducerId(1),
        got: 11,
        last: 9,
    };
    assert_eq!(rejected(decide(&state, &header(1, 0, 11, 3))), gap);
    assert!(matches!(
        rejected(decide(&state, &header(1, 0, 5, 3))),
        ProducerError::OutOfOrder { .. }
    ));
}

#[test]
fn a_batch_without_a_producer_is_always_appended() {
    let none = BatchHeader {
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        ..header(0, 0, 0, 1)
    };
    assert_eq!(decide(&state(&[none]), &none), BatchDecision::Append);
    assert!(state(&[none]).is_empty());
}

#[test]
fn an_exact_duplicate_of_one_of_the_last_five_batches_returns_its_original_offset() {
    let batches: Vec<_> = (0..6)
        .map(|i| at(header(1, 0, i * 10, 10), i64::from(i) * 1000))
        .collect();
    let state = state(&batches);
    for batch in &batches[1..] {
        let expected = BatchDecision::Duplicate {
            base_offset: Offset(batch.base_offset),
            depends_on: None,
        };
        assert_eq!(decide(&state, &at(*batch, 0)), expected);
    }
    // The oldest of the six batches is no longer tracked, and a partial overlap does not count as a
    // duplicate.
    assert!(matches!(
        rejected(decide(&state, &batches[0])),
        ProducerError::OutOfOrder { .. }
    ));
    assert!(matches!(
        rejected(decide(&state, &header(1, 0, 50, 5))),
        ProducerError::OutOfOrder { .. }
    ));
}

#[test]
fn an_older_epoch_is_fenced_and_a_newer_epoch_must_start_at_sequence_zero() {
    let state = state(&[header(1, 5, 0, 10)]);
    let old = ProducerError::OldEpoch {
        producer: ProducerId(1),
        got: ProducerEpoch(4),
        known: ProducerEpoch(5),
    };
    assert_eq!(rejected(decide(&state, &header(1, 4, 10, 1))), old);
    assert_eq!(rejected(decide(&state, &header(1, 4, 0, 10))), old);
    assert_eq!(decide(&state, &header(1, 6, 0, 1)), BatchDecision::Append);
    assert!(matches!(
        rejected(decide(&state, &header(1, 6, 10, 1))),
        ProducerError::NewEpochNotAtZero { got: 10, .. }
    ));
}

#[test]
fn a_new_epoch_resets_sequence_tracking() {
    let state = state(&[at(header(1, 0, 0, 10), 0), at(header(1, 1, 0, 10), 10)]);
    let expected = BatchDecision::Duplicate {
        base_offset: Offset(10),
        depends_on: None,
    };
    assert_eq!(decide(&state, &header(1, 1, 0, 10)), expected);
    assert_eq!(decide(&state, &header(1, 1, 10, 1)), BatchDecision::Append);
}

#[test]
fn an_unknown_producer_may_start_at_any_sequence_number() {
    assert_eq!(
        decide(&ProducerState::default(), &header(1, 3, 77, 1)),
        BatchDecision::Append
    );
}

#[test]
fn sequences_wrap_to_zero() {
    let state = state(&[header(1, 0, i32::MAX - 1, 2)]);
    assert_eq!(decide(&state, &header(1, 0, 0, 5)), BatchDecision::Append);
    let around = state_after(&state, header(1, 0, 0, 5));
    assert_eq!(decide(&around, &header(1, 0, 5, 1)), BatchDecision::Append);
    let across = self::state(&[header(1, 0, i32::MAX - 1, 4)]);
    assert_eq!(decide(&across, &header(1, 0, 2, 1)), BatchDecision::Append);
}

fn state_after(state: &ProducerState, header: BatchHeader) -> ProducerState {
    let mut state = state.clone();
    state.apply(&header);
    state
}

#[test]
fn pending_batches_affect_sequence_checks_and_decisions_depend_on_their_log_entry() {
    let state = state(&[at(header(1, 0, 0, 10), 0)]);
    let mut overlay = PendingBatches::default();
    overlay.note(id(7), Offset(10), &header(1, 0, 10, 10));
    overlay.note(id(9), Offset(20), &header(1, 0, 20, 10));

    assert_eq!(
        state.decide(&overlay, &header(1, 0, 30, 1)),
        BatchDecision::Append
    );
    let pending = BatchDecision::Duplicate {
        base_offset: Offset(10),
        depends_on: Some(id(7)),
    };
    assert_eq!(state.decide(&overlay, &header(1, 0, 10, 10)), pending);
    let committed = BatchDecision::Duplicate {
        base_offset: Offset(0),
        depends_on: None,
    };
    assert_eq!(state.decide(&overlay, &header(1, 0, 0, 10)), committed);
    let why = ProducerError::OutOfOrder {
        producer: ProducerId(1),
        got: 40,
        last: 29,
    };
    assert_eq!(
        state.decide(&overlay, &header(1, 0, 40, 1)),
        BatchDecision::Refuse {
            why,
            depends_on: Some(id(9))
        }
    );
}

#[test]
fn a_pending_batch_with_a_newer_epoch_fences_the_older_epoch() {
    let state = state(&[header(1, 0, 0, 10)]);
    let mut overlay = PendingBatches::default();
    overlay.note(id(3), Offset(10), &header(1, 1, 0, 10));
    let verdict = state.decide(&overlay, &header(1, 0, 10, 1));
    assert!(
        matches!(verdict, BatchDecision::Refuse { why: ProducerError::OldEpoch { .. }, depends_on: Some(entry) } if entry == id(3))
    );
    // As in Kafka, a duplicate from the fenced epoch is also rejected.
    assert!(matches!(
        rejected(state.decide(&overlay, &header(1, 0, 0, 10))),
        ProducerError::OldEpoch { .. }
    ));
}

#[test]
fn pending_batches_are_removed_once_applied() {
    let mut overlay = PendingBatches::default();
    for index in 0..6 {
        overlay.note(
            id(index),
            Offset(0),
            &header(i64::try_from(index % 2).unwrap(), 0, 0, 1),
        );
    }
    overlay.applied(RaftIndex(3));
    assert_eq!(overlay.len(), 2);
    overlay.applied(RaftIndex(5));
    assert_eq!(overlay, PendingBatches::default());
}

#[test]
fn a_cleared_pending_batch_can_be_appended_again() {
    let state = state(&[header(1, 0, 0, 10)]);
    let mut overlay = PendingBatches::default();
    overlay.note(id(3), Offset(10), &header(1, 0, 10, 10));
    overlay.clear();
    assert_eq!(
        state.decide(&overlay, &header(1, 0, 10, 10)),
        BatchDecision::Append
    );
    overlay.note(id(3), Offset(10), &header(1, 0, 10, 10));
}

#[test]
fn only_a_producer_that_stayed_idle_expires() {
    let mut state = state(&[at(header(1, 0, 0, 1), 10), at(header(2, 0, 0, 1), 11)]);
    let (hour, day) = (Duration::from_secs(3600), Duration::from_secs(24 * 3600));
    let mut watch = IdleProducerTracker::default();
    assert_eq!(watch.find_idle(state.last_batches(), hour, day, 10), []);
    state.apply(&at(header(2, 0, 1, 1), 12));
    assert_eq!(watch.find_idle(state.last_batches(), hour * 2, day, 10), []);
    let expired = watch.find_idle(state.last_batches(), hour + day, day, 10);
    assert_eq!(
        expired,
        [ExpiredProducer {
            producer: ProducerId(1),
            last: Offset(10)
        }]
    );
    // The producer writes again before the expiration command is applied.
    state.apply(&at(header(1, 0, 1, 1), 13));
    state.expire(&expired);
    assert_eq!(state.len(), 2);
    state.expire(&[ExpiredProducer {
        producer: ProducerId(1),
        last: Offset(13),
    }]);
    assert_eq!(
        state.last_batches().collect::<Vec<_>>(),
        [(ProducerId(2), Offset(12))]
    );
}

fn batches() -> impl Strategy<Value = Vec<BatchHeader>> {
    let batch = (
        0..4i64,
        0..3i16,
        prop_oneof![0..20i32, Just(i32::MAX)],
        1..4i32,
    )
        .prop_map(|(producer, epoch, first, records)| header(producer, epoch, first, records));
    proptest::collection::vec(batch, 0..60)
}

proptest! {
    /// If every batch is validated by `decide`, the log has no duplicate or missing sequence
    /// numbers, even when batches are applied late.
    #[test]
    fn accepted_batches_have_no_sequence_gaps_or_duplicates(batches in batches(), lag in 0..8usize) {
        let (mut state, mut overlay) = (ProducerState::default(), PendingBatches::default());
        let mut undecided = VecDeque::new();
        let mut log: Vec<BatchHeader> = Vec::new();
        for (index, batch) in (0..).zip(&batches) {
            match state.decide(&overlay, batch) {
                BatchDecision::Append => {
                    let batch = at(*batch, i64::try_from(log.len()).unwrap() * 100);
                    overlay.note(id(index), Offset(batch.base_offset), &batch);
                    undecided.push_back((index, batch));
                    log.push(batch);
                }
                BatchDecision::Duplicate { base_offset, .. } => {
                    let original = log.iter().find(|known| known.base_offset == base_offset.0).unwrap();
                    prop_assert_eq!(at(*original, 0), at(*batch, 0));
                }
                BatchDecision::Refuse { .. } => {}
            }
            while undecided.len() > lag {
                let (index, batch) = undecided.pop_front().unwrap();
                state.apply(&batch);
                overlay.applied(RaftIndex(index));
            }
        }
        for producer in 0..4 {
            let own: Vec<_> = log.iter().filter(|batch| batch.producer_id == producer).collect();
            for pair in own.windows(2) {
                let next = if pair[0].producer_epoch == pair[1].producer_epoch { advance_sequence(pair[0].last_sequence(), 1) } else { 0 };
                prop_assert_eq!(pair[1].base_sequence, next);
                prop_assert!(pair[0].producer_epoch <= pair[1].producer_epoch);
            }
        }
    }

    #[test]
    fn producer_state_round_trips(batches in batches()) {
        let state = state(&batches);
        let mut out = Writer::default();
        state.write(&mut out);
        let bytes = out.finish();
        let mut from = Reader::new(&bytes);
        prop_assert_eq!(ProducerState::read(&mut from), Ok(state));
        prop_assert_eq!(from.end(), Ok(()));
    }

    #[test]
    fn decoding_corrupt_producer_state_never_panics(junk in proptest::collection::vec(any::<u8>(), 0..100)) {
        let _ = ProducerState::read(&mut Reader::new(&junk));
    }
}
