//! Registers a broker that asks to join with an empty data directory, or with one that was replaced.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::BrokerId;
use ottla_controller::handle::ChangeError;
use ottla_log::witness::DirectoryVersion;
use ottla_rpc::{Introduction, JoinOutcome};
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use ottla_state::metadata::{BROKERS_MAX, ClusterMetadata, ClusterVersion, ControllerError};

use crate::directory::join::JoinRequest;
use crate::registration::Membership;

/// How long a broker must be unreachable before a broker with the same id and a different data
/// directory can replace it.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Removes a broker from [`Membership::joining`] when its request completes or is canceled.
struct PendingJoin<'a>(&'a Membership, BrokerId);

impl Drop for PendingJoin<'_> {
    fn drop(&mut self) {
        self.0.joining.lock().remove(&self.1);
    }
}

impl Membership {
    /// Handles a request to join.
    pub(super) async fn add_broker(
        &self,
        me: &Introduction,
        join: &JoinRequest<'_>,
    ) -> JoinOutcome {
        let from = join.from;
        if from.cluster_name != me.cluster_name {
            return JoinOutcome::Refused(format!(
                "the cluster is called {:?}, but cluster.name is {:?}",
                me.cluster_name, from.cluster_name
            ));
        }

        if self.controller.read(ClusterMetadata::needs_migration) {
            let why = "the contacted broker is still starting, or waits for a migration";
            return JoinOutcome::Unavailable(why.to_owned());
        }

        let in_use = format!(
            "broker {} is already running with a different data directory: give each broker a unique \
             broker.id",
            from.broker
        );
        if from.broker == self.broker {
            return JoinOutcome::Refused(in_use);
        }
        // The registered broker may have just crashed, or may only be briefly unreachable. Do not
        // replace it until the timeout has passed.
        let replaces = self.controller.read(|it| join.replaces(it));
        if replaces && !self.node.is_silent_for(from.broker, REPLACEMENT_TIMEOUT) {
            return JoinOutcome::Unavailable(in_use);
        }

        match self.commit_join(join, replaces).await {
            Ok(None) => JoinOutcome::Unavailable(in_use),
            Ok(Some(has_replaced)) => {
                let (broker, address) = (from.broker.0, &from.address);
                match (has_replaced, join.returning) {
                    (false, _) => tracing::info!(broker, address, "a broker joined"),
                    (true, None) => tracing::warn!(
                        broker,
                        "a broker rejoined with an empty data directory; rebuilding its replicas"
                    ),
                    (true, Some(_)) => {
                        tracing::warn!(broker, "a broker rejoined with an earlier data directory")
                    }
                }
                self.refresh_peers();
                self.controller.read(|it| self.joined(it, from.broker))
            }
            Err(ChangeError::Refused(refusal)) => JoinOutcome::Refused(refusal.message),
            Err(error) => JoinOutcome::Unavailable(error.to_string()),
        }
    }

    /// Returns what the other brokers have last seen of the directory that is about to be replaced. They
    /// forget it with the first heartbeat from its successor.
    async fn seen_by_peers(&self, join: &JoinRequest<'_>) -> Vec<DirectoryVersion> {
        let (broker, local) = (join.from.broker, (&*self.node, &*self.controller));
        let reports = join.directories.ask_peers(local, |it| it != broker).await;
        let seen = reports.into_values().flat_map(|it| it.seen);
        seen.filter(|(of, _)| *of == broker)
            .map(|(_, it)| it)
            .collect()
    }

    fn joined(&self, metadata: &ClusterMetadata, broker: BrokerId) -> JoinOutcome {
        let replica = metadata.broker(broker).and_then(|it| it.controller);
        let peers = metadata.cluster_addresses();
        JoinOutcome::In {
            cluster_id: self.home.identity.cluster_id.clone(),
            controller: replica.map_or(BOOTSTRAP_INCARNATION, |it| it.incarnation),
            peers: peers.collect(),
            level: metadata.cluster_version(),
        }
    }

    /// Registers a joining broker, together with all other new brokers that are waiting. Returns
    /// whether the broker replaces one with a different data directory, or `None` if it would have
    /// to although `may_replace` is not set.
    async fn commit_join(
        &self,
        join: &JoinRequest<'_>,
        may_replace: bool,
    ) -> Result<Option<bool>, ChangeError<ControllerError>> {
        let (from, is_empty) = (join.from, join.returning.is_none());
        let own = (from.directory, join.endpoints.clone());
        // A broker of this release supports every cluster version that this broker can be at, so
        // another request may register it without checking its version.
        let _pending = (is_empty && from.newest >= ClusterVersion::NEWEST).then(|| {
            self.joining.lock().insert(from.broker, own.clone());
            PendingJoin(self, from.broker)
        });

        let mut seen = Vec::new();
        if may_replace {
            seen = Box::pin(self.seen_by_peers(join)).await;
        }
        let is_flawed = self.node.flaws().has(Flaw::OnlyCopyReplaced);
        let decide = |controller: &ClusterMetadata| {
            controller.check_joining_broker(from.newest)?;
            controller.check_broker_limit(from.broker)?;
            if is_empty && controller.broker(from.broker).is_none() {
                let mut waiting = self.joining.lock().clone();
                waiting.insert(from.broker, own.clone());
                if controller.broker_count() + waiting.len() <= BROKERS_MAX
                    && controller.partitions_with(from.broker) == 0
                {
                    return Ok((controller.decide_first_joins(&waiting), Some(false)));
                }
            }
            let replaces = join.replaces(controller);
            if replaces && !may_replace {
                return Ok((Vec::new(), None));
            }
            let keeps_replicas = !(is_flawed && is_empty);
            Ok((
                join.decide(controller, keeps_replicas, &seen)?,
                Some(replaces),
            ))
        };
        self.controller.change(decide).await
    }
}
