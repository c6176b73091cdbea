use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use ottla_base::ids::{Offset, PartitionIndex, RaftIndex, Term, TopicId};
use ottla_base::sync::Mutex;

use super::*;
use crate::checkpoint::{Checkpoint, FilePosition, FlushedPoint};
use crate::cleaned::manifest::CleanedFile;
use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, Open};
use crate::entry::SegmentPoint;
use crate::epochs::EpochStart;
use crate::name::SegmentName;

const GROUP: PartitionId = PartitionId {
    topic: TopicId([1; 16]),
    partition: PartitionIndex(2),
};
const OTHER: PartitionId = PartitionId {
    topic: TopicId([2; 16]),
    partition: PartitionIndex(0),
};

type Results = Arc<Mutex<Vec<(u32, io::Result<()>)>>>;

fn shared(disk: &MemDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn note(results: &Results, number: u32) -> JournalCallback {
    let results = Arc::clone(results);
    Box::new(move |result| results.lock().push((number, result)))
}

fn acknowledged(results: &Results) -> Vec<u32> {
    results
        .lock()
        .iter()
        .filter(|(_, result)| result.is_ok())
        .map(|(number, _)| *number)
        .collect()
}

fn ignore() -> JournalCallback {
    Box::new(|result| result.expect("the disk works"))
}

fn id(term: u64, index: u64) -> LogId {
    LogId {
        term: Term(term),
        index: RaftIndex(index),
    }
}

fn place(position: u64) -> FilePosition {
    let segment = SegmentName {
        first_index: RaftIndex(0),
        first_offset: Offset(0),
        generation: 1,
    };
    FilePosition { segment, position }
}

fn checkpoint(index: u64, next_offset: i64, log_start: i64, roll: bool) -> Checkpoint {
    Checkpoint {
        id: id(2, index),
        membership: Bytes::from_static(b"members"),
        next_offset: Offset(next_offset),
        log_start: Offset(log_start),
        epochs: vec![EpochStart {
            term: Term(2),
            index: RaftIndex(0),
            offset: Offset(0),
        }],
        machine: Bytes::from_static(b"machine"),
        place: Some(place(index * 100)),
        roll,
    }
}

#[test]
fn journaled_group_state_survives_a_power_cut() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    journal.put_vote(GROUP, Bytes::from_static(b"vote 1"), ignore());
    journal.put_committed(GROUP, id(2, 7));
    journal.put_purged(GROUP, id(1, 3));
    journal.put_mark(
        GROUP,
        FlushedPoint {
            id: id(2, 9),
            next_offset: Offset(90),
            place: place(900),
        },
    );
    journal.put_vote(OTHER, Bytes::from_static(b"other"), ignore());
    journal.put_checkpoint(GROUP, checkpoint(5, 50, 0, false), ignore());
    journal.put_vote(GROUP, Bytes::from_static(b"vote 2"), ignore());
    let before = journal.group(GROUP);
    let again = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    assert_eq!(again.group(GROUP), before);
    assert_eq!(before.vote, Some(Bytes::from_static(b"vote 2")));
    assert_eq!(before.committed, Some(id(2, 7)));
    assert_eq!(before.checkpoint(), Some(&checkpoint(5, 50, 0, false)));
    assert_eq!(again.groups(), [GROUP, OTHER]);
    again.remove_group(GROUP, ignore());
    assert_eq!(again.groups(), [OTHER]);
    assert_eq!(again.group(GROUP), GroupState::default());
}

#[test]
fn lazy_values_wait_for_the_next_frame_or_a_sync() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    let syncs = disk.counters().syncs;
    journal.put_committed(GROUP, id(1, 1));
    journal.put_committed(GROUP, id(1, 2));
    assert_eq!(disk.counters().syncs, syncs);
    assert_eq!(journal.group(GROUP).committed, Some(id(1, 2)));
    journal.sync(ignore());
    assert_eq!(disk.counters().syncs, syncs + 1);
    journal.sync(ignore());
    assert_eq!(disk.counters().syncs, syncs + 1, "nothing to make durable");
    let again = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    assert_eq!(again.group(GROUP).committed, Some(id(1, 2)));
}

