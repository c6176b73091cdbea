//! The group and transaction coordinators, which run on the leaders of the internal topics'
//! partitions.
//!
//! - [`runtime`]: the task that runs a coordinator of either kind. It processes requests in rounds,
//!   commits the resulting records, and responds.
//! - `request_queue`: the queue that feeds requests to that task.
//! - [`groups`]: the consumer group coordinators. [`MetadataCheck`] keeps them from using the id of
//!   a deleted topic.
//! - [`Transactions`]: the transaction coordinators. `markers` delivers their markers to
//!   partitions, and `peer_calls` handles their RPCs from other brokers.

pub mod groups;
mod markers;
mod metadata_check;
mod peer_calls;
mod request_queue;
mod round;
pub mod runtime;
mod transactions;

pub use groups::{GroupCoordinators, GroupRound};
pub use metadata_check::{MetadataCheck, MetadataStatus};
pub use runtime::{CoordinatorError, CoordinatorFaultHook, CoordinatorRound, Coordinators, Work};
pub use transactions::{TRANSACTIONAL_IDLE_MIN, Transactions};
