//! The format of a log range in an object store (decision 30): the entries as they are on disk,
//! followed by a footer.

mod chunk;
mod export;
mod footer;
#[cfg(test)]
mod tests;

pub use chunk::{ChunkBatches, FoundRecord, entries_by_index, find_record};
pub use export::{ExportLimits, ExportedRange, MarkerScan};
pub use footer::{Chunk, Footer, ObjectTransaction};
