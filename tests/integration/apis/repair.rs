//! Tests what `ottla repair` detects and removes, and what clients see before and after.

use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_broker::repair::{RepairError, RepairOptions, RepairReport, repair};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::disk::{Disk, Open};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

use crate::apis::fetch::{only_partition, request};
use crate::apis::kit::{Client, Server, topic};

const RECORDS: i64 = 40;
const BYTES: usize = 3000;

/// A broker's data with one topic, after a clean stop.
fn stored() -> (MemDisk, TopicId) {
    let disk = MemDisk::inline();
    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    let id = client.create_topic("t", 1);
    (0..RECORDS).for_each(|offset| assert_eq!(client.produce("t", 0, 1, BYTES), offset));
    drop(client);
    drop(server);
    (disk.crash_process(), id)
}

fn run(disk: &MemDisk, wanted: &RepairOptions) -> Result<RepairReport, RepairError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    repair(&disk, wanted)
}

fn apply() -> RepairOptions {
    RepairOptions {
        apply: true,
        ..RepairOptions::default()
    }
}

fn log_of(disk: &MemDisk, topic: TopicId) -> String {
    let dir = format!("topics/{topic}/0");
    let name = disk
        .list(&dir)
        .unwrap()
        .into_iter()
        .find(|entry| entry.name.ends_with(".log"))
        .unwrap()
        .name;
    format!("{dir}/{name}")
}

fn fetch(client: &mut Client, id: TopicId, offset: i64) -> Result<Option<i64>, ErrorCode> {
    let response = client.ask(&request(17, "t", id, 0, offset));
    let data = only_partition(&response);
    if data.error_code.is_error() {
        return Err(data.error_code);
    }
    let batch = data
        .records
        .clone()
        .map(|records| records.into_bytes())
        .unwrap_or_default();
    Ok(batch
        .get(..8)
        .map(|base| i64::from_be_bytes(base.try_into().unwrap())))
}

#[test]
fn repair_finds_and_removes_a_corrupt_batch_and_consumers_skip_the_gap() {
    let (disk, id) = stored();
    let whole = run(&disk, &apply()).unwrap();
    assert!(
        whole.damaged.is_empty() && whole.problems.is_empty() && !whole.untouched,
        "{whole:?}"
    );
    assert_eq!(whole.logs, 2, "the topic's and the controller's");
    let path = log_of(&disk, id);
    disk.flip_bit(&path, 20 * 3100, 3).unwrap();
    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    let codes: Vec<_> = (0..RECORDS)
        .map(|offset| fetch(&mut client, id, offset))
        .collect();
    let lost = codes
        .iter()
        .position(|code| *code == Err(ErrorCode::CORRUPT_MESSAGE))
        .unwrap();
    assert!(
        matches!(run(&disk, &apply()), Err(RepairError::Identity(_))),
        "a broker runs on it"
    );
    drop(client);
    drop(server);

    let disk = disk.crash_process();
    let looked = run(&disk, &RepairOptions::default()).unwrap();
    assert!(looked.untouched && !looked.damaged[0].repaired);
    let (hole, kept) = &looked.damaged[0].holes[0];
    let offset = i64::try_from(lost).unwrap();
    assert_eq!(
        (hole.damage.offsets.start.0, hole.damage.offsets.end.0),
        (offset, offset + 1)
    );
    assert_eq!(
        (looked.damaged[0].topic.as_deref(), &hole.damage.path, kept),
        (Some("t"), &path, &None)
    );
    let elsewhere = RepairOptions {
        topic: Some("u".into()),
        ..apply()
    };
    assert!(matches!(
        run(&disk, &elsewhere),
        Err(RepairError::NotFound(_))
    ));
    let only_this = RepairOptions {
        topic: Some("t".into()),
        partition: Some(0),
        apply: true,
    };
    let repaired = run(&disk, &only_this).unwrap();
    assert!(repaired.damaged[0].repaired && !repaired.untouched && repaired.problems.is_empty());
    let kept = repaired.damaged[0].holes[0].1.clone().unwrap();
    let kept = disk.open(&kept, Open::ReadOnly).unwrap().len().unwrap();
    assert_eq!(kept, hole.damage.position.end - hole.damage.position.start);
    assert!(
        run(&disk, &RepairOptions::default())
            .unwrap()
            .damaged
            .is_empty()
    );

    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    for at in 0..RECORDS {
        assert_eq!(
            fetch(&mut client, id, at),
            Ok(Some(if at == offset { at + 1 } else { at }))
        );
    }
    assert_eq!(
        client.produce("t", 0, 1, BYTES),
        RECORDS,
        "no lost offset is used again"
    );
}

