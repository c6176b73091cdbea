//! The scrub: periodically reads all local logs at a low rate, to detect corruption while it can
//! still be repaired from another replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{LogId, PartitionId};
use ottla_controller::ControllerHandle;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_log::{Log, LogError};
use ottla_metrics::Metrics;
use ottla_replica::ReplicaSet;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::tasks::stopped;

/// The delay before the first scrub, because the broker has more urgent work right after startup.
const START_DELAY: Duration = Duration::from_secs(5);
/// The minimum duration of a scrub round, so that small logs are not read continuously.
const MIN_ROUND_DURATION: Duration = Duration::from_secs(60);
/// The minimum duration of a scrub round per log, so that thousands of small logs do not keep an
/// idle broker busy.
const MIN_ROUND_DURATION_PER_LOG: Duration = Duration::from_millis(250);
const STEP_BYTES: u64 = 256 << 10;
/// The minimum number of bytes charged to the rate limit per step. Even a tiny read opens a file
/// and waits for the device.
const STEP_BYTES_MIN: u64 = 64 << 10;

/// The background task that verifies all logs.
pub struct Scrub {
    /// The read rate, from `limits.scrub_bytes_per_second`. 0 disables the scrub.
    pub(crate) rate: u64,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) controller: Arc<ControllerHandle>,
    pub(crate) replicas: Arc<ReplicaSet>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Scrub {
    /// Scrubs all logs repeatedly until `stop` becomes true.
    pub(crate) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            () = stopped(&mut stop) => {}
            () = self.scrub() => {}
        }
    }

    async fn scrub(&self) {
        if self.rate == 0 {
            return;
        }
        sleep(START_DELAY).await;
        let mut ends = BTreeMap::new();
        loop {
            let began = Instant::now();
            let logs: Vec<PartitionId> = self
                .replicas
                .open()
                .iter()
                .map(|replica| replica.id())
                .collect();
            let ended = std::mem::take(&mut ends);
            // Spread a long round evenly, so that it never takes a noticeable share of a core.
            let count = u32::try_from(logs.len()).unwrap_or(u32::MAX);
            let is_spread = MIN_ROUND_DURATION_PER_LOG * count > MIN_ROUND_DURATION;
            for (at, id) in (0..).zip(logs.into_iter().chain([PartitionId::CONTROLLER])) {
                if is_spread {
                    sleep_until(began + MIN_ROUND_DURATION_PER_LOG * at).await;
                }
                let end = self.scrub_log(id, ended.get(&id).copied()).await;
                ends.extend(end.map(|end| (id, end)));
                if let Some(replica) = self.replicas.get(id) {
                    replica.shrink_if_hibernating();
                }
            }
            let count = u32::try_from(ends.len()).unwrap_or(u32::MAX);
            sleep_until(began + MIN_ROUND_DURATION.max(MIN_ROUND_DURATION_PER_LOG * count)).await;
        }
    }

    /// Scrubs one log and returns the id of its last entry at the start of this round. `ended` is
    /// the value returned by the previous round. The very end of the log is read only if the log
    /// has not grown since then.
    async fn scrub_log(&self, id: PartitionId, ended: Option<LogId>) -> Option<LogId> {
        let log = || -> Option<Arc<Log>> {
            match id {
                PartitionId::CONTROLLER => Some(Arc::clone(self.controller.log())),
                _ => self
                    .replicas
                    .get(id)
                    .map(|replica| Arc::clone(replica.log())),
            }
        };
        let end = log()?.state().last;
        let mut place = None;
        // Look up the log again for each step, because the partition may be closed at any time.
        while let Some(log) = log() {
            let rests = ended.is_some() && log.state().last == ended;
            let bytes_max = STEP_BYTES.min(self.rate);
            let work = move || log.scrub(place, bytes_max, rests);
            let done = match on_disk(&self.disk, Lane::Background, work).await {
                Ok(Ok(done)) => done,
                // The partition was closed.
                Ok(Err(LogError::Closed)) | Err(_) => break,
                Ok(Err(error)) => {
                    tracing::warn!(partition = %id, %error, "the scrub could not read a log; skipping it");
                    break;
                }
            };

            self.metrics.scrubbed_bytes.inc_by(done.bytes);
            if done.rewritten > 0 {
                self.metrics.rewritten_entries.inc_by(done.rewritten);
                tracing::warn!(partition = %id, entries = done.rewritten, "rewrote entries that were corrupt on disk but intact in memory");
            }
            if done.bytes > 0 {
                let counted = done.bytes.max(STEP_BYTES_MIN.min(bytes_max));
                sleep(Duration::from_secs(1).mul_f64(as_f64(counted) / as_f64(self.rate))).await;
            }
            place = done.next;
            if place.is_none() {
                break;
            }
        }
        end
    }
}

fn as_f64(bytes: u64) -> f64 {
    // Saturating at `u32::MAX` is fine: steps are small, and the rate does not need to be exact.
    f64::from(u32::try_from(bytes).unwrap_or(u32::MAX))
}
