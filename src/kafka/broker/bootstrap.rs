//! Bootstraps a new cluster or joins an existing one when the broker starts with an empty data
//! directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_rpc::bootstrap::{BootstrapStep, misdirected, step};
use ottla_rpc::{Introduction, JoinOutcome, Peer, calls};
use ottla_state::metadata::{ClusterVersion, DirectoryId, Endpoints};
use tokio::time::Instant;

use crate::env::Env;
use crate::error::BrokerError;
use crate::identity::{InitialIdentity, announce, directory};
use crate::migration::peers::{PeerRelease, release_at};
use crate::registration::{InterBrokerPort, SEED_POLL_INTERVAL};
use crate::retry::WaitLogger;

/// How long a broker waits before bootstrapping a cluster. If it used to belong to a running
/// cluster, this gives that cluster's brokers time to connect to it.
const BOOTSTRAP_DELAY: Duration = Duration::from_millis(500);
/// How long to delay bootstrapping while a seed's host name appears to resolve to the wrong broker.
/// This is longer than a typical DNS update takes.
const STALE_NAME_WAIT: Duration = Duration::from_secs(60);

/// Returns the identity for a new data directory (`is_new`), along with the peers discovered while
/// joining. `ids` holds the randomly generated cluster id and directory id. A new cluster
/// starts at the cluster version `max_version`, or lower if a seed does not support that version.
pub(super) async fn find_cluster(
    env: &Env,
    port: Option<&InterBrokerPort>,
    is_new: bool,
    ids: (String, String),
    endpoints: &Endpoints,
    max_version: ClusterVersion,
    may_found: impl Fn() -> Result<(), BrokerError>,
) -> Result<(InitialIdentity, Vec<Peer>), BrokerError> {
    let max_version = max_version.clamp(ClusterVersion::OLDEST_SERVED, ClusterVersion::NEWEST);
    match port {
        Some(port) if is_new => {
            return bootstrap_or_join(env, port, &ids, endpoints, max_version, may_found).await;
        }
        None if is_new => may_found()?,
        _ => {}
    }
    Ok((
        InitialIdentity::new_cluster(ids.0, ids.1, max_version),
        Vec::new(),
    ))
}

/// Polls the seeds until this broker has bootstrapped or joined a cluster.
async fn bootstrap_or_join(
    env: &Env,
    port: &InterBrokerPort,
    (cluster_id, drawn): &(String, String),
    endpoints: &Endpoints,
    max_version: ClusterVersion,
    may_found: impl Fn() -> Result<(), BrokerError>,
) -> Result<(InitialIdentity, Vec<Peer>), BrokerError> {
    let (disk, drawn) = (Arc::clone(&env.disk), drawn.clone());
    let directory_id = &on_disk(&env.disk, Lane::Read, move || announce(&disk, &drawn)).await??;
    let me = port
        .handler
        .update_introduction(|me| me.directory = DirectoryId(directory(directory_id)));
    let (mut waiting, opened, mut suspect_since) = (WaitLogger::default(), Instant::now(), None);
    loop {
        let answers = query_seeds(env, port, &me, &mut waiting).await;
        let called = port.handler.called();
        let suspect = misdirected(&me, &answers);
        suspect_since = suspect.map(|_| suspect_since.unwrap_or_else(Instant::now));

        let next = step(&me, &answers).map_err(|it| BrokerError::Cluster(it.to_string()))?;
        let next = match older_seed(env, port, &next, &answers).await {
            Some(why) => BootstrapStep::Wait(why),
            None => next,
        };
        match next {
            BootstrapStep::Found if opened.elapsed() < BOOTSTRAP_DELAY => {}
            BootstrapStep::Found if called.is_some() => waiting.log_reason(&format!(
                "not bootstrapping a new cluster, because brokers of cluster {} consider this \
                 broker a member: add one of them to cluster.seeds",
                called.unwrap_or_default()
            )),
            BootstrapStep::Found
                if suspect_since.is_some_and(|since| since.elapsed() < STALE_NAME_WAIT) =>
            {
                waiting.log_reason(&format!(
                    "the seed {} resolves to a broker that advertises a different address; \
                     waiting up to a minute for DNS",
                    suspect.unwrap_or_default()
                ))
            }
            BootstrapStep::Found => {
                let level = answers
                    .values()
                    .flatten()
                    .map(|seed| seed.newest)
                    .fold(max_version, ClusterVersion::min);
                may_found()?;
                tracing::info!(cluster = cluster_id, "bootstrapped a new cluster");
                return Ok((
                    InitialIdentity::new_cluster(cluster_id.clone(), directory_id.clone(), level),
                    Vec::new(),
                ));
            }
            BootstrapStep::Join {
                address,
                cluster_id,
            } => match calls::join(&env.network, &address, &cluster_id, &me, endpoints).await {
                Ok(JoinOutcome::In {
                    cluster_id,
                    controller,
                    peers,
                    level,
                }) => {
                    tracing::info!(cluster = cluster_id, by = address, "joined a cluster");
                    return Ok((
                        InitialIdentity {
                            cluster_id,
                            directory_id: directory_id.clone(),
                            controller,
                            level,
                        },
                        peers,
                    ));
                }
                Ok(JoinOutcome::Refused(why)) => return Err(BrokerError::Cluster(why)),
                Ok(JoinOutcome::Unavailable(why)) => waiting.log_reason(&why),
                Err(error) => waiting.log_reason(&format!("{address}: {error}")),
            },
            BootstrapStep::Wait(why) => waiting.log_reason(&why),
        }
        tokio::time::sleep(SEED_POLL_INTERVAL).await;
    }
}

/// Returns why the step must wait, if it would lead into a cluster that this broker cannot serve in.
async fn older_seed(
    env: &Env,
    port: &InterBrokerPort,
    next: &BootstrapStep,
    answers: &BTreeMap<String, Option<Introduction>>,
) -> Option<String> {
    let needed = ClusterVersion::OLDEST_SERVED;
    let mut seeds = answers
        .iter()
        .filter_map(|(at, it)| Some((at, it.as_ref()?)));
    if let Some((address, _)) = seeds.clone().find(|(_, it)| it.newest < needed) {
        return Some(format!(
            "the seed {address} runs a release that lacks cluster version {needed}: migrate its cluster \
             first, or run this release on every seed of a new cluster"
        ));
    }
    let BootstrapStep::Join {
        address,
        cluster_id,
    } = next
    else {
        return None;
    };
    // Release 0.4.0 admits brokers at any cluster version.
    seeds.find(|(at, it)| *at == address && it.oldest < needed)?;
    let member = Introduction {
        cluster_id: Some(cluster_id.clone()),
        ..port.handler.me()
    };
    let found = release_at(&env.network, port, address, &member).await;
    (!matches!(found, Some((_, PeerRelease::Migrated)))).then(|| {
        format!(
            "the seed {address} does not run at cluster version {needed}: run `ottla cluster \
             upgrade --apply` with its release first"
        )
    })
}

async fn query_seeds(
    env: &Env,
    port: &InterBrokerPort,
    me: &Introduction,
    waiting: &mut WaitLogger,
) -> BTreeMap<String, Option<Introduction>> {
    let hellos = join_all(
        me.seeds
            .iter()
            .map(|seed| calls::hello_with(&env.network, seed, me, port.timing)),
    )
    .await;
    let answers = me.seeds.iter().zip(hellos).map(|(seed, hello)| {
        let hello = hello.inspect_err(|error| waiting.log_unreachable(seed, &error.to_string()));
        (seed.clone(), hello.ok().map(|hello| hello.me))
    });
    answers.collect()
}
