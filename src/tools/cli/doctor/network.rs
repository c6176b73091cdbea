//! Checks the configured listen addresses, advertised addresses and seeds.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use ottla_config::{Config, HostPort};
use ottla_net::{Network as _, TokioNetwork};
use ottla_notation::value::shell_quote;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::finding::{Check, Finding, abbreviated_list};
use crate::host::{LocalBroker, Process, listening_on};

/// The maximum time to wait for a DNS lookup or a connection.
const TIMEOUT_MAX: Duration = Duration::from_secs(3);

pub(super) struct Network {
    is_running: bool,
    ports: Vec<Port>,
    advertised: Vec<ProbedAddress>,
    seeds: Vec<ProbedAddress>,
}

/// A listen address and whether it is available.
struct Port {
    place: ProbedAddress,
    state: State,
}

enum State {
    Free,
    /// The broker is listening on the address.
    Own,
    /// The broker with this pid and data directory is listening on the address.
    OtherBroker(u32, PathBuf),
    /// Another process is listening on the address. Holds its pid and name, if they are visible.
    Taken(Option<(u32, String)>),
    Unusable(io::Error),
}

/// A configured address, with its config key and the results of resolving and connecting to it.
struct ProbedAddress {
    key: &'static str,
    address: HostPort,
    resolved: io::Result<Vec<SocketAddr>>,
    /// The result of connecting, or `None` if no connection was attempted.
    answer: Option<io::Result<()>>,
}

impl ProbedAddress {
    fn is_loopback(&self) -> bool {
        self.resolved
            .as_ref()
            .is_ok_and(|all| all.iter().all(|it| it.ip().to_canonical().is_loopback()))
    }

    fn is_public(&self) -> bool {
        self.resolved.is_ok() && !self.is_loopback()
    }
}

impl Network {
    /// Returns whether the listen address is reachable from other hosts, that is, not a loopback
    /// address.
    pub(super) fn is_public(&self, listen: &HostPort) -> bool {
        self.ports
            .iter()
            .any(|port| port.place.address == *listen && port.place.is_public())
    }
}

pub(super) async fn gather(broker: &LocalBroker, config: &Config, patience: Duration) -> Network {
    let (patience, process) = (
        patience.min(TIMEOUT_MAX),
        broker.process.as_ref().map(|process| process.id),
    );
    let (mut listen, mut advertised_addresses) = (Vec::new(), Vec::new());
    for (at, listener) in config.kafka.all_listeners().into_iter().enumerate() {
        let keys = if at == 0 {
            ["kafka.listen", "kafka.advertise"]
        } else {
            ["kafka.listener"; 2]
        };
        advertised_addresses.push((keys[1], listener.advertised(listener.listen.port)));
        listen.push((keys[0], listener.listen));
    }
    let own = config.cluster.advertised(config.cluster.listen.port);
    if !config.cluster.seeds.is_empty() {
        listen.push(("cluster.listen", config.cluster.listen.clone()));
        advertised_addresses.push(("cluster.advertise", own.clone()));
    }
    listen.extend(
        config
            .admin
            .listen
            .clone()
            .map(|address| ("admin.listen", address)),
    );
    listen.extend(
        config
            .amqp
            .listen
            .clone()
            .map(|address| ("amqp.listen", address)),
    );
    // With `auto`, a broker starts even if the port is taken, and may not open it at all.
    for (key, http) in [
        ("registry.listen", &config.registry.listen),
        ("gateway.listen", &config.gateway.listen),
    ] {
        listen.extend(http.address().map(|address| (key, address.clone())));
    }

    let is_running = process.is_some();
    let seed = |seed: &HostPort| {
        probe_address(
            "cluster.seeds",
            seed.clone(),
            is_running || *seed != own,
            patience,
        )
    };
    let (ports, advertised, seeds) = tokio::join!(
        join_all(
            listen
                .into_iter()
                .map(|(key, address)| port(key, address, process, patience))
        ),
        join_all(
            advertised_addresses
                .into_iter()
                .map(|(key, address)| probe_address(key, address, is_running, patience))
        ),
        join_all(config.cluster.seeds.iter().map(seed)),
    );
    Network {
        is_running,
        ports,
        advertised,
        seeds,
    }
}

async fn within<T>(patience: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(patience, work)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn probe_address(
    key: &'static str,
    address: HostPort,
    is_called: bool,
    patience: Duration,
) -> ProbedAddress {
    let resolved = within(patience, lookup_host(address.to_string()))
        .await
        .map(Vec::from_iter);
    let answer = match &resolved {
        Ok(all) if is_called && address.port != 0 => Some(
            within(patience, TcpStream::connect(&all[..]))
                .await
                .map(drop),
        ),
        _ => None,
    };
    ProbedAddress {
        key,
        address,
        resolved,
        answer,
    }
}

async fn port(
    key: &'static str,
    address: HostPort,
    broker: Option<u32>,
    patience: Duration,
) -> Port {
    // Bind without listening, so that the check does not block a broker that is starting at the
    // same time.
    let state = match within(patience, TokioNetwork.bind(&address.to_string()))
        .await
        .map(drop)
    {
        Ok(()) => State::Free,
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            match listening_on(address.port, broker) {
                Some((id, _)) if Some(id) == broker => State::Own,
                None if broker.is_some() => State::Own,
                Some((id, name)) => match Process::of(id).and_then(|it| it.data_dir()) {
                    Some(data_dir) => State::OtherBroker(id, data_dir),
                    None => State::Taken(Some((id, name))),
                },
                None => State::Taken(None),
            }
        }
        // The service may be permitted to bind privileged ports even though this command is not.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && broker.is_some() => {
            State::Own
        }
        Err(error) => State::Unusable(error),
    };
    Port {
        place: probe_address(key, address, false, patience).await,
        state,
    }
}

