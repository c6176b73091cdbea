use bytes::Bytes;
use ottla_base::ids::{LogId, RaftIndex, Term};

use super::*;
use crate::cluster_kit::replica;
use crate::types::{RaftVote, raft_log_id};

fn id(index: u64) -> RaftLogId {
    raft_log_id(LogId {
        term: Term(1),
        index: RaftIndex(index),
    })
}

fn notice(committed: u64) -> AppendRequest {
    AppendRequest {
        vote: RaftVote::new_committed(1, replica(1)),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(id(committed)),
    }
}

fn request(index: u64, command: Command, committed: u64) -> AppendRequest {
    let entry = RaftEntry {
        log_id: id(index),
        payload: EntryPayload::Normal(command),
    };
    AppendRequest {
        entries: vec![entry],
        ..notice(committed)
    }
}

fn records(index: u64, committed: u64) -> AppendRequest {
    request(index, Command::Replicated(Bytes::new()), committed)
}

fn command(index: u64, committed: u64) -> AppendRequest {
    request(index, Command::Machine(Bytes::new()), committed)
}

/// Returns the commit index that the follower's core sees for each request.
fn shown(flaws: Flaws, requests: Vec<AppendRequest>, bytes: u64, gap: Duration) -> Vec<u64> {
    let (mut batch, mut now) = (ApplyBatch::new(flaws), Instant::now());
    let show = |mut request: AppendRequest| {
        now += gap;
        batch.defer_commit(&mut request, bytes, now);
        request.leader_commit.unwrap().index()
    };
    requests.into_iter().map(show).collect()
}

#[test]
fn only_notices_of_records_are_delayed() {
    let mut policy = NoticePolicy::default();
    assert!(!policy.may_delay(&notice(0)), "a heartbeat or a probe");
    policy.sending(&records(1, 0));
    assert!(policy.may_delay(&notice(1)));
    assert!(!policy.may_delay(&records(2, 1)));

    // Records that follow a command do not delay the command's commit.
    policy.sending(&command(2, 0));
    policy.sending(&records(3, 0));
    for committed in [1, 2] {
        assert!(!policy.may_delay(&notice(committed)));
        policy.sending(&notice(committed));
    }
    assert!(policy.may_delay(&notice(3)));
}

#[test]
fn a_batch_is_limited_by_requests_bytes_and_time() {
    for (bytes, gap, size) in [
        (1, Duration::ZERO, u64::from(APPLY_REQUESTS)),
        (APPLY_BYTES / 4, Duration::ZERO, 4),
        (1, APPLY_DELAY / 5, 5),
    ] {
        let stream = (0..100).map(|at| records(at + 1, at)).collect();
        let expected: Vec<u64> = (0..100).map(|at| at - at % size).collect();
        assert_eq!(shown(Flaws::NONE, stream, bytes, gap), expected);
    }
}

#[test]
fn a_follower_does_not_defer_a_notice_or_the_commit_of_a_command() {
    let stream = vec![
        records(1, 0),
        records(2, 1),
        notice(2),
        command(3, 2),
        records(4, 2),
        records(5, 3),
        records(6, 5),
    ];
    assert_eq!(
        shown(Flaws::NONE, stream, 1, Duration::ZERO),
        [0, 0, 2, 2, 2, 3, 3]
    );
}

#[test]
fn a_new_session_does_not_delay_the_commit_of_entries_that_it_has_not_seen() {
    let mut policy = NoticePolicy::default();
    policy.sending(&AppendRequest {
        prev_log_id: Some(id(5)),
        ..records(6, 4)
    });
    assert!(!policy.may_delay(&notice(5)));
    policy.sending(&notice(5));
    assert!(policy.may_delay(&notice(6)));
}

/// A slow follower can receive its last entries after they were committed, so no notice follows.
#[test]
fn a_commit_that_covers_the_whole_request_is_not_deferred() {
    let shown = |flaws| shown(flaws, vec![records(1, 0), records(2, 2)], 1, Duration::ZERO);
    assert_eq!(shown(Flaws::NONE), [0, 2]);
    assert_eq!(shown(Flaws::plant(Flaw::LastCommitDeferred)), [0, 0]);
}
