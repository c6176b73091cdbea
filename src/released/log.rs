//! The released paths under `ottla::log`.

pub use ottla_log::{
    AbortedTxn, Checkpoint, ColdRange, CorruptRange, CorruptionHandler, DeletedSegments,
    FetchedBatches, FilePosition, FlushPlan, FlushedPoint, Hole, Log, LogAppendInfo, LogConfig,
    LogError, LogPoint, LogReadOutcome, LogRecoveryReport, LogState, OnlineRepairError,
    PreviousShutdown, ReadError, RepairPlan, RepairableRange, SMALL_FLUSH_BYTES, ScrubPosition,
    ScrubResult, SegmentInfo, SegmentName, TOPICS, TimedOffset, TruncatedTail, directory,
    has_reserve_left, is_disk_full, space_for_batches,
};

#[deprecated(note = "renamed to `AbortedTxn`")]
pub type Aborted = ottla_log::AbortedTxn;
#[deprecated(note = "renamed to `CorruptRange`")]
pub type Damage = ottla_log::CorruptRange;
#[deprecated(note = "renamed to `LogAppendInfo`")]
pub type Appended = ottla_log::LogAppendInfo;
#[deprecated(note = "renamed to `CorruptionHandler`")]
pub use ottla_log::CorruptionHandler as DamageHandler;
#[deprecated(note = "renamed to `PreviousShutdown`")]
pub type OpenAfter = ottla_log::PreviousShutdown;
#[deprecated(note = "renamed to `FetchedBatches`")]
pub type Fetched = ottla_log::FetchedBatches;
#[deprecated(note = "renamed to `LogReadOutcome`")]
pub use ottla_log::LogReadOutcome as Reading;
#[deprecated(note = "renamed to `TruncatedTail`")]
pub type CutReport = ottla_log::TruncatedTail;
#[deprecated(note = "renamed to `LogRecoveryReport`")]
pub type Recovered = ottla_log::LogRecoveryReport;
#[deprecated(note = "renamed to `RepairableRange`")]
pub type Gap = ottla_log::RepairableRange;
#[deprecated(note = "renamed to `RepairPlan`")]
pub type Gaps = ottla_log::RepairPlan;
#[deprecated(note = "renamed to `OnlineRepairError`")]
pub use ottla_log::OnlineRepairError as MendError;
#[deprecated(note = "renamed to `DeletedSegments`")]
pub type Deleted = ottla_log::DeletedSegments;
#[deprecated(note = "renamed to `Checkpoint`")]
pub type Descriptor = ottla_log::Checkpoint;
#[deprecated(note = "renamed to `FlushedPoint`")]
pub type Mark = ottla_log::FlushedPoint;
#[deprecated(note = "renamed to `FilePosition`")]
pub type Place = ottla_log::FilePosition;
#[deprecated(note = "renamed to `ScrubPosition`")]
pub type ScrubPlace = ottla_log::ScrubPosition;
#[deprecated(note = "renamed to `ScrubResult`")]
pub type Scrubbed = ottla_log::ScrubResult;
#[deprecated(note = "renamed to `CorruptionHandler`")]
pub use ottla_log::CorruptionHandler as Tender;

pub mod checkpoint {
    pub use ottla_log::checkpoint::{Checkpoint, FilePosition, FlushedPoint};
}
pub mod cleaned {
    pub use ottla_log::cleaned::{
        CleanError, CleanOptions, CleanedChunk, CleanedCopy, CleanedState, CleanerPass,
        CleanerStep, CompactionTarget, DirtyStats, SegmentSwap,
    };