#[test]
fn votes_queued_before_a_commit_runs_share_one_sync() {
    let disk = MemDisk::queued();
    let journal = Journal::create(shared(&disk)).expect("created");
    let results = Results::default();
    for number in 0..10 {
        journal.put_vote(
            GROUP,
            Bytes::from(vec![u8::try_from(number).expect("small")]),
            note(&results, number),
        );
    }
    assert_eq!(disk.waiting_jobs(), 1, "one commit in flight");
    assert_eq!(journal.group(GROUP).vote, None, "not durable yet");
    let syncs = disk.counters().syncs;
    disk.run_all();
    assert_eq!(disk.counters().syncs, syncs + 1);
    assert_eq!(acknowledged(&results), (0..10).collect::<Vec<_>>());
    assert_eq!(journal.group(GROUP).vote, Some(Bytes::from_static(&[9])));
}

#[test]
fn a_failed_sync_fails_all_pending_and_later_writes() {
    let disk = MemDisk::queued();
    let journal = Journal::create(shared(&disk)).expect("created");
    let results = Results::default();
    disk.fail_sync_at(disk.counters().syncs);
    journal.put_vote(GROUP, Bytes::from_static(b"lost"), note(&results, 0));
    journal.put_vote(OTHER, Bytes::from_static(b"lost"), note(&results, 1));
    disk.run_all();
    journal.put_vote(GROUP, Bytes::from_static(b"later"), note(&results, 2));
    disk.run_all();
    assert!(journal.has_failed());
    let results = results.lock();
    assert_eq!(results.len(), 3);
    assert!(results.iter().all(|(_, result)| result.is_err()));
}

#[test]
fn a_failed_sync_calls_the_failure_hook_once_even_if_no_caller_is_waiting() {
    let disk = MemDisk::queued();
    let journal = Journal::create(shared(&disk)).expect("created");
    let told = Arc::new(Mutex::<_, ottla_base::sync::order::Leaf>::new(Vec::new()));
    let hook = || {
        let told = Arc::clone(&told);
        Box::new(move |reason| told.lock().push(reason))
    };
    journal.on_failure(hook());
    disk.fail_sync_at(disk.counters().syncs);
    journal.remove_group(GROUP, Box::new(drop));
    disk.run_all();
    journal.remove_group(OTHER, Box::new(drop));
    disk.run_all();
    assert_eq!(told.lock().len(), 1, "once");
    journal.on_failure(hook());
    assert_eq!(
        told.lock().len(),
        2,
        "a hook that is set later is called at once"
    );
}

#[test]
fn a_torn_last_frame_is_truncated_but_an_earlier_corrupt_frame_fails_the_open() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    for number in 0..4_u8 {
        journal.put_vote(GROUP, Bytes::from(vec![number]), ignore());
    }
    let whole = disk
        .open(JOURNAL, Open::ReadOnly)
        .expect("there")
        .len()
        .expect("a length");
    assert_eq!(whole, 5 * 512, "each frame has sectors of its own");
    let torn = disk.after_power_cut();
    torn.flip_bit(JOURNAL, whole - 512 + 30, 3).expect("there");
    let journal = Journal::open(shared(&torn)).expect("a torn tail is truncated");
    assert_eq!(journal.group(GROUP).vote, Some(Bytes::from_static(&[2])));
    journal.put_vote(GROUP, Bytes::from_static(b"on"), ignore());
    let damaged = torn.after_power_cut();
    damaged.flip_bit(JOURNAL, 512 + 30, 3).expect("there");
    let error = Journal::open(shared(&damaged)).expect_err("valid frames follow the corrupt one");
    assert!(
        matches!(error, JournalError::Damaged { position: 512 }),
        "{error}"
    );
    assert!(error.to_string().contains("ottla repair"), "{error}");
}

#[test]
fn a_journal_that_is_missing_or_of_another_version_does_not_open() {
    let disk = MemDisk::inline();
    assert!(matches!(
        Journal::open(shared(&disk)),
        Err(JournalError::Missing)
    ));
    drop(Journal::create(shared(&disk)).expect("created"));
    assert!(matches!(
        Journal::create(shared(&disk)),
        Err(JournalError::Exists)
    ));
    let other = MemDisk::inline();
    let mut payload = Vec::new();
    Record::Format(9).encode(&mut payload);
    let frame = super::frame::encode_frame(0, &payload);
    let file = other.open(JOURNAL, Open::New).expect("created");
    file.write_at(0, &[io::IoSlice::new(&frame)])
        .expect("written");
    assert!(matches!(
        Journal::open(shared(&other)),
        Err(JournalError::Version { found: 9 })
    ));
}

