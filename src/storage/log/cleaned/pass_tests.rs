//! Tests compaction edge cases: unusual batches, low memory, a full disk, and a log that is closed
//! during a pass.

use bytes::Bytes;
use ottla_base::ids::{Offset, Timestamp};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, assemble};
use ottla_protocol::compression::Compression;

use super::key_map::KEY_BYTES;
use super::test_kit::{NOW, OPTIONS, Replica, TestRng, keyed};
use super::test_model::Outcome;
use super::test_reader::{fetch, rows_of};
use super::{CleanError, CleanOptions, CleanerPass, CompactionTarget, SegmentSwap};
use crate::disk::{Disk, Open};
use crate::entry::EntryBody;
use crate::test_kit::stamped;
use crate::{LogError, LogReadOutcome};

/// Creates a log with one sealed segment per batch, and a compaction target that covers all of
/// them.
fn segments(batches: impl IntoIterator<Item = Bytes>) -> Outcome<Replica> {
    let mut replica = Replica::new(0)?;
    for batch in batches {
        replica.append(batch)?;
        replica.log.roll()?;
    }
    replica.flush()?;
    replica.set_full_target(Offset(0));
    Ok(replica)
}

/// Creates a log of twelve segments, each with a distinct key, with timestamps one second apart.
fn distinct() -> Outcome<Replica> {
    segments((0..12_u8).map(|key| keyed([[key]], NOW + 1000 * i64::from(key))))
}

fn next_swap(pass: &mut CleanerPass) -> Result<SegmentSwap, CleanError> {
    loop {
        if let Some(swap) = pass.step()?.swap {
            return Ok(swap);
        }
    }
}

#[test]
fn small_segments_are_merged_up_to_the_size_and_time_span_limits() -> Outcome {
    let size = keyed(["k"], NOW).len() as u64;
    for (segment_bytes, span_ms, files) in [
        (1 << 20, None, 1),
        (4 * size, None, 3),
        (1 << 20, Some(2000), 4),
    ] {
        let mut replica = distinct()?;
        replica.clean(CleanOptions {
            segment_bytes,
            span_ms,
            ..OPTIONS
        })?;
        assert_eq!(
            (replica.cleaned_paths().len(), replica.log.cleaned_bytes()),
            (files, 12 * size)
        );
        replica.check()?;
        replica.set_full_target(Offset(1));
        replica.clean(CleanOptions {
            segment_bytes: 1 << 20,
            ..OPTIONS
        })?;
        assert_eq!(
            replica.cleaned_paths().len(),
            1,
            "cleaned segments are merged, too"
        );
        replica.check()?;
    }
    Ok(())
}

#[test]
fn megabyte_keys_that_differ_only_in_the_last_byte_are_distinct() -> Outcome {
    let mut replica =
        segments([1, 2, 1].map(|last| keyed([[vec![0; 1 << 20], vec![last]].concat()], NOW)))?;
    assert_eq!(
        replica.clean(CleanOptions {
            memory_bytes: 3 * KEY_BYTES,
            ..OPTIONS
        })?,
        1
    );
    assert_eq!(replica.offsets()?, [1, 2]);
    replica.check()
}

#[test]
fn the_number_of_passes_depends_on_distinct_keys_and_not_on_record_count() -> Outcome {
    let options = CleanOptions {
        memory_bytes: 4 * KEY_BYTES,
        ..OPTIONS
    };
    assert_eq!(distinct()?.clean(options)?, 3);
    let mut replica = segments((0..40).map(|_| keyed(["k"], NOW)))?;
    assert_eq!(replica.clean(options)?, 1);
    assert_eq!(
        replica.log.cleaned_bytes(),
        (HEADER_BYTES + keyed(["k"], NOW).len()) as u64,
        "a gap and a batch"
    );
    replica.check()
}

