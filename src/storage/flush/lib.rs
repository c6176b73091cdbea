//! Group commit: decides when the logs of all partitions are synced, and runs blocking disk work
//! off the runtime.

pub mod blocking;
mod cold_reads;
mod deletions;
mod disk_full;
pub mod flusher;
mod frame_policy;
mod pacer;
pub mod round;
mod small_flushes;

pub use flusher::{Fatal, FatalHook, Flusher};
