//! Compares Ottla with Apache Kafka 4.4.0 by sending both the same requests and comparing the
//! responses field by field.
//!
//! `cases/` holds the requests, covering every advertised version of each API and its error cases.
//! Kafka's responses are recorded in `recorded/`, one file per group of cases, so the test needs no
//! JVM. The test starts Ottla in-process, sends the same requests, and compares the responses after
//! normalizing ids, timestamps, addresses and leader epochs ([`answer`]). A difference fails the
//! test unless [`differences`] lists it with a reason, and `docs/reference/compatibility.md` has a
//! row for every reason.
//!
//! To record Kafka's responses again, use a Kafka broker without topics (requires Java 25 and
//! Maven):
//!
//! ```text
//! KAFKA_VERSION=4.4.0 benches/kafka up --port 19492 --set group.initial.rebalance.delay.ms=0 \
//!   --set group.consumer.assignment.interval.ms=0 --set group.consumer.assignor.offload.enable=false &&
//!   OTTLA_RECORD=127.0.0.1:19492 cargo test --test integration beside_kafka::; benches/kafka down --port 19492
//! ```
//!
//! The cases in `cases/secured/` go to a broker with users, ACLs and a listener of each kind
//! ([`site`]). To record them:
//!
//! ```text
//! OTTLA_RECORD_SECURED=19492 cargo test --test integration beside_kafka::a_secured_broker
//! ```
//!
//! `OTTLA_CASES=<group>,<group>` runs (and records) only these groups of cases.

mod answer;
mod cases;
mod differences;
mod findings;
mod ids;
mod link;
mod mapping;
mod recording;
mod run;
mod site;

use std::collections::BTreeSet;
use std::path::PathBuf;

use differences::{DIFFERENCES, WHEN_SECURED};
use findings::Findings;
use ottla_protocol::api::ApiKey;
use ottla_server::checks::checks;
use recording::{Recording, Step};
use site::Site;

use crate::support::server::Server;

/// The environment variable with the address of the Kafka broker to record.
const RECORD: &str = "OTTLA_RECORD";
/// The environment variable with the first port of a secured Kafka broker, which the test starts,
/// records and stops.
const RECORD_SECURED: &str = "OTTLA_RECORD_SECURED";

fn recorded(group: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!(
        "tests/integration/beside_kafka/recorded/{group}.txt"
    ))
}

fn read_recorded(group: &str) -> Recording {
    let path = recorded(group);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    Recording::parse(&text)
}

#[test]
fn responses_match_kafka_except_for_the_listed_differences() {
    if let Ok(address) = std::env::var(RECORD) {
        let peer = run::Peer::new(address.parse().expect("an address"), run::Kind::Kafka);
        peer.assert_fresh();
        cases::run_all(peer, |group, recording| {
            std::fs::write(recorded(group), recording.to_string()).unwrap()
        });
    }
    // As in the Kafka that was recorded, groups do not wait for more members.
    let server = Server::start_with(|config| config.groups.initial_rebalance_delay_ms = 0);
    for only in cases::only().unwrap_or_default() {
        assert!(
            cases::groups().any(|group| group == only),
            "no group of cases is called {only}"
        );
    }
    let mut findings = Findings::new(DIFFERENCES);
    let peer = run::Peer::new(server.address(), run::Kind::Ottla);
    cases::run_all(peer, |group, ottla| {
        findings.compare(group, &read_recorded(group), &ottla)
    });
    findings.assert_explained(cases::only().is_none());
}

#[test]
fn a_secured_broker_matches_kafka_except_for_the_listed_differences() {
    if let Ok(port) = std::env::var(RECORD_SECURED) {
        let kafka = Site::kafka(port.parse().expect("a port"));
        for (group, recording) in cases::secured::run_all(&kafka) {
            std::fs::write(recorded(group), recording.to_string()).unwrap();
        }
    }
    let answers = cases::secured::run_all(&Site::ottla());
    let mut findings = Findings::new(WHEN_SECURED);
    answers
        .iter()
        .for_each(|(group, ottla)| findings.compare(group, &read_recorded(group), ottla));
    findings.assert_explained(cases::only().is_none());
    if cases::only().is_none() {
        assert_a_stranger_gets_nothing(
            &answers
                .iter()
                .flat_map(|(_, ottla)| &ottla.steps)
                .collect::<Vec<_>>(),
        );
    }
}

/// Asserts that every version of every API that requires authorization was sent by a client without
/// permissions, and that the client got no access.
fn assert_a_stranger_gets_nothing(steps: &[&Step]) {
    // Kafka has no responses to compare the admin API with; `security/admin_api.rs` checks its
    // permissions.
    for api in ApiKey::ALL
        .iter()
        .filter(|api| !api.is_extension() && !checks(**api).is_empty())
    {
        // These APIs respond to an unauthorized client but omit the resources that it may not see.
        let emptied = match api {
            ApiKey::ListGroups => Some(("groups", "none")),
            ApiKey::ListTransactions => Some(("transaction_states", "none")),
            ApiKey::DescribeLogDirs => Some(("results", "none")),
            ApiKey::DescribeCluster => Some(("cluster_authorized_operations", "0")),
            ApiKey::DescribeDelegationToken => Some(("tokens", "none")),
            _ => None,
        };
        let is_nothing = |(path, value): (&String, &String)| match emptied {
            Some(emptied) => emptied == (path.as_str(), value.as_str()),
            None => value.ends_with("_AUTHORIZATION_FAILED"),
        };
        let name = format!("{api}: {}", cases::secured::NO_RIGHTS);
        // Every user may create tokens of their own.
        let first = match api {
            ApiKey::CreateDelegationToken => cases::secured::OWNER_FROM,
            _ => *api.spec().versions.start(),
        };
        for version in first..=*api.spec().versions.end() {
            let answer = steps
                .iter()
                .find(|step| step.name == name)
                .and_then(|step| step.answers.get(&version));
            let answer =
                answer.unwrap_or_else(|| panic!("there is no step {name:?} in version {version}"));
            assert!(
                answer.iter().any(is_nothing),
                "{name}, version {version}: {answer:#?}"
            );
        }
    }
}

#[test]
fn every_advertised_version_of_every_api_has_a_case() {
    let mut asked = BTreeSet::new();
    for group in cases::groups() {
        asked.extend(read_recorded(group).versions());
    }
    let advertised = ApiKey::advertised()
        .flat_map(|(api, versions)| versions.clone().map(move |v| (api.key(), v)));
    let missing: Vec<_> = advertised
        .filter(|version| !asked.contains(version))
        .collect();
    assert!(
        missing.is_empty(),
        "(API, version) without a case: {missing:?}"
    );
}

#[test]
fn documented_reasons_match_the_reasons_of_the_listed_differences() {
    let documented: BTreeSet<&str> =
        findings::documented(include_str!("../../docs/reference/compatibility.md"));
    let listed: BTreeSet<&str> = DIFFERENCES
        .iter()
        .chain(WHEN_SECURED)
        .map(|difference| difference.reason)
        .collect();
    assert_eq!(
        documented, listed,
        "left: rows of docs/reference/compatibility.md, right: reasons in differences.rs"
    );
}
