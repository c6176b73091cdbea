//! A group that uses the consumer protocol (KIP-848), in which the coordinator assigns partitions
//! to the members.
//!
//! The *group epoch* increases whenever the members, their subscriptions or the subscribed topics
//! change. The coordinator computes a *target assignment* for each epoch ([`assignor`]), and each
//! member converges on it independently (`member`). During a migration, the group may also contain
//! classic protocol members (`classic`, `migrate`). `docs/reference/compatibility.md` lists the
//! differences from Kafka.

pub mod assignor;
mod group;
pub mod heartbeat;
pub mod record;

mod classic;
mod describe;
mod member;
mod migrate;
mod subscription;

#[cfg(test)]
mod consumer_tests;
#[cfg(test)]
mod test_kit;

pub use group::{Group, GroupError, State};
pub use heartbeat::Heartbeat;
pub(super) use migrate::MigrationError;
pub use subscription::compile;