#[test]
fn an_unknown_record_kind_is_reported_as_a_newer_version_not_as_corruption() {
    let disk = MemDisk::inline();
    drop(Journal::create(shared(&disk)).expect("created"));
    let file = disk.open(JOURNAL, Open::Existing).expect("there");
    let frame = super::frame::encode_frame(1, b"\x2awhat only that one can read");
    file.write_at(512, &[io::IoSlice::new(&frame)])
        .expect("written");
    let error = Journal::open(shared(&disk)).expect_err("the record kind is unknown");
    assert!(
        matches!(
            error,
            JournalError::Newer {
                kind: 42,
                position: 512
            }
        ),
        "{error}"
    );
}

#[test]
fn dead_bytes_are_compacted_away_and_nothing_is_lost() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    journal.put_checkpoint(OTHER, checkpoint(5, 50, 0, false), ignore());
    let machine = Bytes::from(vec![5; 500_000]);
    for index in 0..30 {
        let newer = Checkpoint {
            machine: machine.clone(),
            ..checkpoint(index, 0, 0, false)
        };
        journal.put_checkpoint(GROUP, newer, ignore());
        journal.put_vote(GROUP, Bytes::from(index.to_be_bytes().to_vec()), ignore());
    }
    let len = disk
        .open(JOURNAL, Open::ReadOnly)
        .expect("there")
        .len()
        .expect("a length");
    assert!(len < 11 << 20, "{len} bytes for half a MiB of state");
    let before = (journal.group(GROUP), journal.group(OTHER));
    let again = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    assert_eq!((again.group(GROUP), again.group(OTHER)), before);
    assert_eq!(before.0.checkpoints.len(), 1);
}

#[test]
fn votes_become_durable_while_a_compaction_is_in_progress() {
    let disk = MemDisk::inline();
    drop(Journal::create(shared(&disk)).expect("created"));
    let journal = Journal::open(shared(&disk)).expect("whole");
    let (results, syncs) = (Results::default(), AtomicU32::new(0));
    let (voter, told) = (Arc::downgrade(&journal), Arc::clone(&results));
    disk.skip_syncs(move |_, path| {
        // The third sync runs under the file lock, which blocks commits, so vote only during the
        // first two.
        let number = if path == "raft.journal.new" {
            syncs.fetch_add(1, Ordering::Relaxed)
        } else {
            2
        };
        if let Some(journal) = voter.upgrade().filter(|_| number < 2) {
            journal.put_vote(
                GROUP,
                Bytes::from(vec![u8::try_from(number).expect("small")]),
                note(&told, number),
            );
            assert!(
                acknowledged(&told).contains(&number),
                "the vote was blocked by the compaction"
            );
        }
        false
    });
    let machine = Bytes::from(vec![5; 500_000]);
    for index in 0..10 {
        journal.put_checkpoint(
            OTHER,
            Checkpoint {
                machine: machine.clone(),
                ..checkpoint(index, 0, 0, false)
            },
            ignore(),
        );
    }
    assert_eq!(acknowledged(&results), [0, 1]);
    let len = disk
        .open(JOURNAL, Open::ReadOnly)
        .expect("there")
        .len()
        .expect("a length");
    assert!(len < 4 << 20, "{len} bytes for half a MiB of state");
    let again = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    assert_eq!(again.group(GROUP).vote, Some(Bytes::from_static(&[1])));
    assert_eq!(again.group(OTHER), journal.group(OTHER));
}

#[test]
fn sync_all_waits_for_a_compaction() {
    let disk = MemDisk::queued();
    let journal = Journal::create(shared(&disk)).expect("created");
    journal.compact_above(0);
    let results = Results::default();
    journal.sync_all(note(&results, 0));
    journal.put_vote(GROUP, Bytes::from_static(b"vote"), note(&results, 1));
    assert!(disk.run_next());
    assert_eq!(acknowledged(&results), [1]);
    assert_eq!(disk.run_all(), 1, "the compaction");
    assert_eq!(acknowledged(&results), [1, 0]);
}

