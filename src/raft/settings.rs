//! How openraft is configured.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::ids::PartitionId;

/// Proposals that may wait in a group's core; more make the sender wait.
const CORE_QUEUE: u64 = 1024;

/// openraft's own lease, one time for two things. For this long after a leader's request its followers' cores elect no
/// other: enough for a new leader to commit its first entry and to be heard to lead, on slow disks too. From then on
/// the failure detector decides (`ReplicaHandle::vote`). For this long after a majority has answered, a leader's core
/// takes proposals: longer than a slow disk's syncs.
const CORE_LEASE: Duration = Duration::from_secs(1);
/// How long a candidate waits for a vote. openraft has one time for both.
pub(super) const VOTE_TIMEOUT: Duration = CORE_LEASE;
/// A leader that no majority has answered for this long asks again before it proposes: earlier than [`CORE_LEASE`].
pub(super) const RENEW_AFTER: Duration = Duration::from_millis(700);
/// How long openraft waits for the answer to a heartbeat. It sends none by itself.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(400);

/// The most entries in one request to a follower.
pub(super) const ENTRIES_PER_REQUEST: u64 = 1024;

/// The settings of a group's core. With `restores_leader`, a core whose stored vote says that it leads goes on in that term.
pub(super) fn raft_config(id: PartitionId, restores_leader: bool) -> Config {
    let millis = |time: Duration| u64::try_from(time.as_millis()).expect("a constant fits");
    Config {
        cluster_name: id.to_string(),
        heartbeat_interval: millis(HEARTBEAT_TIMEOUT),
        // How long a candidate waits for a vote, which the voter syncs first. Nothing else uses this, as ticks are off.
        election_timeout_min: millis(CORE_LEASE) - 10,
        election_timeout_max: millis(CORE_LEASE),
        heartbeat_min_interval: Some(0),
        quorum_loss_probe_interval: None,
        enable_tick: false,
        enable_pre_vote: Some(true),
        // A restarted leader that lost its unsynced tail would reuse its term and log ids: acked entries diverge.
        enable_leader_restore: Some(restores_leader),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        // The log store limits requests.
        max_payload_entries: u64::MAX / 2,
        max_append_entries: Some(4096),
        api_channel_size: Some(CORE_QUEUE),
        ..Config::default()
    }
}
