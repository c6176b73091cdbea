//! The files of Iceberg's format version 2, other than the data files.

mod avro;
pub(crate) mod manifest;
pub(crate) mod metadata;
