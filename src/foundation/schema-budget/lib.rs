//! A broker's memory budget for parsed schemas and for the work with them: validation, decoding,
//! encoding and registration (decision 38).
//!
//! The budget has three fixed shares: the cache of parsed schemas, small work and large work. Small
//! work therefore never waits behind large work, and no work waits for the cache.
//!
//! Work never waits while it holds memory. If its reservation cannot grow, it releases everything,
//! queues for the total that it now knows, and starts again.

mod budget;
mod cache;
mod dedicated_thread;
mod shortage;
#[cfg(test)]
mod tests;
mod turns;

pub use budget::{BudgetUsage, MemoryBudget, Reservation, WAIT_MAX};
pub use cache::{Cache, CacheKey, CachedSchema};
pub use shortage::Shortage;
