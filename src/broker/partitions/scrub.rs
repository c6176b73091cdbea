//! Reads all logs of this broker now and then, slowly, to find damage while another replica can still mend it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::broker::tasks::stopped;
use crate::controller::ControllerHandle;
use crate::ids::{LogId, PartitionId};
use crate::log::disk::{Disk, Lane};
use crate::log::{Log, LogError};
use crate::metrics::Metrics;
use crate::raft::blocking::on_disk;
use crate::replica::ReplicaSet;

/// The pause after a start, when the broker has more urgent work.
const BEGIN_AFTER: Duration = Duration::from_secs(5);
/// The shortest time between two rounds, so that small logs are not read all the time.
const AGAIN_AFTER: Duration = Duration::from_secs(60);
/// The same for each log, so that thousands of small ones do not keep an idle broker busy.
const AGAIN_AFTER_EACH: Duration = Duration::from_millis(250);
const STEP_BYTES: u64 = 256 << 10;
/// A step counts as so many bytes at least: it opens a file and waits for the device, however little it reads.
const STEP_BYTES_MIN: u64 = 64 << 10;

/// What reads the logs, and how fast.
pub(crate) struct Scrub {
    /// `limits.scrub_bytes_per_second`; 0: nothing is read.
    pub(crate) rate: u64,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) controller: Arc<ControllerHandle>,
    pub(crate) replicas: Arc<ReplicaSet>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Scrub {
    /// Reads all logs again and again, until `stop` turns true.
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
        sleep(BEGIN_AFTER).await;
        let mut ends = BTreeMap::new();
        loop {
            let began = Instant::now();
            let logs: Vec<PartitionId> = self.replicas.open().iter().map(|replica| replica.id()).collect();
            let ended = std::mem::take(&mut ends);
            for id in logs.into_iter().chain([PartitionId::CONTROLLER]) {
                let end = self.scrub_log(id, ended.get(&id).copied()).await;
                ends.extend(end.map(|end| (id, end)));
            }
            let count = u32::try_from(ends.len()).unwrap_or(u32::MAX);
            sleep_until(began + AGAIN_AFTER.max(AGAIN_AFTER_EACH * count)).await;
        }
    }

    /// Reads a log, to its very end if it has not grown since the last round, when it ended at `ended`. Returns where
    /// it ended when this round began.
    async fn scrub_log(&self, id: PartitionId, ended: Option<LogId>) -> Option<LogId> {
        let log = || -> Option<Arc<Log>> {
            match id {
                PartitionId::CONTROLLER => Some(Arc::clone(self.controller.log())),
                _ => self.replicas.get(id).map(|replica| Arc::clone(replica.log())),
            }
        };
        let end = log()?.state().last;
        let mut place = None;
        // Looked up for each step, since the partition may be closed meanwhile.
        while let Some(log) = log() {
            let rests = ended.is_some() && log.state().last == ended;
            let bytes_max = STEP_BYTES.min(self.rate);
            let work = move || log.scrub(place, bytes_max, rests);
            let done = match on_disk(&self.disk, Lane::Background, work).await {
                Ok(Ok(done)) => done,
                // Its partition was closed.
                Ok(Err(LogError::Closed)) | Err(_) => break,
                Ok(Err(error)) => {
                    tracing::warn!(partition = %id, %error, "the scrub could not read a log; it goes on with the next");
                    break;
                }
            };
            self.metrics.scrubbed_bytes.inc_by(done.bytes);
            if done.rewritten > 0 {
                self.metrics.rewritten_entries.inc_by(done.rewritten);
                tracing::warn!(partition = %id, entries = done.rewritten, "entries were damaged on the device and whole in memory: they are written again");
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
    // A step is small, and the rate need not be exact.
    f64::from(u32::try_from(bytes).unwrap_or(u32::MAX))
}
