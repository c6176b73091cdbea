//! Checks the disk under the data directory: its file system, its room and its speed.

use std::io;
use std::path::Path;
use std::time::Duration;

use super::finding::{Check, Finding, Seen};
use crate::cli::host::probe::{self, Bounds, Speed, Syncs};
use crate::cli::host::{Volume, in_units};
use crate::cli::value::for_shell;
use crate::config::Config;
use crate::log::disk::Space;
use crate::log::room_for_batches;

/// Small enough for a broker at work on the same disk.
const WRITES: Bounds = Bounds { bytes: 32 << 20, time: Duration::from_secs(1) };
const SYNCS: Bounds = Bounds { bytes: 1 << 20, time: Duration::from_secs(1) };
/// About the rate at which a new replica is filled.
const MEGABYTES_PER_SECOND_MIN: f64 = 50.0;
/// Each write with `acks=all` waits for a sync.
const SYNC_P50_MS_MAX: f64 = 10.0;
const SYNC_P99_MS_MAX: f64 = 100.0;
/// File systems whose syncs and locks depend on another machine or program.
const REMOTE: [&str; 9] = ["nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "ceph", "vboxsf", "fuseblk"];
/// Options with which a sync returns before the data is safe.
const NO_SYNC: [&str; 4] = ["nobarrier", "barrier=0", "volatile", "fsync=volatile"];
const MOVE: &str = "in [broker]: data_dir = a directory on a local disk, with ext4 or XFS";

pub(super) struct Disk {
    volume: Seen<Volume>,
    write: Seen<io::Result<Speed>>,
    syncs: Seen<io::Result<Syncs>>,
}

pub(super) fn gather(data_dir: &Path, skip: &[Check]) -> Disk {
    let volume = Volume::of(data_dir).map_err(|error| format!("{}: {error}", data_dir.display()));
    let wanted =
        |check| if skip.contains(&check) { Err(String::new()) } else { volume.as_ref().map_err(String::clone) };
    let write = wanted(Check::DiskSpeed)
        .and_then(|volume| measure(volume, WRITES, |at, bounds| probe::write(at, bounds).map(|it| it.speed)));
    let syncs = wanted(Check::SyncLatency).and_then(|it| measure(it, SYNCS, |at, bounds| probe::sync(at, bounds, 1)));
    Disk { volume, write, syncs }
}

fn measure<T>(volume: &Volume, bounds: Bounds, probe: fn(&Path, Bounds) -> io::Result<T>) -> Seen<io::Result<T>> {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    if volume.is_memory() {
        return Err("the directory lies in memory".to_owned());
    }
    match probe(&volume.directory, bounds.within(volume)?) {
        // Other checks name these.
        Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | StorageFull | QuotaExceeded) => {
            Err(format!("no file can be written in {}: {error}", volume.directory.display()))
        }
        measured => Ok(measured),
    }
}

pub(super) fn judge(disk: &Disk, config: Option<&Config>) -> Vec<Finding> {
    let path = disk.volume.as_ref().map(|volume| for_shell(&volume.directory.to_string_lossy())).unwrap_or_default();
    let faster = format!("measure it at rest with `ottla bench disk {path}`; if it stays so, take a faster disk");
    let failed = |check: Check, error: &io::Error| {
        check.problem(format!("a write or its sync failed: {error}"), "read `sudo dmesg`, and replace the disk")
    };
    let segment_bytes = config.map_or(0, |config| u64::from(config.topics.segment_bytes.unsigned_abs()));
    vec![
        Check::FileSystem.of(&disk.volume, file_system),
        Check::FreeRoom.of(&disk.volume, |volume| free_room(volume, segment_bytes)),
        Check::DiskSpeed
            .of(&disk.write, |it| it.as_ref().map_or_else(|it| failed(Check::DiskSpeed, it), |it| speed(*it, &faster))),
        Check::SyncLatency.of(&disk.syncs, |it| {
            it.as_ref().map_or_else(|it| failed(Check::SyncLatency, it), |it| syncs(it, &faster))
        }),
    ]
}

