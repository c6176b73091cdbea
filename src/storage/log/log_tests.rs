//! End-to-end tests of a log: appends, all read paths, truncation, deletion, corruption and
//! recovery.

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex, Term, Timestamp};

use super::*;
use crate::disk::{Disk, Open};
use crate::entry::{EntryBody, RaftEntryKind};
use crate::test_kit::{Kit, PARTITION, assert_golden, batch, entry, stamped, timed_batch};

fn id(term: u64, index: u64) -> LogId {
    LogId {
        term: Term(term),
        index: RaftIndex(index),
    }
}

fn range(from: u64, to: u64) -> std::ops::Range<RaftIndex> {
    RaftIndex(from)..RaftIndex(to)
}

/// Creates a log with a blank entry, three batches, a membership entry, two batches and a command.
/// The batches have 2, 3, 4, 3 and 2 records, at offsets 0..14.
fn mixed(segment_bytes: u64) -> (Kit, Vec<Vec<u8>>) {
    let kit = Kit::new(segment_bytes);
    let mut stored = Vec::new();
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    let mut offset = 0;
    for (number, records) in [(0, 2), (1, 3), (2, 4)] {
        let one = batch(number, records, 50);
        kit.append(1, one.clone());
        stored.push(stamped(&one, offset, 1));
        offset += i64::try_from(records).expect("small");
    }
    kit.append_raft(1, RaftEntryKind::Membership, b"three voters");
    for (number, records) in [(3, 3), (4, 2)] {
        let one = batch(number, records, 50);
        kit.append(2, one.clone());
        stored.push(stamped(&one, offset, 2));
        offset += i64::try_from(records).expect("small");
    }
    kit.append_raft(2, RaftEntryKind::Command, b"log start 3");
    (kit, stored)
}

#[test]
fn client_reads_return_whole_batches_and_skip_raft_internal_entries() {
    for segment_bytes in [1 << 20, 600, 1] {
        let (kit, stored) = mixed(segment_bytes);
        let all = stored.concat();
        assert_eq!(
            kit.read(0, 1 << 20, 14).expect("there"),
            all,
            "segments of {segment_bytes}"
        );
        assert_eq!(
            kit.read(3, 1 << 20, 14).expect("there"),
            stored[1..].concat(),
            "from within a batch"
        );
        assert_eq!(
            kit.read(0, 1 << 20, 5).expect("there"),
            stored[..2].concat(),
            "nothing at or above the visible end"
        );
        assert_eq!(
            kit.read(5, 1, 14).expect("there"),
            stored[2],
            "one batch, however large"
        );
        assert_eq!(
            kit.read(5, stored[2].len() + 1, 14).expect("there"),
            stored[2]
        );
        assert_eq!(
            kit.read(2, stored[1].len() + stored[2].len(), 9)
                .expect("there"),
            stored[1..3].concat()
        );
        assert_eq!(kit.read(14, 1 << 20, 14).expect("the end"), Bytes::new());
        assert!(matches!(
            kit.read(14, 1, 13),
            Err(ReadError::OutOfRange { .. })
        ));
        assert!(matches!(
            kit.read(15, 1, 100),
            Err(ReadError::OutOfRange { .. })
        ));
        let copy = kit
            .log
            .read_copy(Offset(3), 1 << 20, Offset(14))
            .expect("there");
        assert_eq!(copy.slices.concat(), stored[1..].concat());
        assert_eq!(copy.next_offset, Offset(14));
    }
}

#[test]
fn reads_return_the_same_data_after_a_kill_and_after_a_clean_shutdown() {
    for segment_bytes in [1 << 20, 600] {
        let (kit, stored) = mixed(segment_bytes);
        let before = kit.log.state();
        let kit = kit.restart(segment_bytes);
        let after = LogState {
            flushed: before.last,
            ..before
        };
        assert_eq!(
            kit.log.state(),
            after,
            "after kill -9, all written entries are recovered and durable"
        );
        assert_eq!(kit.read(0, 1 << 20, 14).expect("there"), stored.concat());
        let kit = kit.stop_and_start(segment_bytes);
        assert_eq!(kit.log.state(), after);
        assert_eq!(kit.read(0, 1 << 20, 14).expect("there"), stored.concat());
        assert!(
            kit.recovered.cut.is_none()
                && kit.recovered.damage.is_empty()
                && !kit.recovered.forgotten
        );
    }
}