#[test]
fn a_log_missing_its_first_segment_serves_the_rest_and_can_be_repaired() {
    const LARGE: usize = 100_000;
    let disk = MemDisk::inline();
    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    let small = CreatableTopicConfig {
        name: "segment.bytes".into(),
        value: Some("1048576".into()),
    };
    let topics = vec![CreatableTopic {
        configs: vec![small],
        ..topic("t", 1)
    }];
    let id = client
        .ask(&CreateTopicsRequest {
            topics,
            ..Default::default()
        })
        .topics[0]
        .topic_id;
    (0..RECORDS).for_each(|offset| assert_eq!(client.produce("t", 0, 1, LARGE), offset));
    drop(client);
    drop(server);
    let disk = disk.crash_process();
    disk.remove_file(&log_of(&disk, id)).unwrap();

    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    let found: Vec<_> = (0..RECORDS)
        .map(|offset| fetch(&mut client, id, offset))
        .collect();
    let lost = found
        .iter()
        .take_while(|it| **it == Err(ErrorCode::CORRUPT_MESSAGE))
        .count();
    assert!((5..15).contains(&lost), "a file of 1 MiB: {found:?}");
    assert!(
        (0..)
            .zip(&found)
            .skip(lost)
            .all(|(offset, it)| *it == Ok(Some(offset))),
        "{found:?}"
    );
    assert_eq!(
        client.produce("t", 0, 1, LARGE),
        RECORDS,
        "it is written to"
    );
    drop(client);
    drop(server);

    let disk = disk.crash_process();
    let report = run(&disk, &apply()).unwrap();
    assert!(
        report.damaged.len() == 1 && report.damaged[0].repaired,
        "{report:?}"
    );
    let server = Server::start_in_memory(&disk);
    let lost = i64::try_from(lost).unwrap();
    assert_eq!(
        fetch(&mut server.connect(), id, 0),
        Ok(Some(lost)),
        "consumers pass over it"
    );
}

#[test]
fn a_truncated_log_is_offline_until_repaired_and_does_not_reuse_lost_offsets() {
    let (disk, id) = stored();
    let path = log_of(&disk, id);
    let file = disk.open(&path, Open::Existing).unwrap();
    file.set_len(file.len().unwrap() - 10_000).unwrap();
    file.sync().unwrap();
    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    assert_eq!(
        fetch(&mut client, id, 0),
        Err(ErrorCode::KAFKA_STORAGE_ERROR)
    );
    assert_eq!(
        client.try_produce("t", 0, 1, BYTES),
        Err(ErrorCode::KAFKA_STORAGE_ERROR)
    );
    drop(client);
    drop(server);
    let disk = disk.crash_process();
    let report = run(&disk, &apply()).unwrap();
    let lost = report.damaged[0].holes[0].0.damage.offsets.clone();
    assert!(
        report.damaged[0].repaired && lost.end.0 == RECORDS && lost.start.0 < RECORDS,
        "{report:?}"
    );
    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    for offset in 0..RECORDS {
        let expected = (offset < lost.start.0).then_some(offset);
        assert_eq!(fetch(&mut client, id, offset), Ok(expected));
    }
    assert_eq!(
        client.produce("t", 0, 1, BYTES),
        RECORDS,
        "no lost offset is used again"
    );
    assert_eq!(fetch(&mut client, id, lost.start.0), Ok(Some(RECORDS)));
}

