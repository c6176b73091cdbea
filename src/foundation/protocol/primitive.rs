//! The primitive types of the wire protocol: a bounds-checked frame reader, and a writer that
//! splices in records without copying them.
//!
//! Invariants: a read never goes past the end of the frame or of the enclosing tagged field. Every
//! length or count from the wire is checked against the remaining bytes before it is used. The
//! vectors of one message together stay within the reader's heap limit. No input causes a panic.
//!
//! Integers are big-endian. Flexible versions (KIP-482) use compact lengths: a varint of the length
//! plus 1, or 0 for null.

use bytes::Bytes;

use crate::value::{Records, Text};

/// The maximum number of tagged fields in one struct. Known messages have at most four.
pub const MAX_TAGS: u32 = 256;
/// Record slices shorter than this are copied into the frame, because a separate slice would cost
/// more than the copy.
pub const SPLICE_MIN_BYTES: usize = 512;

/// An error while decoding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The frame or tagged field ends in the middle of a value.
    #[error("{missing} bytes are missing")]
    Truncated {
        /// The number of additional bytes that the value needs.
        missing: usize,
    },
    /// An array declares more elements than the rest of the frame can hold.
    #[error(
        "an array declares {count} elements of at least {element_bytes} bytes, but only \
         {remaining} bytes remain"
    )]
    Count {
        /// The declared number of elements.
        count: usize,
        /// The minimum encoded size of an element.
        element_bytes: usize,
        /// The number of bytes left in the frame.
        remaining: usize,
    },
    /// The decoded message would take more memory than the reader allows.
    #[error("the decoded message would take more memory than allowed")]
    TooMuchMemory,
    /// A field is null but is not nullable in this version.
    #[error("a non-nullable field is null")]
    Null,
    /// A string longer than Kafka's limit of 32767 bytes.
    #[error("a string of {0} bytes exceeds the maximum length")]
    TextTooLong(usize),
    /// A string that is not UTF-8.
    #[error("a string is not UTF-8")]
    NotUtf8,
    /// A varint of more than 32 bits.
    #[error("a varint is longer than 32 bits")]
    Varint,
    /// A struct has more than the maximum number of tagged fields.
    #[error("too many tagged fields in one struct: {0}")]
    Tags(u32),
    /// The value of a known tagged field is shorter than the field's declared size.
    #[error("tagged field {tag} has {extra} trailing bytes after its value")]
    TagSize {
        /// The field's tag.
        tag: u32,
        /// The number of trailing bytes.
        extra: usize,
    },
}

