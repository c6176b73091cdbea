//! Judges the cluster: its health, its brokers' clocks and versions, and what it can lose.

use std::collections::BTreeMap;

use super::cluster::{Cluster, Peer, Told};
use super::finding::{Check, Finding, Seen, Severity, some_of};
use crate::cli::host::NoContact;
use crate::config::Config;

const SKEW_MS_WARNING: u64 = 1_000;
/// Twice what tokens are allowed by default.
const SKEW_MS_PROBLEM: u64 = 60_000;

/// `own_id` is the cluster's id in the data directory.
pub(super) fn answers(no_contact: Option<&NoContact>, cluster: &Seen<Cluster>, own_id: Option<&str>) -> Finding {
    const MEND: &str =
        "the broker's log says why: journalctl -u ottla; or name another way in with --brokers and a login";
    let cluster = match (no_contact, cluster) {
        (Some(NoContact::NotTried(why)), _) => return Check::BrokerAnswers.skipped(*why),
        (Some(NoContact::Failed(failure)), _) => return Check::BrokerAnswers.problem(failure.to_string(), MEND),
        (None, Err(why)) => return Check::BrokerAnswers.problem(why, MEND),
        (None, Ok(cluster)) => cluster,
    };
    match (cluster.id.as_deref(), own_id) {
        (Some(id), Some(own)) if id != own => Check::BrokerAnswers.problem(
            format!("the broker that answers is of the cluster {id}, and the data directory of {own}"),
            "name a broker of this cluster with --brokers, and look at OTTLA_BROKERS and OTTLA_PROFILE",
        ),
        (id, _) => Check::BrokerAnswers.ok(format!("a broker of the cluster {} answers", id.unwrap_or("-"))),
    }
}

pub(super) fn judge(cluster: &Seen<Cluster>, config: Option<&Config>) -> Vec<Finding> {
    let mut found = vec![
        Check::Health.of(cluster, |cluster| Check::Health.of(&cluster.problems, |problems| health(problems))),
        Check::Level.of(cluster, |cluster| Check::Level.of(&cluster.levels, |levels| level(*levels))),
    ];
    match cluster {
        Ok(cluster) => found.extend([skew(&cluster.peers), versions(&cluster.peers)].concat()),
        Err(why) => found.extend([Check::ClockSkew.skipped(why), Check::Versions.skipped(why)]),
    }
    // One seed says nothing of the cluster's size: it is how a broker joins.
    let by_seeds = config.map(|config| config.cluster.seeds.len()).filter(|seeds| *seeds != 1).map(|it| it.max(1));
    let brokers = cluster.as_ref().map(|cluster| cluster.brokers).or_else(|why| by_seeds.ok_or_else(|| why.clone()));
    found.push(Check::BrokerCount.of(&brokers, |brokers| broker_count(*brokers)));
    let mut of_replicas: Vec<Finding> = config.and_then(|it| factor(it, brokers.ok())).into_iter().collect();
    of_replicas.extend(cluster.as_ref().map_or_else(|why| vec![Check::Replicas.skipped(why)], replicas));
    found.extend(Check::Replicas.or_ok(of_replicas, "no topic has two replicas, or one where it could have three"));
    // A user without rights is shown no topics, so nothing would seem wrong with them.
    if let Ok(Cluster { enforces_acls: Err(why), .. }) = cluster {
        let of_topics = found.iter_mut().filter(|it| matches!(it.check, Check::Health | Check::Replicas));
        for finding in of_topics.filter(|it| it.severity == Severity::Ok) {
            *finding = finding.check.skipped(format!("this user may not see the whole cluster: {why}"));
        }
    }
    found
}

fn health(problems: &[String]) -> Finding {
    match problems {
        [] => Check::Health.ok("every broker is there, and every partition has its leader and its replicas"),
        _ => Check::Health
            .problem(problems.join("; "), "`ottla cluster status` names them; start the brokers that are away"),
    }
}

fn level(levels: Option<(i16, i16)>) -> Finding {
    match levels {
        None => Check::Level.skipped("the broker that was asked knows no levels"),
        Some((now, newest)) if now < newest => Check::Level.found(
            Severity::Note,
            format!("the cluster has level {now}, and this version knows level {newest}"),
            "once all brokers run this version, and you will not go back: ottla cluster upgrade --apply",
        ),
        Some((now, _)) => Check::Level.ok(format!("the cluster has level {now}, the newest")),
    }
}

