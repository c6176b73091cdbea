//! Collects the kernel's information about the host and the broker's process.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_base::ids::Timestamp;
use ottla_cli_common::host::volume::Volume;
use ottla_notation::units::now_ms;
use ottla_security::audit::rfc_3339;

use crate::host::LocalBroker;

/// The system files to include. The mount list and the kernel command line are excluded because
/// they may contain passwords.
const OF_MACHINE: [&str; 14] = [
    "/etc/os-release",
    "/proc/version",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/diskstats",
    "/proc/net/dev",
    "/proc/net/snmp",
    "/proc/net/sockstat",
    "/proc/sys/vm/max_map_count",
    "/proc/sys/fs/file-nr",
];
const OF_PROCESS: [&str; 5] = ["cmdline", "status", "limits", "io", "cgroup"];
/// The data directory files that record the broker's identity and how its last run ended.
const OF_DATA_DIR: [&str; 2] = ["identity.toml", "life.toml"];

pub(super) fn facts(broker: &LocalBroker) -> String {
    let (version, now) = (env!("CARGO_PKG_VERSION"), rfc_3339(Timestamp(now_ms())));
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let mut text = format!(
        "ottla {version} on {host}, {} with {cores} cores, at {now}\n",
        std::env::consts::ARCH
    );
    if let Some(Ok(Volume {
        mount: Some(mount),
        total_bytes,
        free_bytes,
        ..
    })) = broker.data_dir.as_deref().map(Volume::of)
    {
        text += &format!(
            "data on {} ({}), {free_bytes} of {total_bytes} bytes free\n",
            mount.point, mount.kind
        );
    }

    let of_process = broker
        .process
        .iter()
        .flat_map(|process| OF_PROCESS.map(|name| process.file(name)));
    let of_data_dir = broker
        .data_dir
        .iter()
        .flat_map(|directory| OF_DATA_DIR.map(|name| directory.join(name)));
    for file in of_data_dir
        .chain(of_process)
        .chain(OF_MACHINE.map(PathBuf::from))
    {
        text += &format!("\n== {}\n{}\n", file.display(), read(&file).trim_end());
    }
    text
}

fn read(file: &Path) -> String {
    // Do not follow symlinks: the broker's user could plant one that points to a file that only
    // root can read.
    if file.ends_with(OF_DATA_DIR[0]) || file.ends_with(OF_DATA_DIR[1]) {
        let is_plain = |about: fs::Metadata| about.is_file() && about.len() < 64 << 10;
        if !fs::symlink_metadata(file).is_ok_and(is_plain) {
            return "(missing, or not a broker file)".to_owned();
        }
    }
    fs::read_to_string(file)
        .map_or_else(|error| format!("({error})"), |text| text.replace('\0', " "))
}
