//! Repairs of a damaged log.
//!
//! - `offline`: no broker runs. What cannot be read is given up, if the operator says so.
//! - `online`: other replicas lend the bytes that are damaged here.
//! - `scrub`: reads everything once in a while, so that damage is found while other replicas can still help.

mod cleaned;
mod holes;
pub(in crate::log) mod offline;
pub(super) mod online;
#[cfg(test)]
mod online_tests;
mod scrub;
#[cfg(test)]
mod tests;

pub use holes::Hole;
pub use offline::*;
pub use online::{Gap, Gaps, MendError};
pub use scrub::{ScrubPosition, ScrubResult};