#[test]
fn superseded_batches_are_read_only_once() -> Outcome {
    let mut replica = Replica::new(0)?;
    for _ in 0..20 {
        replica.append(keyed(["a", "b"], NOW))?;
    }
    replica.flush()?;
    replica.set_full_target(Offset(0));
    let segments = replica.log.segments().len() as u64;
    let mut pass = replica.begin(CleanOptions {
        step_bytes: 1 << 20,
        ..OPTIONS
    })?;

    let mut read_bytes = 0;
    while !replica.is_done() {
        let step = pass.step()?;
        read_bytes += step.read_bytes;
        step.swap.map(|swap| replica.swap(swap)).transpose()?;
    }

    let size = keyed(["a", "b"], NOW).len() as u64;
    assert!(segments < 10);
    assert!(
        read_bytes <= (20 + segments) * size,
        "only the last batch of each segment should be read twice"
    );
    assert_eq!(replica.offsets()?, [38, 39]);
    replica.check()
}

#[test]
fn records_beyond_the_superseded_bitmap_are_compacted() -> Outcome {
    let mut replica = segments((0..50).map(|_| keyed(["a", "b", "a"], NOW)))?;
    let passes = replica.clean(CleanOptions {
        memory_bytes: 5 * KEY_BYTES,
        ..OPTIONS
    })?;
    assert_eq!((passes, replica.offsets()?), (1, vec![148, 149]));
    replica.check()
}

#[test]
fn a_batch_with_more_keys_than_fit_in_the_offset_map_is_compacted() -> Outcome {
    let many = keyed((0..60_u8).map(|key| [key % 50]), NOW);
    let mut replica = segments([keyed([[7]], NOW), many, keyed([[9]], NOW)])?;
    replica.clean(CleanOptions {
        memory_bytes: 2 * KEY_BYTES,
        ..OPTIONS
    })?;
    assert_eq!(replica.offsets()?, Vec::from_iter((11..60).chain([61])));
    replica.check()
}

