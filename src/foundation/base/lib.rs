//! Building blocks that every other crate may use: ids, ordered locks, the clock, system calls
//! and planted bugs.
//!
//! This crate has no async runtime, so the pure crates can depend on it.

pub mod clock;
pub mod flaws;
pub mod ids;
pub mod list;
pub mod namespace;
pub mod platform;
pub mod printable;
pub mod scope;
pub mod sync;
