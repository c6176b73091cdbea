use ottla_base::ids::Offset;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_state::partition::PartitionState;

use super::*;
use crate::test_kit::{config, open};

#[tokio::test(start_paused = true)]
async fn a_pending_append_reports_a_lost_leader_lease_and_can_still_complete() {
    let life = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let replica = &life.replica;
    let term = replica.group().term();
    let (tell, outcome) = oneshot::channel();
    let mut appended = PendingAppend {
        replica: Arc::clone(replica),
        outcome,
        cut_off: None,
    };
    let mut wait = async |serves, seconds| {
        replica.serves(serves);
        assert_eq!(replica.term(), serves);
        let began = Instant::now();
        (
            appended
                .outcome(Some(began + Duration::from_secs(seconds)))
                .await,
            began.elapsed(),
        )
    };
    assert_eq!(
        wait(term, 9).await.0,
        AppendWaitResult::TimeUp,
        "a slow commit should not count as a network partition"
    );
    let (waited, took) = wait(None, 9).await;
    assert_eq!(waited, AppendWaitResult::CutOff);
    assert!(
        took >= CUT_OFF_AFTER && took <= CUT_OFF_AFTER + 2 * LEASE_POLL_INTERVAL,
        "{took:?}"
    );
    let (_unsent, outcome) = oneshot::channel();
    let mut queued = PendingAppend {
        replica: Arc::clone(replica),
        outcome,
        cut_off: None,
    };
    assert_eq!(
        queued.outcome(Some(Instant::now())).await,
        AppendWaitResult::CutOff,
        "the next request should not wait again"
    );
    assert_eq!(
        wait(None, 9).await.0,
        AppendWaitResult::CutOff,
        "the leader still has no lease"
    );
    assert_eq!(
        wait(term, 1).await.0,
        AppendWaitResult::TimeUp,
        "the leader has regained its lease"
    );
    let committed = Submitted {
        base_offset: Offset(7),
        duplicate: false,
    };
    tell.send(Ok(committed)).unwrap();
    assert_eq!(
        wait(None, 9).await.0,
        AppendWaitResult::Outcome(Ok(committed))
    );
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_more_replicas_ends_when_the_leader_is_cut_off() {
    let life = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let appended = PendingAppend {
        replica: Arc::clone(&life.replica),
        outcome: oneshot::channel().1,
        cut_off: None,
    };
    let wait = || tokio::time::timeout(Duration::from_secs(9), appended.is_held_by(2, None));
    assert_eq!(wait().await.ok(), None);
    life.replica.serves(None);
    assert_eq!(wait().await.ok(), Some(false));
}
