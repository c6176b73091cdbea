//! Checks the disk that holds the data directory: its file system, free space and speed.

use std::io;
use std::path::Path;
use std::time::Duration;

use ottla_cli_common::host::probe;
use ottla_cli_common::host::probe::{Bounds, Speed, SyncLatencies};
use ottla_cli_common::host::volume::Volume;
use ottla_config::Config;
use ottla_log::disk::Space;
use ottla_log::space_for_batches;
use ottla_notation::units::in_units;
use ottla_notation::value::shell_quote;

use super::finding::{Check, Finding, Observation};

/// The limits of the write probe, small enough not to disturb a broker that is using the same disk.
const WRITES: Bounds = Bounds {
    bytes: 32 << 20,
    time: Duration::from_secs(1),
};
const SYNCS: Bounds = Bounds {
    bytes: 1 << 20,
    time: Duration::from_secs(1),
};
/// Roughly the rate at which a new replica catches up.
const MEGABYTES_PER_SECOND_MIN: f64 = 50.0;
/// The median sync latency above which a warning is reported. Every `acks=all` write waits for a
/// sync.
const SYNC_P50_MS_MAX: f64 = 10.0;
const SYNC_P99_MS_MAX: f64 = 100.0;
/// File systems whose syncs and locks depend on another machine or program.
const REMOTE: [&str; 9] = [
    "nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "ceph", "vboxsf", "fuseblk",
];
/// Mount options that let a sync return before the data is durable.
const NO_SYNC: [&str; 4] = ["nobarrier", "barrier=0", "volatile", "fsync=volatile"];
const RELOCATE_FIX: &str = "in [broker]: data_dir = a directory on a local disk, with ext4 or XFS";

pub(super) struct Disk {
    volume: Observation<Volume>,
    write: Observation<io::Result<Speed>>,
    syncs: Observation<io::Result<SyncLatencies>>,
}

pub(super) fn gather(data_dir: &Path, skip: &[Check]) -> Disk {
    let volume = Volume::of(data_dir).map_err(|error| format!("{}: {error}", data_dir.display()));
    let wanted = |check| {
        if skip.contains(&check) {
            Err(String::new())
        } else {
            volume.as_ref().map_err(String::clone)
        }
    };
    let write = wanted(Check::DiskSpeed).and_then(|volume| {
        measure(volume, WRITES, |at, bounds| {
            probe::write(at, bounds).map(|it| it.speed)
        })
    });
    let syncs = wanted(Check::SyncLatency)
        .and_then(|it| measure(it, SYNCS, |at, bounds| probe::sync(at, bounds, 1)));
    Disk {
        volume,
        write,
        syncs,
    }
}

fn measure<T>(
    volume: &Volume,
    bounds: Bounds,
    probe: fn(&Path, Bounds) -> io::Result<T>,
) -> Observation<io::Result<T>> {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    if volume.is_memory() {
        return Err("the directory is on an in-memory file system".to_owned());
    }
    match probe(&volume.directory, bounds.within(volume)?) {
        // Other checks report these errors.
        Err(error)
            if matches!(
                error.kind(),
                PermissionDenied | ReadOnlyFilesystem | StorageFull | QuotaExceeded
            ) =>
        {
            Err(format!(
                "cannot write a file in {}: {error}",
                volume.directory.display()
            ))
        }
        measured => Ok(measured),
    }
}

pub(super) fn evaluate(disk: &Disk, config: Option<&Config>) -> Vec<Finding> {
    let path = disk
        .volume
        .as_ref()
        .map(|volume| shell_quote(&volume.directory.to_string_lossy()))
        .unwrap_or_default();
    let faster = format!(
        "measure the idle disk with `ottla bench disk {path}`; if it is still slow, use a faster \
         disk"
    );
    let failed = |check: Check, error: &io::Error| {
        check.problem(
            format!("a write or sync failed: {error}"),
            "check `sudo dmesg`, and replace the disk",
        )
    };
    let segment_bytes = config.map_or(0, |config| {
        u64::from(config.topics.segment_bytes.unsigned_abs())
    });
    vec![
        Check::FileSystem.of(&disk.volume, file_system),
        Check::FreeRoom.of(&disk.volume, |volume| {
            check_free_space(volume, segment_bytes)
        }),
        Check::DiskSpeed.of(&disk.write, |it| {
            it.as_ref()
                .map_or_else(|it| failed(Check::DiskSpeed, it), |it| speed(*it, &faster))
        }),
        Check::SyncLatency.of(&disk.syncs, |it| {
            it.as_ref()
                .map_or_else(|it| failed(Check::SyncLatency, it), |it| syncs(it, &faster))
        }),
    ]
}

