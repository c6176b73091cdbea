//! What several test suites need: a broker, connections to it, and `ottla` commands.

pub mod cli;
pub mod client;
pub mod cluster;
pub mod connection;
pub mod coordinator;
pub mod port;
pub mod process;
pub mod server;
pub mod share;
pub mod streams;
pub mod telemetry;
pub mod terminal;
pub mod transactional;