pub(super) fn evaluate(network: &Network, config: &Config) -> Vec<Finding> {
    let list = |places: &mut dyn Iterator<Item = &ProbedAddress>| {
        abbreviated_list(
            &places
                .map(|place| match place.address.port {
                    0 => format!("{} (ephemeral port)", place.address.host),
                    _ => place.address.to_string(),
                })
                .collect::<Vec<_>>(),
        )
    };
    let (ports, advertised_addresses) = (
        list(&mut network.ports.iter().map(|it| &it.place)),
        list(&mut network.advertised.iter()),
    );
    let [ports, advertised_addresses] = match network.is_running {
        true => [
            format!("the broker listens on {ports}"),
            format!("reachable: {advertised_addresses}"),
        ],
        false => [
            format!("available: {ports}"),
            format!("resolvable: {advertised_addresses}"),
        ],
    };
    let seeds = match config.cluster.seeds[..] {
        [] => "no seeds are configured: the broker runs standalone",
        _ => "the other seeds are reachable",
    };

    [
        Check::Ports.or_ok(
            network
                .ports
                .iter()
                .filter_map(|it| listens(it, network.is_running))
                .collect(),
            ports,
        ),
        Check::Advertised.or_ok(
            network.advertised.iter().filter_map(advertised).collect(),
            advertised_addresses,
        ),
        Check::Loopback.or_ok(
            loopback(network),
            "no loopback address is advertised to other hosts",
        ),
        Check::Seeds.or_ok(network.seeds.iter().filter_map(seed).collect(), seeds),
    ]
    .concat()
}

fn listens(port: &Port, is_running: bool) -> Option<Finding> {
    let ProbedAddress { key, address, .. } = &port.place;
    Some(match &port.state {
        State::Free if is_running && address.port != 0 => Check::Ports.warning(
            format!(
                "the broker is running but not listening on {address} ({key}): it is not ready, \
                 or was started with an older configuration"
            ),
            "check the broker's log with journalctl -u ottla; after a configuration change, run \
             sudo systemctl restart ottla",
        ),
        State::Free | State::Own => return None,
        State::OtherBroker(id, data_dir) => Check::Ports.problem(
            format!("{address} ({key}) is in use by another broker, process {id}"),
            format!(
                "to check that broker, run `ottla doctor --data-dir {}`; to run both, set {key} to \
                 another port",
                shell_quote(&data_dir.to_string_lossy())
            ),
        ),
        State::Taken(Some((id, name))) => Check::Ports.problem(
            format!("{address} ({key}) is in use by {name}, process {id}"),
            format!("set {key} to another port, or stop that program"),
        ),
        State::Taken(None) => Check::Ports.problem(
            format!("{address} ({key}) is in use by another program"),
            format!(
                "if `sudo ss -tanp sport = :{}` shows a broker, run this command as its user; \
                 otherwise set {key} to another port",
                address.port
            ),
        ),
        State::Unusable(error) => Check::Ports.problem(
            format!("cannot listen on {address} ({key}): {error}"),
            format!("set {key} to an address that `ip address` shows, with a port above 1023"),
        ),
    })
}

fn unresolved(check: Check, place: &ProbedAddress) -> Option<Finding> {
    let ProbedAddress {
        key,
        address,
        resolved,
        ..
    } = place;
    let message = format!(
        "{address} ({key}) does not resolve on this host: {}",
        resolved.as_ref().err()?
    );
    Some(check.problem(
        message,
        format!(
            "correct {key}, or add {} to DNS or /etc/hosts",
            address.host
        ),
    ))
}

fn advertised(place: &ProbedAddress) -> Option<Finding> {
    let ProbedAddress {
        key,
        address,
        answer,
        ..
    } = place;
    let Some(Err(error)) = answer else {
        return unresolved(Check::Advertised, place);
    };
    Some(Check::Advertised.warning(
        format!("the advertised address {address} ({key}) is unreachable from this host: {error}"),
        format!(
            "set {key} to an address of this broker, or open port {} in the firewall",
            address.port
        ),
    ))
}

fn seed(place: &ProbedAddress) -> Option<Finding> {
    let Some(Err(error)) = &place.answer else {
        return unresolved(Check::Seeds, place);
    };
    Some(Check::Seeds.warning(
        format!(
            "the seed {} is unreachable: {error}. A new cluster waits for all seeds",
            place.address
        ),
        format!(
            "start that broker, open port {} in its firewall, or correct cluster.seeds",
            place.address.port
        ),
    ))
}

fn loopback(network: &Network) -> Vec<Finding> {
    let Some(other) = network.seeds.iter().find(|seed| seed.is_public()) else {
        return Vec::new();
    };
    let finding = |ProbedAddress { key, address, .. }: &ProbedAddress| {
        let message = format!(
            "the seed {} is not a loopback address, but {key} is {address}",
            other.address
        );
        let fix = format!(
            "listen on 0.0.0.0, and set {key} to \"THIS-MACHINE:{}\"",
            address.port
        );
        match *key {
            "cluster.advertise" => Check::Loopback.problem(
                format!("{message}: other brokers would connect to their own host"),
                fix,
            ),
            _ => Check::Loopback.warning(
                format!("{message}: remote clients would connect to their own host"),
                fix,
            ),
        }
    };
    network
        .advertised
        .iter()
        .filter(|place| place.is_loopback())
        .map(finding)
        .collect()
}
