//! Checks the cluster: its health, the brokers' clocks and versions, and its fault tolerance.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::health::{Broker, Health};
use ottla_config::{Config, HostPort};

use super::cluster::{Cluster, Peer, PeerReport};
use super::finding::{Check, Finding, Observation, Severity, abbreviated_list};
use crate::host::NoContact;

const SKEW_MS_WARNING: u64 = 1_000;
/// Twice the clock skew that token validation tolerates by default.
const SKEW_MS_PROBLEM: u64 = 60_000;

/// Checks that a broker responds and belongs to the right cluster. `own_id` is the cluster id
/// stored in the data directory.
pub(super) fn check_reachability(
    no_contact: Option<&NoContact>,
    cluster: &Observation<Cluster>,
    own_id: Option<&str>,
) -> Finding {
    const FIX: &str = "check the broker's log with journalctl -u ottla; or specify another broker \
                       with --brokers and credentials";
    let cluster = match (no_contact, cluster) {
        (Some(NoContact::NotTried(why)), _) => return Check::BrokerAnswers.skipped(*why),
        (Some(NoContact::Failed(failure)), _) => {
            return Check::BrokerAnswers.problem(failure.to_string(), FIX);
        }
        (None, Err(why)) => return Check::BrokerAnswers.problem(why, FIX),
        (None, Ok(cluster)) => cluster,
    };
    match (cluster.id.as_deref(), own_id) {
        (Some(id), Some(own)) if id != own => Check::BrokerAnswers.problem(
            format!(
                "the responding broker belongs to the cluster {id}, but the data directory \
                 belongs to {own}"
            ),
            "specify a broker of this cluster with --brokers, and check OTTLA_BROKERS and \
             OTTLA_PROFILE",
        ),
        (id, _) => Check::BrokerAnswers.ok(format!(
            "a broker of the cluster {} is responding",
            id.unwrap_or("-")
        )),
    }
}

pub(super) fn evaluate(cluster: &Observation<Cluster>, config: Option<&Config>) -> Vec<Finding> {
    let mut found = vec![
        Check::Health.of(cluster, |cluster| {
            Check::Health.of(&cluster.health, check_health)
        }),
        Check::Racks.of(cluster, |cluster| {
            Check::Racks.of(&cluster.health, |it| racks(it.brokers.values()))
        }),
        Check::Level.of(cluster, |cluster| {
            Check::Level.of(&cluster.levels, |levels| check_cluster_version(*levels))
        }),
    ];
    match cluster {
        Ok(cluster) => found.extend([skew(&cluster.peers), versions(&cluster.peers)].concat()),
        Err(why) => found.extend([Check::ClockSkew.skipped(why), Check::Versions.skipped(why)]),
    }

    // A single seed does not indicate the cluster size, because a broker that joins an existing
    // cluster needs only one.
    let by_seeds = config
        .map(|config| config.cluster.seeds.len())
        .filter(|seeds| *seeds != 1)
        .map(|it| it.max(1));
    let brokers = cluster
        .as_ref()
        .map(|cluster| cluster.brokers)
        .or_else(|why| by_seeds.ok_or_else(|| why.clone()));
    found.push(Check::BrokerCount.of(&brokers, |brokers| broker_count(*brokers)));
    let mut of_replicas: Vec<Finding> = config
        .and_then(|it| factor(it, brokers.ok()))
        .into_iter()
        .collect();
    of_replicas.extend(
        cluster
            .as_ref()
            .map_or_else(|why| vec![Check::Replicas.skipped(why)], replicas),
    );
    found.extend(Check::Replicas.or_ok(
        of_replicas,
        "no topic has two replicas, or one where it could have three",
    ));

    // A user without permissions sees no topics, so the topic checks would pass incorrectly.
    if let Ok(Cluster {
        enforces_acls: Err(why),
        ..
    }) = cluster
    {
        let of_topics = found
            .iter_mut()
            .filter(|it| matches!(it.check, Check::Health | Check::Replicas));
        for finding in of_topics.filter(|it| it.severity == Severity::Ok) {
            *finding = finding.check.skipped(format!(
                "this user is not authorized to see the whole cluster: {why}"
            ));
        }
    }
    found
}

