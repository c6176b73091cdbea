//! Measures whether the host's CPUs and the data directory's device have spare capacity.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ottla_log::disk::Disk;

/// The CPU utilization above which requests start to wait for a core.
const CPU_BUSY_PERCENT: u64 = 80;
/// The share of time with I/O in flight above which a sync usually waits behind other I/O.
const DISK_BUSY_PERCENT: u32 = 70;
/// A file that every data directory has and that never changes while the broker runs.
const LOCK_FILE: &str = "LOCK";

/// Cumulative usage counters. They include the cleaner and other processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LoadCounters {
    /// The elapsed time of the CPUs on which the broker may run.
    pub(super) cpu_ticks: u64,
    pub(super) idle_ticks: u64,
    /// The number of times that the broker's cgroup has exhausted its CPU quota.
    pub(super) throttled: u64,
    /// The time during which the device had I/O in flight.
    pub(super) disk_busy: Duration,
}

impl LoadCounters {
    /// Returns whether both the CPUs and the disk had spare capacity since `before`, which was read
    /// `elapsed` earlier.
    pub(super) fn has_headroom_since(&self, before: &Self, elapsed: Duration) -> bool {
        let ticks = self.cpu_ticks.saturating_sub(before.cpu_ticks);
        let busy = ticks.saturating_sub(self.idle_ticks.saturating_sub(before.idle_ticks));
        let disk_busy = self.disk_busy.checked_sub(before.disk_busy);
        self.throttled == before.throttled
            && busy * 100 < ticks * CPU_BUSY_PERCENT
            && disk_busy.is_some_and(|busy| busy * 100 < elapsed * DISK_BUSY_PERCENT)
    }
}

/// A source of [`LoadCounters`].
pub(super) trait LoadProbe: Send + Sync {
    /// Returns the current counters, or `None` if they are unavailable. This call blocks.
    fn read(&self) -> Option<LoadCounters>;
}

/// Reads the counters from Linux's `/proc` and `/sys`.
pub(super) struct HostProbe {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) data_dir: PathBuf,
}

/// Returns the major and minor number of the device that holds `file` in `dir`. Returns `None`
/// unless `disk` really is that directory, so that the host's load cannot influence a simulation.
fn device_of(disk: &dyn Disk, dir: &Path, file: &str) -> Option<(u32, u32)> {
    let path = dir.join(file);
    let modified = fs::metadata(&path).ok()?.modified().ok()?;
    let on_host = modified.duration_since(UNIX_EPOCH).ok()?.as_millis();
    if u128::try_from(disk.modified(file).ok()??.0) != Ok(on_host) {
        return None;
    }
    let device = rustix::fs::stat(&path).ok()?.st_dev;
    Some((rustix::fs::major(device), rustix::fs::minor(device)))
}

impl LoadProbe for HostProbe {
    fn read(&self) -> Option<LoadCounters> {
        let read = |path: &str| fs::read_to_string(path).ok();
        let (major, minor) = device_of(&*self.disk, &self.data_dir, LOCK_FILE)?;
        let disk_busy = parse_disk_busy(&read(&format!("/sys/dev/block/{major}:{minor}/stat"))?)?;
        let (cpu_ticks, idle_ticks) =
            parse_cpu_ticks(&read("/proc/stat")?, &read("/proc/self/status")?)?;
        let throttled = cpu_stat_paths(&read("/proc/self/cgroup").unwrap_or_default())
            .iter()
            .filter_map(|path| field(&read(path)?, "nr_throttled ")?.parse::<u64>().ok())
            .sum();
        Some(LoadCounters {
            cpu_ticks,
            idle_ticks,
            throttled,
            disk_busy,
        })
    }
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name))
        .map(str::trim)
}

/// Parses `io_ticks`, the tenth field. It stays at zero if the device's statistics are disabled.
fn parse_disk_busy(stat: &str) -> Option<Duration> {
    let ms = stat.split_whitespace().nth(9)?.parse().ok()?;
    (ms > 0).then(|| Duration::from_millis(ms))
}