    #[deprecated(note = "renamed to `CleanedChunk`")]
    pub type Lent = ottla_log::cleaned::CleanedChunk;
    #[deprecated(note = "renamed to `DirtyStats`")]
    pub type Dirty = ottla_log::cleaned::DirtyStats;
    #[deprecated(note = "renamed to `CompactionTarget`")]
    pub type Cleaning = ottla_log::cleaned::CompactionTarget;
    #[deprecated(note = "renamed to `CleanerPass`")]
    pub type Pass = ottla_log::cleaned::CleanerPass;
    #[deprecated(note = "renamed to `CleanerStep`")]
    pub type Step = ottla_log::cleaned::CleanerStep;
    #[deprecated(note = "renamed to `SegmentSwap`")]
    pub type Swap = ottla_log::cleaned::SegmentSwap;
}
pub mod descriptor {
    #[deprecated(note = "renamed to `log::checkpoint::Checkpoint`")]
    pub type Descriptor = ottla_log::checkpoint::Checkpoint;
    #[deprecated(note = "renamed to `log::checkpoint::FlushedPoint`")]
    pub type Mark = ottla_log::checkpoint::FlushedPoint;
    #[deprecated(note = "renamed to `log::checkpoint::FilePosition`")]
    pub type Place = ottla_log::checkpoint::FilePosition;
}
pub mod disk {
    pub use ottla_log::disk::{DirEntry, Disk, DiskFile, FileSize, Job, Lane, Open, Space};

    pub mod mem_disk {
        pub use ottla_log::disk::mem_disk::{Counters, Defer, MemDisk};
    }
    pub mod mmap {
        pub use ottla_log::disk::mmap::{MmapDisk, MmapOptions, files_max};
    }
}
pub mod entry {
    pub use ottla_log::entry::{
        EntryBody, EntryFault, EntrySummary, NewEntry, RAFT_MAGIC, RaftEntryKind, StoredEntry,
    };

    #[deprecated(note = "renamed to `EntryBody`")]
    pub use ottla_log::entry::EntryBody as Body;
    #[deprecated(note = "renamed to `EntryFault`")]
    pub use ottla_log::entry::EntryFault as Fault;
}
pub mod epochs {
    pub use ottla_log::epochs::{EpochStart, EpochTable};
}
pub mod journal {
    pub use ottla_log::journal::{
        FORMAT_VERSION, GroupState, JOURNAL, Journal, JournalCallback, JournalError, OnFailure,
    };

    #[deprecated(note = "renamed to `JournalCallback`")]
    pub use ottla_log::journal::JournalCallback as Done;
}
pub mod mem_disk {
    pub use ottla_log::mem_disk::{Counters, Defer, MemDisk};
}
pub mod mmap {
    pub use ottla_log::mmap::{MmapDisk, MmapOptions, files_max};
}
pub mod object {
    pub use ottla_log::object::{
        Chunk, ChunkBatches, ExportLimits, ExportedRange, Footer, FoundRecord, MarkerScan,
        ObjectTransaction, entries_by_index, find_record,
    };
}
pub mod pooled {
    pub use ottla_log::pooled::response_bytes_max;

    #[deprecated(note = "renamed to `response_bytes_max`")]
    pub use ottla_log::pooled::response_bytes_max as answer_bytes_max;
}
pub mod repair {
    pub use ottla_log::repair::{
        ExaminedLog, Hole, OnlineRepairError, RepairPlan, RepairableRange, ScrubPosition,
        ScrubResult, examine,
    };

    #[deprecated(note = "renamed to `RepairableRange`")]
    pub type Gap = ottla_log::repair::RepairableRange;
    #[deprecated(note = "renamed to `RepairPlan`")]
    pub type Gaps = ottla_log::repair::RepairPlan;
    #[deprecated(note = "renamed to `OnlineRepairError`")]
    pub use ottla_log::repair::OnlineRepairError as MendError;
    #[deprecated(note = "renamed to `ExaminedLog`")]
    pub type Examined = ottla_log::repair::ExaminedLog;
}
pub mod retention {
    pub use ottla_log::retention::{NewLogStart, RetentionRules, new_log_start};
}
pub mod set_aside {
    pub use ottla_log::set_aside::remove_expired;
}
pub mod wal {
    pub use ottla_log::wal::{FILE_BYTES, FILES, Wal, WalReplayReport, replay};

    #[deprecated(note = "renamed to `WalReplayReport`")]
    pub type Replayed = ottla_log::wal::WalReplayReport;
}
