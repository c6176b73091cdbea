//! Gives the tests of every crate the same Cargo features. This crate has no code.
//!
//! Cargo resolves features for the selected packages only, so `cargo test -p ottla-server` would
//! rebuild most dependencies with other features than `cargo test` uses. Every crate has this crate
//! as a dev-dependency, and this crate depends on every library that `cargo test` builds. It also
//! turns on the test features of `ottla-base`.
