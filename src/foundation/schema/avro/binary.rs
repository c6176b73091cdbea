//! The primitives of Avro's binary encoding.

use crate::common::PayloadError;

/// The unread part of a payload.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub &'a [u8]);

/// The header of a block of an array or map.
pub(super) struct Block {
    /// Zero at the end of the array or map.
    pub count: u64,
    /// The size of the items in bytes, if the writer gave it.
    pub size: Option<usize>,
}

impl<'a> Reader<'a> {
    pub const fn remaining(&self) -> usize {
        self.0.len()
    }

    pub fn take(&mut self, length: usize) -> Result<&'a [u8], PayloadError> {
        let split = self.0.split_at_checked(length);
        let (bytes, rest) = split.ok_or_else(|| self.truncated(length))?;
        self.0 = rest;
        Ok(bytes)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], PayloadError> {
        let split = self.0.split_first_chunk();
        let (bytes, rest) = split.ok_or_else(|| self.truncated(N))?;
        self.0 = rest;
        Ok(*bytes)
    }

    #[cold]
    fn truncated(&self, needed: usize) -> PayloadError {
        PayloadError::new(match self.remaining() {
            0 => "the payload ends too early".to_owned(),
            left => format!("the payload ends too early, after {left} of {needed} bytes"),
        })
    }

    #[inline]
    pub fn boolean(&mut self) -> Result<bool, PayloadError> {
        match self.array()? {
            [byte @ 0..=1] => Ok(byte == 1),
            [byte] => Err(PayloadError::new(format!("{byte} is not a boolean"))),
        }
    }

    pub fn int(&mut self) -> Result<i32, PayloadError> {
        let value = self.varint(32)?;
        i32::try_from(value).map_err(|_| PayloadError::new("the int is out of range"))
    }

    pub fn long(&mut self) -> Result<i64, PayloadError> {
        self.varint(64)
    }

    #[inline]
    fn varint(&mut self, bits: u32) -> Result<i64, PayloadError> {
        // Most lengths and indexes have one byte.
        if let [byte @ 0..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(i64::from(byte >> 1) ^ -i64::from(byte & 1));
        }
        let (mut zigzag, mut shift) = (0_u64, 0);
        loop {
            let [byte] = self.array()?;
            if bits - shift < 7 && byte >> (bits - shift) != 0 {
                return Err(PayloadError::new(format!(
                    "the integer has more than {bits} bits"
                )));
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
            shift += 7;
        }
    }

    #[inline]
    fn length(&mut self) -> Result<usize, PayloadError> {
        let length = self.long()?;
        usize::try_from(length)
            .map_err(|_| PayloadError::new(format!("the length {length} is invalid")))
    }

    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], PayloadError> {
        let length = self.length()?;
        self.take(length)
    }

    pub fn string(&mut self) -> Result<&'a str, PayloadError> {
        str::from_utf8(self.bytes()?).map_err(|_| PayloadError::new("the string is not UTF-8"))
    }

    /// Reads the index of a union's branch or of an enum's symbol, and returns that item.
    pub fn choice<'i, T>(&mut self, items: &'i [T], of: &str) -> Result<&'i T, PayloadError> {
        let index = self.int()?;
        let item = usize::try_from(index).ok().and_then(|it| items.get(it));
        item.ok_or_else(|| {
            let count = items.len();
            PayloadError::new(format!("the index {index} is not one of the {count} {of}"))
        })
    }

    pub fn block(&mut self) -> Result<Block, PayloadError> {
        let count = self.long()?;
        Ok(Block {
            count: count.unsigned_abs(),
            size: (count < 0).then(|| self.length()).transpose()?,
        })
    }
}

pub(super) fn write_long(out: &mut Vec<u8>, value: i64) {
    prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), out);
}

/// Writes a length, count or index.
pub(super) fn write_size(out: &mut Vec<u8>, size: usize) {
    prost::encoding::encode_varint((size as u64) << 1, out);
}

pub(super) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_size(out, bytes.len());
    out.extend_from_slice(bytes);
}
