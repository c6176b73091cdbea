use ottla_base::ids::{ProducerIdentity, Timestamp};
use ottla_protocol::batch::Attributes;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use proptest::prelude::*;

use super::*;
use crate::entry::RaftEntryKind;
use crate::test_kit::{Kit, PARTITION};

const SEGMENT_BYTES: u64 = 1500;

/// The record at one offset: its producer id and, if it is a marker, whether it commits.
type Step = (i64, Option<bool>);

fn write(steps: &[Step]) -> Kit {
    let kit = Kit::new(SEGMENT_BYTES);
    for (at, &(id, commits)) in steps.iter().enumerate() {
        if at % 7 == 0 {
            kit.append_raft(1, RaftEntryKind::Blank, b"");
        }
        let attributes = Attributes {
            transactional: true,
            ..Attributes::default()
        };
        let mut records = BatchBuilder::with_attributes(attributes).producer(Producer {
            id,
            epoch: 0,
            base_sequence: 0,
        });
        records.push(&NewRecord {
            timestamp: 1,
            key: None,
            value: Some(b"v"),
            headers: &[],
        });
        let marker = |commits| Marker {
            producer: ProducerIdentity::new(id, 0),
            commits,
            number: None,
            coordinator_epoch: 0,
        };
        kit.append(
            1,
            commits.map_or(records.build(), |commits| {
                marker(commits).encode(Timestamp(1))
            }),
        );
    }
    kit.flush();
    kit
}

fn offset(at: usize) -> Offset {
    Offset(at.try_into().unwrap())
}

/// Reads a range the way librdkafka does: each abort marker consumes one aborted transaction of its
/// producer.
fn check(kit: &Kit, steps: &[Step], range: Range<usize>) {
    let mut aborted = kit
        .log
        .aborted(
            &(offset(range.start)..offset(range.end)),
            offset(steps.len()),
        )
        .unwrap();
    for at in range {
        let (producer, commits) = steps[at];
        let entry = aborted
            .iter()
            .position(|it| it.producer.0 == producer)
            .filter(|it| aborted[*it].first <= offset(at));
        let outcome = steps[at..]
            .iter()
            .filter(|(other, _)| *other == producer)
            .find_map(|(_, commits)| *commits);
        match (commits, entry) {
            (None, _) => assert_eq!(
                entry.is_none(),
                outcome == Some(true),
                "offset {at}: {aborted:?}"
            ),
            (Some(false), Some(entry)) => assert_eq!(aborted.remove(entry).marker, offset(at)),
            (Some(_), _) => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_read_committed_consumer_sees_exactly_the_committed_records_of_any_range(
        mut steps in prop::collection::vec((0..5i64, prop::option::weighted(0.2, any::<bool>())), 120),
        ranges in prop::collection::vec((0..120usize, 1..60usize), 12),
    ) {
        steps.extend((0..5).map(|producer| (producer, Some(producer % 2 == 0))));
        let mut kit = write(&steps);
        for _ in 0..2 {
            ranges.iter().for_each(|(from, count)| check(&kit, &steps, *from..steps.len().min(from + count)));
            kit.checkpoint(0);
            kit = kit.stop_and_start(SEGMENT_BYTES);
        }
    }
}

#[test]
fn an_aborted_transaction_index_replaces_a_segment_scan_unless_it_is_corrupt() {
    let steps: Vec<Step> = (0..90)
        .map(|at| (1, (at % 3 == 2).then_some(at % 2 == 0)))
        .collect();
    let kit = write(&steps);
    check(&kit, &steps, 0..90);
    assert_eq!(
        kit.files(ABORTED).len(),
        kit.files(".log").len() - 1,
        "one for each sealed segment"
    );
    kit.checkpoint(0);
    let kit = kit.stop_and_start(SEGMENT_BYTES);
    let flip = |kit: &Kit, suffix, nth: usize, pos| {
        let name = kit.log.shared().segments[nth].name;
        kit.disk
            .flip_bit(
                &format!("{}/{name}{suffix}", crate::directory(PARTITION)),
                pos,
                0,
            )
            .unwrap();
    };
    // Corrupt the producer id of the first batch, and a marker offset in an index file.
    flip(&kit, ".log", 0, 61 + 50);
    flip(&kit, ABORTED, 1, 43);
    check(&kit, &steps, 0..90);
    flip(&kit, ABORTED, 0, 43);
    let kit = kit.stop_and_start(SEGMENT_BYTES);
    assert!(matches!(
        kit.log.aborted(&(Offset(3)..Offset(9)), Offset(90)),
        Err(ReadError::Corrupt(_))
    ));
}

#[test]
fn a_transaction_whose_marker_is_lost_is_treated_as_aborted() {
    let steps = [(1, None), (2, None), (2, Some(true))];
    check(&write(&steps), &steps, 0..3);
}
