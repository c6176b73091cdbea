//! A table's metadata as it was loaded.

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::iceberg::metadata::Metadata;

/// A version of a table that was current when it was loaded.
#[derive(Clone)]
pub(crate) struct Loaded {
    pub(crate) metadata: Metadata,
    /// The metadata as the catalog has it.
    pub(crate) json: Bytes,
    pub(crate) metadata_location: String,
    /// The number in the file's name. An external catalog has none.
    pub(super) version: u64,
}

impl Loaded {
    pub(super) fn parse(json: Bytes, metadata_location: String, version: u64) -> Result<Self> {
        let metadata = serde_json::from_slice(&json);
        let metadata = metadata
            .map_err(|why| Error::failed(format!("cannot read {metadata_location}: {why}. Put back an intact copy, or delete that file and run `ottla table rebuild`")))?;
        Ok(Self {
            metadata,
            json,
            metadata_location,
            version,
        })
    }
}
