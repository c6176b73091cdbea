//! Tests of what an idle log keeps, and of the cost of opening and closing it.

use std::sync::Arc;

use ottla_base::ids::{Offset, PartitionId, PartitionIndex, RaftIndex, Timestamp};

use crate::append::SLACK_BYTES;
use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, DiskFile, Lane, Open};
use crate::entry::{EntryBody, RaftEntryKind};
use crate::index::Index;
use crate::journal::Journal;
use crate::name::{TOPICS, directory};
use crate::synced_dirs::SHARED_SYNC_LOGS_MIN;
use crate::test_kit::{Kit, PARTITION, batch, checkpoint_at, entry, stamped, timed_batch};
use crate::{Log, LogConfig, LogRecoveryReport, PreviousShutdown};

const SEGMENT_BYTES: u64 = 1 << 30;
const BLOCK_BYTES: u64 = 4096;

/// Appends and checkpoints a blank entry and `count` batches, the way a leader does. The batch at
/// offset `n` has the timestamp `1000 + n`.
fn write(kit: &Kit, count: i64, value_bytes: usize) {
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    for number in 0..count {
        let batch = timed_batch(0, 1, value_bytes, 1000 + number);
        kit.log.reserve(batch.len() as u64).unwrap();
        kit.append(1, batch);
    }
    kit.checkpoint(0);
    kit.log.mark_flushed();
}

fn written(count: i64, value_bytes: usize) -> Kit {
    let kit = Kit::new(SEGMENT_BYTES);
    write(&kit, count, value_bytes);
    kit
}

/// Returns the space that is allocated beyond the end of the active segment.
fn spare_bytes(kit: &Kit) -> u64 {
    let size = kit.log.active().unwrap().file.size().unwrap();
    size.allocated - size.len
}

fn has_only_slack(kit: &Kit) -> bool {
    (SLACK_BYTES..SLACK_BYTES + BLOCK_BYTES).contains(&spare_bytes(kit))
}

/// Returns the memory used by the log, its segments and its caches.
fn retained_bytes(log: &Log) -> usize {
    let shared = log.shared();
    let segments = shared.segments.iter().map(|segment| {
        let index = segment.lock().index.as_ref().map_or(0, Index::heap_bytes);
        size_of_val(&**segment) + index
    });
    size_of::<Log>() + shared.recent.heap_bytes() + segments.sum::<usize>()
}

#[test]
fn a_log_with_one_small_record_is_shrunk_and_closed_without_disk_access() {
    let kit = written(1, 100);
    let ops = kit.disk.ops();
    kit.log.shrink();
    kit.log.close_cleanly().unwrap();
    assert_eq!(kit.disk.ops(), ops);
    assert!(has_only_slack(&kit));
    assert_eq!(kit.files("").len(), 1);
}

#[test]
fn a_large_log_releases_its_index_and_space_and_is_then_closed_without_disk_access() {
    let kit = written(150, 10_000);
    assert!(spare_bytes(&kit) > 100_000 && retained_bytes(&kit.log) > 10_000);
    kit.log.shrink();
    assert!(has_only_slack(&kit));
    let retained = retained_bytes(&kit.log);
    assert!(retained <= 2048, "{retained} bytes");

    let before = kit.disk.counters();
    assert!(kit.read(150, 1 << 20, 150).unwrap().is_empty());
    assert!(!kit.log.roll_due(Timestamp(0)).unwrap());
    let segment = kit.log.segments()[0];
    assert!(!kit.log.is_older(&segment, Timestamp(1100)).unwrap());
    kit.log.close_cleanly().unwrap();
    assert_eq!(kit.disk.counters(), before);
}

#[test]
fn reads_and_lookups_span_the_entries_from_before_and_after_shrinking() {
    let kit = written(100, 10_000);
    kit.log.shrink();
    kit.append_raft(2, RaftEntryKind::Blank, b"");
    let newest = timed_batch(1, 1, 100, 5000);
    kit.append(2, newest.clone());
    let at = |time| {
        let found = kit
            .log
            .offset_for_time(Timestamp(time), Offset(0)..Offset(101));
        found.unwrap().map(|found| found.offset.0)
    };
    assert_eq!([at(5001), at(5000), at(1050)], [None, Some(100), Some(50)]);

    kit.flush();
    kit.log.shrink();
    let before = stamped(&timed_batch(0, 1, 10_000, 1099), 99, 1);
    assert_eq!(
        kit.read(99, 1 << 20, 101).unwrap(),
        [before, stamped(&newest, 100, 2)].concat()
    );
}

