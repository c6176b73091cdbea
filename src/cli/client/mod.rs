//! A small Kafka client for the CLI subcommands. It routes each request to the broker that can handle it.
//!
//! The client works with any broker that speaks the Kafka protocol, and serves one caller at a time. It retries only topic lookups, coordinator lookups and requests to coordinators. A lost connection is reopened for the next request.

mod batches;
mod cluster;
mod configs;
mod connection;
mod coordinator;
mod credentials;
mod error;
mod leaders;
mod report;
mod sasl;
mod stream;
mod transaction;

pub use batches::{Batches, BatchesError};
pub use cluster::{Client, RETRY_PAUSE};
pub use configs::{SOURCE_TOPIC, TOPIC_RESOURCE};
pub use connection::{
    CLIENT_ID, Connection, Endpoint, ReadFrameError, LocalRoute, Versions, newest, read_frame, take_frame,
};
pub use credentials::{Credentials, Login, read_secret, secret};
pub use error::ClientError;
pub(in crate::cli) use leaders::fetch_request;
pub use leaders::{ListedOffset, OffsetSpec, group_by_leader};
pub use stream::Stream;
pub use transaction::{TransactionCoordinator, TransactionManager};
