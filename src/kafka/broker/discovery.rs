//! Calls that reach other brokers without joining them: by a broker that DNS may not know yet, and by
//! one that is only planned (decision 47).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_config::Config;
use ottla_net::Network;
pub use ottla_rpc::tunnel::Tunnel;
use ottla_rpc::{Introduction, calls};
use ottla_state::metadata::{ClusterVersion, DirectoryId};

const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(300);

/// Sends a Hello that has no cluster id, and so tells the receiver only this broker's address. Returns
/// the receiver's `cluster.name`.
///
/// # Errors
/// Fails if no broker responds at `address`.
pub async fn greet(network: &Arc<dyn Network>, address: &str) -> Result<String, String> {
    let own = network.hints().map(|it| it.own_address().to_owned());
    let me = Introduction {
        broker: Default::default(),
        directory: DirectoryId([0; 16]),
        cluster_id: None,
        cluster_name: String::new(),
        address: own.unwrap_or_default(),
        seeds: Vec::new(),
        newest: ClusterVersion::NEWEST,
        oldest: ClusterVersion::OLDEST_SERVED,
    };
    let hello = calls::hello(network, address, &me).await;
    Ok(hello.map_err(|it| it.to_string())?.me.cluster_name)
}

/// Runs `starting`, and meanwhile greets the brokers behind `cluster.discovery`.
pub(crate) async fn announce_during<T>(
    config: &Config,
    network: &Arc<dyn Network>,
    starting: impl Future<Output = T>,
) -> T {
    let announce = async |address: String| {
        loop {
            drop(greet(network, &address).await);
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    };
    let addresses = config.cluster.discovery.iter().map(ToString::to_string);
    let announcing = async {
        join_all(addresses.map(announce)).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        started = starting => started,
        never = announcing => never,
    }
}