#[test]
fn an_election_of_a_shrunk_log_takes_one_write_and_one_sync_even_on_a_full_disk() {
    let kit = written(100, 10_000);
    kit.log.shrink();
    kit.disk.set_capacity(Some(0));
    let before = kit.disk.counters();
    kit.append_raft(2, RaftEntryKind::Blank, b"");
    kit.flush();
    kit.log.shrink();
    let after = kit.disk.counters();
    assert_eq!((after.ops - before.ops, after.syncs - before.syncs), (2, 1));
}

#[test]
fn an_election_after_a_restart_preallocates_little_more_than_the_slack() {
    let kit = written(100, 10_000).stop_and_start(SEGMENT_BYTES);
    kit.append_raft(2, RaftEntryKind::Blank, b"");
    assert!(spare_bytes(&kit) < 2 * SLACK_BYTES);
}

#[test]
fn space_is_kept_if_the_disk_is_full() {
    let kit = written(100, 10_000);
    let spare = spare_bytes(&kit);
    kit.disk.set_capacity(Some(0));
    kit.log.shrink();
    assert_eq!(spare_bytes(&kit), spare);

    kit.disk.set_capacity(None);
    kit.log.shrink();
    assert!(has_only_slack(&kit));
}

#[test]
fn space_is_kept_if_the_log_is_used_closed_or_dropped_before_the_job_runs() {
    let uses: [fn(Kit) -> Option<Kit>; 4] = [
        |kit| {
            assert!(!kit.log.has_reserved(1000));
            kit.log.reserve(1000).unwrap();
            Some(kit)
        },
        |kit| {
            kit.append_raft(2, RaftEntryKind::Blank, b"");
            Some(kit)
        },
        |kit| {
            kit.log.close();
            Some(kit)
        },
        |_| None,
    ];
    for (number, then) in uses.into_iter().enumerate() {
        let disk = MemDisk::queued();
        Journal::create(Arc::new(disk.clone())).unwrap();
        let kit = Kit::open(disk.clone(), SEGMENT_BYTES, false);
        write(&kit, 2, 5000);
        assert!(spare_bytes(&kit) > 500_000);
        disk.run_all();
        kit.log.shrink();
        let _kit = then(kit);
        let ops = disk.ops();
        assert_eq!(disk.run_all(), 1, "case {number}");
        assert_eq!(disk.ops(), ops, "case {number}");
    }
}

#[test]
fn space_that_a_killed_process_preallocated_is_released() {
    let kit = written(10, 10_000).restart(SEGMENT_BYTES);
    assert!(spare_bytes(&kit) > 500_000);
    kit.log.shrink();
    assert!(has_only_slack(&kit));
}

#[test]
fn an_empty_active_segment_is_made_durable_by_shrinking_instead_of_closing() {
    let kit = written(1, 100);
    kit.log.roll().unwrap();
    kit.log.shrink();
    let ops = kit.disk.ops();
    kit.log.close_cleanly().unwrap();
    assert_eq!(kit.disk.ops(), ops);

    kit.disk.set_lose_all_unsynced(true);
    let kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, true);
    assert_eq!(kit.log.segments().len(), 2);
}

#[test]
fn after_a_crash_an_index_file_is_kept_only_if_the_checkpoint_covers_it() {
    let kit = written(10, 10_000);
    kit.log.shrink();
    let kit = kit.restart(SEGMENT_BYTES);
    assert_eq!(kit.files(".index").len(), 1);

    kit.append(1, batch(0, 1, 50_000));
    kit.log.shrink();
    let kit = kit.restart(SEGMENT_BYTES);
    assert!(kit.files(".index").is_empty());
}

fn partition(number: usize) -> PartitionId {
    PartitionId {
        partition: PartitionIndex(i32::try_from(number).unwrap()),
        ..PARTITION
    }
}

fn open(
    disk: &MemDisk,
    journal: &Arc<Journal>,
    number: usize,
    clean: bool,
) -> (Log, LogRecoveryReport) {
    let (disk, journal) = (Arc::new(disk.clone()), Arc::clone(journal));
    let how = PreviousShutdown { clean };
    Log::open(disk, journal, partition(number), LogConfig::default(), how).unwrap()
}

/// Creates enough checkpointed logs for them to share a sync after a crash.
fn many_logs() -> (MemDisk, Vec<Log>) {
    let disk = MemDisk::inline();
    let journal = Journal::create(Arc::new(disk.clone())).unwrap();
    let create = |number| {
        let (log, _) = open(&disk, &journal, number, false);
        log.append(&[entry(1, 0, EntryBody::Records(batch(0, 1, 100)))])
            .unwrap();
        let plan = log.begin_flush().unwrap();
        plan.run().unwrap();
        log.end_flush(plan).unwrap();
        checkpoint_at(&log, 0, 0, false);
        log
    };
    let logs = (0..SHARED_SYNC_LOGS_MIN).map(create).collect();
    (disk, logs)
}

