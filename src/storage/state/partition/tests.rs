use ottla_base::ids::{LogId, RaftIndex, Term};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use proptest::prelude::*;

use super::*;

fn apply(machine: &mut PartitionState, what: Payload<'_>) -> Result<(), MachineError> {
    machine.apply(CommittedEntry {
        id: LogId {
            term: Term(1),
            index: RaftIndex(1),
        },
        payload: what,
    })
}

fn batch(producer: i64, base_sequence: i32) -> BatchHeader {
    let mut builder = BatchBuilder::new(Compression::None).producer(Producer {
        id: producer,
        epoch: 0,
        base_sequence,
    });
    builder.push(&NewRecord::default());
    BatchHeader {
        base_offset: 300,
        ..BatchHeader::parse(&builder.build()).unwrap()
    }
}

#[test]
fn command_encodings_match_the_golden_bytes() {
    let log_start = Command::LogStart(Offset(258));
    assert_eq!(log_start.encode().as_ref(), [1, 0, 0, 0, 0, 0, 0, 1, 2]);
    let expire = Command::ExpireProducers(vec![ExpiredProducer {
        producer: ProducerId(7),
        last: Offset(9),
    }]);
    assert_eq!(
        expire.encode().as_ref(),
        [
            2, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 9
        ]
    );
    for command in [log_start, expire] {
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
}

#[test]
fn the_snapshot_encoding_matches_the_golden_bytes() {
    let mut machine = PartitionState::default();
    apply(
        &mut machine,
        Payload::Command(&Command::LogStart(Offset(5)).encode()),
    )
    .unwrap();
    apply(
        &mut machine,
        Payload::Records {
            header: &batch(7, 3),
            batch: None,
        },
    )
    .unwrap();
    let golden = [
        &[1][..],                           // version
        &[0, 0, 0, 0, 0, 0, 0, 5],          // log start
        &[0, 0, 0, 1],                      // producers
        &[0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 1], // id, epoch, batches
        &[0, 0, 0, 3, 0, 0, 0, 3],          // sequences
        &[0, 0, 0, 0, 0, 0, 1, 44],         // base offset
    ];
    assert_eq!(machine.snapshot().as_ref(), golden.concat());
    assert_eq!(PartitionState::restore(&machine.snapshot()), Ok(machine));
}

#[test]
fn compaction_commands_and_snapshots_match_the_golden_bytes() {
    let clean = Command::Clean(CompactionTarget {
        horizon: Offset(5),
        upto: Offset(7),
        high_watermark: Offset(258),
    });
    let cleaning = [
        0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 1, 2,
    ];
    let time = [0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 3, 232];
    let mut machine = PartitionState::default();
    for (command, tag, body) in [
        (clean, 3, &cleaning[..]),
        (Command::Cleaned(Offset(7), Timestamp(1000)), 4, &time),
    ] {
        let bytes = command.encode();
        assert_eq!((bytes[0], &bytes[1..]), (tag, body));
        assert_eq!(Command::decode(&bytes), Ok(command));
        assert!((0..bytes.len()).all(|len| Command::decode(&bytes[..len]).is_err()));
        apply(&mut machine, Payload::Command(&bytes)).unwrap();
    }
    let golden = [
        &[4][..],      // version
        &[0; 8],       // log start
        &[0; 4],       // producers
        &[0; 4],       // producers with transactions
        &[0; 12],      // start offset and count of the aborted transactions
        &cleaning,     // horizon, end, high watermark
        &[0, 0, 0, 1], // number of compaction times
        &time,         // cleaned end, time
    ]
    .concat();
    assert_eq!(machine.snapshot().as_ref(), golden);
    assert_eq!(PartitionState::restore(&golden), Ok(machine));
    assert!((0..golden.len()).all(|len| PartitionState::restore(&golden[..len]).is_err()));
}

#[test]
fn a_compaction_command_with_negative_or_out_of_order_offsets_is_rejected() {
    for offsets in [[-1, 2, 3], [3, 2, 3], [1, 4, 3]] {
        let [horizon, upto, high_watermark] = offsets.map(Offset);
        let bytes = Command::Clean(CompactionTarget {
            upto,
            horizon,
            high_watermark,
        })
        .encode();
        assert_eq!(
            Command::decode(&bytes),
            Err(StateError::Invalid("compaction pass"))
        );
    }
}

#[test]
fn log_start_never_moves_back() {
    let mut machine = PartitionState::default();
    for (offset, expected) in [(5, 5), (3, 5), (9, 9)] {
        apply(
            &mut machine,
            Payload::Command(&Command::LogStart(Offset(offset)).encode()),
        )
        .unwrap();
        assert_eq!(machine.log_start(), Offset(expected));
    }
}

#[test]
fn data_from_a_newer_version_is_rejected_and_leaves_the_state_unchanged() {
    let mut machine = PartitionState::default();
    let newer = StateError::Newer {
        what: "partition command",
        number: 99,
    };
    assert_eq!(
        apply(&mut machine, Payload::Command(&[99, 1])),
        Err(MachineError::Command(newer))
    );
    assert_eq!(machine, PartitionState::default());
    let newer = StateError::Newer {
        what: "version",
        number: 5,
    };
    assert_eq!(
        PartitionState::restore(&[5]),
        Err(MachineError::Snapshot(newer))
    );
}

#[test]
fn the_expire_producers_command_removes_producer_state() {
    let mut machine = PartitionState::default();
    apply(
        &mut machine,
        Payload::Records {
            header: &batch(7, 0),
            batch: None,
        },
    )
    .unwrap();
    apply(&mut machine, Payload::Blank).unwrap();
    let expire = Command::ExpireProducers(vec![ExpiredProducer {
        producer: ProducerId(7),
        last: Offset(300),
    }]);
    apply(&mut machine, Payload::Command(&expire.encode())).unwrap();
    assert!(machine.producers().is_empty());
}

proptest! {
    #[test]
    fn decoding_corrupt_commands_and_snapshots_never_panics(junk in proptest::collection::vec(any::<u8>(), 0..100)) {
        let _ = Command::decode(&junk);
        let _ = PartitionState::restore(&junk);
    }
}
