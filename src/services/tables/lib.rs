//! Topics as Iceberg tables (decision 49).
//!
//! One broker at a time is a table's `committer`. In each `round`, it asks the partitions' leaders
//! to `export` their new records as Parquet files, and adds those in one `commit`, which also has
//! the partitions' offsets. `columns`, `file`, `iceberg`, `progress` and `standing` are pure.

mod catalog;
mod columns;
mod commit;
mod committer;
mod dispatch;
mod envelope;
mod environment;
mod error;
mod export;
mod file;
mod iceberg;
mod leaders;
mod maintenance;
mod messages;
mod peers;
mod progress;
mod requests;
mod round;
mod runtime;
mod service;
mod standing;
mod status;
#[cfg(feature = "test-kit")]
pub mod test_kit;
mod totals;
mod warehouse;

pub use environment::Settings;
pub use service::Tables;
