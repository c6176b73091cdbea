use ottla_base::ids::Timestamp;
use proptest::prelude::*;

use super::*;
use crate::partition::Command;

fn settle(offsets: std::ops::Range<i64>, state: RecordState) -> QueueOperation {
    QueueOperation::Settle(vec![Settlement {
        offsets,
        state,
        is_dead_lettered: false,
    }])
}

/// Applies an operation after a round trip through its encoding.
fn apply(states: &mut QueueStates, operation: QueueOperation) {
    let bytes = Command::Queue(QueueCommand(vec![("g".into(), operation)])).encode();
    let Ok(Command::Queue(command)) = Command::decode(&bytes) else {
        panic!("the command does not decode");
    };
    states.apply(command, Offset(0));
}

fn opened() -> QueueStates {
    let mut states = QueueStates::default();
    let (epoch, start) = (1, Offset(0));
    apply(&mut states, QueueOperation::Open { epoch, start });
    states
}

#[test]
fn deleted_records_are_lost_only_if_they_were_unfinished() {
    let mut states = opened();
    apply(&mut states, settle(2..5, RecordState::Finished));
    apply(&mut states, settle(6..9, RecordState::Finished));
    states.trim(Offset(7));

    let state = states.get(&"g".into()).expect("the group is open");
    assert_eq!((state.start, state.lost), (Offset(9), 3));
    assert_eq!(states.run_count(), 0);
}

#[test]
fn a_repeated_command_counts_its_dead_letters_once() {
    let mut states = opened();
    let written = QueueOperation::Settle(vec![Settlement {
        offsets: 3..5,
        state: RecordState::Finished,
        is_dead_lettered: true,
    }]);
    apply(&mut states, written.clone());
    apply(&mut states, written);
    assert_eq!(states.get(&"g".into()).map(|it| it.dead_letters), Some(2));
}

#[test]
fn outcomes_are_counted_once_and_survive_a_snapshot_but_not_a_reset() {
    let counts = |states: &QueueStates| states.get(&"g".into())?.outcomes.map(|it| it.0);
    let mut states = opened();
    states.trim(Offset(1));
    assert_eq!(counts(&states), None, "older brokers cannot read counts");

    let finish = QueueOperation::Finish(vec![(6..9, Outcome::Rejected), (2..4, Outcome::Accepted)]);
    apply(&mut states, finish.clone());
    apply(&mut states, finish);
    states.trim(Offset(5));
    assert_eq!(counts(&states), Some([2, 0, 0, 3, 0, 0, 0, 0, 3, 0]));
    assert_eq!(
        QueueStates::from_stored(states.to_stored()).as_ref(),
        Ok(&states)
    );

    let (epoch, start) = (1, Offset(5));
    apply(&mut states, QueueOperation::Open { epoch, start });
    apply(&mut states, QueueOperation::ResetOutcomes);
    assert_eq!(counts(&states), Some([0; 10]));
}

#[test]
fn locks_and_reasons_last_until_their_records_change() {
    let mut states = opened();
    let lock = TransferredLock {
        holder: 7,
        deliveries: 1,
        until: 9,
    };
    apply(
        &mut states,
        QueueOperation::TransferLocks([(0, lock), (1, lock)].into()),
    );
    apply(
        &mut states,
        QueueOperation::Explain([(2, "a".into()), (3, "b".into())].into()),
    );
    apply(&mut states, settle(1..3, RecordState::Finished));

    let states = QueueStates::from_stored(states.to_stored()).expect("the snapshot decodes");
    let state = states.get(&"g".into()).expect("the group is open");
    assert_eq!(state.locks, [(0, lock)].into());
    assert_eq!(state.reasons, [(3, "b".into())].into());
}

proptest! {
    #[test]
    fn runs_match_one_state_per_offset(
        changes in prop::collection::vec((0..40_u8, 1..8_u8, 0..4_i16), 0..40),
    ) {
        let (mut states, mut model) = (opened(), [None; 48]);
        for (first, length, deliveries) in changes {
            let state = match deliveries {
                0 => RecordState::Finished,
                1 => RecordState::Dead { deliveries, cause: DeadLetterCause::Expired },
                _ => RecordState::Retry { deliveries, due: Timestamp(7) },
            };
            apply(&mut states, settle(first.into()..(first + length).into(), state));
            for known in &mut model[first.into()..(first + length).into()] {
                if *known != Some(RecordState::Finished) {
                    *known = Some(state);
                }
            }
        }

        let state = states.get(&"g".into()).expect("the group is open");
        let finished = model.iter().take_while(|it| **it == Some(RecordState::Finished));
        let start = finished.count();
        prop_assert_eq!(usize::try_from(state.start.0), Ok(start));
        let pieces = state.runs.pieces(state.start.0..48);
        let found: Vec<_> = pieces.flat_map(|(piece, state)| piece.map(move |_| state)).collect();
        prop_assert_eq!(&found[..], &model[start..]);
        prop_assert_eq!(QueueStates::from_stored(states.to_stored()), Ok(states));
    }
}
