//! Tests of the object format.

use bytes::Bytes;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{Offset, ProducerId, ProducerIdentity, RaftIndex, Term, Timestamp};
use ottla_protocol::batch::{Attributes, BatchHeader, crc_matches, crc32c};
use ottla_protocol::marker::Marker;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};

use super::chunk::{ChunkBatches, entries_by_index, find_record};
use super::export::{ExportLimits, ExportedRange, MarkerScan};
use super::footer::{Chunk, Footer, ObjectTransaction};
use crate::entry::RaftEntryKind;
use crate::test_kit::{Kit, batch, stamped, timed_batch};

const END: i64 = 14;

fn transactional(id: i64) -> Bytes {
    let attributes = Attributes {
        transactional: true,
        ..Attributes::default()
    };
    let mut builder = BatchBuilder::with_attributes(attributes).producer(Producer {
        id,
        epoch: 0,
        base_sequence: 0,
    });
    builder.push(&NewRecord::default());
    builder.build()
}

fn marker(id: i64, commits: bool) -> Bytes {
    let marker = Marker {
        producer: ProducerIdentity::new(id, 0),
        commits,
        number: None,
        coordinator_epoch: 0,
    };
    marker.encode(Timestamp(5))
}

/// Returns a log of 11 entries in several segments. Producer 1 writes offsets 3 and 7 and aborts at
/// 11. Producer 2 writes offset 4 and commits at 8.
fn filled() -> Kit {
    let kit = Kit::new(400);
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    kit.append(1, timed_batch(1, 3, 20, 100));
    kit.append(1, transactional(1));
    kit.append(1, transactional(2));
    kit.append_raft(1, RaftEntryKind::Command, b"command");
    kit.append(2, timed_batch(2, 2, 20, 300));
    kit.append(2, transactional(1));
    kit.append(2, marker(2, true));
    kit.append(2, timed_batch(3, 2, 20, 200));
    kit.append(2, marker(1, false));
    kit.append(2, timed_batch(4, 2, 20, 400));
    kit.flush();
    kit
}

fn limits(object_bytes: u64, chunk_bytes: u64, end: i64) -> ExportLimits {
    ExportLimits {
        object_bytes,
        chunk_bytes,
        end: Offset(end),
        high_watermark: Offset(END),
        flaws: Flaws::default(),
    }
}

fn export_all(kit: &Kit, by_offset: bool, limits: ExportLimits) -> Vec<ExportedRange> {
    let (mut objects, mut scan) = (Vec::new(), MarkerScan::default());
    let (mut from, mut index) = (Offset(0), Some(RaftIndex(0)));
    while from < limits.end {
        let object = match by_offset {
            true => kit.log.export_batches(from, limits, &mut scan),
            false => kit.log.export_entries(from, index, limits, &mut scan),
        };
        let object = object.unwrap();
        assert_eq!(object.first, from);
        (from, index) = (object.end, object.end_index);
        objects.push(object);
    }
    objects
}

fn footer(range: &ExportedRange) -> Footer {
    let bytes = range
        .object
        .slice(usize::try_from(range.entry_bytes).unwrap()..);
    assert_eq!(crc32c(&[&bytes]), range.footer_crc);
    Footer::decode(bytes).unwrap()
}

fn chunks(range: &ExportedRange) -> Vec<(Chunk, Bytes)> {
    let read = |chunk: Chunk| {
        let start = usize::try_from(chunk.position).unwrap();
        let bytes = range.object.slice(start..start + chunk.bytes as usize);
        assert_eq!(crc32c(&[&bytes]), chunk.crc);
        (chunk, bytes)
    };
    footer(range).chunks.into_iter().map(read).collect()
}

fn log_batches(kit: &Kit) -> Vec<u8> {
    let (mut next, mut bytes) = (Offset(0), Vec::new());
    while next < Offset(END) {
        let read = kit.log.read_copy(next, 1 << 20, Offset(END)).unwrap();
        bytes.extend(read.slices.concat());
        next = read.next_offset;
    }
    bytes
}

fn transaction(producer: i64, first: i64, marker: i64, commits: bool) -> ObjectTransaction {
    ObjectTransaction {
        producer: ProducerId(producer),
        first: Offset(first),
        marker: Offset(marker),
        commits,
    }
}

#[test]
fn objects_of_any_size_hold_the_batches_that_the_log_serves() {
    let kit = filled();
    for by_offset in [false, true] {
        for (object_bytes, chunk_bytes) in [(1, 1), (250, 100), (1 << 20, 200), (1 << 20, 1 << 20)]
        {
            let objects = export_all(&kit, by_offset, limits(object_bytes, chunk_bytes, END));
            let mut bytes = Vec::new();
            for (_, chunk) in objects.iter().flat_map(chunks) {
                let batches = ChunkBatches::new(&chunk, false).unwrap();
                bytes.extend(
                    batches
                        .read(Offset(0), usize::MAX, Offset(END))
                        .slices
                        .concat(),
                );
            }
            assert_eq!(
                bytes,
                log_batches(&kit),
                "{by_offset} {object_bytes} {chunk_bytes}"
            );
            let newest = objects.iter().map(|it| it.max_timestamp).max();
            assert_eq!(newest, Some(Timestamp(401)));
        }
    }
}

