//! Group commit: decides when the logs of all partitions are synced, and runs blocking disk work
//! off the runtime.

pub mod blocking;
mod disk_full;
pub mod flusher;
pub mod round;
mod small_flushes;

pub use flusher::{Fatal, FatalHook, Flusher};
