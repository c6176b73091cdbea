//! Checks the addresses of the configuration: those to listen on, those that others are told, and the seeds.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::finding::{Check, Finding, some_of};
use crate::cli::host::{LocalBroker, listening_on};
use crate::config::{Config, HostPort};
use crate::net::{Network as _, TokioNetwork};

/// A name, or a port, gets no longer than this to answer.
const PATIENCE_MAX: Duration = Duration::from_secs(3);

pub(super) struct Network {
    is_running: bool,
    ports: Vec<Port>,
    advertised: Vec<Place>,
    seeds: Vec<Place>,
}

/// An address to listen on.
struct Port {
    place: Place,
    state: State,
}

enum State {
    Free,
    /// The broker listens there.
    Own,
    /// Another process does, with its id and name if they can be seen.
    Taken(Option<(u32, String)>),
    Unusable(io::Error),
}

/// An address, with the key that names it.
struct Place {
    key: &'static str,
    address: HostPort,
    resolved: io::Result<Vec<SocketAddr>>,
    /// `None` if it was not called.
    answer: Option<io::Result<()>>,
}

impl Place {
    fn is_loopback(&self) -> bool {
        self.resolved.as_ref().is_ok_and(|all| all.iter().all(|it| it.ip().to_canonical().is_loopback()))
    }

    fn is_public(&self) -> bool {
        self.resolved.is_ok() && !self.is_loopback()
    }
}

impl Network {
    /// Whether other machines can reach an address that the broker listens on.
    pub(super) fn is_public(&self, listen: &HostPort) -> bool {
        self.ports.iter().any(|port| port.place.address == *listen && port.place.is_public())
    }
}

pub(super) async fn gather(broker: &LocalBroker, config: &Config, patience: Duration) -> Network {
    let (patience, process) = (patience.min(PATIENCE_MAX), broker.process.as_ref().map(|process| process.id));
    let (mut listen, mut told) = (Vec::new(), Vec::new());
    for (at, listener) in config.kafka.all_listeners().into_iter().enumerate() {
        let keys = if at == 0 { ["kafka.listen", "kafka.advertise"] } else { ["kafka.listener"; 2] };
        told.push((keys[1], listener.advertised(listener.listen.port)));
        listen.push((keys[0], listener.listen));
    }
    let own = config.cluster.advertised(config.cluster.listen.port);
    if !config.cluster.seeds.is_empty() {
        listen.push(("cluster.listen", config.cluster.listen.clone()));
        told.push(("cluster.advertise", own.clone()));
    }
    listen.extend(config.admin.listen.clone().map(|address| ("admin.listen", address)));
    let is_running = process.is_some();
    let seed = |seed: &HostPort| place("cluster.seeds", seed.clone(), is_running || *seed != own, patience);
    let (ports, advertised, seeds) = tokio::join!(
        join_all(listen.into_iter().map(|(key, address)| port(key, address, process, patience))),
        join_all(told.into_iter().map(|(key, address)| place(key, address, is_running, patience))),
        join_all(config.cluster.seeds.iter().map(seed)),
    );
    Network { is_running, ports, advertised, seeds }
}

