//! The failure detector. It tracks which brokers are reachable and which groups they lead, and
//! decides when a leader may serve reads, a replica may vote and an election starts.
//!
//! This module is pure: the caller passes in the time and random numbers. Idle groups send nothing.
//! Instead, brokers exchange heartbeats that list changes to the groups that they *claim* to lead.
//!
//! - A broker that is silent for too long is *suspected*. A group is leaderless if no reachable
//!   broker claims it, and its voters then campaign until one does.
//! - A broker *accepts* a claim if it has a replica that follows that leader in that term. Its
//!   response to a heartbeat is a *promise* not to vote against the accepted claims for a fixed
//!   time. The leader's *lease* is shorter, so no other leader can be elected while a majority of
//!   the voters supports the lease. A restarted broker refuses all votes for the duration of a
//!   promise, because it may have made one before.
//! - A vote against a reachable leader is refused even without a promise. Otherwise, two brokers
//!   that cannot reach each other would depose each other indefinitely.
//! - The claims of a leader with a stalled disk or a poor link are refused, if a healthy majority
//!   can replace it (`replication-timing.md`).
//!
//! Start at `leases`, which has the state that safety depends on, and at `peer_state`.
//! `docs/internals/replication-timing.md` explains the timing.

mod change_log;
mod claims;
mod contacts;
#[cfg(test)]
mod contacts_tests;
mod controller_heartbeats;
mod detector;
mod directory;
mod directory_sync;
mod early_heartbeats;
mod election_queue;
mod elections;
mod flapping;
mod group;
mod health;
mod heartbeats;
mod impairment;
#[cfg(test)]
mod impairment_tests;
mod leases;
mod link_quality;
mod messages;
mod peer;
mod peer_state;
mod relay;
mod relayed_claims;
mod serving;
#[cfg(test)]
pub(crate) mod tests;
mod tick;
mod timing;
mod voters;
mod votes;
#[cfg(test)]
mod votes_tests;
mod work_queue;

pub use claims::Claims;
pub use contacts::FULL_MESH_BROKERS_MAX;
pub use detector::{Due, Liveness};
pub use flapping::STEADY_AFTER;
pub(crate) use group::IN_USE_FOR;
pub use health::BrokerHealth;
pub use leases::Stand;
pub(crate) use messages::{
    AcceptedDelta, BrokerStatus, BrokerUpdate, ClaimsDelta, ClaimsPosition, DirectoryAck,
    DirectoryUpdate, Heartbeat, HeartbeatExtension, HeartbeatResponse, ResponseExtension,
};
pub use messages::{Ack, Beat, Lagging, Reached};
pub use relay::{LeadershipVersion, RELAY_EVERY, Relay};
pub(crate) use timing::Pace;
pub use timing::{BEAT_EVERY, LEASE, PROMISE, SUSPECT_AFTER, Timing};
