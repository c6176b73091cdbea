//! The transport that connects the Raft groups of different brokers.
//!
//! A broker opens up to five gRPC connections to each peer, each on its first use, so that one kind
//! of traffic cannot delay another:
//! - *Heartbeats* between brokers.
//! - *Control*: small requests with strict deadlines, such as votes, and cluster membership calls.
//! - *Data*: snapshots, repairs and the controller's `AppendEntries` requests.
//! - *Coordinators*: calls to transaction coordinators, which wait for commits.
//! - *Markers*: writes of transaction markers, which coordinator calls wait for.
//!
//! An *append stream* carries the pipelined replication sessions of many groups. Partitions use one
//! framed connection per shard (`framed`). The controller uses the data connection.
//!
//! The bytes in flight to a peer are bounded ([`link`]), and so are the bytes read from disk for
//! it (`read_budget`). Sessions that are catching up have their own budget, so that they do not
//! delay live traffic.
//!
//! # Modules
//! - `append_stream` and `incoming`: the leader's and the follower's side of an append stream.
//! - [`beats`]: the dedicated heartbeat thread, which other work cannot delay.
//! - `channel`: a single connection, which verifies that it has reached the intended broker.
//! - [`client`]: openraft's network interface, over a [`link`] to each peer ([`Peers`]).
//! - `commits`: decides when a follower learns of new commits and when it applies them.
//! - `compare` and `elections`: bulk requests to compare log ends and to elect leaders.
//! - `framed`, `frames` and `outbox`: a framed connection, its encoding and its write queue.
//! - `heartbeats`: decides which of openraft's heartbeats get a local response instead of being
//!   sent to the follower.
//! - `probe`: finds where a follower's log matches that of a new leader.
//! - [`service`]: the server side, which dispatches messages to the open local replicas
//!   ([`Groups`]).
//! - `lending`: copies log entries to a replica whose own are corrupt. `cleaned` does the same for
//!   cleaned segments.
//! - [`wire`] and `heartbeat_wire`: convert messages to and from the wire format.
//!
//! A message never creates a group. Messages for a replica that is not open on this broker are
//! rejected.

use std::time::Duration;

mod append_stream;
pub mod beats;
pub mod channel;
pub mod cleaned;
pub mod client;
mod commits;
pub(crate) mod compare;
mod directory_check;
mod disconnects;
pub(crate) mod elections;
mod framed;
mod frames;
pub mod groups;
pub(crate) mod heartbeat_wire;
pub(crate) mod heartbeats;
mod incoming;
pub mod lending;
pub mod link;
pub mod offsets;
mod outbox;
pub mod peers;
pub(crate) mod probe;
pub(crate) mod read_budget;
#[cfg(test)]
mod reading_tests;
mod receive_limit;
mod route;
pub mod serve;
pub mod service;
mod session;
#[cfg(test)]
mod snapshot_tests;
pub(crate) mod stamps;
pub mod wire;

#[allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::cast_possible_truncation,
    clippy::unwrap_used
)]
pub mod proto {
    include!("../../../proto/ottla.broker.v1.rs");
}

pub use groups::{Groups, ReplicaHandle, ReplicaState, VoteKind, VotePolicy};
use ottla_protocol::batch::BATCH_BYTES_MAX;
pub use peers::Peers;

/// The version of the inter-broker protocol.
pub const PROTOCOL: u32 = 1;
/// The gRPC metadata key for the cluster id, which every call carries.
const CLUSTER: &str = "ottla-cluster";
/// The maximum message size. It must fit the largest batch, because frames never split batches.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// An upper bound on the size of a frame, excluding its entries.
const FRAME_BYTES: usize = 4 << 10;
const _: () = assert!(BATCH_BYTES_MAX as usize + 2 * FRAME_BYTES <= MESSAGE_BYTES_MAX);
/// The HTTP/2 flow control window: how many unread bytes a peer may have sent.
const WINDOW_BYTES: u32 = 16 << 20;
/// The largest HTTP/2 frame that a peer may send.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The keep-alive ping interval and timeout. A peer that loses power sends nothing, and TCP alone
/// would take minutes to detect that.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// On a heartbeat connection, the interval is longer than that of slow heartbeats, which makes pings
/// unnecessary.
const HEARTBEAT_KEEP_ALIVE: Duration = Duration::from_millis(1_500);
const KEEP_ALIVE_PATIENCE: Duration = Duration::from_secs(2);
/// In a large cluster, a connection is closed after it has been unused for one to two times this
/// long, so that it needs no keep-alives.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new connection may take to identify the peer.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// The size of the chunks in which a snapshot is sent.
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum size of an incoming snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
