use ottla_base::ids::ProducerId;
use ottla_log::FetchedBatches;
use ottla_log::object::ObjectTransaction;
use ottla_protocol::batch::Attributes;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer, read_records};
use proptest::prelude::*;

use super::*;

fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

fn placed(batch: &Bytes, offset: i64) -> Bytes {
    [&offset.to_be_bytes()[..], &batch[8..]].concat().into()
}

/// Builds a batch whose records have their offsets as values and as timestamps.
fn batch(offsets: Range<i64>, transaction: Option<i64>, compression: Compression) -> Bytes {
    let attributes = Attributes {
        compression,
        transactional: transaction.is_some(),
        ..Attributes::default()
    };
    let mut builder = BatchBuilder::with_attributes(attributes).producer(Producer {
        id: transaction.unwrap_or(99),
        epoch: 1,
        base_sequence: 5,
    });
    for offset in offsets.clone() {
        builder.push(&NewRecord {
            timestamp: offset,
            value: Some(&offset.to_be_bytes()),
            ..NewRecord::default()
        });
    }
    placed(&builder.build(), offsets.start)
}

fn read_of(batches: &[Bytes], transactions: &[ObjectTransaction]) -> ArchivedBatches {
    ArchivedBatches {
        fetched: FetchedBatches {
            slices: vec![batches.concat().into()],
            ..FetchedBatches::default()
        },
        transactions: transactions.to_vec(),
    }
}

/// Returns the offsets that each batch covers, and its number of records.
fn layout(batches: &[Bytes]) -> Vec<(Range<i64>, i32)> {
    let headers = batches.iter().map(|it| header(it));
    headers
        .map(|it| (it.base_offset..it.next_offset(), it.record_count))
        .collect()
}

#[test]
fn gaps_get_empty_batches_and_the_last_offset_a_marker() {
    let far = 2 * SPAN_MAX + 10;
    let source = [3..5, far..far + 1].map(|it| batch(it, None, Compression::None));
    let mut rewriter = Rewriter::new(Offset(0));
    let mut out = rewriter
        .push(&read_of(&source, &[]), Offset(far + 4))
        .unwrap();
    out.extend(rewriter.finish(Offset(far + 4)));
    let expected = [
        (0..3, 0),
        (3..5, 2),
        (5..5 + SPAN_MAX, 0),
        (5 + SPAN_MAX..5 + 2 * SPAN_MAX, 0),
        (5 + 2 * SPAN_MAX..far, 0),
        (far..far + 1, 1),
        (far + 1..far + 3, 0),
        (far + 3..far + 4, 1),
    ];
    assert_eq!(layout(&out), expected);
    assert!(out.iter().all(|it| crc_matches(it)));
    assert!(fillers(4..4).is_empty());
}

#[test]
fn a_corrupt_batch_does_not_get_a_valid_crc() {
    let mut bytes = batch(0..2, None, Compression::None).to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    let outcome = Rewriter::new(Offset(0)).push(&read_of(&[bytes.into()], &[]), Offset(2));
    assert_eq!(
        outcome.unwrap_err(),
        "the archived batch at offset 0 is corrupt"
    );
}

#[derive(Clone, Debug)]
enum Event {
    Records(i64, Option<i64>, bool),
    End(i64, bool),
    Gap(i64),
}

fn event() -> impl Strategy<Value = Event> {
    let records = (1..5_i64, proptest::option::of(0..3_i64), any::<bool>());
    prop_oneof![
        3 => records.prop_map(|(count, producer, packs)| Event::Records(count, producer, packs)),
        2 => (0..3_i64, any::<bool>()).prop_map(|(producer, commits)| Event::End(producer, commits)),
        1 => (1..4_i64).prop_map(Event::Gap),
    ]
}

#[derive(Default)]
struct Source {
    batches: Vec<Bytes>,
    transactions: Vec<ObjectTransaction>,
    /// The offset of each committed record, and the offset at which it became visible.
    committed: BTreeMap<i64, i64>,
    end: i64,
}