#[test]
fn idle_logs_are_opened_and_closed_without_reads_or_writes_and_share_one_sync_after_a_kill() {
    for clean in [true, false] {
        let disk = many_logs().0.crash_process();
        let journal = Journal::open(Arc::new(disk.clone())).unwrap();
        let before = disk.counters();
        for number in 0..SHARED_SYNC_LOGS_MIN {
            let (log, recovered) = open(&disk, &journal, number, clean);
            assert!(!recovered.forgotten && log.state().log_end_offset == Offset(1));
            log.shrink();
            log.close_cleanly().unwrap();
        }
        let after = disk.counters();
        assert_eq!(after.ops - before.ops, u64::from(!clean));
        assert_eq!(after.bytes_read, before.bytes_read);

        open(&disk, &journal, 0, false);
        assert!(
            disk.counters().syncs > after.syncs,
            "the shared sync does not cover a log that this process has had open"
        );
    }
}

#[test]
fn lost_truncated_and_unsynced_data_is_still_found_among_idle_logs() {
    let (disk, logs) = many_logs();
    let path = |number: usize| logs[number].active().unwrap().path();
    disk.remove_file(&path(1)).unwrap();
    let truncated = disk.open(&path(2), Open::Existing).unwrap();
    truncated.set_len(70).unwrap();
    disk.remove_dir_all(&directory(partition(3))).unwrap();
    logs[4]
        .append(&[entry(1, 1, EntryBody::Records(batch(1, 1, 100)))])
        .unwrap();

    let disk = disk.crash_process();
    let journal = Journal::open(Arc::new(disk.clone())).unwrap();
    let opened = [0, 1, 2, 3, 4].map(|number| open(&disk, &journal, number, false));
    assert_eq!(
        opened.each_ref().map(|(_, recovered)| recovered.forgotten),
        [false, true, true, true, false]
    );
    let flushed = opened[4].0.state().flushed;
    assert_eq!(flushed.map(|id| id.index), Some(RaftIndex(1)));
}

#[test]
fn a_new_log_syncs_the_ancestors_of_its_topic_directory_only_if_that_is_new() {
    let disk = MemDisk::inline();
    let journal = Journal::create(Arc::new(disk.clone())).unwrap();
    let syncs_to_create = |number| {
        let before = disk.counters().syncs;
        open(&disk, &journal, number, false);
        disk.counters().syncs - before
    };
    assert_eq!([0, 1, 2].map(syncs_to_create), [3, 1, 1]);
    disk.remove_dir_all(&format!("{TOPICS}/{}", PARTITION.topic))
        .unwrap();
    assert_eq!([0, 1].map(syncs_to_create), [3, 1]);
}

#[test]
fn a_reservation_survives_one_shrink() {
    let kit = written(10, 10_000);
    kit.log.reserve(100_000).unwrap();
    kit.log.shrink();
    assert!(spare_bytes(&kit) >= 100_000);
    kit.log.shrink();
    assert!(has_only_slack(&kit));
}

#[test]
fn no_index_file_is_written_into_the_space_that_a_full_disk_keeps_for_commands() {
    let kit = written(100, 10_000);
    let space = |kit: &Kit| kit.disk.space().unwrap();
    let used = space(&kit).total_bytes - space(&kit).free_bytes;
    kit.disk.set_capacity(Some(used + used / 64));
    let free = space(&kit).free_bytes;
    assert!(free > 2 * BLOCK_BYTES);
    // The reservation keeps the shrink from freeing any space.
    assert!(kit.log.has_reserved(1000));
    kit.log.shrink();
    assert!(kit.files(".index").is_empty());
    assert_eq!(space(&kit).free_bytes, free);
}

#[test]
fn other_background_work_waits_for_at_most_one_shrink_job() {
    let disk = MemDisk::queued();
    Journal::create(Arc::new(disk.clone())).unwrap();
    let kit = Kit::open(disk.clone(), SEGMENT_BYTES, false);
    write(&kit, 2, 5000);
    disk.run_all();
    (0..10).for_each(|_| kit.log.shrink());

    let (ran, has_run) = std::sync::mpsc::channel();
    let journal = Arc::clone(&kit.log.journal);
    let count_waiting = move || ran.send(journal.shrinks.waiting()).unwrap();
    disk.offload(Lane::Background, Box::new(count_waiting));
    disk.run_all();
    assert!(has_run.recv().unwrap() >= Some(8));
    assert!(has_only_slack(&kit) && kit.log.journal.shrinks.waiting().is_none());
}
