//! Protobuf's wire format.

use crate::common::{DEPTH_MAX, PayloadError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    StartGroup = 3,
    EndGroup = 4,
    Fixed32 = 5,
}

impl WireType {
    pub const fn is_number(self) -> bool {
        matches!(self, Self::Varint | Self::Fixed64 | Self::Fixed32)
    }

    pub const fn description(self) -> &'static str {
        match self {
            Self::Varint => "a varint",
            Self::Fixed64 => "a 64-bit value",
            Self::Delimited => "a length-delimited value",
            Self::StartGroup => "a group",
            Self::EndGroup => "the end of a group",
            Self::Fixed32 => "a 32-bit value",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Tag {
    pub number: u32,
    pub wire_type: WireType,
}

/// An encoded value: the bits of a number, or the contents of a string, message or group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Item<'a> {
    pub const fn bits(self) -> u64 {
        match self {
            Self::Number(bits) => bits,
            Self::Bytes(_) => 0,
        }
    }

    pub const fn bytes(self) -> &'a [u8] {
        match self {
            Self::Number(_) => &[],
            Self::Bytes(bytes) => bytes,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    #[error("the data ends in the middle of a value")]
    Truncated,
    #[error("a varint is too long")]
    LongVarint,
    #[error("a field number is out of range")]
    FieldNumber,
    #[error("a tag has an invalid wire type")]
    UnknownWireType,
    #[error("the start and end tags of a group do not match")]
    UnmatchedGroup,
    #[error("messages are nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
}

impl From<WireError> for PayloadError {
    fn from(error: WireError) -> Self {
        Self::new(error.to_string())
    }
}

#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub const fn new(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    /// Reads the next field, or returns `None` at the end.
    pub fn next_field(&mut self) -> Result<Option<(Tag, Item<'a>)>, WireError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.tag()?;
        Ok(Some((tag, self.item(tag, 0)?)))
    }

    #[inline]
    pub fn tag(&mut self) -> Result<Tag, WireError> {
        let bits = u32::try_from(self.varint::<5>()?).map_err(|_| WireError::FieldNumber)?;
        let wire_type = match bits & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Delimited,
            3 => WireType::StartGroup,
            4 => WireType::EndGroup,
            5 => WireType::Fixed32,
            _ => return Err(WireError::UnknownWireType),
        };
        match bits >> 3 {
            0 => Err(WireError::FieldNumber),
            number => Ok(Tag { number, wire_type }),
        }
    }

    /// Reads the value after a tag. `depth` is that of the enclosing message.
    #[inline]
    pub fn item(&mut self, tag: Tag, depth: usize) -> Result<Item<'a>, WireError> {
        match tag.wire_type {
            WireType::Delimited => self.delimited().map(Item::Bytes),
            WireType::StartGroup => self.group(tag.number, depth + 1).map(Item::Bytes),
            WireType::EndGroup => Err(WireError::UnmatchedGroup),
            number => self.number(number).map(Item::Number),
        }
    }

    #[inline]
    pub fn number(&mut self, wire_type: WireType) -> Result<u64, WireError> {
        match wire_type {
            WireType::Fixed64 => self.fixed().map(u64::from_le_bytes),
            WireType::Fixed32 => self.fixed().map(|it| u32::from_le_bytes(it).into()),
            _ => self.varint::<10>(),
        }
    }

    #[inline]
    pub fn delimited(&mut self) -> Result<&'a [u8], WireError> {
        let length = usize::try_from(self.varint::<5>()?).unwrap_or(usize::MAX);
        self.rest.split_off(..length).ok_or(WireError::Truncated)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(WireError::Truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a varint. Google's parsers allow five bytes for tags and lengths, and ten for values.
    #[inline]
    fn varint<const BYTES_MAX: usize>(&mut self) -> Result<u64, WireError> {
        let mut value = 0;
        for at in 0..BYTES_MAX {
            let byte = *self.rest.get(at).ok_or(WireError::Truncated)?;
            value |= u64::from(byte & 0x7f) << (7 * at);
            if byte < 0x80 && (at < 9 || byte <= 1) {
                self.rest = &self.rest[at + 1..];
                return Ok(value);
            }
        }
        Err(WireError::LongVarint)
    }

    fn group(&mut self, number: u32, depth: usize) -> Result<&'a [u8], WireError> {
        if depth > DEPTH_MAX {
            return Err(WireError::TooDeep);
        }
        let start = self.rest;
        loop {
            let length = start.len() - self.rest.len();
            let tag = self.tag()?;
            if tag.wire_type == WireType::EndGroup && tag.number == number {
                return Ok(&start[..length]);
            }
            self.item(tag, depth)?;
        }
    }
}

pub(super) fn put_tag(out: &mut Vec<u8>, number: u32, wire_type: WireType) {
    prost::encoding::encode_varint(u64::from(number) << 3 | wire_type as u64, out);
}

pub(super) fn put_number(out: &mut Vec<u8>, wire_type: WireType, bits: u64) {
    match wire_type {
        WireType::Fixed64 => out.extend(bits.to_le_bytes()),
        WireType::Fixed32 => out.extend(&bits.to_le_bytes()[..4]),
        _ => prost::encoding::encode_varint(bits, out),
    }
}

/// Appends a field. For a number, `wire_type` selects the encoding.
pub(super) fn put_field(out: &mut Vec<u8>, number: u32, wire_type: WireType, item: Item<'_>) {
    put_tag(out, number, wire_type);
    match (item, wire_type) {
        (Item::Number(bits), _) => put_number(out, wire_type, bits),
        (Item::Bytes(bytes), WireType::StartGroup) => {
            out.extend(bytes);
            put_tag(out, number, WireType::EndGroup);
        }
        (Item::Bytes(bytes), _) => {
            put_number(out, WireType::Varint, bytes.len() as u64);
            out.extend(bytes);
        }
    }
}

pub(super) fn put_bytes(out: &mut Vec<u8>, number: u32, bytes: impl AsRef<[u8]>) {
    put_field(
        out,
        number,
        WireType::Delimited,
        Item::Bytes(bytes.as_ref()),
    );
}

pub(super) fn put_int(out: &mut Vec<u8>, number: u32, value: i32) {
    let bits = i64::from(value).cast_unsigned();
    put_field(out, number, WireType::Varint, Item::Number(bits));
}
