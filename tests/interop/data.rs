//! Data in and out by hand: `ottla produce` with JSON and CSV, and `ottla topic export` and
//! `import`.
//!
//! The tests run the real binary. librdkafka writes the records that are exported and reads those
//! that are imported, so a mistake that Ottla's writer and reader share does not pass.

mod archives;
mod json;
mod kit;
mod schema_imports;
mod schemas;
mod tables;
mod topics;