/// An error while encoding a message in the requested version. It always indicates a bug in the
/// caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The API does not support the version.
    #[error("{message} has no version {version}")]
    Version {
        /// The name of the message type.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field that is not ignorable has a non-default value, but does not exist in this version.
    #[error("{field} is not supported in version {version}")]
    Field {
        /// The field name.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field is null in a version that does not allow it.
    #[error("{field} may not be null in version {version}")]
    Null {
        /// The field name.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A string, array or frame is too long for its length field.
    #[error("a length of {0} bytes or elements overflows the length field")]
    TooLong(usize),
}

/// The context in which a value is encoded or decoded: the message version, and whether the value
/// is nullable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WireContext {
    /// The message's version.
    pub version: i16,
    /// Whether the version is flexible, meaning that it uses compact lengths and tagged fields.
    pub flexible: bool,
    /// Whether the value may be null.
    pub nullable: bool,
}

/// A source of message fields: either a frame ([`Reader`]) or, in tests, a generator of valid
/// messages.
///
/// A method returns null only if `at` is nullable.
pub trait Source: Sized {
    /// Reads an `INT8`.
    fn i8(&mut self) -> Result<i8, DecodeError>;
    /// Reads an `INT16`.
    fn i16(&mut self) -> Result<i16, DecodeError>;
    /// Reads an `INT32`.
    fn i32(&mut self) -> Result<i32, DecodeError>;
    /// Reads an `INT64`.
    fn i64(&mut self) -> Result<i64, DecodeError>;
    /// Reads a `FLOAT64` (IEEE 754).
    fn f64(&mut self) -> Result<f64, DecodeError> {
        self.i64().map(|bits| f64::from_bits(bits.cast_unsigned()))
    }
    /// Reads a UUID as 16 raw bytes.
    fn uuid(&mut self) -> Result<[u8; 16], DecodeError>;
    /// Reads a string.
    fn text(&mut self, at: WireContext) -> Result<Option<Text>, DecodeError>;
    /// Reads a field of record batches.
    fn records(&mut self, at: WireContext) -> Result<Option<Records>, DecodeError>;
    /// Reads the length of an array. Each element takes at least `element_bytes` on the wire and
    /// `element_heap` in memory.
    fn count(
        &mut self,
        at: WireContext,
        element_bytes: usize,
        element_heap: usize,
    ) -> Result<Option<usize>, DecodeError>;
    /// Reads whether a nullable struct is present.
    fn present(&mut self, at: WireContext) -> Result<bool, DecodeError>;
    /// Reads the tagged field section, calling `read` for each tag. `read` returns `false` if the
    /// tag is unknown.
    fn tags(
        &mut self,
        read: impl FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError>;
}

/// A sequential, bounds-checked reader of a frame.
#[derive(Debug)]
pub struct Reader {
    frame: Bytes,
    at: usize,
    end: usize,
    heap_left: usize,
}

impl Reader {
    /// Creates a reader for `frame` that allows the message's vectors to allocate up to
    /// `max_heap_bytes`.
    #[must_use]
    pub fn new(frame: Bytes, max_heap_bytes: usize) -> Self {
        Self {
            at: 0,
            end: frame.len(),
            frame,
            heap_left: max_heap_bytes,
        }
    }

    /// Returns the number of bytes read so far.
    #[must_use]
    pub fn position(&self) -> usize {
        self.at
    }

    /// Returns the unread bytes.
    #[must_use]
    pub fn rest(&self) -> Bytes {
        self.frame.slice(self.at..self.end)
    }

    fn remaining(&self) -> usize {
        self.end - self.at
    }

    /// Skips `n` bytes and returns their start position.
    #[inline]
    fn skip(&mut self, n: usize) -> Result<usize, DecodeError> {
        if n > self.remaining() {
            return Err(DecodeError::Truncated {
                missing: n - self.remaining(),
            });
        }
        let start = self.at;
        self.at += n;
        Ok(start)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let start = self.skip(N)?;
        Ok(self.frame[start..start + N]
            .try_into()
            .expect("the slice has N bytes"))
    }

    fn slice(&mut self, n: usize) -> Result<Bytes, DecodeError> {
        let start = self.skip(n)?;
        Ok(self.frame.slice(start..start + n))
    }

    /// Reads an unsigned varint of at most 32 bits (KIP-482).
    #[inline]
    pub fn varint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array::<1>()?;
            if shift == 28 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::Varint)
    }

    /// Reads a length prefix, returning `None` for null. Flexible versions use a compact length,
    /// where 0 is null. Other versions use 16 bits for strings and 32 bits for everything else,
    /// where a negative value is null.
    #[inline]
    fn length(&mut self, at: WireContext, short: bool) -> Result<Option<usize>, DecodeError> {
        let length = if at.flexible {
            self.varint()?.checked_sub(1).map(|n| n as usize)
        } else if short {
            usize::try_from(self.i16()?).ok()
        } else {
            usize::try_from(self.i32()?).ok()
        };
        if length.is_none() && !at.nullable {
            return Err(DecodeError::Null);
        }
        Ok(length)
    }

    /// Reads the value of a tagged field whose tag and size have already been read. `read` cannot
    /// read past the end of the field. It is not generic, because every struct would get a copy.
    fn tagged(
        &mut self,
        tag: u32,
        size: usize,
        read: &mut dyn FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        if size > self.remaining() {
            return Err(DecodeError::Truncated {
                missing: size - self.remaining(),
            });
        }
        let outer_end = std::mem::replace(&mut self.end, self.at + size);
        let start = self.at;
        let known = read(self, tag)?;
        let field_end = std::mem::replace(&mut self.end, outer_end);
        if !known {
            assert_eq!(
                self.at, start,
                "the callback must not consume bytes of an unknown tag"
            );
            self.at = field_end;
        }
        match field_end - self.at {
            0 => Ok(()),
            extra => Err(DecodeError::TagSize { tag, extra }),
        }
    }
}