#[test]
fn a_full_disk_accepts_votes_but_rejects_checkpoints() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    disk.set_capacity(Some(0));
    let results = Results::default();
    let large = Checkpoint {
        machine: Bytes::from(vec![1; 8 << 20]),
        ..checkpoint(5, 50, 0, false)
    };
    journal.put_checkpoint(GROUP, large, note(&results, 0));
    for number in 1..500 {
        journal.put_vote(GROUP, Bytes::from_static(b"vote"), note(&results, number));
    }
    assert_eq!(acknowledged(&results), (1..500).collect::<Vec<_>>());
    let refused = results.lock()[0]
        .1
        .as_ref()
        .map_err(io::Error::kind)
        .copied();
    assert_eq!(refused, Err(io::ErrorKind::StorageFull));
    disk.set_capacity(None);
    journal.put_checkpoint(GROUP, checkpoint(6, 60, 0, false), note(&results, 500));
    assert_eq!(
        acknowledged(&results).last(),
        Some(&500),
        "there is space again"
    );
}

/// Queues a flushed mark and a committed index for each of 4000 partitions.
fn put_lazily(journal: &Arc<Journal>, round: u64) {
    for partition in 0..4000 {
        let group = PartitionId {
            partition: PartitionIndex(partition),
            ..OTHER
        };
        journal.put_committed(group, id(1, round));
        journal.put_mark(
            group,
            FlushedPoint {
                id: id(1, round),
                next_offset: Offset(0),
                place: place(round),
            },
        );
    }
}

#[test]
fn lazy_values_of_thousands_of_groups_leave_space_for_votes_on_a_full_disk() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    disk.set_capacity(Some(0));
    let results = Results::default();
    for round in 0..40 {
        put_lazily(&journal, round);
        journal.put_purged(GROUP, id(1, round));
        journal.sync(ignore());
    }
    for number in 0..400 {
        journal.put_vote(GROUP, Bytes::from_static(b"vote"), note(&results, number));
    }
    assert_eq!(acknowledged(&results), (0..400).collect::<Vec<_>>());
    let state = journal.group(OTHER);
    assert_eq!(
        (state.committed, journal.group(GROUP).purged),
        (Some(id(1, 39)), Some(id(1, 39))),
        "the values stay queued"
    );
    // The queued values are written once there is space again.
    disk.set_capacity(None);
    journal.sync_all(ignore());
    let again = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    assert_eq!(again.group(OTHER), state);
}

#[test]
fn votes_can_use_the_remaining_reserve_after_a_restart_on_a_full_disk() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    disk.set_capacity(Some(0));
    let results = Results::default();
    (0..3).for_each(|number| {
        journal.put_vote(GROUP, Bytes::from(vec![1; 1 << 20]), note(&results, number))
    });
    assert_eq!(
        acknowledged(&results),
        [0, 1, 2],
        "the votes use part of the preallocated space"
    );
    let journal = Journal::open(shared(&disk.crash_process())).expect("whole");
    (3..100).for_each(|number| {
        journal.put_vote(GROUP, Bytes::from_static(b"vote"), note(&results, number))
    });
    assert_eq!(acknowledged(&results), (0..100).collect::<Vec<_>>());
}

#[test]
fn writes_to_a_removed_group_are_discarded_until_it_is_recreated() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    let results = Results::default();
    let put = |number| {
        journal.put_committed(GROUP, id(1, 1));
        journal.put_purged(GROUP, id(1, 1));
        journal.put_mark(
            GROUP,
            FlushedPoint {
                id: id(1, 1),
                next_offset: Offset(1),
                place: place(1),
            },
        );
        journal.put_checkpoint(GROUP, checkpoint(1, 1, 0, false), note(&results, number));
        journal.sync(ignore());
    };
    put(0);
    journal.remove_group(GROUP, ignore());
    put(1);
    assert_eq!(
        (journal.groups(), journal.group(GROUP)),
        (Vec::new(), GroupState::default())
    );
    journal.begin_group(GROUP);
    put(2);
    assert_eq!(
        (journal.groups(), acknowledged(&results)),
        (vec![GROUP], vec![0, 2])
    );
}

