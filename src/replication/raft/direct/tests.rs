use ottla_base::flaws::Flaws;
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_base::sync::explore;
use ottla_flush::{FatalHook, Flusher};
use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::journal::Journal;
use ottla_log::{LogConfig, PreviousShutdown};
use ottla_metrics::Metrics;

use super::*;
use crate::cluster_kit::{batch_of, replica};
use crate::types::raft_log_id;

fn vote(term: u64) -> RaftVote {
    RaftVote::new_committed(term, replica(1))
}

fn id(term: u64, index: u64) -> LogId {
    LogId {
        term: Term(term),
        index: RaftIndex(index),
    }
}

/// Returns a request with one record, whose offset equals its index.
fn request(term: u64, index: u64) -> AppendRequest {
    let mut batch = batch_of("a record").to_vec();
    batch[..8].copy_from_slice(&index.to_be_bytes());
    batch[12..16].copy_from_slice(&u32::try_from(term).unwrap().to_be_bytes());
    let payload = EntryPayload::Normal(Command::Replicated(batch.into()));
    AppendRequest {
        vote: vote(term),
        prev_log_id: index.checked_sub(1).map(|index| raft_log_id(id(1, index))),
        entries: vec![entry(id(term, index), payload)],
        leader_commit: None,
    }
}

/// Returns a follower in term 1 whose core has accepted entry 0.
fn follower() -> Arc<DirectAppends> {
    let disk: Arc<dyn Disk> = Arc::new(MemDisk::inline());
    let journal = Journal::create(Arc::clone(&disk)).unwrap();
    let partition = PartitionId {
        topic: TopicId([7; 16]),
        partition: PartitionIndex(0),
    };
    let config = LogConfig {
        segment_bytes: 1 << 20,
        ..LogConfig::default()
    };
    let shutdown = PreviousShutdown { clean: false };
    let (log, _) = Log::open(Arc::clone(&disk), journal, partition, config, shutdown).unwrap();
    let first = prepare_append(request(1, 0).entries, log.state().log_end_offset).unwrap();
    log.append(&first.entries).unwrap();
    log.reserve(4096).unwrap();

    let fatal: FatalHook = Arc::new(|fatal| panic!("{}", fatal.reason));
    let (flusher, log) = (
        Flusher::new(disk, Arc::new(Metrics::new(&[], &[])), fatal),
        Arc::new(log),
    );
    let direct = DirectAppends::new(
        Arc::clone(&log),
        LogFlusher::new(flusher, log, false, Flaws::NONE),
    );
    direct.permit().allow_direct_appends(vote(1));
    direct
}

fn appends(direct: &DirectAppends, request: &AppendRequest) -> bool {
    direct.try_append(request, Box::new(Result::unwrap))
}

fn unseen(direct: &DirectAppends) -> Vec<u64> {
    let entries = direct
        .unseen_request()
        .into_iter()
        .flat_map(|it| it.entries);
    entries.map(|entry| entry.log_id.index()).collect()
}

#[test]
fn only_records_that_continue_the_log_in_the_allowed_term_are_appended() {
    let direct = follower();
    let mut command = request(1, 1);
    command.entries[0].payload = EntryPayload::Normal(Command::Machine(Bytes::new()));
    for rejected in [request(2, 1), request(1, 2), request(1, 0), command] {
        assert!(!appends(&direct, &rejected), "{rejected}");
    }
    assert!(appends(&direct, &request(1, 1)));
    assert!(!appends(&direct, &request(1, 1)), "a duplicate");
    assert_eq!(direct.log.state().flushed, Some(id(1, 1)));
}

#[test]
fn a_permit_that_overlapped_another_does_not_allow_direct_appends() {
    let direct = follower();
    let (earlier, later) = (direct.permit(), direct.permit());
    earlier.allow_direct_appends(vote(1));
    later.allow_direct_appends(vote(1));
    assert!(!appends(&direct, &request(1, 1)));

    direct.permit().allow_direct_appends(vote(1));
    assert!(appends(&direct, &request(1, 1)));
    direct.close();
    direct.permit().allow_direct_appends(vote(1));
    assert!(!appends(&direct, &request(1, 2)));
}

#[test]
fn entries_are_handed_over_in_order_while_more_are_appended() {
    let direct = follower();
    assert!(appends(&direct, &request(1, 1)) && appends(&direct, &request(1, 2)));
    let first = direct.unseen_request().unwrap();
    assert!(appends(&direct, &request(1, 3)));
    assert!(direct.before_append(&first.entries).unwrap().is_some());
    assert!(appends(&direct, &request(1, 4)));
    assert_eq!(unseen(&direct), [3, 4]);
}

#[test]
fn direct_appends_pause_while_the_core_is_far_behind() {
    let direct = follower();
    direct.log.reserve(256 << 10).unwrap();
    assert!((1..=UNSEEN_MAX).all(|index| appends(&direct, &request(1, index))));
    assert!(!appends(&direct, &request(1, UNSEEN_MAX + 1)));
}

#[test]
fn a_late_hand_over_does_not_hide_an_unsynced_acknowledgment() {
    let direct = follower();
    direct.flusher.set_page_cache(true);
    assert!(appends(&direct, &request(1, 1)));
    direct.flusher.flush_soon();
    assert!(appends(&direct, &request(1, 2)));
    direct
        .flusher
        .appended(RaftIndex(1), (0, 0), false, Box::new(Result::unwrap));
    assert!(!direct.flusher.has_synced_acks());
}

#[test]
fn a_core_that_has_not_seen_all_entries_cannot_vote_truncate_or_append() {
    let direct = follower();
    assert!(appends(&direct, &request(1, 1)));
    assert!(direct.before_change().is_err());
    assert!(direct.before_append(&request(2, 1).entries).is_err());
    assert!(direct.before_append(&request(1, 2).entries).is_err());
}

#[test]
fn no_interleaving_hides_a_direct_append_from_the_holder_of_a_permit() {
    explore(|| {
        let direct = follower();
        let session = Arc::clone(&direct);
        let appended = shuttle::thread::spawn(move || {
            let indexes = (1..=2).filter(|index| appends(&session, &request(1, *index)));
            indexes.collect::<Vec<u64>>()
        });
        drop(direct.permit());
        let handed_over = unseen(&direct);
        assert_eq!(appended.join().unwrap(), handed_over);
    });
}