fn skew(peers: &[Peer]) -> Vec<Finding> {
    let finding = |Peer { id, told }: &Peer| {
        let ahead_ms = match told {
            Ok(Some(Told { ahead_ms, .. })) => *ahead_ms,
            Ok(None) => return Some(Check::ClockSkew.skipped(format!("broker {id} is too old to tell its time"))),
            Err(why) => return Some(Check::ClockSkew.skipped(format!("broker {id}: {why}"))),
        };
        let severity = match ahead_ms.unsigned_abs() {
            SKEW_MS_PROBLEM.. => Severity::Problem,
            SKEW_MS_WARNING.. => Severity::Warning,
            _ => return None,
        };
        let (seconds, side) = (ahead_ms.unsigned_abs() as f64 / 1e3, if ahead_ms > 0 { "ahead of" } else { "behind" });
        let seen = format!("the clock of broker {id} is {seconds:.1} s {side} this machine's");
        Some(Check::ClockSkew.found(severity, seen, "on both machines: sudo timedatectl set-ntp true"))
    };
    Check::ClockSkew.or_ok(peers.iter().filter_map(finding).collect(), "no broker's clock is a second off this one")
}

fn versions(peers: &[Peer]) -> Vec<Finding> {
    const UNTOLD: &str = "a version too old to tell";
    let (mut brokers, mut found) = (BTreeMap::<&str, Vec<String>>::new(), Vec::new());
    for Peer { id, told } in peers {
        match told {
            Ok(told) => brokers.entry(told.as_ref().map_or(UNTOLD, |it| &it.version)).or_default().push(id.to_string()),
            Err(why) => found.push(Check::Versions.skipped(format!("broker {id}: {why}"))),
        }
    }
    let each: Vec<String> =
        brokers.iter().map(|(version, ids)| format!("{version} on broker {}", some_of(ids))).collect();
    match each[..] {
        [] => found.extend(peers.is_empty().then(|| Check::Versions.skipped("the cluster lists no broker"))),
        [_] if brokers.contains_key(UNTOLD) => found.push(Check::Versions.skipped(each.concat())),
        [_] => found.push(Check::Versions.ok(each.concat())),
        _ => found.push(Check::Versions.warning(
            format!("the brokers differ: {}", each.join("; ")),
            "restart the older ones with this version, each after `ottla cluster status --watch --exit-when-healthy`",
        )),
    }
    found
}

fn broker_count(brokers: usize) -> Finding {
    match brokers {
        1 => Check::BrokerCount.ok("one broker, with the only copy of each record"),
        2 => Check::BrokerCount.warning(
            "two brokers: a majority of two is both, so the loss of either stops writes and reads",
            "start a third broker with the same cluster.seeds and an id of its own",
        ),
        _ => Check::BrokerCount.ok(format!("{brokers} brokers")),
    }
}

fn factor(config: &Config, brokers: Option<usize>) -> Option<Finding> {
    let factor = usize::try_from(config.topics.replication_factor?).ok()?;
    let harm = match brokers {
        Some(brokers) if factor > brokers => format!("more than the {brokers} that there are brokers for"),
        _ if factor == 2 => "new topics stop while either of their brokers is away".to_owned(),
        Some(3..) if factor == 1 => "new topics are lost with one disk".to_owned(),
        _ => return None,
    };
    let seen = format!("topics.replication_factor is {factor}: {harm}");
    Some(
        Check::Replicas
            .warning(seen, "in [topics]: replication_factor = 0, which is three where there are three brokers"),
    )
}

fn replicas(cluster: &Cluster) -> Vec<Finding> {
    let finding = |(replicas, harm): (usize, &str)| {
        let topics: Vec<&String> =
            cluster.topics.iter().filter(|(_, it)| **it == replicas).map(|(name, _)| name).collect();
        let mend = "give them three replicas, on three brokers: kafka-reassign-partitions.sh --execute";
        (!topics.is_empty()).then(|| Check::Replicas.warning(format!("{harm}: {}", some_of(&topics)), mend))
    };
    let one = (cluster.brokers >= 3).then_some((1, "topics with one replica are lost with one disk"));
    [(2, "topics with two replicas stop while either broker is away")]
        .into_iter()
        .chain(one)
        .filter_map(finding)
        .collect()
}
