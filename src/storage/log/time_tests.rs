//! Tests of how batch timestamps drive segment expiry and time-based rolling.

use std::collections::BTreeSet;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{Offset, RaftIndex, Timestamp};

use super::*;
use crate::entry::{EntryBody, RaftEntryKind};
use crate::segment::tail::TailBudget;
use crate::test_kit::{Kit, PARTITION, batch, entry, timed_batch};

#[test]
fn a_segment_expires_by_its_largest_record_timestamp() {
    let mut kit = Kit::new(10_000);
    let log = |kit: &Kit, than| {
        let segments = kit.log.segments();
        let older = segments.iter().map(|segment| {
            kit.log
                .is_older(segment, Timestamp(than))
                .expect("the disk works")
        });
        older.collect::<Vec<_>>()
    };
    assert!(log(&kit, 1 << 40).is_empty());
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    assert_eq!(
        log(&kit, 0),
        [true],
        "a segment without records counts as expired"
    );
    kit.append(1, timed_batch(1, 1, 10, 5000));
    kit.append(1, timed_batch(2, 1, 10, 9000));
    kit.append(1, timed_batch(3, 1, 10, 7000));
    kit.log.roll().expect("there is space");
    kit.append(1, timed_batch(4, 1, 10, -1));
    kit.flush();
    for life in 0..3 {
        assert_eq!(
            log(&kit, 1 << 40),
            [true, false],
            "run {life}: the second segment has no timestamp"
        );
        assert_eq!(log(&kit, 9000), [false, false], "run {life}");
        assert_eq!(log(&kit, 9001), [true, false], "run {life}");
        kit = if life == 0 {
            kit.stop_and_start(10_000)
        } else {
            kit.restart(10_000)
        };
    }
}

#[test]
fn batches_without_a_timestamp_expire_by_the_file_modification_time() {
    let mut kit = Kit::new(10_000);
    // Mix old batches, as if copied from another cluster, with new batches that a client sent
    // without a timestamp.
    kit.append(1, timed_batch(1, 1, 10, 5000));
    kit.append(1, timed_batch(2, 1, 10, -1));
    kit.log.roll().expect("there is space");
    kit.append(1, timed_batch(3, 1, 10, -1));
    kit.log.roll().expect("there is space");
    kit.append(1, timed_batch(4, 1, 10, 5000));
    kit.flush();
    for life in 0..3 {
        kit.disk.set_modified(Timestamp(90_000));
        let older = |than| {
            let segments = kit.log.segments();
            let older = segments.iter().map(|segment| {
                kit.log
                    .is_older(segment, Timestamp(than))
                    .expect("the disk works")
            });
            older.collect::<Vec<_>>()
        };
        assert_eq!(older(90_000), [false, false, true], "run {life}");
        assert_eq!(older(90_001), [true; 3], "run {life}");
        kit = if life == 0 {
            kit.stop_and_start(10_000)
        } else {
            kit.restart(10_000)
        };
    }
}

#[test]
fn a_segment_rolls_when_a_batch_is_more_than_segment_ms_newer_than_its_first() {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        segment_ms: 1000,
        ..LogConfig::default()
    };
    let kit = Kit::new(1 << 20);
    kit.log.reconfigure(config);
    let firsts = |kit: &Kit| {
        kit.log
            .segments()
            .iter()
            .map(|segment| segment.base_offset.0)
            .collect::<Vec<_>>()
    };
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    // Append old batches in one write. Their timestamps, not the wall clock, determine the segment
    // boundaries.
    let batches = [5000, 5500, 4000, 6000, 6001, 6500, 7001, 7002];
    let entries: Vec<_> = (1..)
        .zip(batches)
        .map(|(index, time)| {
            entry(
                1,
                index,
                EntryBody::Records(timed_batch(index, 1, 10, time)),
            )
        })
        .collect();
    kit.log.append(&entries).expect("the disk works");
    assert_eq!(firsts(&kit), [0, 4, 7]);
    let kit = kit.restart(1 << 20);
    kit.log.reconfigure(config);
    assert!(
        !kit.log
            .roll_due(Timestamp(1 << 40))
            .expect("the disk works"),
        "only an append rolls this segment"
    );
    kit.append(1, timed_batch(9, 1, 10, 8002));
    assert_eq!(firsts(&kit), [0, 4, 7]);
    kit.append(1, timed_batch(10, 1, 10, 8003));
    assert_eq!(firsts(&kit), [0, 4, 7, 9]);
}

#[test]
fn segment_jitter_spreads_out_roll_times() {
    let config = LogConfig {
        segment_ms: 1000,
        segment_jitter_ms: 400,
        ..LogConfig::default()
    };
    let segment = |index| SegmentName {
        first_index: RaftIndex(index),
        first_offset: Offset(0),
        generation: 0,
    };
    let spans: BTreeSet<i64> = (0..100)
        .map(|index| config.span_ms(PARTITION, segment(index)))
        .collect();
    assert!(
        spans.iter().all(|span| (601..=1000).contains(span)),
        "{spans:?}"
    );
    assert!(spans.len() > 50, "{spans:?}");
}

#[test]
fn a_segment_without_timestamps_is_due_to_roll_after_segment_ms_of_wall_clock_time() {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        segment_ms: 1000,
        ..LogConfig::default()
    };
    let kit = Kit::new(1 << 20);
    kit.log.reconfigure(config);
    let due = |kit: &Kit, now| kit.log.roll_due(Timestamp(now)).expect("the disk works");
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    assert!(!due(&kit, 1 << 40), "a segment without records has no age");
    kit.append(1, timed_batch(1, 1, 10, -1));
    let kit = kit.restart(1 << 20);
    kit.log.reconfigure(config);
    assert!(!due(&kit, 5000), "the first check starts the timer");
    assert!(!due(&kit, 5999));
    assert!(due(&kit, 6000));
    kit.log.roll().expect("the disk works");
    kit.log.roll().expect("an empty one is not rolled");
    assert_eq!(kit.log.segments().len(), 2);
    assert!(kit.log.point_at(RaftIndex(1)).expect("there").ends_segment);
    kit.append(1, batch(2, 1, 10));
    assert!(
        kit.log
            .summaries(RaftIndex(2)..RaftIndex(3), 1)
            .expect("there")[0]
            .starts_segment
    );
}

#[test]
fn a_batch_without_a_timestamp_that_is_only_in_memory_has_not_expired() {
    let kit = Kit::new(10_000);
    kit.log.buffer_appends(Some(TailBudget::new(Flaws::NONE)));
    kit.append(1, timed_batch(1, 1, 10, 5000));
    kit.disk.set_modified(Timestamp(5000));
    kit.append(1, timed_batch(2, 1, 10, -1));
    let is_older = kit.log.is_older(&kit.log.segments()[0], Timestamp(90_000));
    assert!(!is_older.expect("the disk works"));
}
