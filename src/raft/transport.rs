//! The groups' network: gRPC between brokers.
//!
//! Three connections lead to each peer: for *beats*, for *control* (votes; small, strict deadlines)
//! and for *data* (AppendEntries, snapshots). On the data connection one bidirectional stream
//! carries the sessions of all groups, pipelined ([`link`]). The bytes under way to a peer are
//! bounded, and so are those read from disk for it (`reading`). Sessions that catch up have a
//! budget of their own, so that live traffic does not wait for them.
//!
//! - [`beats`]: the thread for beats, which no other work delays.
//! - `channel`: one connection, which checks that it has reached the intended broker.
//! - [`client`]: openraft's network, over a [`link`] to each peer ([`Peers`]).
//! - [`service`]: the server's side, which hands messages to the groups that are open here
//!   ([`Groups`]).
//! - `lending`: bytes of a log, for a replica on whose disk they are damaged. `cleaned`: the same
//!   for cleaned segments.
//! - [`wire`]: openraft's messages to and from those on the wire.
//!
//! No message creates a group: one for a replica that is not open here is refused.

use std::time::Duration;

pub mod beats;
pub mod channel;
pub mod cleaned;
pub mod client;
mod commits;
mod disconnects;
pub mod groups;
pub(crate) mod heartbeats;
pub mod lending;
pub mod link;
pub mod offsets;
pub mod peers;
mod rate_limit;
pub(crate) mod read_budget;
#[cfg(test)]
mod reading_tests;
mod route;
pub mod serve;
pub mod service;
mod session;
#[cfg(test)]
mod snapshot_tests;
pub mod wire;

#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::cast_possible_truncation,
    clippy::unwrap_used
)]
pub mod proto {
    include!("../../proto/ottla.broker.v1.rs");
}

pub use groups::{Groups, ReplicaHandle, ReplicaState, VoteKind, VotePolicy};
use ottla_protocol::batch::BATCH_BYTES_MAX;
pub use peers::Peers;

/// The version of the messages between brokers.
pub const PROTOCOL: u32 = 1;
/// The metadata key of the cluster's id, which every call has.
const CLUSTER: &str = "ottla-cluster";
/// The largest message: a frame holds whole batches.
const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// More than a frame has beside its entries.
const FRAME_BYTES: usize = 4 << 10;
const _: () = assert!(BATCH_BYTES_MAX as usize + 2 * FRAME_BYTES <= MESSAGE_BYTES_MAX);
/// HTTP/2 flow control: what a peer may send before it is read.
const WINDOW_BYTES: u32 = 16 << 20;
/// The largest HTTP/2 frame that a peer may send.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// How often a connection is probed, and how long the answer may take. A peer that lost power sends
/// nothing, and TCP alone would wait for minutes.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
const KEEP_ALIVE_PATIENCE: Duration = Duration::from_secs(2);
/// The size of the parts in which a snapshot is sent.
const CHUNK_BYTES: usize = 1 << 20;
/// The largest snapshot that is accepted.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