/// Checks that brokers which share a host also share a rack, so that no majority fails with it.
fn racks<'a>(brokers: impl Iterator<Item = &'a Broker>) -> Finding {
    let mut hosts: BTreeMap<String, Vec<Option<&str>>> = BTreeMap::new();
    for broker in brokers {
        if let Some(address) = broker.address.as_deref().and_then(HostPort::parse) {
            (hosts.entry(address.host).or_default()).push(broker.rack.as_deref());
        }
    }
    // With a single host, racks change nothing.
    let has_choice = hosts.len() > 1;
    let has_few_racks = BTreeSet::from_iter(hosts.values().flatten()).len() < 3;
    hosts.retain(|_, racks| {
        let is_split = racks.contains(&None) || BTreeSet::from_iter(&*racks).len() > 1;
        has_choice && racks.len() > 1 && (is_split || has_few_racks)
    });
    match hosts.keys().next() {
        None => Check::Racks.ok("no two brokers on one host can be mistaken for independent ones"),
        Some(host) => Check::Racks.finding(
            Severity::Warning,
            format!(
                "the brokers on {host} have no rack or different racks, or there are fewer than \
                 three racks, so a partition can have most of its replicas on that host"
            ),
            "give all brokers of a host the same broker.rack, and use at least three racks",
        ),
    }
}

fn check_health(health: &Health) -> Finding {
    let message = [health.problems(), health.warnings()].concat().join("; ");
    if message.is_empty() {
        Check::Health
            .ok("all brokers are online, and no partition is leaderless or under-replicated")
    } else if health.is_healthy() {
        Check::Health.finding(
            Severity::Note,
            message,
            "run `ottla cluster status` for details",
        )
    } else {
        Check::Health.problem(
            message,
            "run `ottla cluster status` for details, and start any offline brokers",
        )
    }
}

fn check_cluster_version(levels: Option<(i16, i16)>) -> Finding {
    match levels {
        None => Check::Level.skipped("the queried broker does not support cluster versions"),
        Some((now, newest)) if now < newest => Check::Level.finding(
            Severity::Note,
            format!("the cluster version is {now}, but this release supports version {newest}"),
            "once all brokers run this release and you will not roll back: ottla cluster upgrade \
             --apply",
        ),
        Some((now, _)) => Check::Level.ok(format!(
            "the cluster version is {now}, the newest supported"
        )),
    }
}

fn skew(peers: &[Peer]) -> Vec<Finding> {
    let finding = |Peer { id, report }: &Peer| {
        let ahead_ms = match report {
            Ok(Some(PeerReport { ahead_ms, .. })) => *ahead_ms,
            Ok(None) => {
                return Some(Check::ClockSkew.skipped(format!(
                    "broker {id} runs a release that does not report its time"
                )));
            }
            Err(why) => return Some(Check::ClockSkew.skipped(format!("broker {id}: {why}"))),
        };
        let severity = match ahead_ms.unsigned_abs() {
            SKEW_MS_PROBLEM.. => Severity::Problem,
            SKEW_MS_WARNING.. => Severity::Warning,
            _ => return None,
        };
        let (seconds, side) = (
            ahead_ms.unsigned_abs() as f64 / 1e3,
            if ahead_ms > 0 { "ahead of" } else { "behind" },
        );
        let message = format!("the clock of broker {id} is {seconds:.1} s {side} the local clock");
        Some(Check::ClockSkew.finding(
            severity,
            message,
            "on both machines: sudo timedatectl set-ntp true",
        ))
    };
    Check::ClockSkew.or_ok(
        peers.iter().filter_map(finding).collect(),
        "all broker clocks are within one second of the local clock",
    )
}

