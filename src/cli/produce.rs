//! `ottla produce`: produces records from standard input in plain line, JSON or CSV format.

mod batcher;
mod command;
mod csv_rows;
mod csv_table;
mod encoding;
mod input;
mod json_key;
mod json_values;
mod lines;
mod shape;
mod structured;
mod text;
mod times;

pub(super) use batcher::{Batcher, record_bytes};
pub use command::{Args, run};
