//! The binary encoding of state machine commands and snapshots. Integers are big-endian, lengths
//! and counts are `u32`, and there are no optional fields.
//!
//! Decoding is bounded: a length or count is accepted only if enough input remains. Each error
//! names the field that was being read. Strings must be UTF-8. Equal values encode to identical
//! bytes.

use bytes::{BufMut, Bytes};
pub use ottla_machine::StateError;

/// Encodes state machine commands and snapshots.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    /// Creates a writer whose first byte is `tag`, which is a snapshot version or a command tag.
    #[must_use]
    pub fn tagged(tag: u8) -> Self {
        Self { bytes: vec![tag] }
    }

    /// Returns the encoded bytes.
    #[must_use]
    pub fn finish(self) -> Bytes {
        Bytes::from(self.bytes)
    }

    /// Writes a byte.
    pub fn u8(&mut self, value: u8) {
        self.bytes.put_u8(value);
    }

    /// Writes a big-endian `i16`.
    pub fn i16(&mut self, value: i16) {
        self.bytes.put_i16(value);
    }

    /// Writes a big-endian `i32`.
    pub fn i32(&mut self, value: i32) {
        self.bytes.put_i32(value);
    }

    /// Writes a big-endian `i64`.
    pub fn i64(&mut self, value: i64) {
        self.bytes.put_i64(value);
    }

    /// Writes a big-endian `u64`.
    pub fn u64(&mut self, value: u64) {
        self.bytes.put_u64(value);
    }

    /// Writes bytes without a length prefix.
    pub fn raw(&mut self, value: &[u8]) {
        self.bytes.put_slice(value);
    }

    /// Writes the number of items that follow.
    ///
    /// # Panics
    /// Panics if `items` does not fit in a `u32`. The limits on the state keep counts far below
    /// that.
    pub fn count(&mut self, items: usize) {
        self.bytes
            .put_u32(u32::try_from(items).expect("state is bounded far below 2^32 items"));
    }

    /// Writes a length-prefixed string.
    pub fn text(&mut self, value: &str) {
        self.count(value.len());
        self.raw(value.as_bytes());
    }
}

/// Decodes the output of a [`Writer`].
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Returns the unread bytes.
    pub(crate) const fn rest(self) -> &'a [u8] {
        self.bytes
    }

    /// Creates a reader positioned at the start of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// Reads the next `N` bytes.
    ///
    /// # Errors
    /// Returns an error if fewer than `N` bytes remain.
    pub fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], StateError> {
        let (value, rest) = self
            .bytes
            .split_first_chunk()
            .ok_or(StateError::CutShort(what))?;
        self.bytes = rest;
        Ok(*value)
    }

    /// Reads a byte.
    ///
    /// # Errors
    /// Returns an error if the input is truncated.
    pub fn u8(&mut self, what: &'static str) -> Result<u8, StateError> {
        self.array::<1>(what).map(|[byte]| byte)
    }

    /// Reads a big-endian `i16`.
    ///
    /// # Errors
    /// Returns an error if the input is truncated.
    pub fn i16(&mut self, what: &'static str) -> Result<i16, StateError> {
        self.array(what).map(i16::from_be_bytes)
    }

    /// Reads a big-endian `i32`.
    ///
    /// # Errors
    /// Returns an error if the input is truncated.
    pub fn i32(&mut self, what: &'static str) -> Result<i32, StateError> {
        self.array(what).map(i32::from_be_bytes)
    }

    /// Reads a big-endian `i64`.
    ///
    /// # Errors
    /// Returns an error if the input is truncated.
    pub fn i64(&mut self, what: &'static str) -> Result<i64, StateError> {
        self.array(what).map(i64::from_be_bytes)
    }

    /// Reads a big-endian `u64`.
    ///
    /// # Errors
    /// Returns an error if the input is truncated.
    pub fn u64(&mut self, what: &'static str) -> Result<u64, StateError> {
        self.array(what).map(u64::from_be_bytes)
    }

    /// Reads an item count and checks it against the remaining input, given that each item takes at
    /// least `item_bytes`. The result is therefore safe to use as an allocation size.
    ///
    /// # Errors
    /// Returns an error if the input is truncated or too short to hold that many items.
    pub fn count(&mut self, item_bytes: usize, what: &'static str) -> Result<usize, StateError> {
        let count = usize::try_from(u32::from_be_bytes(self.array(what)?)).expect("32 bits fit");
        if count > self.bytes.len() / item_bytes.max(1) {
            Err(StateError::CutShort(what))
        } else {
            Ok(count)
        }
    }

    /// Reads a length-prefixed string.
    ///
    /// # Errors
    /// Returns an error if the input is truncated or the string is not valid UTF-8.
    pub fn text(&mut self, what: &'static str) -> Result<&'a str, StateError> {
        std::str::from_utf8(self.bytes(what)?).map_err(|_| StateError::Invalid(what))
    }

    /// Reads a length-prefixed byte string.
    ///
    /// # Errors
    /// Returns an error if the input is truncated.
    pub fn bytes(&mut self, what: &'static str) -> Result<&'a [u8], StateError> {
        let length = self.count(1, what)?;
        let (bytes, rest) = self.bytes.split_at(length);
        self.bytes = rest;
        Ok(bytes)
    }

    /// Reads the version prefix and checks that it equals `known`.
    ///
    /// # Errors
    /// Returns an error if the version is missing or different.
    pub fn version(&mut self, known: u8) -> Result<(), StateError> {
        match self.u8("version")? {
            version if version == known => Ok(()),
            version => Err(StateError::Newer {
                what: "version",
                number: version.into(),
            }),
        }
    }

    /// Reads and returns the version prefix, checking that it is in the range `known`.
    ///
    /// # Errors
    /// Returns an error if the version is missing or outside that range.
    pub fn versions(&mut self, known: std::ops::RangeInclusive<u8>) -> Result<u8, StateError> {
        match self.u8("version")? {
            version if known.contains(&version) => Ok(version),
            version => Err(StateError::Newer {
                what: "version",
                number: version.into(),
            }),
        }
    }

    /// Checks that the whole input has been consumed.
    ///
    /// # Errors
    /// Returns an error if there are trailing bytes.
    pub fn end(&self) -> Result<(), StateError> {
        if self.bytes.is_empty() {
            Ok(())
        } else {
            Err(StateError::Trailing(self.bytes.len()))
        }
    }
}
