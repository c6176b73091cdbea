//! Checks the broker's resource limits: open files, memory mappings and memory.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_config::Config;
use ottla_notation::units::in_units;
use rustix::process::{Resource, getrlimit};

use super::cluster::Cluster;
use super::finding::{Check, Finding, Observation, Severity};
use crate::descriptors::DescriptorBudget;
use crate::host::{LocalBroker, Process};

/// The open file limit that `docs/guides/deploying.md` recommends.
const OPEN_FILES_ADVISED: u64 = 65_536;
/// The kernel's default of `vm.max_map_count`.
const MAPS_ADVISED: u64 = 65_530;
/// Enough memory mappings for the log files that a broker keeps mapped, plus some for its own
/// memory.
const MAPS_NEEDED: u64 = 20_000;
/// The memory use of an empty broker. See `docs/reference/performance.md`.
const BROKER_BYTES: u64 = 32 << 20;
/// The memory use of each replica that is not hibernating.
const REPLICA_BYTES: u64 = 100 << 10;

pub(super) struct Limits {
    files: Observation<Files>,
    maps: Observation<u64>,
    /// The memory limit in bytes, and its source (the machine or the control group).
    memory: Observation<(u64, &'static str)>,
}

struct Files {
    limit: u64,
    /// The broker's process id, or `None` if `limit` is this command's own limit.
    process: Option<u32>,
    open: Option<u64>,
}

pub(super) fn gather(broker: &LocalBroker) -> Limits {
    // A broker raises its soft limit to the hard one.
    let own = || Files {
        limit: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        process: None,
        open: None,
    };
    let groups = broker.process.as_ref().map_or_else(
        || "/proc/self/cgroup".into(),
        |process| process.file("cgroup"),
    );
    Limits {
        files: broker.process.as_ref().map_or_else(|| Ok(own()), files_of),
        maps: number(Path::new("/proc/sys/vm/max_map_count"), ""),
        memory: memory_limit(&groups),
    }
}

fn memory_limit(groups: &Path) -> Observation<(u64, &'static str)> {
    let of_machine = (
        number(Path::new("/proc/meminfo"), "MemTotal:")? << 10,
        "the machine",
    );
    let of_group = group_limit(groups).map(|bytes| (bytes, "the control group"));
    Ok(of_group.map_or(of_machine, |of_group| of_group.min(of_machine)))
}

/// Returns the problem if this process, as a broker without replicas, can run out of memory.
pub(crate) fn memory_problem(config: &Config) -> Option<String> {
    let found = memory(
        memory_limit(Path::new("/proc/self/cgroup")).ok()?,
        config,
        0,
    );
    (found.severity == Severity::Problem).then_some(found.message)
}

/// Finds a line of `file` that starts with `words`, and parses the number that follows.
fn number(file: &Path, words: &str) -> Observation<u64> {
    let text = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let found = text.lines().find_map(|line| {
        line.strip_prefix(words)?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    });
    found.ok_or_else(|| format!("{} does not contain the expected value", file.display()))
}

fn files_of(process: &Process) -> Observation<Files> {
    let open = fs::read_dir(process.file("fd"))
        .ok()
        .map(|all| all.count() as u64);
    Ok(Files {
        limit: number(&process.file("limits"), "Max open files")?,
        process: Some(process.id),
        open,
    })
}

/// Returns the lowest memory limit of a process's cgroup and its ancestors. Supports cgroup v1 and
/// v2.
fn group_limit(groups: &Path) -> Option<u64> {
    let files = |line: &str| -> Vec<PathBuf> {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => return Vec::new(),
        };
        Path::new(group)
            .ancestors()
            .map(|group| format!("{root}{}/{file}", group.display()).into())
            .collect()
    };
    fs::read_to_string(groups)
        .ok()?
        .lines()
        .flat_map(files)
        .flat_map(|file| number(&file, ""))
        .min()
}

pub(super) fn evaluate(
    limits: &Limits,
    config: Option<&Config>,
    cluster: Option<&Cluster>,
) -> Vec<Finding> {
    let mut found = vec![Check::MapCount.of(&limits.maps, |limit| maps(*limit))];
    if let Some(config) = config {
        let replicas = cluster.map_or(0, |cluster| cluster.replicas_on(config.broker.id.0));
        found.push(Check::OpenFiles.of(&limits.files, |files| open_files(files, config)));
        found.push(Check::Memory.of(&limits.memory, |limit| memory(*limit, config, replicas)));
    }
    found
}

