//! A group that uses the classic protocol: its members, its generation and its waiting requests.
//!
//! As in Kafka, a rebalance waits until every known member has rejoined or the longest rebalance
//! timeout has elapsed. The leader of the new generation then sends the assignments, and each
//! member receives its own.
//!
//! Unlike in Kafka, a new generation is committed before the JoinGroup responses are sent, and a
//! member's departure is committed before the LeaveGroup response. A new coordinator therefore
//! never reuses a generation for different members (`docs/reference/compatibility.md`).

mod group;
mod join;
mod rebalance;
mod sync;

pub use group::{Group, MemberIdentity, State};
pub use join::JoinRequest;
pub use sync::SyncRequest;
