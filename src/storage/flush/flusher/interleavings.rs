//! Tests under thread interleavings that the flusher only acknowledges durable appends
//! (`acked-is-flushed`).

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use ottla_base::ids::{LogId, PartitionId, PartitionIndex, Term, TopicId};
use ottla_base::sync::explore;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::entry::{EntryBody, NewEntry, RaftEntryKind};
use ottla_log::{LogConfig, PreviousShutdown};
use shuttle::thread;

use super::*;

const ENTRIES: u64 = 3;

struct Appender {
    log: Arc<Log>,
    flusher: Arc<LogFlusher>,
}

impl Appender {
    fn new() -> Self {
        let disk = MemDisk::with_defer(Arc::new(|_, job| drop(thread::spawn(job))));
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let journal = Journal::create(Arc::clone(&disk)).unwrap();
        let id = PartitionId {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(0),
        };
        let config = LogConfig {
            segment_bytes: 1 << 20,
            ..LogConfig::default()
        };
        let (log, _) = Log::open(
            Arc::clone(&disk),
            journal,
            id,
            config,
            PreviousShutdown { clean: false },
        )
        .unwrap();
        let fatal: FatalHook = Arc::new(|fatal| panic!("{}", fatal.reason));
        let flusher = Flusher::new(disk, Arc::new(Metrics::new(&[], &[])), fatal);
        let log = Arc::new(log);
        Self {
            flusher: LogFlusher::new(flusher, Arc::clone(&log), false, Flaws::NONE),
            log,
        }
    }

    /// Appends an entry as Raft does, and checks that it is durable when it is acknowledged.
    fn append(&self, term: u64, index: u64, told: &Arc<AtomicU64>) {
        let id = LogId {
            term: Term(term),
            index: RaftIndex(index),
        };
        let body = EntryBody::Raft {
            kind: RaftEntryKind::Command,
            body: bytes::Bytes::from_static(b"an entry"),
        };
        self.log.append(&[NewEntry { id, body }]).unwrap();
        let (log, told) = (Arc::clone(&self.log), Arc::clone(told));
        let done = move |outcome: io::Result<()>| {
            outcome.unwrap();
            let flushed = log.state().flushed;
            assert!(
                flushed >= Some(id),
                "acked-is-flushed: {id} was acknowledged, but the log is only flushed up to \
                 {flushed:?}"
            );
            told.fetch_add(1, Ordering::Relaxed);
        };
        self.flusher
            .appended(id.index, (1, 61), false, Box::new(done));
    }
}

#[test]
fn interleaved_appends_are_acknowledged_when_they_are_durable() {
    let run = || {
        let (appender, told) = (Appender::new(), Arc::default());
        for index in 0..ENTRIES {
            appender.append(1, index, &told);
        }
        while told.load(Ordering::Relaxed) < ENTRIES {
            thread::yield_now();
        }
    };
    explore(run);
}

#[test]
fn interleaved_log_shutdown_completes_all_appends_and_leaves_no_pending_flush() {
    let run = || {
        let (appender, told) = (Appender::new(), Arc::new(AtomicU64::new(0)));
        for index in 0..2 {
            let id = LogId {
                term: Term(1),
                index: RaftIndex(index),
            };
            let body = EntryBody::Raft {
                kind: RaftEntryKind::Command,
                body: bytes::Bytes::from_static(b"an entry"),
            };
            appender.log.append(&[NewEntry { id, body }]).unwrap();
            let told = Arc::clone(&told);
            let done = move |outcome: io::Result<()>| {
                assert!(
                    outcome.as_ref().map_or_else(is_log_closed, |()| true),
                    "{outcome:?}"
                );
                told.fetch_add(1, Ordering::Relaxed);
            };
            appender
                .flusher
                .appended(id.index, (1, 61), false, Box::new(done));
        }
        let (id, disk) = (appender.log.id(), appender.log.disk());
        shuttle::future::block_on(appender.flusher.flusher.end(id));
        assert_eq!(
            told.load(Ordering::Relaxed),
            2,
            "all appends should have completed"
        );
        // A later flush would not find the directory, which is fatal.
        disk.remove_dir_all(&ottla_log::directory(id)).unwrap();
    };
    explore(run);
}

#[test]
fn interleaved_appends_after_a_truncation_are_acknowledged_only_when_durable() {
    let run = || {
        let (appender, told) = (Appender::new(), Arc::default());
        appender.append(1, 0, &told);
        // This entry is truncated below, so its acknowledgment is not checked for durability.
        let id = LogId {
            term: Term(1),
            index: RaftIndex(1),
        };
        let body = EntryBody::Raft {
            kind: RaftEntryKind::Command,
            body: bytes::Bytes::from_static(b"taken back"),
        };
        appender.log.append(&[NewEntry { id, body }]).unwrap();
        appender.flusher.appended(
            id.index,
            (1, 61),
            false,
            Box::new(|outcome| outcome.unwrap()),
        );
        appender.log.truncate_from(RaftIndex(1)).unwrap();
        appender.append(2, 1, &told);
        appender.append(2, 2, &told);
        while told.load(Ordering::Relaxed) < 3 {
            thread::yield_now();
        }
    };
    explore(run);
}

