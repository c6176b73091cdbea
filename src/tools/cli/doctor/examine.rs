//! Runs all checks.

use std::time::Duration;

use clap::ValueEnum as _;
use ottla_client::Client;

use super::finding::{Check, Finding};
use super::{
    clock, cluster, directory, disk, exposure, limits, network, peers, queues, secrets, settings,
    storage,
};
use crate::host::{LocalBroker, NoContact};

/// Runs all checks and returns at least one finding for each, in check order.
pub(crate) async fn examine(
    broker: &LocalBroker,
    client: &mut Result<Client, NoContact>,
    skip: &[Check],
    timeout: Duration,
) -> Vec<Finding> {
    let config = broker.config.as_ref().ok();
    let cluster = Box::pin(cluster::gather(client)).await;
    let mut found = settings::evaluate(&broker.config);
    found.push(clock::evaluate(&clock::gather()));
    found.extend(limits::evaluate(
        &limits::gather(broker),
        config,
        cluster.as_ref().ok(),
    ));
    let mut cluster_id = None;
    if let Some(data_dir) = &broker.data_dir {
        let facts = directory::gather(broker, data_dir);
        found.extend(directory::evaluate(&facts, config));
        found.extend(disk::evaluate(&disk::gather(data_dir, skip), config));
        cluster_id = facts.cluster_id();
    }
    found.push(peers::check_reachability(
        client.as_ref().err(),
        &cluster,
        cluster_id.as_deref(),
    ));
    found.extend(peers::evaluate(&cluster, config));
    if let Some(config) = config {
        let network = Box::pin(network::gather(broker, config, timeout)).await;
        found.extend(network::evaluate(&network, config));
        found.extend(exposure::evaluate(config, &network, &cluster));
        found.extend(secrets::evaluate(&secrets::gather(broker, config)));
        if !skip.contains(&Check::ObjectStore) {
            found.push(Box::pin(storage::examine(broker, config, cluster_id.as_deref())).await);
        }
    }
    if let Ok(client) = client {
        found.extend(Box::pin(storage::check_keep_deleted(client)).await);
    }
    if !skip.contains(&Check::Queues) {
        found.extend(Box::pin(queues::examine(client.as_mut().ok(), &cluster)).await);
    }

    found.retain(|finding| !skip.contains(&finding.check));
    for check in Check::value_variants() {
        if skip.contains(check) {
            found.push(check.skipped("excluded with --skip"));
        } else if found.iter().all(|finding| finding.check != *check) {
            found.push(check.skipped("requires a valid configuration"));
        }
    }
    found.sort_by_key(|finding| finding.check);
    found
}
