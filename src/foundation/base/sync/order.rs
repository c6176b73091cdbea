//! The lock order.

/// A position in the lock order.
pub trait Rank {
    /// The lock's rank. Threads acquire locks in ascending rank order.
    const AT: u8;
    /// The lock's name, used in diagnostics.
    const NAME: &'static str;
}

macro_rules! in_order {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        enum At { $($name,)* }
        pub(super) const NAMES: &[&str] = &[$(stringify!($name),)*];
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug)]
            pub struct $name;

            impl Rank for $name {
                const AT: u8 = At::$name as u8;
                const NAME: &'static str = stringify!($name);
            }
        )*
    };
}

// Locks must be acquired in the order listed, from top to bottom.
in_order! {
    /// The groups that this broker serves (`raft/node`).
    Serving,
    /// The latest term whose first entry was applied, for each group (`raft/node`).
    Began,
    /// The follower lag of the groups that this broker leads (`raft/node`).
    Lag,
    /// The failure detector's random number generator (`raft/node`).
    Draws,
    /// A replica's topic config.
    Config,
    /// Replies that wait until an entry is applied (`replica/proposals`).
    Parked,
    /// A partition leader's in-flight proposals (`replica/leader`).
    Leader,
    /// The share groups of a partition that this broker leads (`queue/partition`).
    Queue,
    /// A partition's state machine.
    Partition,
    /// Held while both copies of a value are updated (`base/sync/left_right`).
    LeftRightWriter,
    /// The controller's state machine, which holds the cluster metadata.
    Controller,
    /// The failure detector.
    Liveness,
    /// The entries that a follower appends without its Raft core (`raft/direct`).
    Direct,
    /// The state of a log's single writer.
    Writer,
    /// The deletion of segment files (`flush/deletions`).
    Deletion,
    /// Background work on a log's files (`log/background`).
    Background,
    /// The log state shared between readers and the writer.
    Log,
    /// The segments whose whole index is in memory.
    Loaded,
    /// The write-ahead log, held by the thread that recycles or erases its files.
    WalRecycling,
    /// The write-ahead log's files, held by the thread that writes a frame.
    WalFiles,
    /// A file of the write-ahead log, held by the thread that writes zeros to it.
    WalZeroing,
    /// The set of segments that have records in the write-ahead log.
    WalSegments,
    /// One segment.
    Segment,
    /// The unwritten end of a segment, held while it is written (`log/segment/tail`).
    SegmentTail,
    /// The journal's file, held by the thread that commits.
    JournalFile,
    /// The journal's in-memory state and pending writes.
    Journal,
    /// The file that records how the broker's run ended, held while it is written
    /// (`broker/identity`).
    Life,
    /// A disk's files by name.
    DiskNames,
    /// The set of a disk's files that are open or mapped.
    DiskOpen,
    /// A partition's watermarks.
    Watermarks,
    /// The fetch sessions.
    Sessions,
    /// The append streams to a peer (`raft/transport/link`).
    Streams,
    /// The frames that wait for a connection (`raft/transport/outbox`).
    Outbox,
    /// Any other lock. A thread that holds a leaf lock may only wake tasks.
    Leaf,
    /// The locks that waking a task takes (`raft/shard`).
    Wakeup,
}
