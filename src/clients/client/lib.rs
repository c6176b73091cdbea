//! A Kafka client that works with any broker that speaks the Kafka protocol.
//!
//! A [`Client`] serves one caller, which can control its connections. It retries only topic and
//! coordinator lookups and requests to coordinators, and reopens a lost connection for the next
//! request.

pub mod aborted;
mod acknowledgements;
pub mod all_tenants;
mod batches;
mod cluster;
mod configs;
mod connection;
mod coordinator;
mod credentials;
mod error;
mod leaders;
mod mutation;
pub mod partitioner;
pub mod reader;
mod report;
mod retry;
mod sasl;
pub mod sender;
mod share_consumer;
pub mod static_member;
mod stream;
mod throttle;
mod transaction;
mod transport;

pub use acknowledgements::AcknowledgeResult;
pub use batches::{Batches, BatchesError};
pub use cluster::{Client, Pipelining, address};
pub use configs::{SOURCE_TOPIC, TOPIC_RESOURCE};
pub use connection::{
    CLIENT_ID, Connection, Endpoint, LocalRoute, ReadFrameError, Versions, newest, read_frame,
    take_frame,
};
pub use credentials::{Credentials, Login, read_secret, secret};
pub use error::ClientError;
pub use leaders::{ListedOffset, OffsetSpec, fetch_request, group_by_leader};
pub use mutation::Mutation;
pub use retry::{RETRY_PAUSE, Retry};
pub use share_consumer::{Acknowledge, AcquiredRecord, ShareConsumer};
pub use stream::Stream;
pub use throttle::observe_throttling;
pub use transaction::{TransactionCoordinator, TransactionManager};
pub use transport::RemoteCluster;
