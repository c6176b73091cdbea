//! Tests a partition on a disk that fills up: the responses to producers and consumers, and
//! recovery once space is freed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, Timestamp};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::{LogReadOutcome, ReadError};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_state::partition::{Command, PartitionState};
use ottla_state::topic_config::TopicConfig;

use super::*;
use crate::test_kit::{ID, TestPartition, config, open};

/// The value size of the single record in each test batch.
pub(crate) const BATCH_BYTES: usize = 20_000;
const CAPACITY: u64 = 12 << 20;

async fn open_partition(disk: MemDisk, config: Arc<TopicConfig>) -> TestPartition {
    open(disk, config, PartitionState::default()).await
}

fn batch(bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 1000,
        key: None,
        value: Some(&vec![7; bytes]),
        headers: &[],
    });
    builder.build()
}

impl TestPartition {
    pub(crate) async fn produce(&self) -> Result<Submitted, SubmitError> {
        let batch = batch(BATCH_BYTES);
        let header = BatchHeader::parse(&batch).unwrap();
        match self.replica.append(batch, header).await.outcome(None).await {
            AppendWaitResult::Outcome(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    /// Produces until the disk is full. Returns how many records are stored.
    async fn fill(&self) -> i64 {
        for _ in 0..1000 {
            match self.produce().await {
                Ok(_) => {}
                Err(SubmitError::StorageFull(ID)) => {
                    return self.replica.watermarks().high_watermark.0;
                }
                Err(other) => panic!("{other}"),
            }
        }
        panic!("the disk never filled up");
    }

    fn read(&self, offset: i64) -> Result<usize, ReadError> {
        let end = self.replica.watermarks().high_watermark;
        match self.replica.log().read(Offset(offset), 1, end)? {
            LogReadOutcome::Fetched(fetched) => Ok(fetched.bytes),
            LogReadOutcome::NeedsDevice(_) => {
                panic!("a batch that was just written should be cached")
            }
        }
    }

    /// Runs one round of housekeeping for the partition.
    async fn housekeeping(&self) {
        if let Some(due) = self
            .replica
            .retention_due(Timestamp(1 << 40), true)
            .unwrap()
        {
            self.replica
                .move_log_start(due.log_start)
                .await
                .expect("a full disk should accept commands that free space");
        }
        if self.replica.take_purgeable() {
            self.replica.roll_below_log_start().unwrap();
            self.replica.group().checkpoint().await;
            self.replica.group().purge().await;
        }
    }

    /// Waits for the Raft core to purge the log beyond `before`.
    async fn purged(&self, before: Option<LogId>) {
        for _ in 0..500 {
            if self.replica.log().state().purged > before {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let segments = self.replica.log().segments();
        panic!(
            "nothing was purged: segments {segments:#?}, watermarks {:?}, journal {:#?}",
            self.replica.watermarks(),
            self.journal.group(ID)
        );
    }
}

#[tokio::test]
async fn a_full_disk_rejects_writes_serves_reads_and_recovers_when_retention_frees_space() {
    for setting in [("retention.bytes", "1000000"), ("retention.ms", "1")] {
        let kept = [("segment.bytes", "1048576"), ("retention.ms", "-1")];
        let life = open_partition(MemDisk::inline(), config(&kept)).await;
        life.disk.set_capacity(Some(CAPACITY));
        let held = life.fill().await;
        assert!(held > 50, "{held} records");
        for offset in 0..held {
            assert!(life.read(offset).expect("reads should work on a full disk") > BATCH_BYTES);
        }
        assert!(
            matches!(life.produce().await, Err(SubmitError::StorageFull(ID))),
            "still full"
        );
        life.replica.configure(config(&[kept[0], setting]));
        life.housekeeping().await;
        life.purged(None).await;
        let again = life
            .produce()
            .await
            .unwrap_or_else(|error| panic!("{setting:?}: {error}"));
        assert_eq!(again.base_offset, Offset(held));
        assert!(life.replica.watermarks().log_start > Offset(0));
        assert!(life.read(held).is_ok());
    }
}

#[tokio::test]
async fn reserved_space_allows_commands_and_a_restart_on_a_completely_full_disk() {
    let config = config(&[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
    let life = open_partition(MemDisk::inline(), Arc::clone(&config)).await;
    for _ in 0..130 {
        life.produce().await.unwrap();
    }
    // From here on, the only space left is the space that the logs and the journal have already
    // reserved.
    life.disk.set_capacity(Some(0));
    life.fill().await;
    for start in 1..20 {
        life.replica
            .move_log_start(Offset(start))
            .await
            .expect("a command should fit in the reserved space");
    }
    assert_eq!(life.replica.watermarks().log_start, Offset(19));
    let held = life.replica.watermarks().high_watermark.0;
    // After a restart, the new term starts with a blank entry, which also needs space.
    let life = open_partition(life.disk.crash_process(), config).await;
    assert_eq!(life.fill().await, held);
    assert!(life.read(held - 1).is_ok());
    life.replica
        .move_log_start(Offset(60))
        .await
        .expect("a command should fit in the reserved space");
    let used = life.disk.clone();
    life.replica.group().checkpoint().await;
    life.replica.group().purge().await;
    life.purged(None).await;
    used.set_capacity(Some(CAPACITY));
    assert_eq!(
        life.produce()
            .await
            .expect("space has been freed")
            .base_offset,
        Offset(held)
    );
}

#[tokio::test]
async fn commands_are_rejected_without_stopping_the_group_when_reserved_space_runs_out() {
    let life = open_partition(MemDisk::inline(), config(&[("segment.bytes", "1048576")])).await;
    for _ in 0..5 {
        life.produce().await.unwrap();
    }
    life.disk.set_capacity(Some(0));
    life.fill().await;
    let mut refused = None;
    for n in 0..2000 {
        match life
            .replica
            .command(Command::LogStart(Offset(1)).encode())
            .await
        {
            Ok(()) => {}
            Err(SubmitError::StorageFull(_)) => {
                refused = Some(n);
                break;
            }
            Err(other) => panic!("the group stopped: {other}"),
        }
    }
    let refused = refused.expect("the reserved space should run out");
    assert!(
        refused > 50,
        "only {refused} commands fit in the reserved space"
    );
    life.disk.set_capacity(None);
    life.produce()
        .await
        .expect("the group should still be running");
}