#[test]
fn the_newest_checkpoint_and_roll_checkpoints_usable_as_snapshots_are_retained() {
    let mut state = GroupState::default();
    let mut put = |index, next_offset, log_start, roll| {
        state.apply(Change::Checkpoint(Box::new(checkpoint(
            index,
            next_offset,
            log_start,
            roll,
        ))));
        state
            .checkpoints
            .iter()
            .map(|it| it.id.index.0)
            .collect::<Vec<_>>()
    };
    assert_eq!(put(10, 100, 0, true), [10]);
    assert_eq!(put(15, 150, 0, false), [10, 15]);
    assert_eq!(put(20, 200, 0, true), [10, 20]);
    assert_eq!(put(25, 250, 0, false), [10, 20, 25]);
    assert_eq!(
        put(30, 300, 230, true),
        [20, 30],
        "the last roll checkpoint at or below the log start offset is kept"
    );
    assert_eq!(put(30, 300, 230, false), [20, 30], "the same entry again");
    assert_eq!(
        state.snapshot(Offset(299)).map(|it| it.id.index.0),
        Some(20)
    );
    assert_eq!(
        state.snapshot(Offset(300)).map(|it| it.id.index.0),
        Some(30)
    );
    assert_eq!(state.snapshot(Offset(199)), None);
    let received = Checkpoint {
        place: None,
        ..checkpoint(90, 900, 900, true)
    };
    state.apply(Change::Checkpoint(Box::new(received)));
    assert_eq!(
        state.checkpoints.len(),
        1,
        "a received snapshot resets the log"
    );
}

/// Returns the checkpoint of the given roll in a log that rolls every 100 records, with
/// `machine_bytes` bytes of state machine data.
fn roll(number: u64, log_start: u64, machine_bytes: usize) -> Checkpoint {
    let offset = |number: u64| i64::try_from(number * 100).expect("small");
    let machine = Bytes::from(vec![
        u8::try_from(number % 251).expect("small");
        machine_bytes
    ]);
    Checkpoint {
        machine,
        ..checkpoint(number * 10, offset(number), offset(log_start), true)
    }
}

fn held_bytes(state: &GroupState) -> usize {
    state.checkpoints.iter().map(|it| it.machine.len()).sum()
}

#[test]
fn retained_checkpoint_bytes_stay_bounded_as_segments_roll() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    for (group, machine_bytes, most) in [(GROUP, 10_000, 18 * 10_000), (OTHER, 100, 64 << 10)] {
        for number in 1..=800 {
            journal.put_checkpoint(group, roll(number, 0, machine_bytes), ignore());
            let state = journal.group(group);
            assert!(
                held_bytes(&state) <= most,
                "{} bytes are held after {number} rolls",
                held_bytes(&state)
            );
            assert_eq!(state.checkpoint(), Some(&roll(number, 0, machine_bytes)));
        }
    }
    let again = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    let held = held_bytes(&again.group(GROUP)) + held_bytes(&again.group(OTHER));
    assert!(
        held <= 18 * 10_000 + (64 << 10),
        "{held} bytes are held after a restart"
    );
}

#[test]
fn a_snapshot_is_retained_close_to_any_log_start_offset() {
    for (machine_bytes, parts) in [(10_000, 8), (100, 60)] {
        let mut state = GroupState::default();
        let kept = 1000;
        for number in 1..=2000_u64 {
            let log_start = number.saturating_sub(kept);
            state.apply(Change::Checkpoint(Box::new(roll(
                number,
                log_start,
                machine_bytes,
            ))));
            state.thin(None);
            for start in (log_start..=number).step_by(if number % 50 == 0 { 20 } else { 1000 }) {
                let sent = state
                    .clone()
                    .snapshot(roll(start, 0, 0).next_offset)
                    .map_or(0, |it| it.id.index.0 / 10);
                assert!(
                    start - sent <= kept / parts,
                    "of {log_start} to {number}, {sent} is sent for {start}"
                );
            }
        }
    }
}

/// Checkpoints must be spaced by bytes rather than offsets, because retention frees bytes and
/// record sizes vary.
#[test]
fn retained_checkpoints_are_spaced_by_bytes_not_by_offsets() {
    const MIB: u64 = 1 << 20;
    let mut state = GroupState::default();
    let (mut sizes, mut offsets) = (Vec::new(), 0);
    for number in 1..=101 {
        // One segment of small records, then a hundred of large ones.
        offsets += if number == 1 { 10_000_000 } else { 10_000 };
        let roll = Checkpoint {
            next_offset: Offset(offsets),
            ..roll(number, 0, 10_000)
        };
        sizes.push((roll.id.index.next(), number * MIB));
        state.apply(Change::Checkpoint(Box::new(roll)));
        state.thin(Some(&sizes));
        // A second checkpoint in the same frame, or one that is not a roll checkpoint, is thinned
        // without segment sizes.
        state.thin(None);
    }
    assert!(
        state.checkpoints.len() <= 18,
        "{} are held",
        state.checkpoints.len()
    );
    let kept: Vec<u64> = state
        .checkpoints
        .iter()
        .map(|it| it.id.index.0 / 10)
        .collect();
    assert!(
        kept.windows(2).all(|pair| pair[1] - pair[0] <= 100 / 8 + 1),
        "rolls that are kept: {kept:?}"
    );
}

