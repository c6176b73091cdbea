//! Regression tests for recovery. Each covers a bug found by the crash test, in which a restart
//! lost, resurrected or misinterpreted entries.

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, PartitionId, PartitionIndex, RaftIndex, Term};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, stamp_crc};

use crate::disk::Disk;
use crate::disk::mem_disk::MemDisk;
use crate::entry::{EntryBody, RaftEntryKind};
use crate::name::INDEX;
use crate::test_kit::{Kit, PARTITION, batch, stamped};
use crate::*;

const SEGMENT_BYTES: u64 = 1000;

fn id(term: u64, index: u64) -> LogId {
    LogId {
        term: Term(term),
        index: RaftIndex(index),
    }
}

/// Creates a log of a few segments with one record per entry, so that each entry's index equals its
/// offset.
fn filled(terms: &[u64]) -> Kit {
    let kit = Kit::new(SEGMENT_BYTES);
    for (number, term) in (0..).zip(terms) {
        kit.append(*term, batch(number, 1, 300));
    }
    kit
}

/// Like `filled`, but flushes the log and uses a disk that queues background jobs, so that no file
/// is removed.
fn queued(seed: u64, terms: &[u64]) -> Kit {
    let disk = MemDisk::queued().seeded(seed);
    journal::Journal::create(Arc::new(disk.clone())).expect("a new disk");
    let kit = Kit::open(disk, SEGMENT_BYTES, false);
    for (number, term) in (0..).zip(terms) {
        kit.append(*term, batch(number, 1, 300));
    }
    kit.flush();
    kit
}

/// Returns a checkpoint at entry `at`, as received in a snapshot from another replica.
fn received(at: LogId, next_offset: i64) -> Checkpoint {
    Checkpoint {
        id: at,
        membership: Bytes::new(),
        next_offset: Offset(next_offset),
        log_start: Offset(next_offset),
        epochs: vec![epochs::EpochStart {
            term: at.term,
            index: RaftIndex(0),
            offset: Offset(0),
        }],
        machine: Bytes::new(),
        place: None,
        roll: true,
    }
}

fn put(kit: &Kit, checkpoint: Checkpoint) {
    kit.journal.put_checkpoint(
        PARTITION,
        checkpoint,
        Box::new(|result| result.expect("the disk works")),
    );
}

#[test]
fn retained_entries_keep_their_terms_when_earlier_segments_are_deleted() {
    let kit = filled(&[1, 1, 1, 1, 2, 2, 3, 3, 4, 4]);
    kit.flush();
    kit.log.purge(id(2, 4)).expect("in the log");
    assert!(kit.log.delete_before(Offset(i64::MAX)).segments > 0);
    assert_eq!(
        kit.log.end_offset_for_epoch(Term(2)),
        Some((Term(2), Offset(6)))
    );
    for index in 5..10 {
        assert!(
            kit.log.id_at(RaftIndex(index)).is_some(),
            "the term at {index}"
        );
    }
    kit.log.truncate_from(RaftIndex(8)).expect("not committed");
    assert_eq!(kit.log.state().last, Some(id(3, 7)), "the log is not empty");
    assert_eq!(kit.append(5, batch(77, 1, 10)), id(5, 8));
}

#[test]
fn truncated_entries_do_not_reappear_after_a_kill_power_cut_or_clean_shutdown() {
    for seed in 0..60 {
        let kit = queued(seed, &[1; 10]);
        kit.log.truncate_from(RaftIndex(4)).expect("not committed");
        let disk = if seed % 3 == 0 {
            kit.disk.crash_process()
        } else {
            kit.disk.after_power_cut()
        };
        truncated_at_four(&Kit::open(disk, SEGMENT_BYTES, false));
    }
    let kit = filled(&[1; 10]);
    kit.flush();
    kit.log.truncate_from(RaftIndex(4)).expect("not committed");
    truncated_at_four(&kit.stop_and_start(SEGMENT_BYTES));
}

fn truncated_at_four(kit: &Kit) {
    assert_eq!(kit.log.state().last, Some(id(1, 3)));
    assert!(
        !kit.recovered.forgotten && kit.recovered.damage.is_empty(),
        "{:?}",
        kit.recovered
    );
}