impl Source for Reader {
    #[inline]
    fn i8(&mut self) -> Result<i8, DecodeError> {
        self.array().map(i8::from_be_bytes)
    }

    #[inline]
    fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    #[inline]
    fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    #[inline]
    fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    fn uuid(&mut self) -> Result<[u8; 16], DecodeError> {
        self.array()
    }

    fn text(&mut self, at: WireContext) -> Result<Option<Text>, DecodeError> {
        let Some(length) = self.length(at, true)? else {
            return Ok(None);
        };
        if i16::try_from(length).is_err() {
            return Err(DecodeError::TextTooLong(length));
        }
        Text::from_utf8(self.slice(length)?)
            .map(Some)
            .ok_or(DecodeError::NotUtf8)
    }

    fn records(&mut self, at: WireContext) -> Result<Option<Records>, DecodeError> {
        let Some(length) = self.length(at, false)? else {
            return Ok(None);
        };
        Ok(Some(Records::from(self.slice(length)?)))
    }

    fn count(
        &mut self,
        at: WireContext,
        element_bytes: usize,
        element_heap: usize,
    ) -> Result<Option<usize>, DecodeError> {
        let Some(count) = self.length(at, false)? else {
            return Ok(None);
        };
        let remaining = self.remaining();
        if count > remaining / element_bytes.max(1) {
            return Err(DecodeError::Count {
                count,
                element_bytes,
                remaining,
            });
        }
        let heap = count
            .checked_mul(element_heap)
            .and_then(|heap| self.heap_left.checked_sub(heap));
        self.heap_left = heap.ok_or(DecodeError::TooMuchMemory)?;
        Ok(Some(count))
    }

    fn present(&mut self, at: WireContext) -> Result<bool, DecodeError> {
        let present = self.i8()? >= 0;
        if present || at.nullable {
            Ok(present)
        } else {
            Err(DecodeError::Null)
        }
    }

    fn tags(
        &mut self,
        mut read: impl FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        let count = self.varint()?;
        if count > MAX_TAGS {
            return Err(DecodeError::Tags(count));
        }
        for _ in 0..count {
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            self.tagged(tag, size, &mut read)?;
        }
        Ok(())
    }
}

/// Builds a frame. Small values are written to one buffer, and records are kept as separate slices
/// to avoid copying them.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: Vec<u8>,
    /// The record slices in order, each with the position in `buffer` at which it is inserted.
    splices: Vec<(usize, Bytes)>,
    spliced_bytes: usize,
}