#[test]
fn the_checkpoint_in_use_as_a_snapshot_survives_later_rolls_and_a_restart() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    let put = |numbers: std::ops::RangeInclusive<u64>| {
        numbers.for_each(|number| journal.put_checkpoint(GROUP, roll(number, 0, 10_000), ignore()));
    };
    put(1..=40);
    // Pick the newest checkpoint that later rolls would evict if it were not in use as a snapshot.
    let log_start = journal
        .group(GROUP)
        .checkpoints
        .iter()
        .rev()
        .nth(2)
        .expect("some are kept")
        .next_offset;
    let sent = journal.snapshot(GROUP, log_start).expect("there is one");
    // These checkpoints were captured before the log start offset advanced.
    put(41..=400);
    assert_eq!(journal.snapshot(GROUP, log_start), Some(sent.clone()));
    journal.put_purged(GROUP, sent.id);
    journal.sync(ignore());
    let journal = Journal::open(shared(&disk.after_power_cut())).expect("whole");
    assert_eq!(journal.group(GROUP).checkpoints.first(), Some(&sent));
    (401..=800).for_each(|number| journal.put_checkpoint(GROUP, roll(number, 0, 10_000), ignore()));
    assert_eq!(journal.snapshot(GROUP, log_start), Some(sent));
}

/// The checkpoint at the old purge point is needed until the new purge is durable. After that, an
/// empty follower needs the checkpoint at the new purge point.
#[test]
fn the_checkpoint_for_the_next_purge_point_is_retained_after_an_earlier_purge() {
    let mut state = GroupState::default();
    let add = |state: &mut GroupState, number| {
        state.apply(Change::Checkpoint(Box::new(roll(number, 0, 10_000))));
        state.thin(None);
    };
    (1..=40).for_each(|number| add(&mut state, number));
    state.apply(Change::Purged(state.checkpoints[0].id));
    let log_start = state.checkpoints[state.checkpoints.len() - 3].next_offset;
    let sent = state.snapshot(log_start).expect("there is one").id;
    for number in 41..=400 {
        add(&mut state, number);
        assert!(
            state.checkpoints.iter().any(|it| it.id == sent),
            "{sent} was dropped at roll {number}"
        );
    }
}

#[test]
fn opening_a_journal_with_a_checkpoint_for_every_roll_drops_most_of_them() {
    let disk = MemDisk::inline();
    drop(Journal::create(shared(&disk)).expect("created"));
    let file = disk.open(JOURNAL, Open::Existing).expect("there");
    let mut payload = Vec::new();
    Record::Group(GROUP, Change::Vote(Bytes::from_static(b"vote"))).encode(&mut payload);
    for number in 1..=200 {
        Record::Group(GROUP, Change::Checkpoint(Box::new(roll(number, 0, 10_000))))
            .encode(&mut payload);
    }
    // The log was purged up to the third roll.
    Record::Group(GROUP, Change::Purged(roll(3, 0, 0).id)).encode(&mut payload);
    file.write_at(
        512,
        &[io::IoSlice::new(&super::frame::encode_frame(1, &payload))],
    )
    .expect("written");
    let (_, groups) = JournalFile::open(&disk).expect("whole");
    let state = &groups.0[&GROUP];
    assert!(
        state.checkpoints.len() <= 18,
        "{} are held",
        state.checkpoints.len()
    );
    assert_eq!(state.checkpoint(), Some(&roll(200, 0, 10_000)));
    assert_eq!(state.checkpoints[0], roll(3, 0, 10_000));
    assert!(
        state.vote.as_ref().is_some_and(Bytes::is_unique),
        "the vote does not keep its frame in memory"
    );
}