#[test]
fn recovery_reads_nothing_after_a_checkpoint_and_a_clean_shutdown() {
    let (kit, _) = mixed(600);
    kit.checkpoint(0);
    let kit = kit.stop_and_start(600);
    assert_eq!(kit.recovered.read_bytes, 0);
    assert_eq!(kit.log.state().last, Some(id(2, 7)));
    assert_eq!(
        kit.recovered.checkpoint.as_ref().map(|it| it.id),
        Some(id(2, 7))
    );
    assert_eq!(kit.log.epochs().len(), 2);
}

#[test]
fn raft_reads_back_entries_and_summaries() {
    for segment_bytes in [1 << 20, 600] {
        let (kit, stored) = mixed(segment_bytes);
        let kit = if segment_bytes == 600 {
            kit.restart(600)
        } else {
            kit
        };
        let all = kit.log.read_entries(range(0, 8), u64::MAX).expect("there");
        assert_eq!(
            all.iter().map(|it| it.id).collect::<Vec<_>>(),
            [
                id(1, 0),
                id(1, 1),
                id(1, 2),
                id(1, 3),
                id(1, 4),
                id(2, 5),
                id(2, 6),
                id(2, 7)
            ]
        );
        assert_eq!(
            all.iter().map(|it| it.base_offset.0).collect::<Vec<_>>(),
            [0, 0, 2, 5, 9, 9, 12, 14]
        );
        assert_eq!(all[3].body, EntryBody::Records(stored[2].clone().into()));
        assert_eq!(
            all[4].body,
            EntryBody::Raft {
                kind: RaftEntryKind::Membership,
                body: Bytes::from_static(b"three voters")
            }
        );
        assert_eq!(
            kit.log
                .read_entries(range(2, 8), 1)
                .expect("one at least")
                .len(),
            1
        );
        assert!(matches!(
            kit.log.read_entries(range(7, 9), 1),
            Err(LogError::NoSuchEntries { .. })
        ));
        let summaries = kit.log.summaries(range(3, 8), 100).expect("there");
        assert_eq!(summaries.len(), 5);
        assert_eq!(summaries[0].header.record_count, 4);
        assert_eq!(
            summaries[4].raft_body,
            Some((RaftEntryKind::Command, Bytes::from_static(b"log start 3")))
        );
        assert_eq!(kit.log.summaries(range(0, 8), 3).expect("there").len(), 3);
        assert_eq!(
            kit.log.memberships(range(0, 8), 9).expect("there"),
            [(id(1, 4), Bytes::from_static(b"three voters"))]
        );
        assert_eq!(kit.log.id_at(RaftIndex(5)), Some(id(2, 5)));
        assert_eq!(kit.log.id_at(RaftIndex(8)), None);
    }
}

#[test]
fn an_append_with_a_bad_index_term_or_batch_is_rejected_and_changes_nothing() {
    let (kit, _) = mixed(1 << 20);
    let before = kit.log.state();
    let blank = || EntryBody::Raft {
        kind: RaftEntryKind::Blank,
        body: Bytes::new(),
    };
    let append = |entries: &[entry::NewEntry]| kit.log.append(entries).expect_err("refused");
    assert!(matches!(
        append(&[entry(2, 9, blank())]),
        LogError::Gap { .. }
    ));
    assert!(matches!(
        append(&[entry(2, 7, blank())]),
        LogError::Gap { .. }
    ));
    assert!(matches!(
        append(&[entry(2, 8, blank()), entry(2, 10, blank())]),
        LogError::Gap { .. }
    ));
    assert!(matches!(
        append(&[entry(1, 8, blank())]),
        LogError::TermFalls { .. }
    ));
    let short = batch(1, 1, 10).slice(..70);
    assert!(matches!(
        append(&[entry(2, 8, EntryBody::Records(short))]),
        LogError::NotABatch(_)
    ));
    assert_eq!(kit.log.state(), before);
    kit.append_raft(2, RaftEntryKind::Blank, b"");
}

