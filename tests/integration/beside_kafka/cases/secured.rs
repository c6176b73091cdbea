//! The cases for a broker with users, ACLs and a listener of each kind.
//!
//! Clients get permissions on names that start with `ours`, and never on names that start with
//! `theirs`. Most requests include an existing and a missing resource of each kind, so one response
//! shows what is allowed, denied and hidden.

mod acls;
mod cluster;
mod data;
mod delegation_tokens;
mod groups;
mod quotas;
mod rights;
mod sasl;
mod share_groups;
mod streams_groups;
mod telemetry;
mod tokens;
mod topics;
mod transactions;
mod users;

pub use delegation_tokens::OWNER_FROM;
use ottla_protocol::error_code::ErrorCode;
use ottla_security::ADMIN;
use ottla_state::access::{Operation, ScramHash};
pub use rights::NO_RIGHTS;
use rights::{KINDS, OURS, THEIRS, allow};

use super::kit::{append, batch, create, warm_up};
use crate::beside_kafka::recording::Recording;
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::{Site, USERS};

type Group = (&'static str, fn(&mut Run, &Site));

const GROUPS: &[Group] = &[
    // Must run before other groups create topics, because it requests all topics and internal
    // topics that do not exist yet.
    ("secured_topics", topics::cases),
    ("secured_sasl", sasl::cases),
    ("secured_tokens", tokens::cases),
    ("secured_data", data::cases),
    ("secured_groups", groups::cases),
    ("secured_transactions", transactions::cases),
    ("secured_cluster", cluster::cases),
    ("secured_delegation_tokens", delegation_tokens::cases),
    ("secured_telemetry", telemetry::cases),
    ("secured_streams_groups", streams_groups::cases),
    ("secured_share_groups", share_groups::cases),
    ("secured_acls", acls::cases),
    ("secured_users", users::cases),
    ("secured_quotas", quotas::cases),
];

pub fn groups() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().map(|(name, _)| *name)
}

/// Runs all cases against a newly started broker and returns the recording of each group.
pub fn run_all(site: &Site) -> Vec<(&'static str, Recording)> {
    let mut run = Run::new(site.peer());
    run.enter(site.user(ADMIN));
    prepare(&mut run);
    let wanted = GROUPS.iter().filter(|(name, _)| super::is_wanted(name));
    let answers = wanted.map(|(name, cases)| {
        run.enter(site.user(ADMIN));
        cases(&mut run, site);
        (*name, run.take_recording())
    });
    answers.collect()
}

/// Creates the topics, users and permanent ACLs.
fn prepare(run: &mut Run) {
    warm_up(run);
    for topic in [OURS, THEIRS] {
        create(run, topic, 1, &[]);
        run.learn_epoch(topic);
        append(run, topic, 0, batch(1000, &["a", "b"]));
    }
    for (names, hash) in [
        (&USERS[..], ScramHash::Sha256),
        (&USERS[..1], ScramHash::Sha512),
    ] {
        let made = run.ask(&users::set(
            names
                .iter()
                .map(|name| users::credential(name, hash))
                .collect(),
        ));
        assert!(
            made.results
                .iter()
                .all(|result| result.error_code == ErrorCode::NONE),
            "{made:?}"
        );
    }
    rights::replace(
        run,
        "User:viewer",
        &KINDS.map(|kind| allow((Operation::Describe, kind))),
    );
    rights::replace(
        run,
        "User:operator",
        &[allow((Operation::All, rights::Cluster))],
    );
}
