//! Broker discovery, cluster membership, and RPCs to the controller leader.
//!
//! - [`bootstrap`]: decides whether a broker with an empty data directory creates a cluster, joins
//!   one, or waits. Does no I/O.
//! - [`calls`]: the client side of the cluster RPCs.
//! - [`membership_service`]: the server side of the cluster RPCs.
//! - [`port`]: the inter-broker listener.
//!
//! The only self-reported information that is trusted is a broker's address. Cluster membership is
//! determined by the controller's committed state.

pub mod bootstrap;
mod call_failed;
pub mod calls;
pub mod directory_report;
pub mod membership_service;
mod messages;
pub mod port;
pub mod queue_calls;
pub mod transaction_calls;
pub mod tunnel;

pub use messages::{
    ChangeOutcome, ElectionOutcome, HelloResponse, Introduction, JoinOutcome, MembershipHandler,
    PROTOCOL, Peer, Quorum, QuorumMember,
};
