//! Wraps small objects in a magic number and a CRC, because no manifest holds their checksum.

use bytes::Bytes;
use ottla_protocol::batch::crc32c;

use crate::object_store::StoreError;

/// The last byte is the format version.
const MAGIC: [u8; 4] = *b"OTE1";

/// Returns the object that holds `body`.
#[must_use]
pub fn seal(body: &[u8]) -> Bytes {
    [&MAGIC[..], &crc32c(&[body]).to_be_bytes(), body]
        .concat()
        .into()
}

/// Returns the body of the object `name`.
///
/// # Errors
/// Returns [`StoreError::Corrupt`] if the object is not the output of [`seal`].
pub fn open(name: &str, object: &Bytes) -> Result<Bytes, StoreError> {
    match object
        .strip_prefix(&MAGIC)
        .and_then(<[u8]>::split_first_chunk)
    {
        Some((crc, body)) if u32::from_be_bytes(*crc) == crc32c(&[body]) => {
            Ok(object.slice_ref(body))
        }
        _ => Err(StoreError::Corrupt(name.to_owned())),
    }
}
