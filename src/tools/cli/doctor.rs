//! `ottla doctor`: checks a broker's host, configuration and cluster for problems.
//!
//! Each area has its own module, in which `gather` queries the system and `evaluate` is a pure
//! function that turns the results into findings.

mod clock;
mod cluster;
mod command;
mod directory;
mod disk;
mod examine;
mod exposure;
mod finding;
mod limits;
mod network;
mod output;
mod peers;
mod queues;
mod secrets;
mod settings;
mod storage;

pub use command::{Args, run};
pub(super) use examine::examine;
pub(super) use finding::Check;
pub(crate) use limits::memory_problem;
pub(super) use output::{json, text};