fn open_files(files: &Files, config: &Config) -> Finding {
    let configured = config.limits.connections;
    let has_peers = !config.cluster.seeds.is_empty();
    let connections_with = |limit| DescriptorBudget { limit, has_peers }.connections_max();
    let Files {
        limit,
        process,
        open,
    } = *files;
    let whose = process.map_or("a broker started from this shell".to_owned(), |id| {
        format!("process {id}")
    });
    let fix = |above: u64| {
        let mut enough = (0..20).map(|doubled| OPEN_FILES_ADVISED << doubled);
        let enough = enough
            .find(|it| *it > above && connections_with(*it) >= configured)
            .unwrap_or(u64::MAX);
        format!(
            "set LimitNOFILE={enough} under [Service] with `sudo systemctl edit ottla`, or run \
             `ulimit -n {enough}`; then restart the broker"
        )
    };
    let (message, fitting) = (
        format!("{whose} may open {limit} files"),
        connections_with(limit),
    );
    match open {
        Some(open) if open >= limit - limit / 10 => {
            Check::OpenFiles.problem(format!("{message}, and has {open} open"), fix(limit))
        }
        _ if fitting < configured => Check::OpenFiles.warning(
            format!(
                "{message}: enough for {fitting} connections, but limits.connections is \
                 {configured}"
            ),
            fix(0),
        ),
        _ => Check::OpenFiles.ok(format!("{message}: enough for {configured} connections")),
    }
}

fn maps(limit: u64) -> Finding {
    let severity = match limit {
        MAPS_ADVISED.. => return Check::MapCount.ok(format!("vm.max_map_count is {limit}")),
        MAPS_NEEDED.. => Severity::Warning,
        _ => Severity::Problem,
    };
    Check::MapCount.finding(
        severity,
        format!(
            "vm.max_map_count is {limit}: a broker keeps up to 16000 log file mappings, and needs \
             more for responses"
        ),
        format!(
            "sudo sysctl -w vm.max_map_count={MAPS_ADVISED}, and persist the setting in \
             /etc/sysctl.d"
        ),
    )
}

fn memory((limit, whose): (u64, &str), config: &Config, replicas: u64) -> Finding {
    let (in_flight, cleaner) = (
        config.limits.in_flight_bytes,
        config.compaction.memory_bytes,
    );
    let own = BROKER_BYTES + replicas * REPLICA_BYTES;
    let needed = own + in_flight + cleaner;
    // Many brokers have no schemas, so their budget causes at most a warning.
    let with_schemas = needed.saturating_add(config.limits.schema_memory_bytes);
    let message = format!(
        "{whose} has {}, and the broker may use {} with schemas, otherwise {}",
        in_units(limit),
        in_units(with_schemas),
        in_units(needed)
    );
    let (severity, harm) = match needed {
        _ if needed > limit => (
            Severity::Problem,
            "the kernel will kill the broker under load",
        ),
        _ if with_schemas > limit => (
            Severity::Warning,
            "the kernel may kill the broker if topics use schemas",
        ),
        _ if needed > limit / 2 => (
            Severity::Warning,
            "less than half is left for the page cache",
        ),
        _ => return Check::Memory.ok(message),
    };
    let [in_flight, cleaner, own, enough] =
        [in_flight, cleaner, own, with_schemas.max(2 * needed)].map(in_units);
    Check::Memory.finding(
        severity,
        format!(
            "{message} ({in_flight} for requests, {cleaner} for the log cleaner, {own} base \
             usage): {harm}"
        ),
        format!(
            "provide {enough} of memory, or lower limits.in_flight_bytes, \
             limits.schema_memory_bytes and compaction.memory_bytes"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_budget_beyond_the_memory_causes_a_warning() {
        let mut config = Config::default();
        let check = |config: &Config| memory((1 << 30, "the machine"), config, 0);
        assert!(check(&config).fix.is_none());
        config.limits.schema_memory_bytes = 2 << 30;
        assert!(matches!(check(&config).severity, Severity::Warning));
    }
}
