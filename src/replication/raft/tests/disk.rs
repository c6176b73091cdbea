//! Tests which disk operations a Raft group performs, and when it waits for them.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_log::disk::{Job, Lane};

use super::*;

/// Returns a disk that defers syncs while a flag is set, along with the flag and the queue of
/// deferred syncs.
fn holds_syncs() -> (MemDisk, Arc<AtomicBool>, Arc<Mutex<Vec<Job>>>) {
    let (busy, held) = (
        Arc::new(AtomicBool::new(false)),
        Arc::<Mutex<Vec<Job>>>::default(),
    );
    let (is_busy, queue) = (Arc::clone(&busy), Arc::clone(&held));
    let disk = MemDisk::with_defer(Arc::new(move |lane, job| match lane {
        Lane::Flush if is_busy.load(Ordering::Relaxed) => queue.lock().push(job),
        _ => job(),
    }));
    (disk, busy, held)
}

#[test]
fn new_files_and_cold_reads_wait_for_the_disk_threads_but_small_appends_do_not() {
    let disk = MemDisk::queued();
    let parts = open(&disk, LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let mut store = LogStore::new(Arc::clone(&parts.log), parts.journal, flusher);
    let entry = |index| {
        let id = LogId {
            term: Term(1),
            index: RaftIndex(index),
        };
        RaftEntry {
            log_id: raft_log_id(id),
            payload: EntryPayload::Normal(batch("small")),
        }
    };
    {
        let mut first = pin!(store.append([entry(0)], IOFlushed::noop()));
        assert!(
            first.as_mut().now_or_never().is_none(),
            "the first append should wait for a new file"
        );
        disk.run_all();
        first
            .now_or_never()
            .expect("the file has been created")
            .unwrap();
    }
    store
        .append([entry(1)], IOFlushed::noop())
        .now_or_never()
        .expect("space is already reserved")
        .unwrap();
    {
        let mut read = pin!(store.limited_get_log_entries(0, 2));
        assert!(
            read.as_mut().now_or_never().is_none(),
            "a cold read should wait for the disk"
        );
        disk.run_all();
        assert_eq!(
            read.now_or_never()
                .expect("the read has completed")
                .unwrap()
                .len(),
            2
        );
    }
    let (mut room, log) = (
        pin!(reserve(&parts.log, 8 << 20, Purpose::Records)),
        &parts.log,
    );
    assert!(
        room.as_mut().now_or_never().is_none(),
        "a large reservation should wait for the disk"
    );
    disk.run_all();
    room.now_or_never()
        .expect("the reservation has completed")
        .unwrap();
    reserve(log, 8 << 20, Purpose::Records)
        .now_or_never()
        .expect("space is already reserved")
        .unwrap();
    let mut cut = pin!(store.truncate_after(None));
    assert!(
        cut.as_mut().now_or_never().is_none(),
        "a truncation should wait for a new file"
    );
    disk.run_all();
    cut.now_or_never()
        .expect("the file has been created")
        .unwrap();
}

#[tokio::test]
async fn flushes_of_a_closed_log_fail_and_its_files_can_be_deleted() {
    use ottla_base::ids::{LogId, RaftIndex};
    use ottla_log::entry::{EntryBody, NewEntry, RaftEntryKind};
    let disk = MemDisk::queued();
    let parts = open(&disk, LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let id = LogId {
        term: Term(1),
        index: RaftIndex(0),
    };
    let body = EntryBody::Raft {
        kind: RaftEntryKind::Blank,
        body: Bytes::new(),
    };
    parts.log.append(&[NewEntry { id, body }]).unwrap();
    let append = || {
        let (tell, told) = std::sync::mpsc::channel();
        flusher.appended(
            id.index,
            (0, 61),
            true,
            Box::new(move |outcome| tell.send(outcome).unwrap()),
        );
        told
    };
    let waiting = append();
    parts.flusher.end(ID).await;
    disk.remove_dir_all(&ottla_log::directory(ID)).unwrap();
    assert!(disk.run_all() > 0, "the flush was queued");
    assert!(waiting.recv().unwrap().is_err());
    assert!(append().recv().unwrap().is_err());
    assert_eq!(disk.run_all(), 0);
}

#[tokio::test]
async fn the_checkpoint_count_stays_bounded_as_a_log_with_many_producers_grows() {
    const PRODUCERS: i32 = 100;
    let disk = MemDisk::inline();
    let life = start_group(&disk).await;
    let term = life.group.term().unwrap();
    for number in 0..12 * PRODUCERS {
        let mut builder = BatchBuilder::new(Compression::None).producer(Producer {
            id: (number % PRODUCERS).into(),
            epoch: 0,
            base_sequence: number / PRODUCERS,
        });
        builder.push(&NewRecord {
            timestamp: 1,
            key: None,
            value: Some(&[7; 300]),
            headers: &[],
        });
        propose(&life, term, Command::Records(builder.build()))
            .await
            .unwrap();
    }
    let (rolls, held) = (
        life.group.log().segments().len(),
        life.journal.group(ID).checkpoints,
    );
    assert!(
        rolls > 150 && held.len() <= 18,
        "{} checkpoints are kept for {rolls} segments",
        held.len()
    );
}

#[test]
fn writers_do_not_wait_for_the_syncs_of_other_logs() {
    let (disk, busy, held) = holds_syncs();
    let parts = open(&disk, LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let mut store = LogStore::new(Arc::clone(&parts.log), parts.journal, flusher);
    busy.store(true, Ordering::Relaxed);
    let id = LogId {
        term: Term(1),
        index: RaftIndex(0),
    };
    let entry = RaftEntry {
        log_id: raft_log_id(id),
        payload: EntryPayload::Normal(batch("first")),
    };
    store
        .append([entry], IOFlushed::noop())
        .now_or_never()
        .expect("creating a file should not wait")
        .unwrap();
    reserve(&parts.log, 8 << 20, Purpose::Records)
        .now_or_never()
        .expect("reserving space should not wait")
        .unwrap();
    store
        .truncate_after(None)
        .now_or_never()
        .expect("truncating should not wait")
        .unwrap();
    assert!(
        !held.lock().is_empty(),
        "the append's sync should still be queued"
    );
}

/// openraft treats a saved vote as proof that all earlier appends are durable. If they were not, a
/// leader could commit them too early.
#[test]
fn saving_a_vote_waits_until_earlier_appends_are_durable() {
    use openraft::impls::leader_id_std::LeaderId;

    use crate::types::RaftVote;

    let (disk, busy, held) = holds_syncs();
    let parts = open(&disk, LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let mut store = LogStore::new(Arc::clone(&parts.log), parts.journal, flusher);
    let vote = |term| RaftVote {
        leader_id: LeaderId {
            term,
            voted_for: ME,
        },
        committed: false,
    };
    store
        .save_vote(&vote(1))
        .now_or_never()
        .expect("no append is pending")
        .unwrap();
    busy.store(true, Ordering::Relaxed);
    let id = LogId {
        term: Term(1),
        index: RaftIndex(0),
    };
    let entry = RaftEntry {
        log_id: raft_log_id(id),
        payload: EntryPayload::Normal(batch("a record")),
    };
    store
        .append([entry], IOFlushed::noop())
        .now_or_never()
        .expect("the append should not wait")
        .unwrap();
    let later = vote(2);
    let mut saved = pin!(store.save_vote(&later));
    assert!(saved.as_mut().now_or_never().is_none());
    let [of_log, of_journal] = <[Job; 2]>::try_from(std::mem::take(&mut *held.lock()))
        .ok()
        .expect("two syncs are queued");
    of_journal();
    assert!(
        saved.as_mut().now_or_never().is_none(),
        "the vote should wait until the record is durable"
    );
    of_log();
    assert!(parts.log.state().flushed.is_some());
    // Run the held jobs: `save_vote` waits for a flush even though no data is left to sync.
    std::mem::take(&mut *held.lock())
        .into_iter()
        .for_each(|job| job());
    saved
        .now_or_never()
        .expect("the vote and the record are durable")
        .unwrap();
}

/// A read error would stop this leader and then its successor, so one replica that cannot catch up
/// would take the partition offline.
#[tokio::test(start_paused = true)]
async fn replication_reads_stop_at_a_corrupt_entry_instead_of_failing() {
    let disk = MemDisk::inline();
    let parts = open(&disk, LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let mut store = LogStore::new(Arc::clone(&parts.log), parts.journal, flusher);
    for index in 0..3 {
        let id = LogId {
            term: Term(1),
            index: RaftIndex(index),
        };
        let entry = RaftEntry {
            log_id: raft_log_id(id),
            payload: EntryPayload::Normal(batch("a record")),
        };
        store.append([entry], IOFlushed::noop()).await.unwrap();
    }
    let disk = disk.crash_process();
    let parts = open(&disk, LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let mut store = LogStore::new(Arc::clone(&parts.log), parts.journal, flusher);
    let dir = ottla_log::directory(ID);
    let name = disk
        .list(&dir)
        .unwrap()
        .into_iter()
        .map(|it| it.name)
        .find(|name| name.ends_with(".log"))
        .unwrap();
    let entry_bytes = parts.log.segments()[0].size_bytes / 3;
    disk.flip_bit(&format!("{dir}/{name}"), entry_bytes + 70, 2)
        .unwrap();
    assert_eq!(
        store.limited_get_log_entries(0, 3).await.unwrap().len(),
        1,
        "the entry before the corrupt one should be sent"
    );
    assert!(
        store
            .limited_get_log_entries(1, 3)
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(store.limited_get_log_entries(2, 3).await.unwrap().len(), 1);
}