#[test]
fn entries_flushed_to_a_segment_that_was_empty_at_shutdown_survive_a_power_cut() {
    for seed in 0..20 {
        let kit = filled(&[1; 3]);
        kit.flush();
        kit.log.roll().expect("the disk works");
        let kit = kit.stop_and_start(SEGMENT_BYTES);
        let last = kit.append(2, batch(9, 1, 10));
        kit.flush();
        let kit = Kit::open(
            kit.disk.clone().seeded(seed).after_power_cut(),
            SEGMENT_BYTES,
            false,
        );
        assert_eq!(kit.log.state().last, Some(last), "seed {seed}");
    }
}

#[test]
fn a_fully_truncated_log_reopens_empty_and_reports_no_data_loss() {
    let kit = filled(&[1; 6]);
    kit.flush();
    kit.log.mark_flushed();
    kit.sync_journal();
    kit.log.truncate_from(RaftIndex(0)).expect("not committed");
    let mut kit = kit.stop_and_start(SEGMENT_BYTES);
    for _ in 0..3 {
        assert_eq!(kit.log.state().last, None);
        assert!(
            !kit.recovered.forgotten,
            "the entries below the flushed mark were truncated, not lost"
        );
        kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
    }
    assert_eq!(
        kit.append_at(
            2,
            0,
            EntryBody::Raft {
                kind: RaftEntryKind::Blank,
                body: Bytes::new()
            }
        ),
        id(2, 0)
    );
}

#[test]
fn recovery_never_mixes_segments_from_before_and_after_a_truncation() {
    // The entries have the same sizes before and after the truncation, so only the new generation's
    // first file distinguishes the two histories.
    for seed in 0..100 {
        let kit = queued(seed, &[1; 12]);
        kit.log.truncate_from(RaftIndex(2)).expect("not committed");
        for index in 2..12 {
            kit.append(9, batch(index, 1, 300));
        }
        let kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
        let last = kit
            .log
            .state()
            .last
            .expect("two entries were durable and kept");
        let terms: Vec<u64> = (0..=last.index.0)
            .map(|at| kit.log.id_at(RaftIndex(at)).expect("there").term.0)
            .collect();
        assert!(
            terms[..2] == [1, 1] && terms[2..].iter().all(|term| *term == 9),
            "seed {seed}: {terms:?}"
        );
        assert!(!kit.recovered.forgotten, "seed {seed}");
    }
}

#[test]
fn entries_before_a_received_snapshot_are_dropped_even_if_the_purge_was_not_journaled() {
    let kit = filled(&[1; 8]);
    kit.flush();
    put(&kit, received(id(3, 20), 20));
    kit.log.purge(id(3, 20)).expect("there is a checkpoint");
    let one = batch(21, 1, 10);
    kit.append(3, one.clone());
    kit.flush();
    // Combine the journal from before the purge with the current segment files.
    let fresh = Kit::new(SEGMENT_BYTES);
    put(&fresh, received(id(3, 20), 20));
    for name in kit.files(".log") {
        copy(&kit, &fresh, &format!("{}/{name}", directory(PARTITION)));
    }
    let kit = Kit::open(fresh.disk.crash_process(), SEGMENT_BYTES, false);
    assert_eq!(kit.log.state().purged, Some(id(3, 20)));
    assert_eq!(kit.log.state().last, Some(id(3, 21)));
    assert_eq!(
        kit.log.local_log_start_offset(),
        Offset(20),
        "no entry from before the snapshot remains"
    );
    assert_eq!(kit.read(20, 99, 21).expect("there"), stamped(&one, 20, 3));
    // Recovery has recorded the purge point, so it survives a later checkpoint.
    kit.checkpoint(20);
    let kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
    assert_eq!(kit.log.state().purged, Some(id(3, 20)));
    assert!(kit.recovered.damage.is_empty(), "{:?}", kit.recovered);
}

fn copy(from: &Kit, to: &Kit, path: &str) {
    let source = from.disk.open(path, disk::Open::ReadOnly).expect("there");
    let mut bytes = vec![0; usize::try_from(source.len().expect("a length")).expect("small")];
    source.read_at(0, &mut bytes).expect("read");
    let copy = to.disk.open(path, disk::Open::New).expect("not there yet");
    copy.write_at(0, &[std::io::IoSlice::new(&bytes)])
        .expect("the disk works");
    copy.sync().expect("the disk works");
}

#[test]
fn a_log_reset_by_a_snapshot_drops_its_old_segments_and_reports_no_data_loss() {
    let kit = filled(&[1; 8]);
    kit.flush();
    kit.log.mark_flushed();
    put(&kit, received(id(3, 20), 20));
    let mut kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
    for _ in 0..3 {
        assert_eq!(kit.log.state().last, Some(id(3, 20)));
        assert!(!kit.recovered.forgotten, "{:?}", kit.recovered);
        kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
    }
    assert!(
        kit.files(".log").is_empty(),
        "the old segment files are removed"
    );
}

