//! Parquet files: writing them from typed values, merging them, and their statistics.

mod buffer;
mod rewrite;
mod rows;
mod statistics;
mod writer;

#[cfg(feature = "test-kit")]
pub(crate) use rewrite::read_column;
pub(crate) use rewrite::rewrite;
pub(crate) use rows::{Plan, Rows};
pub(crate) use writer::{EncodedFile, FileWriter};