fn versions(peers: &[Peer]) -> Vec<Finding> {
    const UNKNOWN_VERSION: &str = "an unknown version";
    let (mut brokers, mut found) = (BTreeMap::<&str, Vec<String>>::new(), Vec::new());
    for Peer { id, report } in peers {
        match report {
            Ok(report) => brokers
                .entry(report.as_ref().map_or(UNKNOWN_VERSION, |it| &it.version))
                .or_default()
                .push(id.to_string()),
            Err(why) => found.push(Check::Versions.skipped(format!("broker {id}: {why}"))),
        }
    }

    let each: Vec<String> = brokers
        .iter()
        .map(|(version, ids)| format!("{version} on broker {}", abbreviated_list(ids)))
        .collect();
    match each[..] {
        [] => found.extend(
            peers
                .is_empty()
                .then(|| Check::Versions.skipped("the cluster lists no broker")),
        ),
        [_] if brokers.contains_key(UNKNOWN_VERSION) => {
            found.push(Check::Versions.skipped(each.concat()))
        }
        [_] => found.push(Check::Versions.ok(each.concat())),
        _ => found.push(Check::Versions.warning(
            format!("the brokers run different versions: {}", each.join("; ")),
            "upgrade the older brokers one at a time, running `ottla cluster status --watch \
             --exit-when-healthy` before each",
        )),
    }
    found
}

fn broker_count(brokers: usize) -> Finding {
    match brokers {
        1 => Check::BrokerCount.ok("one broker, so records are not replicated"),
        2 => Check::BrokerCount.warning(
            "two brokers: a majority requires both, so losing either stops writes and reads",
            "start a third broker with the same cluster.seeds and a unique id",
        ),
        _ => Check::BrokerCount.ok(format!("{brokers} brokers")),
    }
}

fn factor(config: &Config, brokers: Option<usize>) -> Option<Finding> {
    let factor = usize::try_from(config.topics.replication_factor?).ok()?;
    let harm = match brokers {
        Some(brokers) if factor > brokers => format!("more than the number of brokers ({brokers})"),
        _ if factor == 2 && !config.topics.round_up_replication_factor => {
            "new topics are unavailable while either of their brokers is offline".to_owned()
        }
        Some(3..) if factor == 1 => "a single disk failure loses the data of new topics".to_owned(),
        _ => return None,
    };
    let message = format!("topics.replication_factor is {factor}: {harm}");
    Some(Check::Replicas.warning(
        message,
        "in [topics]: replication_factor = 0, which selects three replicas if there are enough \
         brokers",
    ))
}

fn replicas(cluster: &Cluster) -> Vec<Finding> {
    let finding = |(replicas, harm): (usize, &str)| {
        let topics: Vec<&String> = cluster
            .topics
            .iter()
            .filter(|(_, it)| **it == replicas)
            .map(|(name, _)| name)
            .collect();
        let fix = match replicas {
            2 => {
                "run `ottla partition reassign TOPIC --replication-factor 3`; for new topics, in \
                  [topics]: round_up_replication_factor = true"
            }
            _ => "run `ottla partition reassign TOPIC --replication-factor 3`",
        };
        (!topics.is_empty())
            .then(|| Check::Replicas.warning(format!("{harm}: {}", abbreviated_list(&topics)), fix))
    };
    let one = (cluster.brokers >= 3).then_some((
        1,
        "topics with one replica lose data if a single disk fails",
    ));
    [(
        2,
        "topics with two replicas are unavailable while either broker is offline",
    )]
    .into_iter()
    .chain(one)
    .filter_map(finding)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_on_one_of_several_hosts_need_the_same_rack() {
        for (second, other_host, expected) in [
            (Some("a"), "b:1", Severity::Ok),
            (Some("a"), "c:2", Severity::Warning),
            (Some("c"), "b:1", Severity::Warning),
            (None, "b:1", Severity::Warning),
        ] {
            let other = (other_host, other_host.split(':').next());
            let all = [
                ("a:1", Some("a")),
                ("a:2", second),
                other,
                ("c:1", Some("c")),
            ];
            let brokers = all.map(|(address, rack)| Broker {
                address: Some(address.to_owned()),
                rack: rack.map(str::to_owned),
                ..Broker::default()
            });
            assert_eq!(racks(brokers.iter()).severity, expected, "{all:?}");
            assert_eq!(racks(brokers[..2].iter()).severity, Severity::Ok);
        }
    }
}