#[test]
fn a_stale_index_file_is_not_used_for_entries_that_replace_a_lost_tail() {
    const LARGE: u64 = 1 << 20;
    let kit = Kit::new(LARGE);
    kit.append(1, batch(0, 1, 10));
    kit.log.roll().expect("the disk works");
    for number in 0..6 {
        kit.append(1, batch(number, 1, 20_000));
    }
    kit.log.close_cleanly().expect("the disk works");
    let (path, indexes) = (
        format!("{}/{}", directory(PARTITION), kit.files(".log")[1]),
        kit.files(INDEX).len(),
    );
    assert_eq!(indexes, 2);
    let disk = kit.disk.crash_process();
    // Lose the bytes that were never reported as durable, but keep their index file.
    disk.open(&path, disk::Open::Existing)
        .expect("there")
        .set_len(0)
        .expect("the disk works");
    let kit = Kit::open(disk, LARGE, false);
    assert_eq!(kit.log.state().last, Some(id(1, 0)));
    let value = |offset: i64| batch(u64::try_from(offset).expect("small"), 1, 1500);
    for offset in 1..200 {
        kit.append(2, value(offset));
    }
    kit.checkpoint(0);
    let kit = kit.restart(LARGE);
    for offset in 1..200 {
        assert_eq!(
            kit.read(offset, 1, 200).expect("there"),
            stamped(&value(offset), offset, 2)
        );
    }
}

#[test]
fn pruning_keeps_the_new_cut_file_even_if_older_ones_sort_after_it() {
    let kit = filled(&[1; 3]);
    kit.flush();
    for number in 0..9 {
        let path = format!("{}/{:020}-0.cut", directory(PARTITION), 1000 + number);
        kit.disk
            .open(&path, disk::Open::New)
            .expect("not there yet");
    }
    let path = format!("{}/{}", directory(PARTITION), kit.files(".log")[1]);
    let file = kit.disk.open(&path, disk::Open::Existing).expect("there");
    file.write_at(
        file.len().expect("a length"),
        &[std::io::IoSlice::new(&[7; 50])],
    )
    .expect("the disk works");
    let kit = kit.restart(SEGMENT_BYTES);
    let kept = kit
        .recovered
        .cut
        .as_ref()
        .expect("the garbage tail is truncated")
        .kept_as
        .clone()
        .expect("there is space");
    assert!(
        kit.disk.open(&kept, disk::Open::ReadOnly).is_ok(),
        "{kept} is kept"
    );
    assert_eq!(kit.files(".cut").len(), 5);
}

/// Returns an intact entry of a kind that this version does not know.
fn of_a_newer_version(base_offset: i64) -> Vec<u8> {
    let body = b"what only that one can read";
    let header = BatchHeader {
        base_offset,
        batch_length: i32::try_from(HEADER_BYTES - 12 + body.len()).expect("small"),
        leader_epoch: 1,
        magic: entry::RAFT_MAGIC,
        crc: 0,
        attributes: 9,
        last_offset_delta: -1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
    };
    let mut bytes = [&header.encode()[..], body].concat();
    stamp_crc(&mut bytes);
    bytes
}

#[test]
fn an_entry_from_a_newer_version_fails_recovery_and_is_not_truncated() {
    let kit = filled(&[1; 3]);
    kit.flush();
    let path = format!(
        "{}/{}",
        directory(PARTITION),
        kit.files(".log").pop().expect("a file")
    );
    let end = kit
        .disk
        .open(&path, disk::Open::ReadOnly)
        .expect("there")
        .len()
        .expect("a length");
    let newer = of_a_newer_version(3);
    let file = kit.disk.open(&path, disk::Open::Existing).expect("there");
    file.write_at(end, &[std::io::IoSlice::new(&newer)])
        .expect("the disk works");
    let disk = kit.disk.crash_process();
    let journal = journal::Journal::open(Arc::new(disk.clone())).expect("a whole journal");
    let config = LogConfig {
        segment_bytes: SEGMENT_BYTES,
        ..LogConfig::default()
    };
    let refused = Log::open(
        Arc::new(disk.clone()),
        journal,
        PARTITION,
        config,
        PreviousShutdown { clean: false },
    );
    let why = refused
        .expect_err("the entry may have been acknowledged")
        .to_string();
    assert!(
        why.contains("kind 9: a newer version of Ottla wrote it"),
        "{why}"
    );
    let left = disk
        .open(&path, disk::Open::ReadOnly)
        .expect("there")
        .len()
        .expect("a length");
    assert_eq!(
        left,
        end + u64::try_from(newer.len()).expect("small"),
        "nothing is truncated"
    );
    // With one bit flipped, the entry looks like a torn write and is truncated.
    disk.flip_bit(&path, left - 1, 0).expect("there");
    let kit = Kit::open(disk.crash_process(), SEGMENT_BYTES, false);
    assert_eq!(
        kit.recovered.cut.as_ref().map(|cut| cut.position),
        Some(end)
    );
}

