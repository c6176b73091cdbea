//! The commands that the Helm chart runs before and after it changes a release (decision 47).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_admin_client::cluster_status::{BROKER_RESOURCE, fetch_health};
use ottla_admin_client::cluster_version::ClusterVersions;
use ottla_admin_client::health::Health;
use ottla_base::clock::{Clock, SystemClock};
use ottla_broker::discovery::greet;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_cli_common::output::print_text;
use ottla_client::Client;
use ottla_config::Config;
use ottla_net::{Network, TokioNetwork};
use ottla_notation::value;
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_security::{Security, tls};
use ottla_state::metadata::ClusterVersion;
use tokio::net::lookup_host;
use tokio::time::sleep;

use super::{drain, remove};
use crate::config::{environment, load};
use crate::peer_client;
use crate::safe_stop::is_unknown_name;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_ATTEMPTS: u32 = 4;
/// Lower sources in DescribeConfigs are dynamic configs, which override the file.
const STATIC_SOURCE: i8 = 4;

/// The brokers as they will be after the change.
#[derive(Debug, clap::Args)]
struct Planned {
    /// Their configuration file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Their number. Their ids start at 0.
    #[arg(long, value_parser = value::number(1, i32::MAX))]
    replicas: i32,
}

/// Check that a running cluster survives a change of its configuration and size.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ottla cluster check-change --config ottla.toml --replicas 3")]
pub struct CheckArgs {
    #[command(flatten)]
    planned: Planned,
    /// The host name of the first broker that would be deleted. If it resolves, that broker exists.
    #[arg(long, value_name = "HOST", value_parser = value::name)]
    next_host: Option<String>,
    /// The caller knows that brokers would be deleted, whether or not their names resolve.
    #[arg(long)]
    shrinks: bool,
    /// A broker that would be added with the volume of an earlier one; may be repeated.
    #[arg(long, value_name = "BROKER", value_parser = value::number(0, i32::MAX))]
    returning: Vec<i32>,
    /// The certificate is replaced, and must be valid for this name; may be repeated.
    #[arg(long, value_name = "HOST", value_parser = value::name)]
    certificate_name: Vec<String>,
    /// Drain the brokers that would be deleted.
    #[arg(long)]
    drain: bool,
    /// The change is a Helm rollback, so a refusal says how to continue after one.
    #[arg(long, conflicts_with = "drain")]
    rollback: bool,
}

/// Remove the drained brokers that a change has deleted, once they have stopped.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  ottla cluster finish-change --config ottla.toml --replicas 3")]
pub struct FinishArgs {
    #[command(flatten)]
    planned: Planned,
    /// Do not remove anything, but wait until no broker listens at this address; may be repeated.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "confirm", value_parser = value::name)]
    await_stop: Vec<String>,
    /// Do not remove anything, but wait until all the brokers have joined.
    #[arg(long, conflicts_with_all = ["confirm", "await_stop", "dry_run"])]
    await_join: bool,
    /// Do not wait or remove anything, but fail unless the brokers have been removed.
    #[arg(long, conflicts_with = "dry_run")]
    confirm: bool,
    /// Only list the brokers.
    #[arg(long)]
    dry_run: bool,
}

impl Planned {
    fn load(&self) -> Result<Config, Failure> {
        load(Some(&self.config), environment(), Vec::new())
            .map_err(|error| Failure::Usage(error.to_string()))
    }

    /// Returns the registered brokers that have no place after the change.
    fn surplus(&self, health: &Health) -> Vec<i32> {
        let ids = health.brokers.keys().copied();
        ids.filter(|id| *id >= self.replicas).collect()
    }
}

fn peer_network(config: &Config) -> Result<Arc<dyn Network>, Failure> {
    let (network, clock): (Arc<dyn Network>, Arc<dyn Clock>) =
        (Arc::new(TokioNetwork), Arc::new(SystemClock));
    // The same change may be about to create the other certificates and secrets.
    let mut only_peers = Config {
        tls: config.tls.clone(),
        cluster: config.cluster.clone(),
        ..Config::default()
    };
    only_peers.cluster.tls = Some(config.peer_tls());
    let security = Security::open(&only_peers, &network, &clock).map_err(Failure::Usage)?;
    Ok(Arc::clone(&security.peer_network))
}

/// Returns the inter-broker addresses at which something listens.
async fn running(config: &Config) -> Vec<String> {
    let addresses = config.cluster.seeds.iter().chain(&config.cluster.discovery);
    listening(addresses.map(ToString::to_string).collect()).await
}

async fn listening(addresses: Vec<String>) -> Vec<String> {
    let probe = async |address: String| {
        let connected = TokioNetwork.connect_within(&address, CONNECT_TIMEOUT).await;
        connected.is_ok().then_some(address)
    };
    let found = join_all(addresses.into_iter().map(probe)).await;
    found.into_iter().flatten().collect()
}

