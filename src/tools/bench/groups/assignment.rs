//! Assigns groups to connections.

use std::collections::BTreeMap;

use ottla_cli_common::connect::Failure;
use ottla_client::{Client, Endpoint};

use crate::setup::{TopicArgs, distribute};

/// Checks that the topic has a partition for each offset in a commit. Otherwise the broker would
/// reject every commit.
pub(super) fn check_offsets(offsets: u32, topic: &TopicArgs) -> Result<(), Failure> {
    if i64::from(offsets) <= i64::from(topic.partitions) {
        return Ok(());
    }
    let problem = format!(
        "--offsets {offsets} is more than the topic's --partitions {}",
        topic.partitions
    );
    Err(Failure::Usage(problem))
}

/// The groups assigned to one connection. They all have the same coordinator.
pub(super) struct GroupAssignment {
    /// The coordinator of the groups.
    pub(super) broker: Endpoint,
    /// The index and name of each group.
    pub(super) groups: Vec<(u32, String)>,
}

/// Assigns groups to connections so that each connection goes to a single coordinator.
pub(super) async fn assign_groups(
    client: &mut Client,
    prefix: &str,
    groups: u32,
    connections: u32,
) -> Result<Vec<GroupAssignment>, Failure> {
    let connections = connections.min(groups) as usize;
    let name = |group: i32| format!("{prefix}-{group}");
    let mut coordinators: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for group in 0..i32::try_from(groups).unwrap_or(i32::MAX) {
        // A single broker coordinates all groups. Look up only the first group, which waits until
        // the coordinators are ready.
        let coordinator = match client.brokers().keys().next() {
            Some(only) if client.brokers().len() == 1 && group > 0 => *only,
            _ => client.coordinator(&name(group)).await?,
        };
        coordinators.entry(coordinator).or_default().push(group);
    }
    if connections < coordinators.len() {
        let problem = format!(
            "{} brokers coordinate the groups: use at least that many connections",
            coordinators.len()
        );
        return Err(Failure::Usage(problem));
    }

    let brokers: Vec<i32> = coordinators.keys().copied().collect();
    let mut shares = Vec::new();
    for (at, groups) in distribute(coordinators.values(), connections) {
        let broker = client.endpoint(
            client
                .brokers()
                .get(&brokers[at])
                .map_or("", String::as_str),
        );
        let groups = groups
            .into_iter()
            .map(|group| (group.unsigned_abs(), name(group)))
            .collect();
        shares.push(GroupAssignment { broker, groups });
    }
    Ok(shares)
}