/// Opens one of the logs that share a write-ahead log.
pub(super) fn open_log(disk: &MemDisk, journal: &Arc<Journal>, partition: i32) -> Arc<Log> {
    let id = PartitionId {
        topic: TopicId([7; 16]),
        partition: PartitionIndex(partition),
    };
    let (disk, how) = (Arc::new(disk.clone()), PreviousShutdown { clean: false });
    let (log, recovered) =
        Log::open(disk, Arc::clone(journal), id, LogConfig::default(), how).expect("the log opens");
    assert!(
        !recovered.forgotten && recovered.damage.is_empty(),
        "{recovered:?}"
    );
    Arc::new(log)
}

/// Appends entries and waits for the outcome of the last one. `acked` counts the log's
/// acknowledgments.
fn append_in_order(appender: &Appender, indexes: std::ops::Range<u64>, acked: &Arc<AtomicU64>) {
    let mut last = None;
    for index in indexes {
        let id = LogId {
            term: Term(1),
            index: RaftIndex(index),
        };
        let body = EntryBody::Raft {
            kind: RaftEntryKind::Command,
            body: bytes::Bytes::from_static(b"an entry"),
        };
        appender
            .log
            .append(&[NewEntry { id, body }])
            .expect("the disk works");
        let (acked, (tell, told)) = (Arc::clone(acked), oneshot::channel::<()>());
        let done = move |outcome: io::Result<()>| {
            match outcome {
                Ok(()) => assert_eq!(
                    acked.fetch_add(1, Ordering::SeqCst),
                    index,
                    "acknowledgments should be in order"
                ),
                Err(error) => assert!(is_log_closed(&error), "{error}"),
            }
            drop(tell);
        };
        // Report one append as large, so that the log switches between WAL flushes and segment
        // syncs.
        let bytes = if index == 3 {
            SMALL_FLUSH_BYTES + 1
        } else {
            61
        };
        appender
            .flusher
            .appended(id.index, (1, bytes), false, Box::new(done));
        last = Some(told);
    }
    let _ = last.map(shuttle::future::block_on);
}

/// Writes two logs through WAL files that hold one frame each, while the WAL is erased and one log
/// is closed. Then simulates a power loss.
fn two_logs_through_the_wal() {
    let disk = MemDisk::with_defer(Arc::new(|_, job| drop(thread::spawn(job))));
    let (shared, watched): (Arc<dyn Disk>, _) = (Arc::new(disk.clone()), disk.clone());
    let journal = Journal::create(Arc::clone(&shared)).expect("a new disk");
    let fatal: FatalHook = Arc::new(move |fatal| assert!(watched.is_cut(), "{}", fatal.reason));
    let flusher = Flusher::new(Arc::clone(&shared), Arc::new(Metrics::new(&[], &[])), fatal);
    flusher.use_wal(Wal::open(shared, 12 << 10, 1, Flaws::NONE).expect("a new disk"));
    let [(staying, stayed), (ending, ended)] = [0, 1].map(|partition| {
        let (log, acked) = (
            open_log(&disk, &journal, partition),
            Arc::new(AtomicU64::new(0)),
        );
        let flusher = LogFlusher::new(Arc::clone(&flusher), Arc::clone(&log), false, Flaws::NONE);
        let appender = Appender { log, flusher };
        append_in_order(&appender, 0..1, &acked);
        (appender, acked)
    });
    let acked = Arc::clone(&stayed);
    let first = thread::spawn(move || {
        for indexes in [1..2, 2..5, 5..6] {
            append_in_order(&staying, indexes, &acked);
        }
    });
    append_in_order(&ending, 1..2, &ended);
    let (id, acked) = (ending.log.id(), Arc::clone(&ended));
    let second = thread::spawn(move || append_in_order(&ending, 2..3, &acked));
    flusher.tidy_wal();
    thread::yield_now();
    flusher.tidy_wal();
    flusher.wal().unwrap().erase().expect("the disk works");
    shuttle::future::block_on(flusher.end(id));
    for writer in [first, second] {
        writer.join().expect("the writer should not panic");
    }
    assert_eq!(stayed.load(Ordering::SeqCst), 6);

    disk.set_lose_all_unsynced(true);
    let disk = disk.after_power_cut();
    let journal = Journal::open(Arc::new(disk.clone())).expect("the journal should be intact");
    let held = |partition| {
        open_log(&disk, &journal, partition)
            .state()
            .last
            .map_or(0, |last| last.index.0 + 1)
    };
    assert!(
        held(1) >= ended.load(Ordering::SeqCst),
        "a closed log should not need a WAL replay"
    );
    let replayed = ottla_log::wal::replay(&disk, &journal, Flaws::NONE).expect("the disk works");
    assert!(replayed.damage.is_empty(), "{replayed:?}");
    assert_eq!(held(0), 6, "acked-is-flushed");
}

#[test]
fn interleaved_logs_that_share_the_wal_are_acknowledged_in_order_and_durable() {
    // Use fewer runs than `explore` does, because each run ends with a recovery.
    const RUNS: usize = 150;
    ottla_base::sync::with_scheduler(|| {
        shuttle::check_random(two_logs_through_the_wal, RUNS);
        shuttle::check_pct(two_logs_through_the_wal, RUNS, 3);
    });
}
