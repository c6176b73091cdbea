//! The module tree that releases up to 0.2.0 exported, with the deprecated names of renamed items.
//! `tests/integration/released_paths.rs` lists the exceptions.
//!
//! Every item is listed by name, so a new `pub` item in an internal crate is not exported. When an
//! item is renamed or moved, keep its path here. Deprecated names of methods are in the
//! `deprecated` module of the crate that defines the type.

#![allow(
    missing_docs,
    reason = "the crates that define the items document them"
)]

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
