//! Prevents topics from being created with too few replicas while the seed brokers of a new cluster
//! are still joining.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_config::Config;
use ottla_controller::ControllerHandle;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::names::is_internal;
use tokio::time::{Instant, sleep};

/// How long after starting with an empty data directory the broker treats the cluster as new, even
/// if the cluster already has topics.
const NEW_CLUSTER_PERIOD: Duration = Duration::from_secs(60);
/// The maximum time that a request waits for the seed brokers. They usually join within a second.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The polling interval. Requests poll because a watch channel would wake them in random order,
/// which would make the simulation nondeterministic.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Tracks whether enough brokers have joined the cluster for the default replication factor.
pub struct ClusterFormation {
    /// The number of seed brokers, capped at three.
    expected: usize,
    new_until: Option<Instant>,
    /// Whether the expected number of brokers has joined. Stays true even if brokers are removed
    /// later.
    is_formed: AtomicBool,
}

impl ClusterFormation {
    /// Creates a tracker that expects one broker per distinct seed, up to three. `is_new` starts
    /// the new-cluster period.
    pub fn new(config: &Config, is_new: bool) -> Arc<Self> {
        let seeds: BTreeSet<String> = config
            .cluster
            .seeds
            .iter()
            .map(ToString::to_string)
            .collect();
        let new_until = is_new.then(|| Instant::now() + NEW_CLUSTER_PERIOD);
        Arc::new(Self {
            expected: seeds.len().min(3),
            new_until,
            is_formed: AtomicBool::new(false),
        })
    }

    /// Waits until enough brokers have joined, then marks the cluster as formed.
    pub async fn watch(self: Arc<Self>, controller: Arc<ControllerHandle>) {
        let mut decided = controller.decided();
        while controller.read(|it| it.brokers().count()) < self.expected {
            if decided.changed().await.is_err() {
                return;
            }
        }
        self.is_formed.store(true, Ordering::Relaxed);
    }

    /// Returns whether more seed brokers are expected to join. An established cluster with user
    /// topics may legitimately be smaller than its seed list.
    fn is_forming(&self, controller: &ClusterMetadata) -> bool {
        let is_new = self.new_until.is_some_and(|until| Instant::now() < until);
        controller.brokers().count() < self.expected
            && (is_new || controller.topics().all(|topic| is_internal(&topic.name)))
    }

    /// Waits briefly for the seed brokers to join. On timeout, returns a message that explains why
    /// the default replication factor cannot be chosen yet.
    pub async fn wait(
        &self,
        controller: &ControllerHandle,
        deadline: Option<Instant>,
    ) -> Result<(), String> {
        let latest = Instant::now() + WAIT_MAX;
        loop {
            if self.is_formed.load(Ordering::Relaxed) || !controller.read(|it| self.is_forming(it))
            {
                return Ok(());
            }
            if Instant::now() >= deadline.map_or(latest, |it| it.min(latest)) {
                break;
            }
            sleep(POLL_EVERY).await;
        }
        Err(format!(
            "Only {} of {} seed brokers (cluster.seeds) have joined, so the topic would get too \
             few replicas. Retry, or give a replication factor.",
            controller.read(|it| it.brokers().count()),
            self.expected
        ))
    }
}