fn file_system(volume: &Volume) -> Finding {
    let Some(mount) = &volume.mount else { return Check::FileSystem.skipped("/proc does not show the mount") };
    let (kind, seen) = (mount.kind.as_str(), format!("{} is {}", mount.point, mount.kind));
    if volume.is_memory() {
        Check::FileSystem.problem(format!("{seen}, which lies in memory: a reboot takes every record"), MOVE)
    } else if let Some(option) = mount.options.iter().find(|option| NO_SYNC.contains(&option.as_str())) {
        Check::FileSystem.problem(
            format!("{seen} with the option {option}: a power cut may take what was synced"),
            format!("take {option} out of /etc/fstab, and mount {} again", mount.point),
        )
    } else if REMOTE.contains(&kind) || kind.split('.').next() == Some("fuse") {
        Check::FileSystem.warning(format!("{seen}: syncs, locks and mapped files depend on its server"), MOVE)
    } else if kind == "overlay" {
        Check::FileSystem.warning(
            format!("{seen}: in a container, the records go when the container does"),
            format!("mount a volume at {}", volume.directory.display()),
        )
    } else {
        Check::FileSystem.ok(seen)
    }
}

fn free_room(volume: &Volume, segment_bytes: u64) -> Finding {
    const MAKE_ROOM: &str =
        "enlarge the disk, or shorten a large topic: ottla topic alter TOPIC --set retention.bytes=BYTES";
    let Volume { total_bytes, free_bytes, total_inodes, free_inodes, .. } = *volume;
    let seen = format!("{} of {} are free", in_units(free_bytes), in_units(total_bytes));
    if total_bytes == 0 {
        Check::FreeRoom.skipped("the file system does not tell its size")
    } else if room_for_batches(Space { total_bytes, free_bytes }) == 0 {
        Check::FreeRoom.problem(format!("{seen}: producers are refused"), MAKE_ROOM)
    } else if free_inodes < total_inodes / 20 {
        let seen = format!("{free_inodes} of {total_inodes} inodes are free, and each segment needs some");
        Check::FreeRoom.warning(seen, "delete files that are not the broker's, or enlarge the file system")
    } else if free_bytes < total_bytes / 10 {
        Check::FreeRoom.warning(format!("{seen}: less than a tenth"), MAKE_ROOM)
    } else if free_bytes < segment_bytes {
        Check::FreeRoom.warning(
            format!("{seen}: less than a segment of {}, and retention frees whole segments", in_units(segment_bytes)),
            format!("enlarge the disk, or in [topics]: segment_bytes = {}", (free_bytes / 16).max(1 << 20)),
        )
    } else {
        Check::FreeRoom.ok(seen)
    }
}

fn speed(speed: Speed, mend: &str) -> Finding {
    let rate = speed.megabytes_per_second();
    let seen = format!("{} were written and synced at {rate:.0} MB/s", in_units(speed.bytes));
    match rate < MEGABYTES_PER_SECOND_MIN {
        true => Check::DiskSpeed.warning(format!("{seen}, less than {MEGABYTES_PER_SECOND_MIN}"), mend),
        false => Check::DiskSpeed.ok(seen),
    }
}

fn syncs(syncs: &Syncs, mend: &str) -> Finding {
    let (p50, p99) = (syncs.ms(50), syncs.ms(99));
    let seen = format!("{} small synced writes took {p50:.2} ms (p50) and {p99:.2} ms (p99)", syncs.count());
    match p50 > SYNC_P50_MS_MAX || p99 > SYNC_P99_MS_MAX {
        true => Check::SyncLatency.warning(format!("{seen}: producers wait at least as long for each answer"), mend),
        false => Check::SyncLatency.ok(seen),
    }
}