#[test]
fn a_large_append_is_split_across_segments() {
    let kit = Kit::new(1000);
    let entries: Vec<_> = (0..700)
        .map(|index| entry(1, index, EntryBody::Records(batch(index, 2, 100))))
        .collect();
    let appended = kit.log.append(&entries).expect("the disk works");
    assert_eq!(
        appended,
        LogAppendInfo {
            last: id(1, 699),
            next_offset: Offset(1400)
        }
    );
    let segments = kit.log.segments();
    assert!(segments.len() > 100);
    assert!(segments.iter().all(|segment| segment.size_bytes <= 1000));
    assert!(
        segments
            .windows(2)
            .all(|pair| pair[0].next_index == pair[1].first_index && pair[0].sealed)
    );
    let huge = batch(1, 1, 5000);
    kit.append(1, huge.clone());
    kit.append(1, batch(2, 1, 10));
    let segments = kit.log.segments();
    assert_eq!(
        segments[segments.len() - 2].next_index.0 - segments[segments.len() - 2].first_index.0,
        1
    );
    assert_eq!(
        kit.read(1400, 1, 1402).expect("there"),
        stamped(&huge, 1400, 1)
    );
}

#[test]
fn a_flush_reports_only_entries_written_before_it_began_as_durable() {
    let (kit, _) = mixed(600);
    let plan = kit.log.begin_flush().expect("all is dirty");
    kit.append(2, batch(9, 1, 10));
    plan.run().expect("the disk works");
    assert_eq!(
        kit.log.end_flush(plan).expect("the disk works"),
        Some(id(2, 7))
    );
    assert_eq!(kit.log.state().flushed, Some(id(2, 7)));
    let kit = Kit::open(kit.disk.after_power_cut(), 600, false);
    assert!(kit.log.state().last >= Some(id(2, 7)));
    kit.append(2, batch(9, 1, 10));
    kit.flush();
    assert!(kit.log.begin_flush().is_none());
}

#[test]
fn a_failed_sync_fails_all_later_flushes_and_appends() {
    let (kit, _) = mixed(1 << 20);
    let plan = kit.log.begin_flush().expect("all is dirty");
    kit.disk.fail_sync_at(kit.disk.counters().syncs);
    assert!(plan.run().is_err());
    assert!(matches!(kit.log.end_flush(plan), Err(LogError::Failed)));
    let again = kit.log.begin_flush().expect("nothing is durable");
    assert!(
        again.run().is_err(),
        "the flush must fail even though a retried sync would succeed"
    );
    let blank = EntryBody::Raft {
        kind: RaftEntryKind::Blank,
        body: Bytes::new(),
    };
    assert!(matches!(
        kit.log.append(&[entry(2, 8, blank)]),
        Err(LogError::Failed)
    ));
    assert_eq!(kit.log.state().flushed, None);
}

#[test]
fn truncated_entries_are_replaced_and_do_not_reappear_after_a_restart() {
    for segment_bytes in [1 << 20, 600] {
        for from in 0..8 {
            let (kit, _) = mixed(segment_bytes);
            kit.flush();
            let before = kit.log.read_entries(range(0, 8), u64::MAX).expect("there");
            kit.log
                .truncate_from(RaftIndex(from))
                .expect("none is committed");
            let state = kit.log.state();
            assert_eq!(
                state.last,
                from.checked_sub(1)
                    .and_then(|last| before.get(usize::try_from(last).unwrap()).map(|it| it.id))
            );
            assert_eq!(
                state.log_end_offset,
                before[usize::try_from(from).unwrap()].base_offset
            );
            assert_eq!(state.flushed, state.last);
            let one = batch(77, 2, 30);
            kit.append_at(9, from, EntryBody::Records(one.clone()));
            kit.append_at(9, from + 1, EntryBody::Records(one.clone()));
            kit.flush();
            let offset = state.log_end_offset.0;
            let expected = [stamped(&one, offset, 9), stamped(&one, offset + 2, 9)].concat();
            assert_eq!(
                kit.read(offset, 1 << 20, offset + 4).expect("there"),
                expected
            );
            let kit = Kit::open(kit.disk.after_power_cut(), segment_bytes, false);
            assert_eq!(
                kit.read(offset, 1 << 20, offset + 4).expect("there"),
                expected
            );
            let after = kit
                .log
                .read_entries(range(0, from + 2), u64::MAX)
                .expect("there");
            let kept = usize::try_from(from).unwrap();
            assert_eq!(after[..kept], before[..kept]);
            assert_eq!(kit.log.state().last, Some(id(9, from + 1)));
            assert!(
                kit.recovered.damage.is_empty() && !kit.recovered.forgotten,
                "{:?}",
                kit.recovered
            );
        }
    }
}