impl Writer {
    /// Creates a writer whose buffer for small values has a capacity of `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            buffer: Vec::with_capacity(bytes),
            ..Self::default()
        }
    }

    /// Returns the total number of bytes written.
    #[must_use]
    pub fn len(&self) -> usize {
        self.buffer.len() + self.spliced_bytes
    }

    /// Returns whether nothing has been written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes raw bytes without a length prefix.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Writes an `INT8`.
    #[inline]
    pub fn i8(&mut self, value: i8) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an `INT16`.
    #[inline]
    pub fn i16(&mut self, value: i16) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an `INT32`.
    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an `INT64`.
    #[inline]
    pub fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    /// Writes an unsigned varint.
    #[inline]
    pub fn varint(&mut self, mut value: u32) {
        while value > 0x7f {
            self.buffer.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.buffer.push(value.to_le_bytes()[0]);
    }

    /// Writes the length prefix of a string, array or byte field. `None` is encoded as null.
    #[inline]
    fn length(
        &mut self,
        at: WireContext,
        short: bool,
        length: Option<usize>,
    ) -> Result<(), EncodeError> {
        let max = if short {
            i16::MAX.unsigned_abs().into()
        } else {
            i32::MAX.unsigned_abs()
        };
        let length = match length.map(|n| (n, u32::try_from(n))) {
            Some((_, Ok(n))) if n <= max => Some(n),
            Some((n, _)) => return Err(EncodeError::TooLong(n)),
            None => None,
        };
        if at.flexible {
            self.varint(length.map_or(0, |n| n + 1));
        } else if short {
            self.i16(length.map_or(-1, |n| {
                i16::try_from(n).expect("compared with the maximum above")
            }));
        } else {
            self.i32(length.map_or(-1, |n| {
                i32::try_from(n).expect("compared with the maximum above")
            }));
        }
        Ok(())
    }

    /// Writes a string, or null.
    pub fn text(&mut self, at: WireContext, text: Option<&str>) -> Result<(), EncodeError> {
        self.length(at, true, text.map(str::len))?;
        self.raw(text.unwrap_or_default().as_bytes());
        Ok(())
    }

    /// Writes the length of an array, or null.
    #[inline]
    pub fn count(&mut self, at: WireContext, count: Option<usize>) -> Result<(), EncodeError> {
        self.length(at, false, count)
    }

    /// Writes record batches. Only small slices are copied.
    pub fn records(
        &mut self,
        at: WireContext,
        records: Option<&Records>,
    ) -> Result<(), EncodeError> {
        self.length(at, false, records.map(Records::len))?;
        for slice in records.into_iter().flat_map(Records::slices) {
            if slice.len() < SPLICE_MIN_BYTES {
                self.raw(slice);
            } else {
                self.splices.push((self.buffer.len(), slice.clone()));
                self.spliced_bytes += slice.len();
            }
        }
        Ok(())
    }

    /// Writes a tagged field: the tag, the size, and the value produced by `write`.
    ///
    /// # Panics
    /// Panics if `write` splices in records. No Kafka message has records in a tagged field.
    pub fn tagged(
        &mut self,
        tag: u32,
        write: impl FnOnce(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        self.varint(tag);
        let (start, splices) = (self.buffer.len(), self.splices.len());
        write(self)?;
        assert_eq!(
            self.splices.len(),
            splices,
            "a tagged field must not contain records"
        );
        let end = self.buffer.len();
        let size = u32::try_from(end - start).map_err(|_| EncodeError::TooLong(end - start))?;
        self.varint(size);
        // The size is only known after the value is written, so rotate it to the front of the
        // value.
        let size_bytes = self.buffer.len() - end;
        self.buffer[start..].rotate_right(size_bytes);
        Ok(())
    }

    /// Overwrites the first four bytes with `value`.
    ///
    /// # Panics
    /// Panics if fewer than four bytes have been written.
    pub fn patch_front(&mut self, value: i32) {
        self.buffer[..4].copy_from_slice(&value.to_be_bytes());
    }

    /// Returns the written bytes as one contiguous buffer.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        if self.splices.is_empty() {
            self.buffer.into()
        } else {
            self.into_chunks().concat().into()
        }
    }

    /// Returns the written bytes, in order, as slices for one vectored write.
    #[must_use]
    pub fn into_chunks(self) -> Vec<Bytes> {
        let mut chunks = Vec::with_capacity(self.splices.len() * 2 + 1);
        let mut small = Bytes::from(self.buffer);
        let mut taken = 0;
        for (place, slice) in self.splices {
            if place > taken {
                chunks.push(small.split_to(place - taken));
                taken = place;
            }
            chunks.push(slice);
        }
        if !small.is_empty() {
            chunks.push(small);
        }
        chunks
    }
}

#[cfg(test)]
mod tests;
