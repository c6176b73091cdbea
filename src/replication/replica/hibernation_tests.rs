//! Tests replicas that are opened hibernating, and the lists of active replicas.

use std::sync::Arc;

use ottla_base::ids::{Offset, Term};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_state::partition::PartitionState;

use crate::set::HostedPartition;
use crate::test_kit::{ID, TestPartition, config, open, open_hibernating};
use crate::{AppendWaitResult, PendingAppend, Replica, ReplicaSet};

async fn append(replica: &Arc<Replica>) -> PendingAppend {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 1,
        key: None,
        value: Some(b"a record"),
        headers: &[],
    });
    let batch = builder.build();
    let header = BatchHeader::parse(&batch).unwrap();
    replica.append(batch, header).await
}

/// Submits all records before it waits for the first, and checks their offsets.
pub(crate) async fn produce(replica: &Arc<Replica>, offsets: std::ops::Range<i64>) {
    let mut pending = Vec::new();
    for offset in offsets {
        pending.push((offset, append(replica).await));
    }
    for (offset, mut pending) in pending {
        match pending.outcome(None).await {
            AppendWaitResult::Outcome(Ok(done)) => assert_eq!(done.base_offset, Offset(offset)),
            other => panic!("offset {offset}: {other:?}"),
        }
    }
}

async fn restart(partition: TestPartition) -> TestPartition {
    partition.replica.group().stop().await;
    open_hibernating(partition.disk.crash_process(), config(&[])).await
}

async fn hibernate(replica: &Replica) {
    for _ in 0..1_000 {
        let _ = replica.group().take_used();
        if replica.hibernate().await {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("the replica did not hibernate");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_replica_serves_while_hibernating_and_accepts_its_first_writes_in_order() {
    let partition = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    produce(&partition.replica, 0..3).await;
    let partition = restart(restart(partition).await).await;
    let replica = &partition.replica;

    let marks = replica.watermarks();
    assert_eq!(
        (marks.term, marks.high_watermark),
        (Some(Term(3)), Offset(3))
    );
    let epoch_ends = || [1, 2, 3, 4].map(|epoch| replica.end_offset_for_epoch(Term(epoch)));
    let ends_at = |term, offset| Some((Term(term), Offset(offset)));
    assert_eq!(
        epoch_ends(),
        [ends_at(1, 3), ends_at(1, 3), ends_at(3, 3), None]
    );
    let epochs = [2, 3].map(|offset| replica.epoch_at(Offset(offset)));
    assert_eq!(epochs, [Some(Term(1)), Some(Term(3))]);
    assert!(replica.group().is_hibernating());

    // Submit more batches than the queue holds.
    produce(replica, 3..603).await;
    assert_eq!(
        epoch_ends(),
        [ends_at(1, 3), ends_at(1, 3), ends_at(3, 603), None]
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_that_opens_hibernating_is_durable_and_accepts_writes() {
    let partition = open_hibernating(MemDisk::inline(), config(&[])).await;
    let (replica, state) = (&partition.replica, partition.replica.log().state());
    assert!(replica.group().is_hibernating());
    assert_eq!((replica.term(), state.flushed), (Some(Term(1)), state.last));
    produce(replica, 0..2).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_listed_only_while_it_is_awake_touched_or_stopped() {
    let partition = open_hibernating(MemDisk::inline(), config(&[])).await;
    let (replica, set) = (&partition.replica, ReplicaSet::default());
    set.insert(ID, HostedPartition::Online(Arc::clone(replica)));
    let listed = || {
        let touched = set.take_touched();
        assert_eq!(replica.take_touched(), !touched.is_empty());
        (set.awake().len(), touched.len())
    };
    assert_eq!((listed(), listed()), ((0, 1), (0, 0)));

    for offset in 0..2 {
        produce(replica, offset..offset + 1).await;
        assert_eq!((listed(), listed()), ((1, 1), (1, 0)));
        assert!(replica.take_written() && !replica.take_written());
        hibernate(replica).await;
        assert_eq!(listed(), (0, 0));
    }

    replica.group().stop().await;
    assert_eq!(listed(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_closed_replica_leaves_no_bytes_to_replay() {
    let partition = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let replay_bytes = Arc::clone(&partition.replica.flusher.replay_bytes);
    let bytes = || replay_bytes.load(std::sync::atomic::Ordering::Relaxed);
    produce(&partition.replica, 0..3).await;
    assert!(bytes() > 0);
    partition.replica.close().await;
    drop(partition);
    // The clock is paused, so this returns once all tasks are idle.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(bytes(), 0);
}
