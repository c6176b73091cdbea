//! Ottla is a distributed event-streaming broker that speaks the Apache Kafka protocol.
//!
//! The only API of this crate is [`testing`], which starts a broker or a cluster inside a Rust
//! test. The broker itself is a set of internal crates, described in
//! `docs/internals/architecture.md`.

// Only tests and benchmarks use these, but Cargo has no optional dev-dependencies.
#[cfg(feature = "criterion")]
use criterion as _;
#[cfg(feature = "interop")]
use {kafka_protocol as _, rdkafka as _};

pub mod testing;
