//! The controller's state about cluster links (decision 43). Requires cluster version 16.

mod failover;
mod records;
mod registry;
mod source;

pub use failover::{
    EarlierGroup, Failover, FailoverPlan, ForcedAbort, Reversal, ReversedPartition,
};
pub use records::{Link, LinkChange, Mirror, MirrorPhase, ProducerIdRange, SchemaSync};
pub use registry::LinkRegistry;
pub use source::{
    SettingKind, SourceChange, SourceRecords, SourceState, SourceTopic, SyncedSetting, TaskWarnings,
};