#[test]
fn a_footer_has_the_outcomes_of_transactions_that_end_in_later_objects() {
    let kit = filled();
    for by_offset in [false, true] {
        let listed = |limits| {
            let objects = export_all(&kit, by_offset, limits);
            Vec::from_iter(objects.iter().flat_map(|it| footer(it).transactions))
        };
        let both = [transaction(1, 3, 11, false), transaction(2, 4, 8, true)];
        assert_eq!(listed(limits(1 << 20, 100, END)), both);
        assert_eq!(listed(limits(1 << 20, 100, 5)), both);
        let in_each_object = [both[0], both[1], transaction(1, 7, 11, false)];
        assert_eq!(listed(limits(1, 1, END)), in_each_object);
    }
}

#[test]
fn an_object_ends_before_a_batch_that_crosses_its_limit() {
    let (kit, mut scan) = (filled(), MarkerScan::default());
    let limits = limits(1 << 20, 100, 6);
    let entries = kit.log.export_entries(Offset(0), None, limits, &mut scan);
    assert_eq!(entries.unwrap().end, Offset(5));
    let batches = kit.log.export_batches(Offset(0), limits, &mut scan);
    assert_eq!(batches.unwrap().end, Offset(5));
    assert!(
        kit.log
            .export_entries(Offset(5), None, limits, &mut scan)
            .is_err()
    );
}

#[test]
fn entries_are_found_by_their_raft_index() {
    let objects = export_all(&filled(), false, limits(1 << 20, 1 << 20, END));
    assert_eq!(objects[0].end_index, Some(RaftIndex(11)));
    let (chunk, bytes) = chunks(&objects[0]).remove(0);
    assert_eq!(chunk.first_index, RaftIndex(0));
    let find = |first, from, to| {
        entries_by_index(&bytes, RaftIndex(first), RaftIndex(from)..RaftIndex(to))
    };
    assert_eq!(find(0, 0, 99), bytes);
    assert_eq!(find(0, 5, 6), stamped(&timed_batch(2, 2, 20, 300), 5, 2));
    assert!(find(0, 4, 5).ends_with(b"command"));
    assert!(find(0, 11, 12).is_empty());
    assert!(find(3, 2, 5).is_empty(), "the chunk lacks the first entry");
}

#[test]
fn a_chunk_is_read_by_offset_and_by_time() {
    let objects = export_all(&filled(), false, limits(1 << 20, 1 << 20, END));
    let (_, bytes) = chunks(&objects[0]).remove(0);
    let batches = ChunkBatches::new(&bytes, false).unwrap();
    assert_eq!(
        batches.read(Offset(1), 1, Offset(END)).next_offset,
        Offset(3)
    );
    assert_eq!(
        batches.read(Offset(1), usize::MAX, Offset(6)).next_offset,
        Offset(5)
    );
    assert_eq!(batches.read(Offset(5), usize::MAX, Offset(6)).bytes, 0);
    assert_eq!(batches.batch_end(Offset(END)), None);
    assert_eq!(
        batches.max_timestamp(&(Offset(7)..Offset(12))),
        Some(Timestamp(201))
    );

    let find = |time, from| {
        let batch = batches.find_time(Timestamp(time), &(Offset(from)..Offset(END)))?;
        find_record(&batch, Timestamp(time), Offset(from)).map(|it| (it.offset.0, it.epoch))
    };
    assert_eq!(find(101, 0), Some((1, Some(Term(1)))));
    assert_eq!(find(200, 0), Some((5, Some(Term(2)))));
    assert_eq!(find(201, 7), Some((10, Some(Term(2)))));
    assert_eq!(find(402, 0), None);

    let restored = ChunkBatches::new(&bytes, true).unwrap();
    let first = restored.read(Offset(0), 1, Offset(END)).slices.concat();
    assert_eq!(BatchHeader::parse(&first).unwrap().leader_epoch, -1);
    assert!(crc_matches(&first));
    assert!(ChunkBatches::new(&bytes.slice(..bytes.len() - 1), false).is_none());
}

#[test]
fn the_footer_encoding_matches_the_golden_bytes() {
    let footer = Footer {
        chunks: vec![Chunk {
            position: 0,
            bytes: 1,
            crc: 2,
            first_index: RaftIndex(3),
            end: Offset(4),
            max_timestamp: Timestamp(-1),
        }],
        transactions: vec![transaction(5, 6, 7, true)],
    };
    let golden = [
        &b"OTF1"[..],
        &[0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 2],
        &[3, 4, -1].map(i64::to_be_bytes).concat(),
        &[0, 0, 0, 1],
        &[5, 6, 7].map(i64::to_be_bytes).concat(),
        &[1],
    ]
    .concat();
    let mut encoded = Vec::new();
    footer.encode(&mut encoded);
    assert_eq!(encoded, golden);

    let bytes = Bytes::from(encoded);
    assert_eq!(Footer::decode(bytes.clone()), Some(footer));
    assert!((0..bytes.len()).all(|cut| Footer::decode(bytes.slice(..cut)).is_none()));
}

#[test]
fn the_first_segment_counts_only_from_the_given_offset() {
    let (kit, size) = (Kit::new(1_000), batch(0, 1, 200).len() as u64);
    for _ in 0..10 {
        kit.append(1, batch(0, 1, 200));
    }
    for offset in 0..=10 {
        let segments = kit.log.segments_from_offset(Offset(offset)).unwrap();
        let bytes: u64 = segments.iter().map(|it| it.size_bytes).sum();
        assert_eq!(bytes, (10 - offset).unsigned_abs() * size, "from {offset}");
    }
}
