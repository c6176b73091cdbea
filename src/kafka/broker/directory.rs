//! Keeps a replaced, reverted or duplicated data directory from losing records (decision 44).
//!
//! - `exchange`: what brokers tell each other about their directories.
//! - `check`: what a starting broker waits for before it opens the controller.
//! - `join`: how the controller registers an empty or a returning directory.
//! - `floor`: what a reverted controller replica must learn before it votes.
//! - `epoch`: counts the directory's writes, and registers it again after a revert.
//! - `fork`: gives up a history that the other brokers have continued without.

pub(crate) mod check;
pub(crate) mod epoch;
pub(crate) mod exchange;
mod floor;
pub mod fork;
pub(crate) mod join;
