//! Data in and out by hand: `ottla produce` with JSON and CSV, and `ottla topic export` and `import`.
//!
//! The tests run the real binary. librdkafka writes the records that are exported and reads those that are imported, so
//! a mistake that Ottla's writer and reader share does not pass.

#![allow(clippy::unwrap_used, reason = "what fails here fails the test")]

mod archives;
mod json;
mod kit;
#[path = "../support/mod.rs"]
mod support;
mod tables;
mod topics;