fn file_system(volume: &Volume) -> Finding {
    let Some(mount) = &volume.mount else {
        return Check::FileSystem.skipped("/proc does not show the mount");
    };
    let (kind, message) = (
        mount.kind.as_str(),
        format!("{} is {}", mount.point, mount.kind),
    );
    if volume.is_memory() {
        Check::FileSystem.problem(
            format!("{message}, an in-memory file system: all records are lost on reboot"),
            RELOCATE_FIX,
        )
    } else if let Some(option) = mount
        .options
        .iter()
        .find(|option| NO_SYNC.contains(&option.as_str()))
    {
        Check::FileSystem.problem(
            format!("{message} with the option {option}: synced data may be lost on power failure"),
            format!(
                "remove {option} from /etc/fstab, and remount {}",
                mount.point
            ),
        )
    } else if REMOTE.contains(&kind) || kind.split('.').next() == Some("fuse") {
        Check::FileSystem.warning(
            format!("{message}: syncs, locks and mapped files depend on its server"),
            RELOCATE_FIX,
        )
    } else if kind == "overlay" {
        Check::FileSystem.warning(
            format!(
                "{message}: in a container, all records are lost when the container is removed"
            ),
            format!("mount a volume at {}", volume.directory.display()),
        )
    } else {
        Check::FileSystem.ok(message)
    }
}

fn check_free_space(volume: &Volume, segment_bytes: u64) -> Finding {
    const FREE_SPACE_FIX: &str = "enlarge the disk, or reduce the retention of a large topic: \
                                  ottla topic alter TOPIC --set retention.bytes=BYTES";
    let Volume {
        total_bytes,
        free_bytes,
        total_inodes,
        free_inodes,
        ..
    } = *volume;
    let message = format!(
        "{} of {} are free",
        in_units(free_bytes),
        in_units(total_bytes)
    );
    if total_bytes == 0 {
        Check::FreeRoom.skipped("the file system does not report its size")
    } else if space_for_batches(Space {
        total_bytes,
        free_bytes,
    }) == 0
    {
        Check::FreeRoom.problem(
            format!("{message}: produce requests are rejected"),
            FREE_SPACE_FIX,
        )
    } else if free_inodes < total_inodes / 20 {
        let message = format!(
            "{free_inodes} of {total_inodes} inodes are free, and every new segment needs inodes"
        );
        Check::FreeRoom.warning(
            message,
            "delete files that do not belong to the broker, or enlarge the file system",
        )
    } else if free_bytes < total_bytes / 10 {
        Check::FreeRoom.warning(format!("{message}: less than a tenth"), FREE_SPACE_FIX)
    } else if free_bytes < segment_bytes {
        Check::FreeRoom.warning(
            format!(
                "{message}: less than a segment of {}, and retention frees whole segments",
                in_units(segment_bytes)
            ),
            format!(
                "enlarge the disk, or in [topics]: segment_bytes = {}",
                (free_bytes / 16).max(1 << 20)
            ),
        )
    } else {
        Check::FreeRoom.ok(message)
    }
}

fn speed(speed: Speed, fix: &str) -> Finding {
    let rate = speed.megabytes_per_second();
    let message = format!(
        "{} were written and synced at {rate:.0} MB/s",
        in_units(speed.bytes)
    );
    match rate < MEGABYTES_PER_SECOND_MIN {
        true => Check::DiskSpeed.warning(
            format!("{message}, less than {MEGABYTES_PER_SECOND_MIN}"),
            fix,
        ),
        false => Check::DiskSpeed.ok(message),
    }
}

fn syncs(syncs: &SyncLatencies, fix: &str) -> Finding {
    let (p50, p99) = (syncs.ms(50), syncs.ms(99));
    let message = format!(
        "{} small synced writes took {p50:.2} ms (p50) and {p99:.2} ms (p99)",
        syncs.count()
    );
    match p50 > SYNC_P50_MS_MAX || p99 > SYNC_P99_MS_MAX {
        true => Check::SyncLatency.warning(
            format!("{message}: each produce request takes at least this long"),
            fix,
        ),
        false => Check::SyncLatency.ok(message),
    }
}
