//! `ottla doctor`: looks at a broker's machine, its configuration and its cluster, and says what will hurt.
//!
//! Each subject has a file, in which `gather` asks the system and `judge` is a pure function of the answers.

mod clock;
mod cluster;
mod command;
mod directory;
mod disk;
mod examine;
mod finding;
mod limits;
mod network;
mod output;
mod peers;
mod secrets;
mod settings;
mod strangers;

pub use command::{Args, run};
pub(super) use examine::examine;
pub(super) use finding::Check;
pub(super) use output::{json, text};
