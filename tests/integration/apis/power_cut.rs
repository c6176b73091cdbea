//! Tests page-cache topics across power cuts. A replica that may have lost records is replaced and
//! keeps the surviving records.

use std::sync::Arc;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_broker::repair::{RepairOptions, repair};
use ottla_config::Durability;
use ottla_log::directory;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::disk::{Disk, Open};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::{CreateTopicsRequest, FetchRequest};

use crate::apis::kit::{Client, Server, topic};

const RECORDS: i64 = 40;

pub fn create_durable(client: &mut Client, name: &str) -> TopicId {
    let config = CreatableTopicConfig {
        name: "ottla.durability".into(),
        value: Some("fsync".into()),
    };
    let topics = vec![CreatableTopic {
        configs: vec![config],
        ..topic(name, 1)
    }];
    let response = client.ask(&CreateTopicsRequest {
        topics,
        timeout_ms: 30_000,
        ..Default::default()
    });
    assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
    response.topics[0].topic_id
}

/// Reads a topic batch by batch from its start, and returns its end offset.
pub fn read_all(client: &mut Client, id: TopicId) -> i64 {
    let mut next = 0;
    loop {
        let request = FetchRequest {
            max_bytes: 1,
            ..super::fetch::request(17, "", id, 0, next)
        };
        let data = client
            .ask(&request)
            .responses
            .remove(0)
            .partitions
            .remove(0);
        assert_eq!(data.error_code, ErrorCode::NONE, "at {next}");
        let batch = data.records.unwrap().into_bytes();
        if batch.is_empty() {
            assert_eq!(data.high_watermark, next);
            return next;
        }
        assert_eq!(
            i64::from_be_bytes(*batch.first_chunk().unwrap()),
            next,
            "no offset is missing"
        );
        next += 1;
    }
}

/// Writes records to a page-cache topic and a durable topic. Returns the disk, the running broker
/// and the topic ids.
fn written(seed: u64) -> (MemDisk, Server, [TopicId; 2]) {
    let disk = MemDisk::inline().seeded(seed);
    let server = Server::start_page_cache(&disk, "first").unwrap();
    let mut client = server.connect();
    let ids = [
        client.create_topic("cached", 1),
        create_durable(&mut client, "durable"),
    ];
    for _ in 0..RECORDS {
        client.produce("cached", 0, 1, 1000);
        client.produce("durable", 0, 1, 1000);
    }
    (disk, server, ids)
}

#[test]
fn a_page_cache_replica_is_replaced_after_a_power_cut_and_keeps_surviving_records() {
    let mut lost = 0;
    for seed in 0..6 {
        let (disk, server, [cached, durable]) = written(seed);
        let before = [cached, durable].map(|id| server.incarnation(id));
        disk.cut_power_now();
        server.kill();

        let disk = disk.after_power_cut();
        let server = Server::start_page_cache(&disk, "second").unwrap();
        let mut client = server.connect();
        let after = [cached, durable].map(|id| server.incarnation(id));
        assert!(after[0] > before[0], "the page-cache replica was replaced");
        assert_eq!(after[1], before[1], "the durable one has forgotten nothing");
        assert_eq!(read_all(&mut client, durable), RECORDS);
        let end = read_all(&mut client, cached);
        assert!(end <= RECORDS);
        lost += RECORDS - end;
        assert_eq!(
            client.produce("cached", 0, 1, 1000),
            end,
            "it goes on where it ends"
        );

        // The boot id is the same: a killed process loses nothing, so no replica is replaced again.
        drop(client);
        server.kill();
        let server = Server::start_page_cache(&disk.crash_process(), "second").unwrap();
        assert_eq!(server.incarnation(cached), after[0]);
        assert_eq!(read_all(&mut server.connect(), cached), end + 1);
    }
    assert!(
        lost > 0,
        "some power cut took some record, or this test shows nothing"
    );
}

#[test]
fn a_page_cache_replica_is_replaced_after_a_power_cut_even_if_restarted_with_fsync() {
    let (disk, server, [cached, durable]) = written(1);
    let before = [cached, durable].map(|id| server.incarnation(id));
    disk.cut_power_now();
    server.kill();

    // After the power cut, the operator turns syncs on and starts the broker again.
    let start = |disk: &MemDisk, boot: &str| {
        Server::start_page_cache_with(disk, boot, |config| {
            config.broker.durability = Durability::Fsync
        })
        .unwrap()
    };
    let disk = disk.after_power_cut();
    let server = start(&disk, "second");
    let after = [cached, durable].map(|id| server.incarnation(id));
    assert!(
        after[0] > before[0],
        "it may have lost what it had acknowledged from the page cache"
    );
    assert_eq!(after[1], before[1]);
    let end = read_all(&mut server.connect(), cached);
    assert_eq!(server.connect().produce("cached", 0, 1, 1000), end);
    disk.cut_power_now();
    server.kill();

    let server = start(&disk.after_power_cut(), "third");
    assert_eq!(
        [cached, durable].map(|id| server.incarnation(id)),
        after,
        "all was synced since"
    );
    assert_eq!(read_all(&mut server.connect(), cached), end + 1);
}

#[test]
fn a_page_cache_replica_is_replaced_after_a_failed_sync_even_if_the_disk_died() {
    for is_dead in [false, true] {
        let (disk, server, [cached, durable]) = written(2);
        let before = [cached, durable].map(|id| server.incarnation(id));
        let next = disk.counters().syncs;
        if is_dead {
            disk.die_at_sync(next)
        } else {
            disk.fail_sync_at(next)
        }
        let refused = server.connect().try_produce("durable", 0, 1, 10);
        assert!(refused.is_err(), "not acknowledged: {refused:?}");
        server.kill();

        // The boot id is unchanged, so only the broker's own record distinguishes the failed sync
        // from a kill.
        let server = Server::start_page_cache(&disk.crash_process(), "first").unwrap();
        let after = [cached, durable].map(|id| server.incarnation(id));
        assert!(
            after[0] > before[0],
            "the page-cache replica was replaced; the device is dead: {is_dead}"
        );
        assert_eq!(after[1], before[1], "the durable one has forgotten nothing");
        // The failed sync was on the WAL, so the unacknowledged record is still in its segment.
        assert_eq!(read_all(&mut server.connect(), durable), RECORDS + 1);
    }
}