#[test]
fn a_flush_begun_before_a_truncation_does_not_mark_later_entries_durable() {
    let (kit, _) = mixed(1 << 20);
    let plan = kit.log.begin_flush().expect("all is dirty");
    kit.log
        .truncate_from(RaftIndex(3))
        .expect("none is committed");
    for index in 3..9 {
        kit.append_at(5, index, EntryBody::Records(batch(index, 1, 10)));
    }
    plan.run().expect("the disk works");
    assert_eq!(kit.log.end_flush(plan).expect("the disk works"), None);
    kit.flush();
    assert_eq!(kit.log.state().flushed, Some(id(5, 8)));
}

#[test]
fn committed_entries_cannot_be_truncated() {
    let (kit, _) = mixed(1 << 20);
    kit.log.save_committed(id(1, 3));
    assert!(matches!(
        kit.log.truncate_from(RaftIndex(3)),
        Err(LogError::TruncateCommitted { .. })
    ));
    kit.log.truncate_from(RaftIndex(4)).expect("not committed");
    assert_eq!(kit.log.state().last, Some(id(1, 3)));
}

#[test]
fn holds_requires_a_matching_term_and_index() {
    let (kit, _) = mixed(1 << 20);
    let last = kit.log.state().last.expect("there are entries");
    assert!(kit.log.holds(last));
    assert!(
        !kit.log.holds(LogId {
            term: Term(last.term.0 + 1),
            ..last
        }),
        "the term at this index differs"
    );
    assert!(
        !kit.log.holds(LogId {
            index: last.index.next(),
            ..last
        }),
        "the index is past the end of the log"
    );
    assert!(!kit.log.holds(LogId {
        index: RaftIndex(u64::MAX),
        term: Term(u64::MAX)
    }));
    kit.log.save_committed(id(1, 3));
    assert_eq!(
        kit.log.committed(),
        Some(id(1, 3)),
        "the commit is known before a flush"
    );
}

#[test]
fn the_journaled_commit_index_and_checkpoints_never_pass_the_flushed_index() {
    let (kit, _) = mixed(1 << 20);
    kit.log.save_committed(id(1, 3));
    assert_eq!(
        kit.journal.group(PARTITION).committed,
        None,
        "nothing is durable"
    );
    kit.flush();
    assert_eq!(kit.journal.group(PARTITION).committed, Some(id(1, 3)));
    let checkpoint = kit.checkpoint(0);
    kit.append(2, batch(1, 1, 1));
    let ahead = Checkpoint {
        id: id(2, 8),
        ..checkpoint
    };
    assert!(matches!(
        kit.log.put_checkpoint(ahead, Box::new(|_| {})),
        Err(LogError::NotFlushed { .. })
    ));
}

