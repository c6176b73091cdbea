//! Delivers the records of a partition to the members of share groups (decision 28).
//!
//! - `delivery`, `window`, `span`, `changes` and `acknowledgement`: the pure state of one group on
//!   one partition.
//! - `partition`: all groups of one partition for one term. `task` commits their changes and runs
//!   their timers.
//! - `fetch`, `acquire`, `scan` and `batches`: read the log, and classify and return its records.
//! - `receiver` and `selecting`: serve the consumers of the AMQP port, with their selectors.
//! - `receipts`: acknowledges deliveries without a session.
//! - `isolation`, `reservations` and `suspects`: choose the member for a record's last delivery.
//! - `drain`: prepares for a planned change of the leader.
//! - `dead_letters`: copies failed records to the dead-letter topic.
//! - `sessions` and `mailbox`: the members' share sessions, and how a waiting fetch is woken.
//! - `admin`, `status` and `oldest_records`: open, reset and describe a group.
//! - `retention`: protects unfinished records.

mod acknowledgement;
mod acquire;
mod admin;
mod batches;
mod changes;
mod dead_letters;
mod delivery;
mod drain;
mod environment;
mod error;
mod fetch;
mod isolation;
mod mailbox;
mod oldest_records;
mod partition;
mod prefetchers;
mod queues;
mod receipts;
mod receiver;
mod reservations;
mod retention;
mod scan;
mod selecting;
mod sessions;
mod span;
mod status;
mod suspects;
mod task;
mod window;

pub use acquire::{AcquiredBatches, FetchLimits};
pub use delivery::AcquiredRange;
pub use environment::QueueSettings;
pub use error::QueueError;
pub use mailbox::PendingFetch;
pub use partition::PendingCommit;
pub use queues::Queues;
pub use receiver::{Received, Receiver};
pub use selecting::{RecordSelector, Selection};
pub use sessions::{BROKER_PARTITIONS_MAX, SESSION_PARTITIONS_MAX, SessionRequest, ShareSession};
