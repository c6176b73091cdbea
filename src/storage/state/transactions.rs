//! The transaction coordinator, which tracks the producer that owns each transactional ID and
//! decides the outcome of its transactions (decision 17).
//!
//! The durable state is the latest value of each key in a `__transaction_state` partition
//! ([`record`]). The leader of that partition keeps the state in memory ([`TransactionShard`]).
//!
//! This module is pure: time and producer IDs are passed in as arguments, and the markers to
//! deliver are returned as values.

mod decide;
pub mod record;
mod request;
mod shard;
mod transaction;

pub use request::{AddPartitions, Request, TxnResponse};
pub use shard::{Limits, PendingMarkers, Setup, TransactionShard};
pub use transaction::{Partitions, State, Transaction};
