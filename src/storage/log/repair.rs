//! Detects and repairs log corruption.
//!
//! - `offline`: runs while the broker is stopped, and discards unreadable entries if the operator
//!   confirms.
//! - `online`: restores corrupt bytes from other replicas.
//! - `scrub`: periodically reads all data, to find corruption while other replicas still have a
//!   good copy.

mod cleaned;
mod holes;
pub(crate) mod offline;
pub(super) mod online;
#[cfg(test)]
mod online_tests;
mod scrub;
#[cfg(test)]
mod tests;

pub use holes::Hole;
pub use offline::*;
pub use online::{OnlineRepairError, RepairPlan, RepairableRange};
pub use scrub::{ScrubPosition, ScrubResult};