/// The broker relies on `LogError::Sync` to decide whether the process must stop.
#[test]
fn every_failed_sync_during_recovery_is_returned_as_a_sync_error() {
    for nth in 0.. {
        let kit = filled(&[1; 5]);
        let disk = kit.disk.crash_process();
        let journal = journal::Journal::open(Arc::new(disk.clone())).expect("a whole journal");
        let before = disk.counters().syncs;
        disk.fail_sync_at(before + nth);
        let config = LogConfig {
            segment_bytes: SEGMENT_BYTES,
            ..LogConfig::default()
        };
        let opened = Log::open(
            Arc::new(disk.clone()),
            journal,
            PARTITION,
            config,
            PreviousShutdown { clean: false },
        );
        match opened {
            Ok(_) => {
                assert!(
                    disk.counters().syncs == before + nth && nth >= 5,
                    "only {nth} syncs"
                );
                return;
            }
            Err(error) => assert!(matches!(error, LogError::Sync(_)), "sync {nth}: {error}"),
        }
    }
}

/// A process that is opening the logs of one topic after a kill -9.
struct StartingProcess {
    disk: MemDisk,
    journal: Arc<journal::Journal>,
}

impl StartingProcess {
    fn of(disk: MemDisk) -> Self {
        let journal = journal::Journal::open(Arc::new(disk.clone())).expect("a whole journal");
        Self { disk, journal }
    }

    fn id(partition: i32) -> PartitionId {
        PartitionId {
            partition: PartitionIndex(partition),
            ..PARTITION
        }
    }

    /// Opens a log and returns the number of syncs that this required.
    fn open(&self, partition: i32, clean: bool) -> Result<u64, LogError> {
        let (before, config) = (
            self.disk.counters().syncs,
            LogConfig {
                segment_bytes: SEGMENT_BYTES,
                ..LogConfig::default()
            },
        );
        let disk = Arc::new(self.disk.clone());
        Log::open(
            disk,
            Arc::clone(&self.journal),
            Self::id(partition),
            config,
            PreviousShutdown { clean },
        )?;
        Ok(self.disk.counters().syncs - before)
    }
}

#[test]
fn parent_directories_are_synced_once_for_all_logs_of_a_topic_after_a_kill() {
    let disk = filled(&[1; 5]).disk;
    let first = StartingProcess::of(disk.crash_process());
    for partition in 0..3 {
        first.open(partition, false).unwrap();
    }
    let again = StartingProcess::of(first.disk.crash_process());
    let syncs: Vec<u64> = (0..3)
        .map(|partition| again.open(partition, false).unwrap())
        .collect();
    assert_eq!(
        (syncs[1] + 3, syncs[2] + 3),
        (syncs[0], syncs[0]),
        "the three ancestor directories are synced once"
    );
}

#[test]
fn a_new_log_directory_survives_a_power_cut_regardless_of_earlier_syncs() {
    for (seed, clean) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let disk = MemDisk::inline().seeded(seed);
        journal::Journal::create(Arc::new(disk.clone())).expect("a new disk");
        StartingProcess::of(disk.clone()).open(0, false).unwrap();
        let starting = StartingProcess::of(disk.crash_process());
        starting.open(0, clean).unwrap();
        starting.open(1, clean).unwrap();
        // Simulate an earlier attempt that created the directory and then ran out of file
        // descriptors before syncing it.
        starting
            .journal
            .parents()
            .will_create(&starting.disk, StartingProcess::id(2));
        starting
            .disk
            .create_dir_all(&directory(StartingProcess::id(2)))
            .unwrap();
        starting.open(2, clean).unwrap();
        let left = starting.disk.after_power_cut();
        for partition in 0..3 {
            let dir = directory(StartingProcess::id(partition));
            assert!(
                left.list(&dir).is_ok(),
                "seed {seed}, clean {clean}: {dir} is gone"
            );
        }
    }
}
