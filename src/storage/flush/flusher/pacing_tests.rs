//! Tests what the flusher writes in the background under steady and changing loads, on a paused
//! clock.

#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use ottla_base::ids::{Offset, Term};
use ottla_log::disk::Open;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::entry::{EntryBody, NewEntry, RaftEntryKind};
use ottla_log::wal::FILES;

use super::interleavings::open_log;
use super::*;
use crate::pacer::STEP_BYTES;

const WAL_BYTES: u64 = 2 << 20;
const SECRET: u8 = 0xa5;

struct Broker {
    disk: MemDisk,
    flusher: Arc<Flusher>,
    logs: Vec<Arc<LogFlusher>>,
    writes: usize,
    /// The most bytes, and the most syncs, between two writes.
    burst: (u64, u64),
}

impl Broker {
    fn new(logs: i32) -> Self {
        Self::on(MemDisk::queued(), logs)
    }

    fn on(disk: MemDisk, logs: i32) -> Self {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let journal = Journal::create(Arc::clone(&shared)).unwrap();
        let fatal: FatalHook = Arc::new(|fatal| panic!("{}", fatal.reason));
        let flusher = Flusher::new(Arc::clone(&shared), Arc::new(Metrics::new(&[], &[])), fatal);
        flusher.use_wal(Wal::open(shared, WAL_BYTES, 1, Flaws::NONE).unwrap());
        flusher.pace_deletions(&journal);
        let open = |index| {
            let log = open_log(&disk, &journal, index);
            LogFlusher::new(Arc::clone(&flusher), log, false, Flaws::NONE)
        };
        Self {
            logs: (0..logs).map(open).collect(),
            disk,
            flusher,
            writes: 0,
            burst: (0, 0),
        }
    }

    /// Appends an entry to the next log, and runs all jobs that follow from it.
    fn write(&mut self, byte: u8) -> LogId {
        self.writes += 1;
        let (flusher, before) = (
            &self.logs[self.writes % self.logs.len()],
            self.disk.counters(),
        );
        let index = flusher
            .log
            .state()
            .last
            .map_or(RaftIndex(0), |it| it.index.next());
        let id = LogId {
            term: Term(1),
            index,
        };
        let body = EntryBody::Raft {
            kind: RaftEntryKind::Command,
            body: Bytes::from(vec![byte; 64]),
        };
        flusher.log.append(&[NewEntry { id, body }]).unwrap();
        flusher.appended(index, (1, 64), false, Box::new(Result::unwrap));
        self.disk.run_all();

        let after = self.disk.counters();
        self.burst.0 = self.burst.0.max(after.bytes_written - before.bytes_written);
        self.burst.1 = self.burst.1.max(after.syncs - before.syncs);
        id
    }

    async fn run(&mut self, seconds: u32, rate: u32, byte: u8) {
        for _ in 0..seconds {
            for _ in 0..rate {
                self.write(byte);
                tokio::time::advance(Duration::from_secs(1) / rate).await;
            }
            self.flusher.tidy_wal();
        }
    }

    /// Cuts the power, and returns whether the WAL still has an entry of [`SECRET`] bytes.
    fn keeps_secret(&self) -> bool {
        self.disk.set_lose_all_unsynced(true);
        let disk = self.disk.after_power_cut();
        FILES.iter().any(|name| {
            let file = disk.open(name, Open::ReadOnly).unwrap();
            let mut bytes = vec![0; usize::try_from(WAL_BYTES).unwrap()];
            file.read_at(0, &mut bytes).unwrap();
            bytes.chunks(32).any(|it| it == [SECRET; 32])
        })
    }

    /// Makes 40 segments of the only log obsolete.
    fn expire_segments(&mut self) {
        let log = Arc::clone(&self.logs[0].log);
        for _ in 0..40 {
            self.write(0);
            log.roll().unwrap();
        }
        log.purge(self.write(0)).unwrap();
        assert_eq!(log.delete_before(Offset(0)).segments, 40);
    }

    fn segment_files(&self) -> usize {
        let files = self
            .disk
            .list(&ottla_log::directory(self.logs[0].log.id()))
            .unwrap();
        files.iter().filter(|it| it.name.ends_with(".log")).count()
    }
}

