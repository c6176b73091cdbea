//! HTTP in both directions: the client for URLs in the configuration, OTLP export, and the admin
//! port.

pub mod admin;
pub mod client;
pub mod otlp;
