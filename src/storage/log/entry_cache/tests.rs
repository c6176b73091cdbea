use super::*;
use crate::test_kit::{Kit, batch, stamped};

const ALL: usize = 1 << 20;

fn tail(kit: &Kit, offset: i64, max_bytes: usize, end: i64) -> Option<(Bytes, i64)> {
    let fetched = kit.log.read_tail(Offset(offset), max_bytes, Offset(end))?;
    Some((fetched.slices.concat().into(), fetched.next_offset.0))
}

/// Creates a log with one record, which a consumer has read.
fn tailed() -> Kit {
    let kit = Kit::new(1 << 20);
    kit.append(1, batch(0, 1, 100));
    assert_eq!(tail(&kit, 0, ALL, 1), None, "the log had no reader yet");
    kit
}

fn apply(kit: &Kit, id: LogId) {
    let applied = kit.log.cached_summaries(&(id.index..id.index.next()), 1);
    assert!(applied.is_some());
}

#[test]
fn a_tail_read_returns_the_same_bytes_as_a_read_from_the_file() {
    let kit = tailed();
    kit.append(1, batch(1, 2, 100));
    kit.append_raft(2, RaftEntryKind::Blank, b"");
    kit.append(2, batch(2, 3, 100));
    apply(&kit, kit.append(2, batch(3, 1, 100)));

    for (offset, max_bytes, end, next) in [
        (1, ALL, 7, 7),
        (2, ALL, 7, 7),
        (3, ALL, 7, 7),
        (1, ALL, 6, 6),
        (1, ALL, 5, 3),
        (1, 1, 7, 3),
    ] {
        let from_file = kit.read(offset, max_bytes, end).unwrap();
        assert_eq!(tail(&kit, offset, max_bytes, end), Some((from_file, next)));
    }
    assert_eq!(tail(&kit, 3, ALL, 5), None, "the batch is not visible");
    assert_eq!(tail(&kit, 0, ALL, 7), None, "the first batch is not cached");
}

#[test]
fn a_tail_read_does_not_return_truncated_batches() {
    let kit = tailed();
    let truncated = kit.append(1, batch(1, 1, 100));
    kit.log.truncate_from(truncated.index).unwrap();
    assert_eq!(tail(&kit, 1, ALL, 2), None);

    let replacement = batch(2, 1, 100);
    kit.append(2, replacement.clone());
    let expected = stamped(&replacement, 1, 2).into();
    assert_eq!(tail(&kit, 1, ALL, 2), Some((expected, 2)));
}

#[test]
fn large_batches_and_large_reads_are_not_served_from_the_cache() {
    let kit = tailed();
    kit.append(1, batch(1, 1, TAIL_BATCH_BYTES_MAX));
    assert_eq!(tail(&kit, 1, ALL, 2), None);

    for seed in 2..12 {
        kit.append(1, batch(seed, 1, 4 << 10));
    }
    assert_eq!(tail(&kit, 2, ALL, 12), None);
    assert!(tail(&kit, 10, ALL, 12).is_some());
}

#[test]
fn cached_batches_are_bounded_and_are_freed_after_the_reader_leaves() {
    for value_bytes in [10, 4 << 10] {
        let kit = tailed();
        let cached_bytes = || kit.log.shared().recent.batch_bytes;
        for offset in 1..100 {
            apply(&kit, kit.append(1, batch(1, 1, value_bytes)));
            assert!(tail(&kit, offset, ALL, offset + 1).is_some());
            assert!(cached_bytes() <= TAIL_BYTES_MAX + TAIL_BATCH_BYTES_MAX);
        }
        for _ in 0..2 * TAIL_APPENDS {
            apply(&kit, kit.append(1, batch(1, 1, value_bytes)));
        }
        assert_eq!(cached_bytes(), 0);
    }
}
