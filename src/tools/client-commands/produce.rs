//! `ottla produce`: produces records from standard input in plain line, JSON or CSV format.

mod args;
mod batcher;
mod command;
mod denial;
mod encoding;
mod files;
mod input;
mod json_values;
mod lines;
mod loader;
mod shape;
mod sink;
mod structured;
mod target;
mod times;

pub use args::Args;
pub(super) use batcher::{Batcher, record_bytes};
pub use command::run;
