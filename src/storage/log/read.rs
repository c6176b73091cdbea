//! Log reads: by Raft index for followers and the state machine, and by offset or timestamp for
//! clients.

mod aborted;
mod by_index;
mod by_offset;
mod lookup;

pub use by_index::LogPoint;
pub use by_offset::{ColdRange, FetchedBatches, LogReadOutcome};
pub use lookup::TimedOffset;