#[test]
fn repair_refuses_to_modify_a_controller_log_that_is_corrupt_after_its_checkpoint() {
    let disk = MemDisk::inline();
    let server = Server::start_in_memory(&disk);
    let mut client = server.connect();
    client.create_topic("t", 1);
    // Kill the broker, so that the topic's creation is recorded only in its log.
    let disk = disk.crash_process();
    std::mem::forget(server);
    assert!(
        run(&disk, &RepairOptions::default())
            .unwrap()
            .damaged
            .is_empty(),
        "this replays the write-ahead log"
    );
    let path = log_of(&disk, TopicId::CONTROLLER);
    disk.flip_bit(&path, 40, 1).unwrap();
    let before = disk.ops();
    let report = run(&disk, &apply()).unwrap();
    assert!(
        report.damaged.len() == 1 && !report.damaged[0].repaired,
        "{report:?}"
    );
    assert!(
        report.problems.len() == 1 && report.problems[0].contains("the controller log"),
        "{:?}",
        report.problems
    );
    assert!(!report.untouched, "--apply would not help");
    assert_eq!(disk.ops(), before, "nothing was changed");
}

#[test]
fn only_a_repair_with_apply_goes_on_without_the_write_ahead_log() {
    for (is_put_back, is_cut) in [(true, false), (false, false), (false, true)] {
        let disk = MemDisk::inline();
        let server = Server::start_in_memory(&disk);
        let mut client = server.connect();
        client.create_topic("t", 1);
        (0..RECORDS).for_each(|offset| assert_eq!(client.produce("t", 0, 1, 10), offset));
        let disk = disk.crash_process();
        std::mem::forget(server);

        let problem = if is_cut {
            let file = disk.open("wal.0", Open::Existing).unwrap();
            file.set_len(8192).unwrap();
            "wal.0 is cut short"
        } else {
            disk.rename("wal.0", "elsewhere").unwrap();
            "wal.0 is missing"
        };
        let refusals = [
            run(&disk, &RepairOptions::default())
                .map(drop)
                .unwrap_err()
                .to_string(),
            Server::builder()
                .disk(&disk)
                .try_start()
                .map(drop)
                .unwrap_err()
                .to_string(),
        ];
        for refusal in refusals {
            assert!(refusal.contains(problem), "{refusal}");
        }

        match is_put_back {
            true => disk.rename("elsewhere", "wal.0").unwrap(),
            false => assert_eq!(run(&disk, &apply()).unwrap().done.len(), 1),
        }
        let server = Server::start_in_memory(&disk);
        if is_put_back {
            assert_eq!(server.connect().produce("t", 0, 1, 10), RECORDS);
        }
    }
}

#[test]
fn repair_resolves_a_corrupt_life_toml_and_the_broker_starts() {
    let (disk, id) = stored();
    disk.flip_bit("life.toml", 0, 7).unwrap();
    assert_eq!(
        run(&disk, &RepairOptions::default())
            .unwrap()
            .problems
            .len(),
        1
    );
    let report = run(&disk, &apply()).unwrap();
    assert_eq!((report.problems.len(), report.done.len()), (0, 1));
    let server = Server::start_in_memory(&disk);
    assert_eq!(fetch(&mut server.connect(), id, 3), Ok(Some(3)));
}

#[test]
fn repair_reports_a_corrupt_identity_file_and_advises_restoring_a_missing_journal() {
    let (disk, _) = stored();
    disk.flip_bit("identity.toml", 0, 7).unwrap();
    let report = run(&disk, &apply()).unwrap();
    assert!(
        report.problems[0].contains("identity.toml is corrupt"),
        "{:?}",
        report.problems
    );
    disk.remove_file("raft.journal").unwrap();
    let error = run(&disk, &apply()).unwrap_err().to_string();
    assert!(
        error.contains("raft.journal is missing: restore it from a backup"),
        "{error}"
    );
}
