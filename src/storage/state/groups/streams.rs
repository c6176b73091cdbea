//! A group that uses the streams protocol (KIP-1071), in which the coordinator assigns the tasks of
//! a Kafka Streams application to its stream threads (decision 9).
//!
//! The group's `topology` and the cluster's topics determine its `layout`: the number of tasks and
//! the internal topics. The group epoch increases whenever the members or the layout change, or a
//! warm-up task catches up. The `assignor` computes a `target` assignment for the epoch, and each
//! member converges on it independently (`reconcile`).
//!
//! Invariant: `dual-active`.

mod assignor;
mod describe;
mod endpoints;
mod group;
mod heartbeat;
mod layout;
mod member;
mod reconcile;
pub(super) mod record;
mod target;
mod task;
mod topology;

#[cfg(test)]
mod tests;

pub use group::Group;
pub use heartbeat::{Heartbeat, HeartbeatOutcome};

/// The group type and protocol type that are reported to clients.
pub const STREAMS: &str = "streams";