/// Like [`running`], but tries again, because a network policy can take a moment to admit a new pod.
async fn running_soon(config: &Config) -> Vec<String> {
    for _ in 1..PROBE_ATTEMPTS {
        let found = running(config).await;
        if !found.is_empty() {
            return found;
        }
        sleep(POLL_INTERVAL).await;
    }
    running(config).await
}

/// Returns whether DNS has the name. A lookup that fails shows neither.
async fn exists(host: &str) -> Result<bool, Failure> {
    match lookup_host((host, 0)).await {
        Ok(_) => Ok(true),
        Err(error) if is_unknown_name(&error.to_string()) => Ok(false),
        Err(error) => Err(Failure::Unavailable(format!(
            "cannot tell whether {host} exists ({error}): check that this pod can reach DNS"
        ))),
    }
}

async fn connect(config: &Config, running: &[String]) -> Result<(Client, Health), Failure> {
    let mut client = match peer_client::through_tunnel(&peer_network(config)?, running, None).await
    {
        Ok(client) => client,
        Err(_) => peer_client::as_admin(config).await?,
    };
    let health = Box::pin(fetch_health(&mut client)).await?;
    match health.is_stale {
        true => Err(Failure::Unavailable("the controller has no leader".into())),
        false => Ok((client, health)),
    }
}

/// Fails unless a broker with `config` could talk to a running one.
async fn check_compatible(config: &Config, running: &[String]) -> Result<(), Failure> {
    let network = peer_network(config)?;
    let greetings = join_all(running.iter().map(|it| greet(&network, it))).await;
    match greetings.into_iter().min_by_key(Result::is_err) {
        Some(Ok(name)) if name != config.cluster.name => Err(Failure::Rejected(format!(
            "the running cluster is named {name:?}: set config.cluster.name again"
        ))),
        Some(Err(why)) => Err(Failure::Rejected(format!(
            "a broker with the new security settings could not talk to the running ones ({why}): keep \
             the cluster open or secured, and keep the certificates' CA"
        ))),
        _ => Ok(()),
    }
}

/// Fails if the first replaced broker would wait for a migration, which stalls the rollout.
fn check_version(versions: Option<ClusterVersions>) -> Result<(), Failure> {
    let needed = ClusterVersion::OLDEST_SERVED;
    match versions {
        Some(ClusterVersions { now, .. }) if i64::from(now) < i64::from(needed.0) => {
            Err(Failure::Rejected(format!(
                "the cluster version is {now}, and a rolling upgrade needs {needed}: with release 0.4.0 on \
                 every broker, run `ottla cluster upgrade --apply` first"
            )))
        }
        _ => Ok(()),
    }
}

fn check_certificate(config: &Config, names: &[String]) -> Result<(), Failure> {
    let Some(file) = config.tls.files_of(&config.kafka.certificate).cert else {
        return Ok(());
    };
    for name in names {
        if !tls::is_valid_for(&file, name).map_err(Failure::Usage)? {
            return Err(Failure::Rejected(format!(
                "the new certificate is not valid for {name}, so clients would refuse it: add that name"
            )));
        }
    }
    Ok(())
}