#[test]
fn purged_entries_stay_readable_by_clients_until_their_segments_are_deleted() {
    let (kit, stored) = mixed(600);
    kit.flush();
    kit.log.purge(id(1, 2)).expect("in the log");
    assert!(matches!(
        kit.log.read_entries(range(2, 4), 9),
        Err(LogError::NoSuchEntries { .. })
    ));
    assert_eq!(
        kit.log.read_entries(range(3, 4), 9).expect("there").len(),
        1
    );
    assert_eq!(
        kit.log.delete_before(Offset(0)),
        DeletedSegments::default(),
        "clients may still read them"
    );
    assert_eq!(kit.read(0, 1 << 20, 14).expect("there"), stored.concat());
    kit.log.purge(id(2, 7)).expect("in the log");
    let files = kit.files(".log").len();
    let deleted = kit.log.delete_before(Offset(9));
    assert!(deleted.segments > 0 && deleted.bytes > 0);
    assert_eq!(kit.files(".log").len(), files - deleted.segments);
    let first = kit.log.local_log_start_offset();
    assert!(first > Offset(0) && first <= Offset(9));
    assert_eq!(
        kit.read(9, 1 << 20, 14).expect("there"),
        stored[3..].concat()
    );
    assert!(matches!(
        kit.read(0, 1, 14),
        Err(ReadError::OutOfRange { .. })
    ));
    let kit = Kit::open(kit.disk.after_power_cut(), 600, false);
    assert_eq!(kit.log.state().purged, Some(id(2, 7)));
    assert_eq!(kit.log.state().last, Some(id(2, 7)));
    assert_eq!(kit.log.state().log_end_offset, Offset(14));
    kit.append(2, batch(1, 1, 10));
}

#[test]
fn a_failed_file_removal_can_be_retried_and_does_not_block_appends() {
    let kit = Kit::new(4000);
    for seed in 0..4 {
        kit.append(1, batch(seed, 1, 3000));
    }
    kit.flush();
    // Replace the first segment's index file with a directory, so that removing it as a file fails.
    let index = format!("{}/{}", directory(PARTITION), kit.files(".index")[0]);
    kit.disk.remove_file(&index).expect("it is there");
    kit.disk.create_dir_all(&index).expect("the disk works");
    kit.log.purge(id(1, 2)).expect("in the log");
    assert_eq!(kit.log.delete_before(Offset(3)).segments, 3);
    assert_eq!(kit.files(".log").len(), 3);
    kit.append(1, batch(4, 1, 10));
    kit.disk.remove_dir_all(&index).expect("it is there");
    kit.log.retry_removal();
    assert_eq!(kit.files(".log").len(), 1);
}

#[test]
fn a_purge_past_the_log_end_requires_a_checkpoint_and_resets_the_log() {
    let (kit, _) = mixed(600);
    kit.flush();
    assert!(matches!(
        kit.log.purge(id(4, 100)),
        Err(LogError::PurgeWithoutCheckpoint { .. })
    ));
    assert_eq!(kit.log.state().last, Some(id(2, 7)));
    let received = Checkpoint {
        id: id(4, 100),
        membership: Bytes::new(),
        next_offset: Offset(500),
        log_start: Offset(500),
        epochs: Vec::new(),
        machine: Bytes::new(),
        place: None,
        roll: true,
    };
    kit.journal.put_checkpoint(
        PARTITION,
        received,
        Box::new(|result| result.expect("the disk works")),
    );
    // Crash between storing the checkpoint and purging. Reopening the log completes the purge.
    let crashed = Kit::open(kit.disk.crash_process(), 600, false);
    assert_eq!(crashed.log.state().last, Some(id(4, 100)));
    assert_eq!(crashed.log.state().purged, Some(id(4, 100)));
    assert!(!crashed.recovered.forgotten);
    crashed.log.purge(id(4, 100)).expect("it is there already");
    let one = batch(1, 2, 10);
    crashed.append(4, one.clone());
    crashed.flush();
    let kit = Kit::open(crashed.disk.after_power_cut(), 600, false);
    assert_eq!(kit.log.state().last, Some(id(4, 101)));
    assert_eq!(
        kit.read(500, 99, 502).expect("there"),
        stamped(&one, 500, 4)
    );
}

