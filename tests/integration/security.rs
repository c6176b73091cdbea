//! Each guard of a closed broker, met by a client that lacks the right: TLS, logins, ACLs, quotas
//! and the audit log.
//!
//! Beside each refusal stands a client that has the right and is served. Tests that read the log
//! run the real binary.

mod admin_api;
mod before_login;
mod certificates;
mod kit;
mod listeners;
mod passwords;
mod quotas;
mod requests;
mod rights;
mod secrets;
mod site;
mod tokens;