/// Returns the total and idle ticks of the CPUs in the process's affinity mask.
fn parse_cpu_ticks(stat: &str, status: &str) -> Option<(u64, u64)> {
    let parse_range = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    };
    let allowed = field(status, "Cpus_allowed_list:")?
        .split(',')
        .map(parse_range)
        .collect::<Option<Vec<_>>>()?;

    let (mut total, mut idle) = (0, 0);
    for line in stat.lines() {
        let mut words = line.split_whitespace();
        let cpu = words
            .next()
            .and_then(|name| name.strip_prefix("cpu")?.parse().ok());
        if !cpu.is_some_and(|cpu| allowed.iter().any(|range| range.contains(&cpu))) {
            continue;
        }
        // The columns are user, nice, system, idle, iowait, irq, softirq and steal. Later columns
        // are already included in the first two.
        for (column, ticks) in words.take(8).enumerate() {
            let ticks = ticks.parse::<u64>().ok()?;
            total += ticks;
            if matches!(column, 3 | 4) {
                idle += ticks;
            }
        }
    }
    Some((total, idle))
}

/// Returns the possible `cpu.stat` files of the process's cgroup and its ancestors, any of which may
/// have a quota. Both cgroup versions are supported.
fn cpu_stat_paths(cgroups: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for line in cgroups.lines() {
        let (mount, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", group),
            [_, controllers, group] if controllers.split(',').any(|name| name == "cpu") => {
                ("/sys/fs/cgroup/cpu", group)
            }
            _ => continue,
        };
        let ancestors = std::iter::successors(Some(group.trim_end_matches('/')), |group| {
            Some(group.rsplit_once('/')?.0)
        });
        paths.extend(ancestors.map(|group| format!("{mount}{group}/cpu.stat")));
    }
    paths
}

#[cfg(test)]
mod tests {
    use ottla_log::disk::Open;
    use ottla_log::disk::mem_disk::MemDisk;

    use super::*;

    #[test]
    fn there_is_no_headroom_if_any_resource_is_contended() {
        let has_headroom = |cpu_ticks, idle_ticks, throttled, disk_ms| {
            let after = LoadCounters {
                cpu_ticks,
                idle_ticks,
                throttled,
                disk_busy: Duration::from_millis(disk_ms),
            };
            after.has_headroom_since(&LoadCounters::default(), Duration::from_millis(100))
        };
        assert!(has_headroom(20, 5, 0, 69));
        assert!(!has_headroom(20, 4, 0, 0), "the CPUs are busy");
        assert!(!has_headroom(20, 20, 1, 0), "the CPU quota is exhausted");
        assert!(!has_headroom(20, 20, 0, 70), "the disk is busy");
        assert!(!has_headroom(0, 0, 0, 0), "the CPU counters do not advance");
    }

    #[test]
    fn only_the_cpus_in_the_affinity_mask_are_counted() {
        let stat = "cpu  9 9 9 9 9 9 9 9 9 9\ncpu0 1 0 1 10 1 0 0 2 7 7\n\
                    cpu1 0 0 0 500 0 0 0 0 0 0\ncpu2 5 0 0 0 0 0 0 0 0 0\n\
                    cpu3 0 0 0 3 0 0 0 0 0 0\nintr 1 2 3\n";
        let status = "Cpus_allowed:\td\nCpus_allowed_list:\t0,2-3\n";
        assert_eq!(parse_cpu_ticks(stat, status), Some((23, 14)));
        assert_eq!(parse_cpu_ticks(stat, ""), None);
    }

    #[test]
    fn a_device_without_statistics_is_not_reported_as_idle() {
        assert_eq!(
            parse_disk_busy("  1 2 3 4 5 6 7 8 0 250 11\n"),
            Some(Duration::from_millis(250))
        );
        assert_eq!(parse_disk_busy("0 0 0 0 0 0 0 0 0 0 0\n"), None);
    }

    #[test]
    fn throttling_is_read_from_the_cgroup_and_its_ancestors() {
        assert_eq!(
            cpu_stat_paths("3:cpuset:/x\n2:cpu,cpuacct:/\n0::/a/b\n"),
            [
                "/sys/fs/cgroup/cpu/cpu.stat",
                "/sys/fs/cgroup/a/b/cpu.stat",
                "/sys/fs/cgroup/a/cpu.stat",
                "/sys/fs/cgroup/cpu.stat",
            ]
        );
    }

    #[test]
    fn a_simulated_disk_has_no_device_even_if_its_directory_exists_on_the_host() {
        let path = std::env::current_exe().unwrap();
        let file = path.file_name().unwrap().to_str().unwrap();
        let disk = MemDisk::inline();
        disk.open(file, Open::New).unwrap();
        assert_eq!(device_of(&disk, path.parent().unwrap(), file), None);
    }
}
