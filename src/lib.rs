//! Ottla: a distributed event-streaming broker that speaks the Apache Kafka protocol.
//!
//! # Map, in dependency order (`tests/tidy.rs` checks it)
//!
//! Pure: no tokio, no clock, no randomness, no threads, no openraft.
//! - [`ids`]: newtypes for every id and position.
//! - [`protocol`]: the Kafka wire codec, bytes to structs and back.
//! - [`log`]: one partition's append-only log, and the [`log::disk::Disk`] trait below it.
//! - [`machine`]: the state folded from committed entries (producer state, controller).
//!
//! Shell: async, thin, no decisions.
//! - [`net`]: the network behind traits.
//! - [`security`]: who a client or a broker is: TLS, SASL, the audit log.
//! - [`raft`]: the only module that names openraft.
//! - [`cluster`]: how brokers find each other and join a cluster.
//! - [`replica`]: one partition on this broker: append, watermarks.
//! - [`controller`]: the cluster's state as the rest of a broker uses it.
//! - [`coordinator`]: the task that leads a coordinator's partition.
//! - [`server`]: the Kafka listener, one handler file an API.
//! - [`broker`]: the whole broker from a config and an environment; production, tests and simulation start it alike.
//! - [`cli`]: the operator's subcommands, written on the Kafka protocol like any client.
//!
//! Leaves, for the shell:
//! - [`clock`]: the time of day behind a trait.
//! - [`config`]: what an operator can set: the TOML file, the environment and the flags.
//! - [`metrics`]: what the broker counts.
//! - [`sync`]: locks, and the one order in which threads take them.
//! - [`flaws`]: bugs that a simulation plants; none ships.
//! - [`admin`]: the port for `/metrics`, the probes and the console.

pub mod admin;
pub mod broker;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod config;
pub mod controller;
pub mod coordinator;
pub mod flaws;
pub mod ids;
pub mod log;
pub mod machine;
pub mod metrics;
pub mod net;
pub mod protocol;
pub mod raft;
pub mod replica;
pub mod security;
pub mod server;
pub mod sync;
