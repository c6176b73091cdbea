//! `ottla dev`: runs a local cluster for the lifetime of the command.
//!
//! Each broker is a separate process, so that the user can kill one. No broker outlives the
//! command, however the command exits.

mod brokers;
mod command;
mod control;
mod demo;
mod error;
mod http_ports;
mod logs;
mod plan;
mod remote;
mod supervisor;

pub use command::{Args, run};
pub use error::DevError;
