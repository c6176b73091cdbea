//! Keeps topics from getting too few replicas while the seeds of a new cluster are still joining.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::controller::ControllerHandle;
use crate::machine::controller::Controller;
use crate::machine::controller::names::is_internal;

/// How long after a start on an empty data directory the cluster may be new although it has topics.
const NEW_FOR: Duration = Duration::from_secs(60);
/// The longest that a request waits for the seeds. They usually join within a second.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Requests poll, because a watch channel would wake them in a random order, which the simulation cannot repeat.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Whether the cluster has had as many brokers as the default replication factor needs.
pub struct Formation {
    /// The number of seeds, at most three.
    expected: usize,
    new_until: Option<Instant>,
    /// Stays set when brokers are removed later.
    is_formed: AtomicBool,
}

impl Formation {
    pub(crate) fn new(config: &Config, is_new: bool) -> Arc<Self> {
        let seeds: BTreeSet<String> = config.cluster.seeds.iter().map(ToString::to_string).collect();
        let new_until = is_new.then(|| Instant::now() + NEW_FOR);
        Arc::new(Self { expected: seeds.len().min(3), new_until, is_formed: AtomicBool::new(false) })
    }

    /// Ends when enough brokers have joined.
    pub(crate) async fn watch(self: Arc<Self>, controller: Arc<ControllerHandle>) {
        let mut decided = controller.decided();
        while controller.read(|it| it.brokers().count()) < self.expected {
            if decided.changed().await.is_err() {
                return;
            }
        }
        self.is_formed.store(true, Ordering::Relaxed);
    }

    /// A cluster that has had topics for a while may really be smaller than its list of seeds.
    fn is_forming(&self, controller: &Controller) -> bool {
        let is_new = self.new_until.is_some_and(|until| Instant::now() < until);
        controller.brokers().count() < self.expected
            && (is_new || controller.topics().all(|topic| is_internal(&topic.name)))
    }

    /// Waits a while for the seeds. The error says why no default replication factor can be chosen yet.
    pub(crate) async fn wait(&self, controller: &ControllerHandle, deadline: Option<Instant>) -> Result<(), String> {
        let latest = Instant::now() + WAIT_MAX;
        loop {
            if self.is_formed.load(Ordering::Relaxed) || !controller.read(|it| self.is_forming(it)) {
                return Ok(());
            }
            if Instant::now() >= deadline.map_or(latest, |it| it.min(latest)) {
                break;
            }
            sleep(POLL_EVERY).await;
        }
        Err(format!(
            "Only {} of {} seed brokers (cluster.seeds) have joined, so the topic would get too few \
             replicas. Retry, or give a replication factor.",
            controller.read(|it| it.brokers().count()),
            self.expected
        ))
    }
}
