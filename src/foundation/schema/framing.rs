//! How a record names its schema: by an id before the payload, or by a GUID in a header.

use crate::common::{DEPTH_MAX, PayloadError};

/// The record header that names the key's schema.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The record header that names the value's schema.
pub const VALUE_HEADER: &str = "__value_schema_id";

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

/// The schema that a record names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaRef {
    /// An id, which is unique within a context.
    Id(i32),
    /// A GUID, which is a hash of the schema.
    Guid([u8; 16]),
}

/// A key or value that names its schema.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    /// The schema.
    pub schema: SchemaRef,
    /// The bytes after the id or GUID.
    rest: &'a [u8],
    /// The whole key or value, if a header names the schema.
    unprefixed: Option<&'a [u8]>,
}

impl<'a> Framed<'a> {
    /// Reads the schema's id or GUID from the header if there is one, and from the start of `data`
    /// otherwise. Returns `None` if it is not there.
    #[must_use]
    #[inline]
    pub fn parse(header: Option<&'a [u8]>, data: &'a [u8]) -> Option<Self> {
        let (schema, rest) = match header.unwrap_or(data).split_first()? {
            (&ID_MAGIC, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                (SchemaRef::Id(i32::from_be_bytes(*id)), rest)
            }
            (&GUID_MAGIC, rest) => {
                let (guid, rest) = rest.split_first_chunk()?;
                (SchemaRef::Guid(*guid), rest)
            }
            _ => return None,
        };
        Some(Self {
            schema,
            rest,
            unprefixed: header.map(|_| data),
        })
    }

    /// Returns the message indexes, which only Protobuf records have, and the payload.
    ///
    /// # Errors
    /// Fails if the message indexes are malformed.
    pub fn split(&self, is_protobuf: bool) -> Result<(Vec<i32>, &'a [u8]), PayloadError> {
        let mut rest = self.rest;
        let message = match is_protobuf {
            true => read_indexes(&mut rest)
                .ok_or_else(|| PayloadError::new("the Protobuf message indexes are malformed"))?,
            false => Vec::new(),
        };
        Ok((message, self.unprefixed.unwrap_or(rest)))
    }
}

fn read_indexes(bytes: &mut &[u8]) -> Option<Vec<i32>> {
    let mut next = || {
        let zigzag = prost::encoding::decode_varint(bytes).ok()?;
        i32::try_from(zigzag >> 1).ok().filter(|_| zigzag & 1 == 0)
    };
    match usize::try_from(next()?).ok()? {
        0 => Some(vec![0]),
        count if count > DEPTH_MAX => None,
        count => (0..count).map(|_| next()).collect(),
    }
}

/// Returns the bytes that precede a payload. `message` is empty unless the schema is Protobuf.
#[must_use]
pub fn prefix(id: i32, message: &[i32]) -> Vec<u8> {
    let mut out = vec![ID_MAGIC];
    out.extend(id.to_be_bytes());
    match message {
        [] => {}
        [0] => out.push(0),
        indexes => {
            prost::encoding::encode_varint((indexes.len() as u64) << 1, &mut out);
            for index in indexes {
                prost::encoding::encode_varint(u64::from(index.unsigned_abs()) << 1, &mut out);
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_holds_the_id_and_the_message_indexes() {
        assert_eq!(prefix(258, &[1, 2]), [0, 0, 0, 1, 2, 4, 2, 4]);
        for message in [&[][..], &[0], &[1], &[0, 70]] {
            let data = [prefix(7, message), b"x".to_vec()].concat();
            let framed = Framed::parse(None, &data).unwrap();
            assert_eq!(framed.schema, SchemaRef::Id(7));
            let split = framed.split(!message.is_empty());
            assert_eq!(split, Ok((message.to_vec(), &b"x"[..])));
        }
    }

    #[test]
    fn a_header_takes_precedence_and_leaves_the_payload_whole() {
        let header = [&[1][..], &[9; 16], &[2, 2]].concat();
        let framed = Framed::parse(Some(&header), &[0, 0, 0, 0, 1]).unwrap();
        assert_eq!(framed.schema, SchemaRef::Guid([9; 16]));
        assert_eq!(framed.split(true), Ok((vec![1], &[0, 0, 0, 0, 1][..])));
    }

    #[test]
    fn malformed_prefixes_are_rejected() {
        assert!(Framed::parse(None, b"{}").is_none() && Framed::parse(None, &[0, 1]).is_none());
        for indexes in [&[][..], &[1], &[4, 2], &[0xfe, 0xff, 0xff, 0x7f]] {
            let data = [&[0, 0, 0, 0, 1], indexes].concat();
            assert!(Framed::parse(None, &data).unwrap().split(true).is_err());
        }
    }
}