/// Fails if the topics' default retention would shrink, as it does if a value is omitted.
async fn check_retention(
    client: &mut Client,
    config: &Config,
    health: &Health,
) -> Result<(), Failure> {
    let Some((id, _)) = health.brokers.iter().find(|it| it.1.is_up) else {
        return Ok(());
    };
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: id.to_string().into(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let results = client.call_any(&request).await?.results;
    let configs = || results.iter().flat_map(|it| &it.configs);
    let number = |name: &str| -> Option<i64> {
        configs()
            .find(|it| *it.name == *name)?
            .value
            .as_deref()?
            .parse()
            .ok()
    };
    for it in configs() {
        let (key, new) = match &*it.name {
            "log.retention.ms" => ("retention_ms", config.topics.retention_ms),
            "log.retention.bytes" => ("retention_bytes", config.topics.retention_bytes),
            _ => continue,
        };
        // As in Kafka, the default is reported only in hours.
        let in_hours = || Some(number("log.retention.hours")? * 3_600_000);
        let running = number(&it.name).or_else(in_hours).unwrap_or(-1);
        let is_lower = new.is_some_and(|new| new >= 0 && (running < 0 || new < running));
        if is_lower && it.config_source >= STATIC_SOURCE {
            return Err(Failure::Rejected(format!(
                "this would delete records of the topics that have the default retention: set \
                 config.topics.{key}={running} again, or first lower it with `ottla broker config set {}=VALUE`",
                it.name
            )));
        }
    }
    Ok(())
}

pub(super) async fn check(args: &CheckArgs) -> Result<(), Failure> {
    let checked = Box::pin(check_change(args)).await;
    if checked.is_err() && args.rollback {
        notice!(
            "ottla: Helm refuses upgrades while this rollback is pending: end it with a rollback to the \
             revision that `helm history` shows as deployed. --no-hooks skips this check"
        );
    }
    checked
}

/// Drains all of the brokers, or none.
async fn drain_all(client: &mut Client, health: &Health, brokers: &[i32]) -> Result<(), Failure> {
    for (done, id) in brokers.iter().enumerate() {
        if let Err(why) = drain::set_drained(client, *id, true, false).await {
            for id in (brokers[..done].iter()).filter(|id| !health.brokers[*id].is_drained) {
                drain::set_drained(client, *id, false, false).await?;
            }
            return Err(why);
        }
    }
    for id in brokers {
        drain::await_empty(client, *id).await?;
    }
    Ok(())
}

async fn check_change(args: &CheckArgs) -> Result<(), Failure> {
    let (config, replicas) = (args.planned.load()?, args.planned.replicas);
    check_certificate(&config, &args.certificate_name)?;
    let has_next = match &args.next_host {
        Some(host) => exists(host).await? || args.shrinks,
        None => args.shrinks,
    };
    let running = running_soon(&config).await;
    // On a first installation, the certificates may not exist yet.
    let connected = match running.is_empty() {
        true => Err(Failure::Unavailable("no broker is running".into())),
        false => {
            check_compatible(&config, &running).await?;
            connect(&config, &running).await
        }
    };
    let (mut client, health) = match connected {
        Ok(connected) => connected,
        Err(why) if has_next => {
            return Err(Failure::Rejected(format!(
                "replicas={replicas} would delete brokers, but their partitions are unknown ({why}): \
                 keep the number of replicas until the cluster works"
            )));
        }
        // The change may be what repairs the cluster.
        Err(why) => return print_text(&format!("only the configuration was checked: {why}\n")),
    };

    check_version(health.levels)?;
    if let Some(id) = (args.returning.iter()).find(|id| !health.brokers.contains_key(id)) {
        return Err(Failure::Rejected(format!(
            "broker {id} was removed from the cluster, and cannot return with its old volume: delete \
             its PersistentVolumeClaim first"
        )));
    }
    if args.rollback && health.brokers.keys().all(|id| *id < replicas - 1) {
        return Err(Failure::Rejected(format!(
            "replicas={replicas} would add brokers, and a rollback cannot see whether they have the volumes \
             of removed ones: raise replicas with an upgrade first"
        )));
    }
    check_retention(&mut client, &config, &health).await?;
    let surplus = args.planned.surplus(&health);
    if args.drain {
        drain_all(&mut client, &health, &surplus).await?;
    } else if let Some(id) = surplus.iter().find(|id| {
        let broker = &health.brokers[*id];
        // An empty broker that is not drained can get replicas at any time.
        broker.replicas > 0 || ((has_next || broker.is_up) && !broker.is_drained)
    }) {
        return Err(Failure::Rejected(format!(
            "replicas={replicas} would delete broker {id}, which is not drained. To keep it, set \
             replicas={}. To remove it, set drainOnScaleDown=true, or first run `ottla cluster drain ID \
             --wait` for each broker from {replicas} up",
            surplus.last().unwrap_or(id) + 1
        )));
    }
    print_text("the change is safe\n")
}

pub(super) async fn finish(args: &FinishArgs) -> Result<(), Failure> {
    if !args.await_stop.is_empty() {
        while !listening(args.await_stop.clone()).await.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        return Ok(());
    }
    let config = args.planned.load()?;
    let attempt = async || {
        let (mut client, health) = connect(&config, &running(&config).await).await?;
        if args.await_join {
            let missing = (0..args.planned.replicas)
                .find(|id| !health.brokers.get(id).is_some_and(|it| it.is_up));
            return missing.map_or(Ok(()), |id| {
                Err(Failure::Unavailable(format!("broker {id} has not joined")))
            });
        }
        for id in args.planned.surplus(&health) {
            if args.confirm {
                let why =
                    format!("broker {id} has not been removed, so its volume is still needed");
                return Err(Failure::Rejected(why));
            } else if args.dry_run {
                print_text(&format!("would remove broker {id}\n"))?;
            } else if health.brokers[&id].is_up {
                return Err(Failure::Unavailable(format!("broker {id} is running")));
            } else {
                remove::unregister(&mut client, id).await?;
                print_text(&format!("removed broker {id}\n"))?;
            }
        }
        Ok(())
    };
    if args.confirm {
        return Box::pin(attempt()).await;
    }
    // Other pods may be restarting. The caller limits the time.
    while let Err(why) = Box::pin(attempt()).await {
        notice!("ottla: waiting: {why}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_is_refused_below_the_oldest_served_version() {
        let check = |now| check_version(Some(ClusterVersions { now, newest: 17 }));
        let refusal = check(16).unwrap_err().to_string();
        assert!(
            refusal.contains("ottla cluster upgrade --apply"),
            "{refusal}"
        );
        check(17).unwrap();
    }
}
