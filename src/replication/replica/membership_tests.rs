//! Tests that membership entries make no write fail.

use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, Incarnation, Offset, ReplicaId};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_state::partition::PartitionState;
use tokio::time::{Duration, timeout};

use crate::Replica;
use crate::hibernation_tests::produce;
use crate::test_kit::{config, open};

async fn add_and_remove_learner(replica: &Replica) {
    let learners = BTreeSet::from([ReplicaId {
        broker: BrokerId(2),
        incarnation: Incarnation(1),
    }]);
    let group = replica.group();
    assert!(group.add_learners(learners.clone()).await.is_ok());
    assert!(group.remove_learners(learners).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_first_batch_or_command_after_a_membership_change_succeeds() {
    let partition = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let replica = &partition.replica;
    produce(replica, 0..1).await;
    add_and_remove_learner(replica).await;
    produce(replica, 1..3).await;
    add_and_remove_learner(replica).await;
    assert_eq!(replica.move_log_start(Offset(1)).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn batches_that_are_submitted_during_membership_changes_succeed_in_order() {
    let partition = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let replica = &partition.replica;
    let changes = async {
        for _ in 0..5 {
            let change = add_and_remove_learner(replica);
            replica.change_membership(change).await;
        }
    };
    tokio::join!(produce(replica, 0..2_000), changes);
}

#[tokio::test(start_paused = true)]
async fn a_canceled_membership_change_releases_the_queued_batches() {
    let partition = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let replica = &partition.replica;
    let change = replica.change_membership(async {
        add_and_remove_learner(replica).await;
        std::future::pending::<()>().await;
    });
    let change = timeout(Duration::from_secs(5), change);
    let (changed, ()) = tokio::join!(change, produce(replica, 0..3));
    assert!(changed.is_err());
}
