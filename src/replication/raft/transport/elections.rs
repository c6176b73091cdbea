//! Asks a peer to elect leaders for the groups that this broker's clients are waiting for.

use std::time::Duration;

use ottla_base::ids::PartitionId;

use super::link::Link;
use super::{proto, wire};

const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of groups per request.
pub(crate) const GROUPS_MAX: usize = 4_096;

/// Sends the request. A failure only delays the elections, so it is ignored.
pub(crate) async fn request(link: &Link, groups: &[PartitionId]) {
    let groups = groups.iter().copied().map(wire::put_group).collect();
    let (mut client, request) = (link.control(), link.request(proto::Groups { groups }));
    drop(tokio::time::timeout(TIMEOUT, client.request_elections(request)).await);
}
