//! Collects disk, topic and process metrics on each scrape of `/metrics`, using blocking threads.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use ottla_controller::ControllerHandle;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_metrics::{DiskStats, Metrics, ProcessStats, TopicStats};
use ottla_replica::ReplicaSet;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::partitions::Partitions;

/// The timeout for collecting the values. On timeout, the previous values are exported, so that a
/// hung disk cannot block `/metrics`.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects the broker's disk and process resource usage.
pub(super) struct ResourceMetricsCollector {
    disk: Arc<dyn Disk>,
    controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    metrics: Arc<Metrics>,
    /// Held while the disk job runs, so that jobs do not pile up on a hung disk.
    turn: Arc<Mutex<()>>,
}

impl ResourceMetricsCollector {
    pub(super) fn of(partitions: &Partitions) -> Self {
        let Partitions {
            disk,
            controller,
            replicas,
            metrics,
            ..
        } = partitions;
        Self {
            disk: Arc::clone(disk),
            controller: Arc::clone(controller),
            replicas: Arc::clone(replicas),
            metrics: Arc::clone(metrics),
            turn: Arc::default(),
        }
    }

    pub(super) async fn count(&self) {
        let process = timeout(COLLECT_TIMEOUT, tokio::task::spawn_blocking(read_process));
        if let (Ok(Ok(Some(figures))), _) =
            tokio::join!(process, timeout(COLLECT_TIMEOUT, self.count_disk()))
        {
            self.metrics.show_process(figures);
        }
    }

    async fn count_disk(&self) {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let (disk, replicas, metrics) = (
            Arc::clone(&self.disk),
            Arc::clone(&self.replicas),
            Arc::clone(&self.metrics),
        );
        let controller = Arc::clone(&self.controller);
        // The job publishes its own results, so that values that arrive after the timeout are
        // available to the next scrape.
        let count = move || {
            metrics.show_topics(read_topics(&controller, &replicas));
            if let Some(figures) = read_disk(&*disk, &replicas) {
                metrics.show_disk(figures);
            }
            drop(turn);
        };
        // This fails only during shutdown.
        let _ = on_disk(&self.disk, Lane::Read, count).await;
    }
}

fn read_disk(disk: &dyn Disk, replicas: &ReplicaSet) -> Option<DiskStats> {
    let space = disk.space().ok()?;
    let mut figures = DiskStats {
        size_bytes: space.total_bytes,
        free_bytes: space.free_bytes,
        ..Default::default()
    };
    for replica in replicas.open() {
        let log = replica.log();
        figures.log_bytes += log.size_bytes();
        figures.damaged_ranges +=
            u64::try_from(log.damage().len() + log.cleaned_damage().len()).ok()?;
    }
    Some(figures)
}

fn read_topics(controller: &ControllerHandle, replicas: &ReplicaSet) -> Vec<TopicStats> {
    let mut topics = BTreeMap::new();
    for replica in replicas.open() {
        let (size_bytes, _) = topics
            .entry(replica.id().topic)
            .or_insert_with(|| (0, Arc::clone(replica.traffic())));
        *size_bytes += replica.log().size_bytes();
    }

    // A topic that is re-created meanwhile can have two ids, but must not be exported twice.
    let mut by_name = BTreeMap::new();
    for (id, stats) in topics {
        by_name.extend(controller.topic_name(id).map(|name| (name, stats)));
    }
    let named = by_name
        .into_iter()
        .map(|(name, (size_bytes, traffic))| TopicStats {
            name: name.to_string(),
            size_bytes,
            traffic,
        });
    named.collect()
}

/// Reads the process statistics. Returns `None` on systems without Linux's `/proc`.
fn read_process() -> Option<ProcessStats> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let number = |name: &str| -> Option<u64> {
        status
            .lines()
            .find_map(|line| line.strip_prefix(name))?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    };
    let bytes = |name: &str| number(name).map(|kibibytes| kibibytes * 1024);
    let resident_bytes = bytes("VmRSS:")?;
    // Subtract the descriptor that is used to list the directory.
    let open_files = fs::read_dir("/proc/self/fd")
        .ok()?
        .count()
        .saturating_sub(1);
    let ticks = cpu_ticks(&fs::read_to_string("/proc/self/stat").ok()?)?;
    Some(ProcessStats {
        cpu: Duration::from_millis(
            (ticks * 1000).checked_div(rustix::param::clock_ticks_per_second())?,
        ),
        resident_bytes,
        // Some sandbox kernels do not report anonymous pages separately.
        anonymous_bytes: bytes("RssAnon:").unwrap_or(resident_bytes),
        virtual_bytes: bytes("VmSize:")?,
        threads: number("Threads:")?,
        open_files: u64::try_from(open_files).ok()?,
        files_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
    })
}

/// Returns the sum of `utime` and `stime`, fields 14 and 15 of `/proc/self/stat`. Field 2 is the
/// program name, which may contain spaces and parentheses.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat
        .rsplit_once(')')?
        .1
        .split_whitespace()
        .skip(11)
        .map(|field| field.parse::<u64>().ok());
    Some(fields.next()?? + fields.next()??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_when_the_process_name_contains_parentheses() {
        assert_eq!(
            cpu_ticks("7 (a) b (c) S 1 7 7 0 -1 4194304 90 0 0 0 120 34 5 6 20 0"),
            Some(154)
        );
        assert_eq!(cpu_ticks("7 (ottla) S 1 7"), None);
    }
}
