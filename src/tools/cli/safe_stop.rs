//! Delays a broker's shutdown until no partition needs it (decision 47).

use std::time::Duration;

use ottla_admin_client::stop_check::Verdict;
use ottla_broker::Broker;
use ottla_cli_common::connect::Failure;
use ottla_config::{Config, HostPort};
use ottla_state::metadata::{ClusterMetadata, ClusterVersion, PartitionScope};
use tokio::net::lookup_host;
use tokio::time::sleep;

use crate::cluster::can_stop;
use crate::peer_client;

/// From this cluster version, every broker has the tunnel.
const TUNNEL_FROM: ClusterVersion = ClusterVersion(17);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Longer than an admission takes, so that an ordinary restart puts no answer into the DNS caches.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(3);

/// Returns whether a name in `cluster.discovery` resolves. Only then can its absence mean anything.
pub(crate) async fn is_discoverable(config: &Config) -> bool {
    for address in &config.cluster.discovery {
        if lookup_host(address.to_string()).await.is_ok() {
            return true;
        }
    }
    false
}

/// Waits until the broker may stop, for at most `cluster.stop_wait_seconds`.
pub(crate) async fn wait(broker: &Broker, config: &Config, was_discoverable: bool) {
    let seconds = config.cluster.stop_wait_seconds;
    if seconds == 0 || !is_needed(broker) {
        return;
    }
    tracing::info!(seconds, "waiting until this broker can stop");
    tokio::select! {
        biased;
        () = Box::pin(await_admission(broker, config)) => {}
        () = await_deletion(&config.cluster.discovery), if was_discoverable => {
            tracing::info!("the names in cluster.discovery no longer exist, so the whole cluster is stopping");
        }
        () = sleep(Duration::from_secs(seconds.into())) => {
            tracing::warn!(seconds, "stopping although partitions may need this broker");
        }
    }
}

/// Returns whether the broker has peers, and a replica or a controller vote.
fn is_needed(broker: &Broker) -> bool {
    let context = broker.context();
    let voters = context.controller.group().members().voters;
    let votes = voters
        .iter()
        .flatten()
        .any(|it| it.broker == context.broker);
    context.controller.read(ClusterMetadata::broker_count) > 1
        && (votes || !context.replicas.ids_in(&PartitionScope::all()).is_empty())
}

async fn await_admission(broker: &Broker, config: &Config) {
    // This is the main thread. The console and the links run on the runtime's workers.
    ottla_client::all_tenants::ask();
    let context = broker.context();
    let own = broker.cluster_address().map(|it| {
        crate::probe::reachable(HostPort::new(&it.ip().to_string(), it.port())).to_string()
    });
    let mut logged = [String::new(), String::new()];
    for is_admin in [false, true].into_iter().cycle() {
        let version = context.controller.read(ClusterMetadata::cluster_version);
        if is_admin && version >= TUNNEL_FROM {
            continue;
        }
        let attempt = async {
            let peers = context.node.peers();
            // Clients would wait for a new leader that they cannot reach.
            if let Some((id, _)) = (peers.addresses().iter()).find(|it| peers.has_just_moved(it.0))
            {
                let why = format!("DNS caches may still have the old address of broker {id}");
                return Ok(Verdict::NotNow(why));
            }
            let (network, cluster) = (&context.security.peer_network, &*context.cluster_id);
            let mut client = match is_admin {
                true => peer_client::as_admin(config).await?,
                false => {
                    peer_client::through_tunnel(network, own.as_slice(), Some(cluster)).await?
                }
            };
            Box::pin(can_stop::attempt(&mut client, context.broker.0, true)).await
        };
        let why = match attempt.await {
            Ok(Verdict::Admitted | Verdict::IsDown) => return,
            Ok(Verdict::NotNow(why) | Verdict::Never(why)) => why,
            Err::<_, Failure>(error) => error.to_string(),
        };
        if !logged.contains(&why) {
            tracing::info!(why, "this broker cannot stop yet");
        }
        logged[usize::from(is_admin)] = why;
        sleep(RETRY_AFTER).await;
    }
}

/// Waits until DNS says that none of the names exists.
async fn await_deletion(addresses: &[HostPort]) {
    'again: loop {
        sleep(LOOKUP_INTERVAL).await;
        for address in addresses {
            let error = lookup_host(address.to_string()).await.err();
            if !error.is_some_and(|it| is_unknown_name(&it.to_string())) {
                continue 'again;
            }
        }
        return;
    }
}

/// Returns whether a lookup failed with `EAI_NONAME`, of which the standard library keeps only the text.
pub(crate) fn is_unknown_name(error: &str) -> bool {
    error.ends_with("not known") || error.ends_with("Name does not resolve")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dns_server_that_does_not_answer_is_no_evidence_of_a_deletion() {
        let is_unknown =
            |text| is_unknown_name(&format!("failed to lookup address information: {text}"));
        assert!(is_unknown("Name or service not known"));
        assert!(!is_unknown("Temporary failure in name resolution"));
        assert!(!is_unknown("No address associated with hostname"));
    }
}
