use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::{CorruptRange, CorruptionHandler, directory};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_state::partition::PartitionState;

use super::*;
use crate::full_disk_tests::BATCH_BYTES;
use crate::test_kit::{TestPartition, config, open};

const ALL: ReadLimit = ReadLimit {
    bytes: 1 << 20,
    whole_first: true,
    is_copied: false,
};

/// Creates a partition with five single-record batches and evicts its only segment from the page
/// cache. Also returns the disk and the segment's path.
async fn cold() -> (TestPartition, MemDisk, String) {
    let disk = MemDisk::inline();
    let life = open(disk.clone(), config(&[]), PartitionState::default()).await;
    for _ in 0..5 {
        life.produce().await.unwrap();
    }
    let dir = directory(life.replica.id());
    let name = disk
        .list(&dir)
        .unwrap()
        .into_iter()
        .find(|entry| entry.name.ends_with(".log"))
        .unwrap()
        .name;
    let path = format!("{dir}/{name}");
    disk.set_cold(&path).unwrap();
    (life, disk, path)
}

#[tokio::test]
async fn a_cold_read_respects_the_high_watermark_and_the_byte_limit() {
    let (life, ..) = cold().await;
    let marks = life.replica.watermarks();
    let at_once = life
        .replica
        .log()
        .read(Offset(2), 1, marks.high_watermark)
        .unwrap();
    assert!(
        matches!(at_once, LogReadOutcome::NeedsDevice(_)),
        "the segment should not be cached"
    );
    let read = async |marks, limit| {
        let fetched = life
            .replica
            .read(marks, Offset(2), limit, &mut RepairWait::default())
            .await
            .unwrap();
        (fetched.next_offset.0, fetched.bytes)
    };
    let (next, bytes) = read(marks, ALL).await;
    assert_eq!(next, 5);
    assert_eq!(
        read(
            Watermarks {
                high_watermark: Offset(4),
                ..marks
            },
            ALL
        )
        .await,
        (4, bytes / 3 * 2)
    );
    assert_eq!(
        read(
            marks,
            ReadLimit {
                bytes: 1,
                whole_first: true,
                is_copied: false
            }
        )
        .await,
        (3, bytes / 3)
    );
    assert_eq!(
        read(
            marks,
            ReadLimit {
                bytes: 1,
                whole_first: false,
                is_copied: false
            }
        )
        .await,
        (0, 0)
    );
}

struct StalledRepair;

impl CorruptionHandler for StalledRepair {
    fn found(&self, _: &CorruptRange) {}

    fn remains(&self) {}

    fn mends(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_repair_only_once_across_several_corrupt_batches() {
    let (life, disk, path) = cold().await;
    for offset in [2, 4] {
        let middle = (2 * offset + 1) * BATCH_BYTES / 2;
        disk.flip_bit(&path, u64::try_from(middle).unwrap(), 1)
            .unwrap();
    }
    life.replica
        .log()
        .set_damage_handler(Box::new(StalledRepair));
    let mut patience = RepairWait::default();
    for (offset, waits) in [(0, false), (2, true), (4, false)] {
        let began = Instant::now();
        let read = life
            .replica
            .read(
                life.replica.watermarks(),
                Offset(offset),
                ALL,
                &mut patience,
            )
            .await;
        match read {
            Ok(fetched) => assert_eq!(
                (offset, fetched.next_offset),
                (0, Offset(2)),
                "the read should stop at the corrupt batch"
            ),
            Err(ReadFailure::Log(ReadError::Corrupt(damage))) => {
                assert_eq!(damage.offsets.start, Offset(offset))
            }
            Err(other) => panic!("{other}"),
        }
        assert_eq!(
            began.elapsed() >= REPAIR_TIMEOUT,
            waits,
            "at {offset}: {:?}",
            began.elapsed()
        );
    }
}

#[tokio::test]
async fn a_reader_at_the_end_of_the_log_does_not_touch_the_segment_file() {
    let (life, disk, path) = cold().await;
    let replica = &life.replica;
    let read = async |offset, limit| {
        let (marks, mut patience) = (replica.watermarks(), RepairWait::default());
        let read = replica.read(marks, Offset(offset), limit, &mut patience);
        read.await.unwrap()
    };
    assert_eq!(read(4, ALL).await.next_offset, Offset(5));

    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord {
        timestamp: 1000,
        key: None,
        value: Some(b"small"),
        headers: &[],
    });
    let small = builder.build();
    let header = BatchHeader::parse(&small).unwrap();
    replica.append(small, header).await.outcome(None).await;
    disk.set_cold(&path).unwrap();
    let fetched = read(5, ALL).await;
    let too_small = ReadLimit {
        bytes: 1,
        whole_first: false,
        is_copied: false,
    };
    assert_eq!(read(5, too_small).await.bytes, 0);

    let log = replica.log();
    assert!(
        matches!(
            log.read(Offset(5), 1, Offset(6)),
            Ok(LogReadOutcome::NeedsDevice(_))
        ),
        "the segment should not have been loaded"
    );
    assert_eq!(fetched, log.read_copy(Offset(5), 1, Offset(6)).unwrap());
}

#[tokio::test(start_paused = true)]
async fn the_pauses_of_a_request_have_a_common_limit() {
    let (mut patience, began) = (RepairWait::default(), Instant::now());
    for _ in 0..50 {
        patience.pause(Duration::from_millis(200)).await;
    }
    assert_eq!(began.elapsed(), PAUSES_MAX);
    assert!(!RepairWait::with_store().pause(PAUSES_MAX).await);
}

#[tokio::test(start_paused = true)]
async fn corruption_that_another_program_has_loaded_into_the_cache_is_found() {
    let (life, disk, path) = cold().await;
    let read = async || {
        let (marks, patience) = (life.replica.watermarks(), &mut RepairWait::default());
        life.replica.read(marks, Offset(4), ALL, patience).await
    };
    read().await.unwrap();
    let file = disk.open(&path, ottla_log::disk::Open::ReadOnly).unwrap();
    disk.flip_bit(&path, file.len().unwrap() - 1, 0).unwrap();
    tokio::time::advance(Duration::from_secs(20)).await;
    assert!(matches!(
        read().await,
        Err(ReadFailure::Log(ReadError::Corrupt(_)))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_new_batch_in_an_expired_chunk_needs_no_verification() {
    let life = open(MemDisk::inline(), config(&[]), PartitionState::default()).await;
    let log = life.replica.log();
    let is_served = |offset| {
        log.expire_verifications(life.replica.flusher.uptime());
        let read = log.read(Offset(offset), 1, Offset(offset + 1));
        matches!(read.unwrap(), LogReadOutcome::Fetched(_))
    };
    for offset in 0..3 {
        life.produce().await.unwrap();
        assert!(is_served(offset), "{offset}");
        tokio::time::advance(Duration::from_secs(20)).await;
    }
    assert!(!is_served(2));
}
