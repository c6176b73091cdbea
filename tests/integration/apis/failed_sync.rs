//! Tests a restart without a reboot after a failed sync, followed by a power cut. The restarted
//! broker sees directory entries that never reached the device.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::ids::{PartitionId, PartitionIndex};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::disk::{Disk, Open};
use ottla_log::{TOPICS, directory};
use ottla_protocol::messages::CreateTopicsRequest;

use super::full_disk::create;
use super::kit::{Server, topic};
use super::power_cut::{last_life, read_all};

/// Three such records fill a segment.
const LARGE_BYTES: usize = 300_000;

fn try_start(disk: &MemDisk, boot_id: &str) -> Option<Server> {
    let builder = Server::builder().disk(disk).boot_id(boot_id).fatal(drop);
    let builder = builder.config(|config| config.topics.retention_ms = None);
    builder.try_start().ok()
}

/// Makes the next sync of a directory fail.
fn fail_sync_of(disk: &MemDisk, dir: String) {
    let is_armed = AtomicBool::new(true);
    disk.skip_syncs(move |disk, path| {
        if path == dir && is_armed.swap(false, Ordering::Relaxed) {
            disk.fail_sync_at(disk.counters().syncs);
        }
        false
    });
}

/// Waits until the broker has recorded a failed sync, and returns the disk for the next process.
fn after_exit(server: Server, disk: &MemDisk) -> MemDisk {
    while !last_life(disk).contains("failed") {
        std::thread::yield_now();
    }
    server.kill();
    disk.crash_process()
}

/// Restarts the broker, writes to topic `t`, and checks that a power cut loses nothing.
fn check_writes_survive(disk: &MemDisk, what: &str) {
    let server = try_start(disk, "first").unwrap_or_else(|| panic!("no restart: {what}"));
    let mut client = server.connect();
    let known = server.context().controller.topic_id("t");
    let id = known.unwrap_or_else(|| create(&mut client, "t"));
    // The second record is synced only in the write-ahead log.
    client.produce("t", 0, 1, 10);
    let last = client.produce("t", 0, 1, 10);
    disk.set_lose_all_unsynced(true);
    disk.cut_power_now();
    server.kill();

    let server = try_start(&disk.after_power_cut(), "second");
    let server = server.unwrap_or_else(|| panic!("no start after the power cut: {what}"));
    assert_eq!(read_all(&mut server.connect(), id), last + 1, "{what}");
}

/// Returns the disk of a broker that exited because the name of a new segment could not be synced.
fn after_failed_roll() -> MemDisk {
    let disk = MemDisk::inline();
    let server = try_start(&disk, "first").unwrap();
    let mut client = server.connect();
    let topic = create(&mut client, "t");
    client.produce("t", 0, 1, LARGE_BYTES);
    let partition = PartitionIndex(0);
    fail_sync_of(&disk, directory(PartitionId { topic, partition }));
    while client.try_produce("t", 0, 1, LARGE_BYTES).is_ok() {}
    after_exit(server, &disk)
}

#[test]
fn a_segment_survives_although_the_first_sync_of_its_name_failed() {
    check_writes_survive(&after_failed_roll(), "a roll");
}

#[test]
fn a_topic_survives_although_the_first_sync_of_its_directory_failed() {
    let disk = MemDisk::inline();
    let server = try_start(&disk, "first").unwrap();
    fail_sync_of(&disk, TOPICS.to_owned());
    server.connect().ask(&CreateTopicsRequest {
        topics: vec![topic("t", 1)],
        timeout_ms: 1,
        ..Default::default()
    });
    check_writes_survive(&after_exit(server, &disk), "a new topic");
}

#[test]
fn writes_survive_whichever_sync_of_the_first_startup_failed() {
    for nth in 0.. {
        let disk = MemDisk::inline();
        disk.fail_sync_at(nth);
        if let Some(server) = try_start(&disk, "first") {
            server.kill();
            assert!(nth > 10, "a startup has more than {nth} syncs");
            break;
        }
        check_writes_survive(&disk.crash_process(), &format!("sync {nth}"));
    }
}

#[test]
fn writes_survive_an_interruption_of_the_startup_after_a_failed_sync() {
    for op in (0..60).step_by(3) {
        let disk = after_failed_roll();
        let is_power_cut = op % 12 >= 6;
        disk.kill_at(op);
        if let Some(server) = try_start(&disk, "first") {
            server.kill();
        }
        let disk = match is_power_cut {
            true => disk.seeded(op).after_power_cut(),
            false => disk.crash_process(),
        };
        if has_temporary_name(&disk, "") {
            assert!(format_version(&disk) > 2000, "a rollback would lose files");
        }
        check_writes_survive(&disk, &format!("operation {op}"));
    }
}

fn has_temporary_name(disk: &MemDisk, dir: &str) -> bool {
    disk.list(dir).unwrap().iter().any(|entry| {
        let path = format!("{dir}/{}", entry.name);
        path.ends_with(".renewing")
            || entry.is_dir && has_temporary_name(disk, path.trim_start_matches('/'))
    })
}

fn format_version(disk: &MemDisk) -> u32 {
    let mut bytes = [0; 1024];
    let file = disk.open("identity.toml", Open::ReadOnly).unwrap();
    let length = file.read_at(0, &mut bytes).unwrap();
    let line = str::from_utf8(&bytes[..length]).unwrap().lines().next();
    line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}
