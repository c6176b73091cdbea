//! The admin API of cluster links, which the CLI, the console and the brokers share.

mod request;
mod settings;
mod status;
pub mod topics;
pub mod translate;
pub mod view;

pub use request::{
    Action, FailoverOptions, LinkRequest, Outcome, PromoteOptions, change, describe,
};
pub use settings::{Patterns, Settings};
pub use status::{
    LinkStatus, MirrorState, MirrorStatus, Progress, SyncStatus, UnmirroredState, UnmirroredTopic,
    counted_offsets,
};