async fn within<T>(patience: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(patience, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

async fn place(key: &'static str, address: HostPort, is_called: bool, patience: Duration) -> Place {
    let resolved = within(patience, lookup_host(address.to_string())).await.map(Vec::from_iter);
    let answer = match &resolved {
        Ok(all) if is_called && address.port != 0 => {
            Some(within(patience, TcpStream::connect(&all[..])).await.map(drop))
        }
        _ => None,
    };
    Place { key, address, resolved, answer }
}

async fn port(key: &'static str, address: HostPort, broker: Option<u32>, patience: Duration) -> Port {
    // A socket that is bound and does not listen is not in the way of a broker that starts meanwhile.
    let state = match within(patience, TokioNetwork.bind(&address.to_string())).await.map(drop) {
        Ok(()) => State::Free,
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => match listening_on(address.port, broker) {
            Some((id, _)) if Some(id) == broker => State::Own,
            None if broker.is_some() => State::Own,
            holder => State::Taken(holder),
        },
        // The service may have a right to low ports that this command lacks.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && broker.is_some() => State::Own,
        Err(error) => State::Unusable(error),
    };
    Port { place: place(key, address, false, patience).await, state }
}

pub(super) fn judge(network: &Network, config: &Config) -> Vec<Finding> {
    let list = |places: &mut dyn Iterator<Item = &Place>| {
        some_of(&places.map(|place| place.address.to_string()).collect::<Vec<_>>())
    };
    let (ports, told) = (list(&mut network.ports.iter().map(|it| &it.place)), list(&mut network.advertised.iter()));
    let [ports, told] = match network.is_running {
        true => [format!("the broker listens on {ports}"), format!("these answer: {told}")],
        false => [format!("these are free: {ports}"), format!("these resolve: {told}")],
    };
    let seeds = match config.cluster.seeds[..] {
        [] => "there are none: the broker stands alone",
        _ => "the other seeds answer",
    };
    [
        Check::Ports.or_ok(network.ports.iter().filter_map(|it| listens(it, network.is_running)).collect(), ports),
        Check::Advertised.or_ok(network.advertised.iter().filter_map(advertised).collect(), told),
        Check::Loopback.or_ok(loopback(network), "no other machine is told a loopback address"),
        Check::Seeds.or_ok(network.seeds.iter().filter_map(seed).collect(), seeds),
    ]
    .concat()
}

fn listens(port: &Port, is_running: bool) -> Option<Finding> {
    let Place { key, address, .. } = &port.place;
    Some(match &port.state {
        State::Free if is_running && address.port != 0 => Check::Ports.warning(
            format!("the broker runs and does not listen on {address} ({key}): it is not ready, or has an older file"),
            "its log says what it waits for: journalctl -u ottla; after a change, sudo systemctl restart ottla",
        ),
        State::Free | State::Own => return None,
        State::Taken(Some((id, name))) => Check::Ports.problem(
            format!("{address} ({key}) is taken by {name}, process {id}"),
            format!("give {key} another port, or stop that program"),
        ),
        State::Taken(None) => Check::Ports.problem(
            format!("{address} ({key}) is taken by another program"),
            format!(
                "give {key} another port, or stop the program that `sudo ss -tanp sport = :{}` names",
                address.port
            ),
        ),
        State::Unusable(error) => Check::Ports.problem(
            format!("nothing can listen on {address} ({key}): {error}"),
            format!("give {key} an address that `ip address` shows, and a port above 1023"),
        ),
    })
}

fn unresolved(check: Check, place: &Place) -> Option<Finding> {
    let Place { key, address, resolved, .. } = place;
    let seen = format!("{address} ({key}) does not resolve here: {}", resolved.as_ref().err()?);
    Some(check.problem(seen, format!("correct {key}, or add {} to DNS or /etc/hosts", address.host)))
}

fn advertised(place: &Place) -> Option<Finding> {
    let Place { key, address, answer, .. } = place;
    let Some(Err(error)) = answer else { return unresolved(Check::Advertised, place) };
    Some(Check::Advertised.warning(
        format!("others are told {address} ({key}), which does not answer from here: {error}"),
        format!("set {key} to an address that leads to this broker, or open port {} in the firewall", address.port),
    ))
}

fn seed(place: &Place) -> Option<Finding> {
    let Some(Err(error)) = &place.answer else { return unresolved(Check::Seeds, place) };
    Some(Check::Seeds.warning(
        format!("the seed {} does not answer: {error}. A new cluster waits for all seeds", place.address),
        format!("start that broker, open port {} in its firewall, or correct cluster.seeds", place.address.port),
    ))
}

fn loopback(network: &Network) -> Vec<Finding> {
    let Some(other) = network.seeds.iter().find(|seed| seed.is_public()) else { return Vec::new() };
    let finding = |Place { key, address, .. }: &Place| {
        let seen = format!("the seed {} is not on loopback, and {key} is {address}", other.address);
        let mend = format!("listen on 0.0.0.0, and set {key} to \"THIS-MACHINE:{}\"", address.port);
        match *key {
            "cluster.advertise" => {
                Check::Loopback.problem(format!("{seen}: other brokers would call themselves"), mend)
            }
            _ => Check::Loopback.warning(format!("{seen}: clients on other machines would call themselves"), mend),
        }
    };
    network.advertised.iter().filter(|place| place.is_loopback()).map(finding).collect()
}
