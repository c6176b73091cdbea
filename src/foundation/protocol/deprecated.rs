//! Deprecated names of renamed methods.

use std::io;

use crate::compression::{Compression, CompressionError};
use crate::error_code::ErrorCode;

impl Compression {
    /// Deprecated name of [`Self::map_read_error`].
    #[deprecated(note = "renamed to `map_read_error`")]
    pub fn failed(self, source: io::Error, max_bytes: usize) -> CompressionError {
        self.map_read_error(source, max_bytes)
    }
}

impl ErrorCode {
    /// Deprecated name of [`Self::needs_metadata_refresh`].
    #[deprecated(note = "renamed to `needs_metadata_refresh`")]
    pub fn asks_for_metadata(self) -> bool {
        self.needs_metadata_refresh()
    }
}
