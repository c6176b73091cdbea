//! Starts and stops a complete broker, given a configuration and an environment. Production, tests
//! and the simulation all use this code.

mod admin_listener;
mod admission;
mod announcements;
mod audit;
mod bootstrap;
mod caught_up;
mod cluster_metrics;
mod compaction;
mod components;
mod data_dir_watch;
pub mod directory;
#[doc(hidden)]
pub mod discovery;
mod disk_report;
mod env;
mod error;
mod failure_timeout;
mod group_metrics;
mod health;
mod history;
pub mod identity;
mod isolated_health;
mod lifecycle;
mod listeners;
mod long_leases;
mod otlp;
mod partition_scan;
mod partitions;
mod queue_metrics;
mod reassignment;
mod registration;
mod remote_offsets;
mod removal;
pub mod repair;
mod resource_metrics;
mod retry;
mod set_aside;
mod startup;
mod storage_metrics;
mod tasks;
mod topic_defaults;
mod transaction_metrics;
pub mod unsafe_recover;
mod upgrade;
mod wal;
pub mod watchdog;

pub use audit::check as check_audit;
pub use env::{Env, Tuning};
pub use error::BrokerError;
pub use lifecycle::Broker;