#[test]
fn an_unparsable_batch_is_retained_and_supersedes_no_records() -> Outcome {
    let good = keyed(["a", "b"], NOW);
    let (header, records) = (BatchHeader::parse(&good)?, &good[HEADER_BYTES..]);
    let first_twice = records[..records.len() / 2].repeat(2);
    let codecs = [
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    let odd = [
        (header, &records[..records.len() - 1]),
        (header, &first_twice[..]),
        (
            BatchHeader {
                record_count: 1,
                ..header
            },
            records,
        ),
        (
            BatchHeader {
                record_count: i32::MAX,
                ..header
            },
            records,
        ),
        (
            BatchHeader {
                attributes: 7,
                ..header
            },
            records,
        ),
    ];
    for (header, records) in odd
        .into_iter()
        .chain(codecs.map(|codec| (header.with_compression(codec), records)))
    {
        let batches = [
            keyed(["a"], NOW),
            assemble(&header, records).unwrap(),
            keyed(["b"], NOW),
        ];
        let mut replica = Replica::new(0)?;
        batches
            .iter()
            .try_for_each(|batch| replica.append_entry(EntryBody::Records(batch.clone())))?;
        replica.flush()?;
        replica.model.cleaning = CompactionTarget {
            upto: Offset(4),
            horizon: Offset(4),
            high_watermark: Offset(4),
        };
        replica.clean(OPTIONS)?;
        let stored: Vec<_> = batches
            .iter()
            .zip([0, 1, 3])
            .map(|(batch, at)| stamped(batch, at, 0))
            .collect();
        assert_eq!(
            replica
                .log
                .read_copy(Offset(0), usize::MAX, Offset(4))?
                .slices,
            stored,
            "{header:?}"
        );
    }
    Ok(())
}

#[test]
fn a_full_disk_is_reported_before_anything_is_written() -> Outcome {
    let mut replica = distinct()?;
    replica.disk.set_capacity(Some(1));
    let ops = replica.disk.ops();
    let Err(CleanError::Room(needed)) = replica.clean(OPTIONS) else {
        panic!("expected a full disk")
    };
    assert_eq!(replica.disk.ops(), ops);
    replica.disk.set_capacity(None);
    replica.clean(OPTIONS)?;
    assert_eq!(needed, replica.log.cleaned_bytes());
    Ok(())
}

#[test]
fn a_disk_that_fills_up_at_any_step_postpones_the_cleaning() -> Outcome {
    for steps in 0.. {
        let mut replica = Replica::written(1, 25)?;
        let mut pass = replica.begin(OPTIONS)?;
        if !(0..steps).all(|_| replica.step(&mut pass).unwrap()) {
            assert!(steps > 10);
            break;
        }
        replica.disk.set_capacity(Some(1));
        let error = next_swap(&mut pass).err();
        assert!(
            matches!(
                error,
                Some(CleanError::Room(_) | CleanError::Log(LogError::Full))
            ),
            "{error:?}"
        );
        drop(pass);
        replica.check_files()?;
        replica.check_every(37)?;
        replica.disk.set_capacity(None);
        replica.write(&mut TestRng(0), 1)?;
        replica.clean(OPTIONS)?;
        replica.check_every(37)?;
    }
    Ok(())
}

#[test]
fn the_cleaner_does_not_touch_the_files_of_a_closed_log() -> Outcome {
    for steps in 0.. {
        let mut replica = distinct()?;
        let (swap, mut pass) = (
            next_swap(&mut replica.begin(OPTIONS)?)?,
            replica.begin(OPTIONS)?,
        );
        if (0..steps).any(|_| pass.step().unwrap().swap.is_some()) {
            break;
        }
        replica.log.close();
        let ops = replica.disk.ops();
        assert!(matches!(
            pass.step(),
            Err(CleanError::Log(LogError::Closed))
        ));
        drop(pass);
        assert!(matches!(
            replica.swap(swap),
            Err(CleanError::Log(LogError::Closed))
        ));
        assert_eq!(replica.disk.ops(), ops);
        replica.restart()?;
        assert!(replica.cleaned_files().is_empty());
    }
    Ok(())
}

#[test]
fn the_second_of_two_concurrent_swaps_is_superseded() -> Outcome {
    let mut replica = distinct()?;
    let (first, second) = (
        next_swap(&mut replica.begin(OPTIONS)?)?,
        next_swap(&mut replica.begin(OPTIONS)?)?,
    );
    let mut late = replica.begin(OPTIONS)?;
    replica.log.swap(first, Box::new(Result::unwrap));
    assert_eq!(
        replica.log.cleaned().end,
        Offset(0),
        "a swap must not be visible before it is durable"
    );
    assert!(matches!(replica.swap(second), Err(CleanError::Superseded)));
    assert!(matches!(late.step(), Err(CleanError::Superseded)));
    assert_eq!(replica.log.cleaned().swaps, 1);
    replica.check()
}

#[test]
fn an_in_flight_fetch_can_still_read_a_replaced_segment() -> Outcome {
    let mut replica = Replica::cleaned(1, 30)?;
    let (all, old) = (Offset(0)..replica.model.end(), replica.cleaned_paths());
    let LogReadOutcome::NeedsDevice(cold) = replica.log.read(all.start, 1, all.end)? else {
        panic!("expected a cold read")
    };
    let fetched = fetch(&replica.log, &all, 1 << 20)?;
    let rows = rows_of(&fetched, all.start)?;
    replica.set_full_target(replica.model.last_stable());
    replica.clean(OPTIONS)?;
    assert!(replica.disk.open(&old[0], Open::ReadOnly).is_err());
    assert_eq!(rows_of(&fetched, all.start)?, rows);
    assert_eq!(replica.log.warm(cold)?, []);
    replica.check()
}

#[test]
fn only_sealed_stable_segments_past_the_minimum_compaction_lag_are_cleanable() -> Outcome {
    let mut replica = distinct()?;
    replica.append(keyed(["active"], 5))?;
    let dirty = |end, older_than: Option<i64>| {
        replica
            .log
            .dirty(Offset(0)..Offset(end), older_than.map(Timestamp))
    };
    let all = dirty(13, None)?;
    assert_eq!(
        (all.bytes, all.cleanable_end),
        (replica.log.size_bytes(), Some(Offset(12)))
    );
    assert_eq!(
        (all.since, all.active_since),
        (Some(Timestamp(NOW)), Some(Timestamp(5)))
    );
    assert_eq!(dirty(7, None)?.cleanable_end, Some(Offset(7)));
    let old = dirty(13, Some(NOW + 2000))?;
    assert_eq!(
        (old.cleanable_end, old.is_too_young),
        (Some(Offset(3)), true)
    );
    replica.clean(OPTIONS)?;
    let left = replica.log.dirty(Offset(0)..Offset(13), None)?;
    assert_eq!(
        (left.bytes, left.cleanable_end),
        (all.bytes - all.cleanable_bytes, None)
    );
    Ok(())
}