/// Simulates a power failure at each disk operation in turn. Returns whether the journal always
/// reopens with all acknowledged votes.
fn votes_survive(seed: u64, prepare: impl Fn(&MemDisk)) -> bool {
    let run = |cut: Option<u64>| {
        let disk = MemDisk::queued().seeded(seed);
        prepare(&disk);
        if let Some(cut) = cut {
            disk.cut_power_at(cut);
        }
        let results = Results::default();
        if let Ok(journal) = Journal::create(shared(&disk)) {
            journal.compact_above(8000);
            let big = Bytes::from(vec![seed.to_be_bytes()[7]; 3000]);
            for number in 0..12_u32 {
                let vote = [&number.to_be_bytes()[..], &big].concat().into();
                journal.put_vote(GROUP, vote, note(&results, number));
                journal.put_committed(OTHER, id(1, u64::from(number)));
                if (u64::from(number) + seed).is_multiple_of(3) {
                    disk.run_all();
                }
            }
            disk.run_all();
        }
        (disk, acknowledged(&results).last().copied())
    };
    let (disk, _) = run(None);
    let ops = disk.ops();
    (0..ops).all(|op| {
        let (disk, last) = run(Some(op));
        let again = Journal::open(shared(&disk.after_power_cut()));
        match (again, last) {
            (Ok(journal), Some(last)) => {
                let vote = journal.group(GROUP).vote;
                vote.is_some_and(|vote| vote[..4] >= last.to_be_bytes()[..])
            }
            (Ok(_), None) => true,
            // The journal may not exist at all if power fails before the first directory sync.
            (Err(JournalError::Missing), last) => last.is_none(),
            (Err(_), _) => false,
        }
    })
}

#[test]
fn acknowledged_votes_survive_a_power_cut_at_every_operation() {
    for seed in 0..40 {
        assert!(votes_survive(seed, |_| {}), "seed {seed}");
    }
}

#[test]
fn the_power_cut_test_detects_skipped_file_and_directory_syncs() {
    assert!(!(0..40).all(|seed| votes_survive(seed, |disk| disk.set_sync_is_noop(true))));
    assert!(!(0..40).all(|seed| votes_survive(seed, |disk| disk.set_dir_sync_is_noop(true))));
}

#[test]
fn the_bytes_of_format_version_1_do_not_change() {
    let disk = MemDisk::inline();
    let journal = Journal::create(shared(&disk)).expect("created");
    journal.put_committed(GROUP, id(2, 7));
    journal.put_purged(GROUP, id(1, 3));
    journal.put_mark(
        GROUP,
        FlushedPoint {
            id: id(2, 9),
            next_offset: Offset(90),
            place: place(900),
        },
    );
    journal.put_checkpoint(GROUP, checkpoint(5, 50, 4, true), ignore());
    journal.put_vote(GROUP, Bytes::from_static(b"vote"), ignore());
    journal.remove_group(OTHER, ignore());
    let file = disk.open(JOURNAL, Open::ReadOnly).expect("there");
    let mut bytes = vec![0; usize::try_from(file.len().expect("a length")).expect("small")];
    file.read_at(0, &mut bytes).expect("read");
    crate::test_kit::assert_golden("journal", &bytes);
}

#[test]
fn the_cleaned_segment_manifest_survives_a_power_cut_and_matches_the_golden_file() {
    let file = |first, generation, first_expiring| CleanedFile {
        name: SegmentName {
            first_index: RaftIndex(0),
            first_offset: Offset(first),
            generation,
        },
        end: SegmentPoint {
            pos: 900,
            index: RaftIndex(6),
            offset: Offset(first + 16),
        },
        first_expiring,
        terms: vec![(RaftIndex(0), Term(2)), (RaftIndex(4), Term(3))],
    };
    let files = vec![file(16, 7, None), file(32, 9, Some(Offset(40)))];
    let (manifest, disk) = (
        Manifest {
            end: Offset(48),
            horizon: Offset(20),
            files,
        },
        MemDisk::inline(),
    );
    Journal::create(shared(&disk))
        .expect("created")
        .put_cleaned(GROUP, manifest.clone(), ignore());
    let group = Journal::open(shared(&disk.after_power_cut()))
        .expect("whole")
        .group(GROUP);
    assert_eq!(group.cleaned.as_deref(), Some(&manifest));
    // Journal compaction writes these records to the new file.
    let mut bytes = Vec::new();
    group
        .records(GROUP)
        .iter()
        .for_each(|record| record.encode(&mut bytes));
    crate::test_kit::assert_golden("journal-cleaned", &bytes);
}