#[test]
fn a_record_is_found_by_its_timestamp() {
    for segment_bytes in [1 << 20, 400] {
        let kit = Kit::new(segment_bytes);
        kit.append_raft(1, RaftEntryKind::Blank, b"");
        for (number, timestamp) in [(0, 1000), (1, 3000), (2, 2000), (3, 9000), (4, 8000)] {
            kit.append(1, timed_batch(number, 3, 20, timestamp));
        }
        let kit = if segment_bytes == 400 {
            kit.restart(400)
        } else {
            kit
        };
        let find = |timestamp, end| {
            let found = kit
                .log
                .offset_for_time(Timestamp(timestamp), Offset(0)..Offset(end))
                .expect("the disk works");
            found.map(|it| (it.offset.0, it.timestamp.0, it.epoch.0))
        };
        assert_eq!(find(0, 15), Some((0, 1000, 1)));
        assert_eq!(find(1001, 15), Some((1, 1001, 1)), "within a batch");
        assert_eq!(find(1003, 15), Some((3, 3000, 1)));
        assert_eq!(find(3002, 15), Some((5, 3002, 1)));
        assert_eq!(
            find(3003, 15),
            Some((9, 9000, 1)),
            "a later batch may have an earlier timestamp"
        );
        assert_eq!(find(3003, 9), None, "not visible");
        assert_eq!(find(9003, 15), None);
        let behind = |timestamp, start| {
            let found = kit
                .log
                .offset_for_time(Timestamp(timestamp), Offset(start)..Offset(15))
                .expect("the disk works");
            found.map(|it| (it.offset.0, it.timestamp.0))
        };
        assert_eq!(
            behind(0, 2),
            Some((2, 1002)),
            "the log start offset is within a batch"
        );
        assert_eq!(behind(3001, 5), Some((5, 3002)));
        assert_eq!(behind(3002, 6), Some((9, 9000)));
        assert_eq!(behind(9000, 10), Some((10, 9001)));
        assert_eq!(behind(9000, 12), None);
        let highest = |end| {
            let found = kit
                .log
                .max_timestamp(Offset(0)..Offset(end))
                .expect("the disk works");
            found.map(|it| (it.offset.0, it.timestamp.0))
        };
        assert_eq!(highest(15), Some((11, 9002)));
        assert_eq!(highest(9), Some((5, 3002)));
        assert_eq!(highest(0), None);
    }
}

#[test]
fn leader_epoch_lookups_are_correct_after_a_restart() {
    let (kit, _) = mixed(600);
    let kit = kit.restart(600);
    assert_eq!(
        kit.log.end_offset_for_epoch(Term(1)),
        Some((Term(1), Offset(9)))
    );
    assert_eq!(
        kit.log.end_offset_for_epoch(Term(2)),
        Some((Term(2), Offset(14)))
    );
    assert_eq!(kit.log.end_offset_for_epoch(Term(3)), None);
    assert_eq!(kit.log.epoch_at(Offset(8)), Some(Term(1)));
    assert_eq!(kit.log.epoch_at(Offset(9)), Some(Term(2)));
}

#[test]
fn a_batch_with_a_flipped_bit_is_reported_and_not_served_and_the_log_stays_writable() {
    for (in_header, sealed) in [(false, false), (false, true), (true, false), (true, true)] {
        let (kit, stored) = mixed(1 << 20);
        kit.checkpoint_at_start();
        kit.flush();
        if sealed {
            kit.log.roll().expect("the disk works");
            kit.append_raft(2, RaftEntryKind::Command, b"on");
            kit.flush();
        }
        let kit = kit.stop_and_start(1 << 20);
        // Corrupt the third batch (offsets 5..9), which follows the blank entry and two batches.
        let at = 61 + stored[0].len() + stored[1].len();
        let path = format!("{}/{}", directory(PARTITION), kit.files(".log")[0]);
        let bit = u64::try_from(if in_header { at + 7 } else { at + 100 }).expect("small");
        let kit = Kit::open(kit.disk.crash_process(), 1 << 20, true);
        let disk = kit.disk.crash_process();
        disk.flip_bit(&path, bit, 2).expect("there");
        let mut disk = disk;
        for clean in [true, false] {
            let kit = Kit::open(disk, 1 << 20, clean);
            assert!(
                kit.recovered.cut.is_none() && !kit.recovered.forgotten,
                "{:?}",
                kit.recovered
            );
            assert_eq!(
                kit.read(0, 1 << 20, 14).expect("there"),
                stored[..2].concat()
            );
            let error = kit.read(6, 1 << 20, 14).expect_err("damaged");
            let ReadError::Corrupt(damage) = error else {
                panic!("{error}")
            };
            assert_eq!(damage.offsets.start, Offset(5));
            assert_eq!(damage.path, path);
            assert!(kit.log.damage().contains(&damage));
            assert!(matches!(
                kit.log.read_entries(range(3, 4), 1),
                Err(LogError::Damaged(_))
            ));
            if !in_header {
                assert_eq!(damage.offsets, Offset(5)..Offset(9));
                assert_eq!(
                    kit.read(9, 1 << 20, 14).expect("there"),
                    stored[3..].concat()
                );
            }
            let end = kit.log.state().log_end_offset.0;
            kit.append(2, batch(50, 1, 10));
            assert_eq!(
                kit.read(end, 99, end + 1).expect("still writable"),
                stamped(&batch(50, 1, 10), end, 2)
            );
            let kit = if clean {
                kit.stop_and_start(1 << 20)
            } else {
                kit
            };
            disk = kit.disk.crash_process();
        }
    }
}

