//! The replicated state of Iceberg tables (decision 49).

mod config;
mod progress;
mod registry;

pub use config::{ENABLE, TableConfig, ValueFormat};
pub use progress::{Mark, TableCommand, TableProgress};
pub use registry::{Table, TableChange, TableRegistry};
