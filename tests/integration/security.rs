//! Tests each protection of a secured broker with an unauthorized client: TLS, authentication,
//! ACLs, quotas and the audit log.
//!
//! Each rejection is paired with an authorized client that succeeds. Tests that read the log run
//! the real binary.

mod activity;
mod admin_api;
mod before_login;
mod certificates;
pub mod kit;
mod listeners;
mod metadata_scans;
mod passwords;
mod queues;
mod quotas;
pub mod requests;
mod rights;
mod secrets;
pub mod site;
mod streams;
mod tokens;