#[test]
fn cold_bytes_are_checked_before_they_are_served() {
    let (kit, stored) = mixed(1 << 20);
    kit.flush();
    let path = format!("{}/{}", directory(PARTITION), kit.files(".log")[0]);
    assert!(matches!(
        kit.log.read(Offset(0), 99, Offset(14)).expect("there"),
        LogReadOutcome::Fetched(_)
    ));
    kit.disk.set_cold(&path).expect("there");
    let at = u64::try_from(61 + stored[0].len() + 100).expect("small");
    kit.disk.flip_bit(&path, at, 1).expect("there");
    let LogReadOutcome::NeedsDevice(cold) = kit.log.read(Offset(0), 99, Offset(14)).expect("there")
    else {
        panic!("a cold read must return NeedsDevice");
    };
    let found = kit.log.warm(cold).expect("the disk works");
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].offsets, Offset(2)..Offset(5));
    assert_eq!(kit.read(0, 1 << 20, 14).expect("there"), stored[0]);
    assert!(matches!(
        kit.read(2, 1 << 20, 14),
        Err(ReadError::Corrupt(_))
    ));
    assert_eq!(
        kit.read(5, 1 << 20, 14).expect("there"),
        stored[2..].concat()
    );
}

#[test]
fn recovery_reports_data_loss_when_flushed_entries_are_missing_from_the_log_end() {
    let (kit, _) = mixed(1 << 20);
    kit.checkpoint(0);
    let path = format!("{}/{}", directory(PARTITION), kit.files(".log")[0]);
    let file = kit.disk.open(&path, Open::Existing).expect("there");
    file.set_len(file.len().expect("a length") - 1)
        .expect("the disk works");
    file.sync().expect("the disk works");
    let kit = kit.restart(1 << 20);
    assert!(kit.recovered.forgotten);
    assert_eq!(kit.log.state().last, Some(id(2, 6)));
    assert_eq!(
        kit.recovered.checkpoint, None,
        "no state is ahead of the log"
    );
    let disk = kit.disk.crash_process();
    disk.remove_file(&path).expect("there");
    let kit = Kit::open(disk, 1 << 20, false);
    assert!(kit.recovered.forgotten);
}

#[test]
fn a_garbage_tail_is_truncated_saved_to_a_cut_file_and_reported() {
    let (kit, _) = mixed(1 << 20);
    kit.flush();
    let path = format!("{}/{}", directory(PARTITION), kit.files(".log")[0]);
    let file = kit.disk.open(&path, Open::Existing).expect("there");
    let end = file.len().expect("a length");
    file.write_at(end, &[std::io::IoSlice::new(&[7; 100])])
        .expect("the disk works");
    let kit = kit.restart(1 << 20);
    let cut = kit
        .recovered
        .cut
        .as_ref()
        .expect("the garbage tail is truncated");
    assert_eq!((cut.position, cut.bytes), (end, 100));
    assert_eq!(kit.files(".cut").len(), 1);
    assert_eq!(kit.log.state().last, Some(id(2, 7)));
    let file = kit
        .disk
        .open(cut.kept_as.as_ref().expect("kept"), Open::ReadOnly)
        .expect("there");
    assert_eq!(file.len().expect("a length"), 100);
    assert!(kit.restart(1 << 20).recovered.cut.is_none());
}

