//! Raises the cluster version once every broker supports the new version and has upgraded its data
//! directory format (decision 15).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use ottla_base::ids::BrokerId;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_net::BoxFuture;
use ottla_rpc::{Introduction, calls};
use ottla_server::Upgrade;
use ottla_state::metadata::{
    Broker, ClusterMetadata, ClusterVersion, ControllerError, DirectoryId,
};

use crate::identity::DataDir;
use crate::registration::{ClusterHandler, InterBrokerPort, Membership};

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

    pub(super) async fn raise_cluster_version(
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
        membership.refresh_peers();
        let addresses = BTreeMap::from_iter(membership.node.peers().addresses());
        let (level, known) = membership.controller.read(|controller| {
            // A broker that waits for a migration has only announced its address.
            let known = |(id, broker): (BrokerId, &Broker)| RegisteredBroker {
                id,
                directory: broker.directory,
                address: addresses.get(&id).cloned().unwrap_or_default(),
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
        // No directory may change unless every broker supports the target version.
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
    pub(super) async fn upgrade_data_dir(&self, level: ClusterVersion) -> Result<(), String> {
        raise_format(&self.disk, &self.home, level).await
    }
}

/// Raises the data directory's format to the cluster version `level`, so that older releases can no
/// longer open it.
pub(super) async fn raise_format(
    disk: &Arc<dyn Disk>,
    home: &Arc<DataDir>,
    level: ClusterVersion,
) -> Result<(), String> {
    if level > ClusterVersion::NEWEST {
        return Err(format!(
            "the broker supports cluster versions up to {}",
            ClusterVersion::NEWEST
        ));
    }
    let home = Arc::clone(home);
    let raised = on_disk(disk, Lane::Flush, move || home.raise(level)).await;
    raised
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}