#[test]
fn a_clean_shutdown_syncs_records_written_before_a_replica_was_replaced() {
    let disk = MemDisk::inline();
    let server = Server::start_page_cache(&disk, "first").unwrap();
    let id = crate::apis::full_disk::create(&mut server.connect(), "t");
    drop(server);
    let disk = disk.crash_process();
    let server = Server::start_page_cache(&disk, "first").unwrap();
    let mut client = server.connect();
    // Write several segments. Later writes go only to the last one.
    let mut write = |records: i64| {
        (0..records)
            .map(|_| client.produce("t", 0, 1, 100_000))
            .last()
    };
    write(RECORDS);
    server.replace_replica(id);
    assert_eq!(write(1), Some(RECORDS), "it goes on where it was");
    drop(client);
    drop(server);

    disk.set_lose_all_unsynced(true);
    let server = Server::start_page_cache(&disk.after_power_cut(), "second").unwrap();
    assert_eq!(read_all(&mut server.connect(), id), RECORDS + 1);
}

#[test]
fn a_replica_is_replaced_despite_a_second_power_cut_during_startup() {
    let (written_to, server, [cached, durable]) = written(3);
    let before = server.incarnation(cached);
    written_to.cut_power_now();
    server.kill();
    // Cut the power later in each iteration, until startup succeeds.
    for op in (1..).step_by(3) {
        let disk = written_to.after_power_cut();
        disk.cut_power_at(op);
        if let Some(server) = Server::start_page_cache(&disk, "second") {
            server.kill();
        }
        let was_cut = disk.is_cut();
        // Reuse the boot id of the interrupted startup, which must have recorded the loss of the
        // page cache.
        let server = Server::start_page_cache(&disk.after_power_cut(), "second").unwrap();
        assert!(server.incarnation(cached) > before, "cut at operation {op}");
        let mut client = server.connect();
        assert_eq!(read_all(&mut client, durable), RECORDS);
        let end = read_all(&mut client, cached);
        assert_eq!(client.produce("cached", 0, 1, 10), end);
        drop(client);
        server.kill();
        if !was_cut {
            assert!(op > 30, "a start is more than {op} operations of the disk");
            break;
        }
    }
}

#[test]
fn a_page_cache_replica_is_replaced_after_a_power_cut_and_a_repair_of_life_toml() {
    let (disk, server, [cached, durable]) = written(3);
    let before = [cached, durable].map(|id| server.incarnation(id));
    disk.cut_power_now();
    server.kill();

    let disk = disk.after_power_cut();
    disk.flip_bit("life.toml", 0, 7).unwrap();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let report = repair(
        &shared,
        &RepairOptions {
            apply: true,
            ..RepairOptions::default()
        },
    )
    .unwrap();
    assert_eq!(report.done.len(), 1, "{report:?}");
    let server = Server::start_page_cache(&disk, "first").unwrap();
    let after = [cached, durable].map(|id| server.incarnation(id));
    assert!(
        after[0] > before[0],
        "whichever kernel runs now, what the last one held cannot be vouched for"
    );
    assert_eq!(after[1], before[1]);
    assert_eq!(read_all(&mut server.connect(), durable), RECORDS);
}

/// Reads the file that records how the broker's previous run ended.
pub fn last_life(disk: &MemDisk) -> String {
    let mut bytes = [0; 200];
    let read = disk
        .open("life.toml", Open::ReadOnly)
        .unwrap()
        .read_at(0, &mut bytes)
        .unwrap();
    String::from_utf8_lossy(&bytes[..read]).into_owned()
}

#[test]
fn shutdown_after_a_kill_is_not_marked_clean_if_a_partition_failed_to_open() {
    let (disk, server, [cached, durable]) = written(5);
    server.kill();

    let disk = disk.crash_process();
    let (partition, aside) = (
        directory(PartitionId {
            topic: cached,
            partition: PartitionIndex(0),
        }),
        "aside",
    );
    disk.rename(&partition, aside).unwrap();
    disk.open(&partition, Open::New).unwrap();
    let server = Server::start_page_cache(&disk, "first").unwrap();
    assert_eq!(read_all(&mut server.connect(), durable), RECORDS);
    drop(server);
    assert!(last_life(&disk).contains("running"), "{}", last_life(&disk));

    let disk = disk.crash_process();
    disk.remove_file(&partition).unwrap();
    disk.rename(aside, &partition).unwrap();
    let server = Server::start_page_cache(&disk, "first").unwrap();
    assert_eq!(read_all(&mut server.connect(), cached), RECORDS);
    drop(server);
    assert!(last_life(&disk).contains("clean"), "{}", last_life(&disk));
}

#[test]
fn a_failed_shutdown_names_the_step_that_failed() {
    let disk = MemDisk::inline();
    let server = Server::start_page_cache(&disk, "first").unwrap();
    disk.fail_sync_at(disk.counters().syncs);

    let error = server.try_stop().unwrap_err().to_string();
    // A log that is already synced is sealed without a sync, so the journal's sync may be the first.
    let steps = ["seal the logs: ", "sync the journal: "];
    assert!(steps.iter().any(|step| error.starts_with(step)), "{error}");
}
