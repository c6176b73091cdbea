//! The released paths under `ottla::sync`.

pub use ottla_base::sync::{
    Mutex, MutexGuard, ReadGuard, RwLock, WriteGuard, broken, end_broker_on_panic, holds, on_broken,
};

pub mod order {
    pub use ottla_base::sync::order::{
        Background, Began, Config, Controller, Direct, DiskNames, DiskOpen, Draws, Journal,
        JournalFile, Lag, Leader, Leaf, Life, Liveness, Loaded, Log, Parked, Partition, Queue,
        Rank, Segment, Serving, Sessions, Streams, Wakeup, WalFiles, WalRecycling, WalSegments,
        Watermarks, Writer,
    };
}
pub mod threads {
    pub use ottla_base::sync::threads::{holders, report};
}
