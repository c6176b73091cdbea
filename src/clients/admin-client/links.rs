//! The admin API of cluster links, which the CLI, the console and the brokers share.

mod request;
mod settings;
mod status;
pub mod topics;

pub use request::{
    Action, FailoverOptions, LinkRequest, Outcome, PromoteOptions, change, describe,
};
pub use settings::{Patterns, Settings};
pub use status::{LinkStatus, MirrorState, MirrorStatus, Progress, SyncStatus, counted_offsets};
