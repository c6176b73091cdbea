//! Ottla is a distributed event-streaming broker that speaks the Apache Kafka protocol.
//!
//! The supported API of this crate is [`testing`], which starts a broker or a cluster inside a Rust
//! test. The broker itself is a set of internal crates, described in
//! `docs/internals/architecture.md`.

mod released;
pub mod testing;

#[doc(hidden)]
pub use released::{
    admin, broker, cli, clock, cluster, config, controller, coordinator, flaws, ids, log, machine,
    metrics, net, protocol, raft, replica, security, server, sync,
};