#[test]
fn sealed_segments_have_index_files_and_reads_tolerate_a_corrupt_one() {
    let kit = Kit::new(100_000);
    let mut offset = 0;
    for number in 0..100 {
        kit.append(1, batch(number, 1, 5000));
        offset += 1;
    }
    let indexes = kit.files(".index");
    assert_eq!(
        indexes.len(),
        kit.files(".log").len() - 1,
        "one for each sealed segment"
    );
    let kit = kit.stop_and_start(100_000);
    assert_eq!(kit.files(".index").len(), kit.files(".log").len());
    let path = format!("{}/{}", directory(PARTITION), indexes[2]);
    kit.disk.flip_bit(&path, 40, 0).expect("there");
    for from in 0..offset {
        let one = stamped(
            &batch(u64::try_from(from).expect("small"), 1, 5000),
            from,
            1,
        );
        assert_eq!(kit.read(from, 1, offset).expect("there"), one);
        let by_index = kit.log.read_entries(
            range(
                u64::try_from(from).expect("small"),
                u64::try_from(from).expect("small") + 1,
            ),
            1,
        );
        assert_eq!(
            by_index.expect("there")[0].body,
            EntryBody::Records(one.into())
        );
    }
}

#[test]
fn the_bytes_of_entries_and_index_files_do_not_change() {
    let (kit, _) = mixed(1 << 20);
    let active = kit.log.active().expect("there are entries");
    active.write_index(&kit.disk).expect("the disk works");
    for suffix in [".log", ".index"] {
        let files = kit.files(suffix);
        assert_eq!(
            files,
            [format!(
                "00000000000000000000-00000000000000000000-0000000000{suffix}"
            )]
        );
        let file = kit
            .disk
            .open(
                &format!("{}/{}", directory(PARTITION), files[0]),
                Open::ReadOnly,
            )
            .expect("there");
        let mut bytes = vec![0; usize::try_from(file.len().expect("a length")).expect("small")];
        file.read_at(0, &mut bytes).expect("read");
        assert_golden(if suffix == ".log" { "segment" } else { "index" }, &bytes);
    }
}

#[test]
fn readers_get_valid_batches_during_concurrent_appends() {
    let kit = Arc::new(Kit::new(200_000));
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut offset = 0;
                while offset < 500 {
                    let end = kit.log.state().log_end_offset.0;
                    if end > offset {
                        let bytes = kit.read(offset, 20_000, end).expect("there");
                        let header =
                            ottla_protocol::batch::BatchHeader::parse(&bytes).expect("a batch");
                        assert_eq!(header.base_offset, offset);
                        let mut rest = &bytes[..];
                        while let Ok(header) = ottla_protocol::batch::BatchHeader::parse(rest) {
                            assert!(ottla_protocol::batch::crc_matches(
                                &rest[..header.size_bytes()]
                            ));
                            offset = header.next_offset();
                            rest = &rest[header.size_bytes()..];
                        }
                    }
                }
            });
        }
        for number in 0..500 {
            kit.append(1, batch(number, 1, 2000));
            if number % 50 == 0 {
                kit.flush();
            }
        }
    });
}

impl Kit {
    /// Stores a checkpoint at the first entry, so that recovery scans all later entries.
    fn checkpoint_at_start(&self) {
        self.flush();
        self.checkpoint_at(0, 0, false);
    }
}

#[test]
fn cold_bytes_that_another_reader_has_loaded_are_checked_too() {
    let (kit, stored) = mixed(1 << 20);
    kit.flush();
    let path = format!("{}/{}", directory(PARTITION), kit.files(".log")[0]);
    kit.disk.set_cold(&path).expect("there");
    kit.disk
        .flip_bit(&path, 61 + stored[0].len() as u64 + 100, 1)
        .expect("there");
    kit.log
        .read_copy(Offset(5), 1, Offset(14))
        .expect("this batch is intact");
    assert!(matches!(
        kit.read(2, 1 << 20, 14),
        Err(ReadError::Corrupt(_))
    ));
}
