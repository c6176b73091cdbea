//! Raises the cluster version once every broker supports the new version and has upgraded its data
//! directory format (decision 15).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use ottla_base::ids::BrokerId;
use ottla_controller::ControllerHandle;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_net::BoxFuture;
use ottla_raft::Node;
use ottla_rpc::{Introduction, calls};
use ottla_server::Upgrade;
use ottla_state::metadata::{
    Broker, ClusterMetadata, ClusterVersion, ControllerError, DirectoryId,
};

use crate::registration::{ClusterHandler, InterBrokerPort, Membership};
use crate::tasks::Tasks;

/// Handles client requests to raise the cluster version.
pub(super) struct Upgrader {
    membership: Weak<Membership>,
    /// The source of this broker's introduction to its peers. `None` on a standalone broker.
    handler: Option<Arc<ClusterHandler>>,
}

/// A registered broker and its inter-broker address.
struct RegisteredBroker {
    id: BrokerId,
    directory: DirectoryId,
    address: String,
}

impl Upgrader {
    pub(super) fn new(membership: &Arc<Membership>, port: Option<&InterBrokerPort>) -> Arc<Self> {
        Arc::new(Self {
            membership: Arc::downgrade(membership),
            handler: port.map(|port| Arc::clone(&port.handler)),
        })
    }

    async fn raise_cluster_version(
        &self,
        membership: &Membership,
        to: ClusterVersion,
        only_ask: bool,
    ) -> Result<(), String> {
        if !membership.controller.catch_up_soon().await {
            return Err(
                "the controller has no leader, or the leader is not responding: try again"
                    .to_owned(),
            );
        }
        let (level, known) = membership.controller.read(|controller| {
            let address = |broker: &Broker| {
                broker
                    .endpoints
                    .as_ref()
                    .map(|endpoints| endpoints.cluster.clone())
                    .unwrap_or_default()
            };
            let known = |(id, broker): (BrokerId, &Broker)| RegisteredBroker {
                id,
                directory: broker.directory,
                address: address(broker),
            };
            (
                controller.cluster_version(),
                controller.brokers().map(known).collect::<Vec<_>>(),
            )
        });
        if level >= to {
            return Ok(());
        }
        membership
            .controller
            .read(|controller| controller.check_upgrade(to))
            .map_err(|refusal| refusal.message)?;

        let others: Vec<&RegisteredBroker> = known
            .iter()
            .filter(|broker| broker.id != membership.broker)
            .collect();
        // Check that every broker supports the target version first, because older releases do not
        // implement the RPCs below.
        if !others.is_empty() {
            let me = self
                .handler
                .as_ref()
                .ok_or("cannot contact the other brokers: cluster.seeds is not set")?
                .me();
            try_all(
                others
                    .iter()
                    .map(|broker| check_supports_version(membership, &me, broker, to)),
            )
            .await?;
        }
        if only_ask {
            return Ok(());
        }

        membership.upgrade_data_dir(to).await?;
        let cluster = &membership.home.identity.cluster_id;
        let make_ready = |broker: &&RegisteredBroker| {
            let (id, address, directory) = (broker.id, broker.address.clone(), broker.directory);
            async move {
                let made =
                    calls::make_ready(&membership.network, &address, cluster, directory, to).await;
                made.map_err(|error| {
                    format!("broker {id} could not upgrade its data directory: {error}")
                })
            }
        };
        try_all(others.iter().map(make_ready)).await?;

        let ready: BTreeMap<_, _> = known
            .iter()
            .map(|broker| (broker.id, broker.directory))
            .collect();
        let decide =
            |controller: &ClusterMetadata| Ok((controller.decide_upgrade(to, &ready)?, ()));
        let raised = membership
            .controller
            .change::<_, ControllerError>(decide)
            .await;
        raised.map_err(|error| error.to_string())?;
        tracing::info!(level = to.0, "raised the cluster version");
        Ok(())
    }
}

/// Switches to newer inter-broker formats as soon as the applied cluster version allows them.
pub(super) fn enable_features_when_supported(
    node: &Arc<Node>,
    controller: &Arc<ControllerHandle>,
    tasks: &Tasks,
) {
    // Subscribe before the first check, so that an upgrade between the two is not missed.
    let mut applied = controller.decided();
    let (node, controller) = (Arc::clone(node), Arc::clone(controller));
    let try_enable = move || {
        let version = controller.read(ClusterMetadata::cluster_version);
        if version >= ClusterVersion::FRAMED_APPENDS {
            node.peers().use_framed_appends();
        }
        if version >= ClusterVersion::SPARSE_HEARTBEATS {
            node.use_incremental_heartbeats();
        }
        let has_all = version >= ClusterVersion::BROKER_HEALTH;
        if has_all {
            node.use_health();
        }
        has_all
    };

    // Check before any partition opens, so that a restarted broker does not begin with gRPC.
    if !try_enable() {
        tasks.spawn(async move { while applied.changed().await.is_ok() && !try_enable() {} });
    }
}

/// Waits for all steps. Returns the error of the first that failed.
async fn try_all(
    steps: impl Iterator<Item = impl Future<Output = Result<(), String>>>,
) -> Result<(), String> {
    join_all(steps).await.into_iter().collect()
}

/// Checks that a broker is reachable and supports the cluster version `to`.
async fn check_supports_version(
    membership: &Membership,
    me: &Introduction,
    broker: &RegisteredBroker,
    to: ClusterVersion,
) -> Result<(), String> {
    let id = broker.id;
    let advice = "start it with this version, or remove it from the cluster";
    match calls::hello_with(
        &membership.network,
        &broker.address,
        me,
        membership.node.timing(),
    )
    .await
    {
        Err(error) => Err(format!("broker {id} is not responding ({error}): {advice}")),
        Ok(hello) if (hello.me.broker, hello.me.directory) != (id, broker.directory) => {
            Err(format!(
                "a broker other than {id} is listening at {}: {advice}",
                broker.address
            ))
        }
        Ok(hello) if hello.me.newest < to => Err(format!(
            "broker {id} runs an older release, which supports cluster versions up to {}: upgrade \
             it first",
            hello.me.newest
        )),
        Ok(_) => Ok(()),
    }
}

impl Upgrade for Upgrader {
    fn upgrade(&self, to: ClusterVersion, only_ask: bool) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match self.membership.upgrade() {
                Some(membership) => self.raise_cluster_version(&membership, to, only_ask).await,
                None => Err("the broker is stopping".to_owned()),
            }
        })
    }
}

impl Membership {
    /// Raises the data directory's format to the cluster version `level`, so that older releases
    /// can no longer open it.
    pub(super) async fn upgrade_data_dir(&self, level: ClusterVersion) -> Result<(), String> {
        if level > ClusterVersion::NEWEST {
            return Err(format!(
                "the broker supports cluster versions up to {}",
                ClusterVersion::NEWEST
            ));
        }
        let home = Arc::clone(&self.home);
        let raised = on_disk(&self.disk, Lane::Flush, move || home.raise(level)).await;
        raised
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())
    }
}
