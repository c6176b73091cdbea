//! Waits for coordinators.
//!
//! A single broker that names itself as a coordinator accepts that coordinator's requests, so tests
//! send them once. Until then it returns `COORDINATOR_NOT_AVAILABLE`, because it waits for an
//! election only briefly. In a cluster a coordinator may move, and tests must retry its requests.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use super::client::Client;
use super::cluster::eventually;

/// Repeats a lookup until all its keys have a coordinator.
#[track_caller]
pub fn await_coordinators(client: &mut Client, request: &FindCoordinatorRequest) {
    let is_final = |found: &FindCoordinatorResponse| {
        let mut all = found.coordinators.iter();
        all.all(|it| it.error_code != ErrorCode::COORDINATOR_NOT_AVAILABLE)
    };
    let found = eventually(
        "the keys have coordinators",
        || client.ask(request),
        is_final,
    );
    assert_eq!(found.coordinators.len(), request.coordinator_keys.len());
    for coordinator in &found.coordinators {
        assert_eq!(coordinator.error_code, ErrorCode::NONE, "{coordinator:?}");
    }
}

/// Waits until a group has a coordinator.
#[track_caller]
pub fn await_group(client: &mut Client, group: &str) {
    let request = FindCoordinatorRequest {
        coordinator_keys: vec![group.into()],
        ..Default::default()
    };
    await_coordinators(client, &request);
}

/// Waits until every group has a coordinator.
#[track_caller]
pub fn await_all_groups(client: &mut Client) {
    // Consecutive letters have consecutive hashes, so these cover all 16 partitions.
    let keys = ('a'..='p').map(|letter| letter.to_string().into());
    let request = FindCoordinatorRequest {
        coordinator_keys: keys.collect(),
        ..Default::default()
    };
    await_coordinators(client, &request);
}
