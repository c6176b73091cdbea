//! The group coordinator: the members of groups, their assignments, and their committed offsets.
//!
//! The durable state is the last value of each key in a `__consumer_offsets` partition ([`record`]). The leader of that
//! partition is the coordinator. It keeps the groups in memory ([`shard::GroupShard`]), decides at once, and
//! answers when the records of this and all earlier decisions are committed. Waiting requests and session timeouts are
//! in its memory only: a new leader reads the records and begins every member's session anew.
//!
//! Pure: time, ids and the outcome of commits come in as arguments.
//!
//! Invariants: `zombie-commit` (only members of the present generation commit offsets), `dual-owner` (a member gets
//! only the assignment of the generation that it joined), `group-offset-regress`.

mod answer;
mod pending;
pub mod record;
mod setup;
pub mod transactional;

#[cfg(test)]
mod classic_tests;
#[cfg(test)]
mod test_topics;

pub mod classic;
pub mod consumer;
mod group;
mod loading;
mod member;
pub mod offsets;
pub mod shard;

pub use super::shard::{Moment, Now, Ticket};
pub use answer::{Answer, Effects};
pub use setup::{KnownTopic, Limits, Setup, Topics, Viewer};
