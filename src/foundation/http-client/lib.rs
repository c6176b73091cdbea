//! The HTTP client for URLs in the configuration, and OTLP export.

pub mod client;
pub mod otlp;
