//! The groups of cases, by API. Order matters, because later groups see the state left by earlier
//! ones.

mod alter;
mod bytes;
mod configs;
mod consumer_groups;
mod coordinators;
mod features;
mod fetch;
mod group_configs;
mod group_offsets;
mod groups;
mod kit;
mod metadata;
mod moves;
mod offsets;
mod produce;
mod quorum;
pub mod secured;
mod security;
mod sessions;
mod share_groups;
mod share_records;
mod streams_groups;
mod telemetry;
mod topics;
mod transaction_kit;
mod transaction_offsets;
mod transaction_records;
mod transaction_states;
mod transactions;
mod versions;

use crate::beside_kafka::recording::Recording;
use crate::beside_kafka::run::{Peer, Run};

type Group = (&'static str, fn(&mut Run));

/// Every group: the name of its recording, and its cases.
const GROUPS: &[Group] = &[
    ("api_versions", versions::cases),
    ("security", security::cases),
    // These must run before other groups create topics, because they list all topics.
    ("group_configs", group_configs::cases),
    ("metadata", metadata::cases),
    ("bytes", bytes::cases),
    ("produce", produce::cases),
    ("idempotence", produce::idempotence),
    ("fetch", fetch::cases),
    ("sessions", sessions::cases),
    ("offsets", offsets::cases),
    ("topics", topics::cases),
    ("moves", moves::cases),
    ("quorum", quorum::cases),
    ("features", features::cases),
    ("configs", configs::cases),
    ("alter", alter::cases),
    // These run last, because they make Kafka create internal topics.
    ("coordinators", coordinators::cases),
    ("groups", groups::cases),
    ("group_offsets", group_offsets::cases),
    ("consumer_groups", consumer_groups::cases),
    ("transactions", transactions::cases),
    ("transaction_states", transaction_states::cases),
    ("transaction_records", transaction_records::cases),
    ("transaction_offsets", transaction_offsets::cases),
    ("share_groups", share_groups::cases),
    ("share_records", share_records::cases),
    ("streams_groups", streams_groups::cases),
    ("telemetry", telemetry::cases),
];

pub fn groups() -> impl Iterator<Item = &'static str> {
    GROUPS
        .iter()
        .map(|(name, _)| *name)
        .chain(secured::groups())
}

/// The only groups to run, if some are named.
pub fn only() -> Option<Vec<String>> {
    let names = std::env::var("OTTLA_CASES").ok()?;
    Some(names.split(',').map(str::to_owned).collect())
}

/// Whether this group is to run.
fn is_wanted(group: &str) -> bool {
    only().is_none_or(|only| only.iter().any(|name| name == group))
}

/// Runs all cases against an empty, unsecured broker and passes each group's recording to `take`.
pub fn run_all(peer: Peer, mut take: impl FnMut(&'static str, Recording)) {
    let mut run = Run::new(peer);
    kit::warm_up(&mut run);
    for (name, cases) in GROUPS.iter().filter(|(name, _)| is_wanted(name)) {
        cases(&mut run);
        take(name, run.take_recording());
    }
}