fn source_of(events: Vec<Event>) -> Source {
    let (mut source, mut open) = (Source::default(), BTreeMap::<i64, Vec<i64>>::new());
    for event in events
        .into_iter()
        .chain((0..3).map(|it| Event::End(it, true)))
    {
        let at = source.end;
        match event {
            Event::Gap(count) => source.end += count,
            Event::Records(count, producer, packs) => {
                source.end += count;
                let codec = if packs {
                    Compression::Lz4
                } else {
                    Compression::None
                };
                source.batches.push(batch(at..source.end, producer, codec));
                match producer {
                    Some(producer) => open.entry(producer).or_default().extend(at..source.end),
                    None => source.committed.extend((at..source.end).map(|it| (it, it))),
                }
            }
            Event::End(producer, commits) => {
                source.end += 1;
                let marker = Marker {
                    producer: ProducerIdentity::new(producer, 1),
                    commits,
                    number: None,
                    coordinator_epoch: 0,
                };
                source
                    .batches
                    .push(placed(&marker.encode(Timestamp(at)), at));
                let records = open.remove(&producer).unwrap_or_default();
                source
                    .transactions
                    .extend(records.first().map(|first| ObjectTransaction {
                        producer: ProducerId(producer),
                        first: Offset(*first),
                        marker: Offset(at),
                        commits,
                    }));
                source
                    .committed
                    .extend(records.iter().filter(|_| commits).map(|it| (*it, at)));
            }
        }
    }
    source
}

proptest! {
    #[test]
    fn a_replay_in_steps_has_the_records_that_committed_before_its_end(
        events in proptest::collection::vec(event(), 0..40),
        cut in 0..150_i64,
        batches_per_read in 1..5_usize,
        reads_per_step in 1..4_usize,
    ) {
        let source = source_of(events);
        let end = Offset(cut.min(source.end));
        let mut log: Vec<Bytes> = Vec::new();
        'steps: loop {
            let from = Offset(log.last().map_or(0, |it| header(it).next_offset()));
            let mut rewriter = Rewriter::new(from);
            let first = source.batches.partition_point(|it| header(it).next_offset() <= from.0);
            for (number, read) in source.batches[first..].chunks(batches_per_read).enumerate() {
                let next = Offset(header(&read[0]).base_offset);
                if number >= reads_per_step && next < end {
                    log.extend(rewriter.skip_to(next));
                    continue 'steps;
                }
                log.extend(rewriter.push(&read_of(read, &source.transactions), end).unwrap());
            }
            log.extend(rewriter.finish(end));
            break;
        }

        let (mut next, mut offsets) = (0, Vec::new());
        for batch in &log {
            let header = header(batch);
            prop_assert_eq!(header.base_offset, next);
            next = header.next_offset();
            prop_assert!(crc_matches(batch));
            prop_assert!(header.record_count > 0 || next < end.0, "consumers reach the end");
            if header.is_control() {
                prop_assert_eq!(next, end.0);
                continue;
            }
            prop_assert!(!header.has_producer() && !header.is_transactional());
            let mut newest = -1;
            for record in read_records(batch, 1 << 20).unwrap().map(Result::unwrap) {
                prop_assert_eq!(record.value.unwrap().to_vec(), record.offset.to_be_bytes().to_vec());
                prop_assert!(record.offset < next);
                newest = record.timestamp;
                offsets.push(record.offset);
            }
            prop_assert_eq!(header.max_timestamp, newest);
            prop_assert!(header.record_count == 0 || newest == header.last_offset());
        }
        prop_assert_eq!(next, end.0);
        let visible = source.committed.iter().filter(|(_, since)| **since < end.0);
        prop_assert_eq!(offsets, visible.map(|(offset, _)| *offset).collect::<Vec<_>>());
    }
}
