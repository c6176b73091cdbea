//! The openraft configuration.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use ottla_base::ids::PartitionId;

use crate::liveness::Timing;

/// The number of proposals that can be queued in a Raft core before senders have to wait.
const CORE_QUEUE: u64 = 1024;

/// The duration of openraft's leader lease, which has two uses:
/// - Followers do not elect another leader for this long after a request from the leader. This must
///   give a new leader time to commit its first entry and announce its leadership, even on slow
///   disks. After that, the failure detector decides (`ReplicaHandle::vote`).
/// - A leader accepts proposals for this long after a majority has responded. This must be longer
///   than a sync on a slow disk.
const CORE_LEASE: Duration = Duration::from_secs(1);
/// How long a candidate waits for a vote. openraft uses one setting for this timeout and for the
/// lease.
pub(super) const VOTE_TIMEOUT: Duration = CORE_LEASE;
/// A leader renews its lease before proposing if no majority has responded for this long. Must be
/// shorter than [`CORE_LEASE`].
pub(super) const RENEW_AFTER: Duration = Duration::from_millis(700);
/// How long openraft waits for a heartbeat response. openraft never sends heartbeats on its own,
/// because ticks are disabled.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(400);

/// The maximum number of entries in one AppendEntries request.
pub(super) const ENTRIES_PER_REQUEST: u64 = 1024;

/// Returns the configuration for a group's Raft core. With `restores_leader`, a core whose stored
/// vote names it as the leader resumes leading in that term.
pub(super) fn raft_config(id: PartitionId, restores_leader: bool, timing: Timing) -> Config {
    let millis =
        |time: Duration| u64::try_from(timing.extend(time).as_millis()).expect("a timeout fits");
    Config {
        cluster_name: id.to_string(),
        heartbeat_interval: millis(HEARTBEAT_TIMEOUT),
        // Ticks are disabled, so the election timeout only limits how long a candidate waits for a
        // vote, including the voter's sync.
        election_timeout_min: millis(CORE_LEASE) - 10,
        election_timeout_max: millis(CORE_LEASE),
        heartbeat_min_interval: Some(0),
        quorum_loss_probe_interval: None,
        enable_tick: false,
        enable_pre_vote: Some(true),
        // Leader restore is unsafe after a restart: a leader that lost its unsynced tail would
        // reuse its term and log ids, and acknowledged entries would diverge.
        enable_leader_restore: Some(restores_leader),
        // Otherwise, a follower that has lost entries would stay in sync and never catch up.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        // Effectively unlimited, because the log store limits the request size.
        max_payload_entries: u64::MAX / 2,
        max_append_entries: Some(4096),
        api_channel_size: Some(CORE_QUEUE),
        ..Config::default()
    }
}