#[tokio::test(start_paused = true)]
async fn under_a_steady_load_frames_erase_frames() {
    // The files switch by age at the first rate, and by size at the second.
    for rate in [5, 40] {
        let mut broker = Broker::new(2);
        broker.run(50, rate, SECRET).await;
        let zeros = broker.flusher.metrics.wal.zero_bytes.get();
        broker.run(45, rate, 1).await;
        assert_eq!(broker.flusher.metrics.wal.zero_bytes.get(), zeros, "{rate}");
        assert!(!broker.keeps_secret(), "{rate}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_the_load_drops_both_files_are_erased_in_time_and_in_small_steps() {
    for (logs, seconds, is_kept) in [(2, 1, true), (2, 48, false), (200, 48, false)] {
        let mut broker = Broker::new(logs);
        broker.run(5, 300, SECRET).await;
        broker.run(seconds, 10, 1).await;
        assert_eq!(broker.flusher.metrics.wal.fallbacks.get(), 0);
        let (bytes, syncs) = broker.burst;
        // Between two of the slow writes, at most two steps become due.
        assert!(bytes < 3 * STEP_BYTES && syncs <= 34, "{bytes}, {syncs}");
        assert_eq!(broker.keeps_secret(), is_kept, "{logs} logs, {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_wal_is_erased_at_once() {
    let mut broker = Broker::new(2);
    broker.run(2, 300, SECRET).await;
    broker.flusher.tidy_wal();
    broker.disk.run_all();
    assert!(broker.flusher.wal().unwrap().is_erased());
    assert!(!broker.keeps_secret());
}

#[tokio::test(start_paused = true)]
async fn deletion_is_paced_unless_the_disk_is_nearly_full() {
    for (is_nearly_full, files) in [(false, 32), (true, 1)] {
        let mut broker = Broker::new(1);
        let ballast = broker.disk.open("ballast", Open::New).unwrap();
        broker.disk.set_capacity(Some(100 << 20));
        ballast
            .allocate(0, if is_nearly_full { 95 << 20 } else { 1 })
            .unwrap();
        broker.expire_segments();
        broker.run(1, 10, 0).await;
        assert_eq!(broker.segment_files(), files);
        broker.run(4, 10, 0).await;
        assert_eq!(broker.segment_files(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn each_deletion_has_its_own_deadline() {
    let mut broker = Broker::new(1);
    broker.expire_segments();
    broker.run(4, 10, 0).await;
    broker.expire_segments();
    broker.run(2, 10, 0).await;
    assert!((20..=41).contains(&broker.segment_files()));
    broker.run(4, 10, 0).await;
    assert_eq!(broker.segment_files(), 1);
}

#[tokio::test(start_paused = true)]
async fn overdue_deletions_delay_neither_another_log_nor_their_lane() {
    let mut broker = Broker::new(1);
    broker.expire_segments();
    broker.disk.run_all();
    tokio::time::advance(Duration::from_secs(6)).await;
    broker.flusher.pacer.poll();

    let other = broker
        .flusher
        .finish_deletions(Some(PartitionId::CONTROLLER));
    tokio::time::timeout(Duration::ZERO, other).await.unwrap();
    while broker.segment_files() == 41 {
        assert!(broker.disk.run_next());
    }
    assert_eq!(broker.segment_files(), 25);
    broker.disk.run_all();
    assert_eq!(broker.segment_files(), 1);
}

#[tokio::test(start_paused = true)]
async fn closing_a_log_does_not_wait_for_the_pacer() {
    let mut broker = Broker::new(1);
    broker.expire_segments();
    broker.disk.run_all();
    for (log, files) in [(PartitionId::CONTROLLER, 41), (broker.logs[0].log.id(), 1)] {
        let finished = broker.flusher.finish_deletions(Some(log));
        tokio::join!(biased; finished, async { broker.disk.run_all() });
        assert_eq!(broker.segment_files(), files);
    }
}

#[tokio::test(start_paused = true)]
async fn a_missed_erasure_limit_is_reported_until_the_frames_are_gone() {
    let mut broker = Broker::new(1);
    broker.run(70, 2, 1).await;
    let is_late = || broker.flusher.wal().unwrap().is_erasure_late();
    assert!(!is_late());
    tokio::time::advance(Duration::from_secs(60)).await;
    broker.flusher.tidy_wal();
    assert!(is_late());
    broker.disk.run_all();
    assert!(!is_late());
}

#[tokio::test(start_paused = true)]
async fn the_frames_of_an_earlier_process_are_erased_in_small_steps() {
    let disk = MemDisk::queued();
    let frames = vec![SECRET; usize::try_from(WAL_BYTES).unwrap()];
    for name in FILES {
        disk.open(name, Open::New)
            .unwrap()
            .write_at(0, &[io::IoSlice::new(&frames)])
            .unwrap();
    }
    let mut broker = Broker::on(disk, 1);
    broker.run(6, 20, 1).await;
    assert!(broker.burst.0 < 2 * STEP_BYTES, "{:?}", broker.burst);
    assert!(!broker.keeps_secret());
}

#[tokio::test(start_paused = true)]
async fn a_change_to_page_cache_durability_acknowledges_nothing_that_is_only_in_memory() {
    let mut broker = Broker::new(1);
    broker.write(0);
    let last = broker.write(0);
    let (flusher, index) = (&broker.logs[0], last.index.next());
    let body = EntryBody::Raft {
        kind: RaftEntryKind::Command,
        body: Bytes::new(),
    };
    let id = LogId { index, ..last };
    flusher.log.append(&[NewEntry { id, body }]).unwrap();
    assert!(flusher.log.has_tail());

    flusher.set_page_cache(true);
    let (log, (tell, told)) = (Arc::clone(&flusher.log), oneshot::channel());
    let done = move |_| tell.send(log.has_tail()).unwrap();
    flusher.appended(index, (1, 64), false, Box::new(done));
    broker.disk.run_all();
    assert_eq!(told.await, Ok(false));
}
