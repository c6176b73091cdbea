//! The types that a field can have, and how numbers are encoded.

use super::wire::{Item, WireType};

/// A field's type. The indexes refer to the schema's tables of enums and messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Double,
    Float,
    Int64,
    Uint64,
    Int32,
    Fixed64,
    Fixed32,
    Bool,
    String,
    Bytes,
    Uint32,
    Sfixed32,
    Sfixed64,
    Sint32,
    Sint64,
    Enum(usize),
    Message(usize),
    Group(usize),
}

/// The scalar types with their names and their numbers in a descriptor.
const SCALARS: [(Kind, &str, i32); 15] = [
    (Kind::Double, "double", 1),
    (Kind::Float, "float", 2),
    (Kind::Int64, "int64", 3),
    (Kind::Uint64, "uint64", 4),
    (Kind::Int32, "int32", 5),
    (Kind::Fixed64, "fixed64", 6),
    (Kind::Fixed32, "fixed32", 7),
    (Kind::Bool, "bool", 8),
    (Kind::String, "string", 9),
    (Kind::Bytes, "bytes", 12),
    (Kind::Uint32, "uint32", 13),
    (Kind::Sfixed32, "sfixed32", 15),
    (Kind::Sfixed64, "sfixed64", 16),
    (Kind::Sint32, "sint32", 17),
    (Kind::Sint64, "sint64", 18),
];

impl Kind {
    pub fn scalar_named(name: &str) -> Option<Self> {
        SCALARS.iter().find(|it| it.1 == name).map(|it| it.0)
    }

    pub fn scalar_numbered(number: i32) -> Option<Self> {
        SCALARS.iter().find(|it| it.2 == number).map(|it| it.0)
    }

    /// Returns the name of a scalar type, or `enum`, `message` or `group`.
    pub fn name(self) -> &'static str {
        self.name_and_number().0
    }

    pub fn descriptor_number(self) -> i32 {
        self.name_and_number().1
    }

    fn name_and_number(self) -> (&'static str, i32) {
        match (SCALARS.iter().find(|it| it.0 == self), self) {
            (Some(scalar), _) => (scalar.1, scalar.2),
            (None, Self::Group(_)) => ("group", 10),
            (None, Self::Enum(_)) => ("enum", 14),
            (None, _) => ("message", 11),
        }
    }

    pub const fn wire_type(self) -> WireType {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => WireType::Fixed64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => WireType::Fixed32,
            Self::String | Self::Bytes | Self::Message(_) => WireType::Delimited,
            Self::Group(_) => WireType::StartGroup,
            _ => WireType::Varint,
        }
    }

    /// Returns the index of a message or group type.
    pub const fn message(self) -> Option<usize> {
        match self {
            Self::Message(index) | Self::Group(index) => Some(index),
            _ => None,
        }
    }

    pub const fn is_map_key(self) -> bool {
        self.message().is_none()
            && !matches!(
                self,
                Self::Double | Self::Float | Self::Bytes | Self::Enum(_)
            )
    }

    pub const fn is_64_bit_integer(self) -> bool {
        matches!(
            self,
            Self::Int64 | Self::Uint64 | Self::Sint64 | Self::Fixed64 | Self::Sfixed64
        )
    }

    /// Returns whether a scalar or enum has its zero value. A negative zero does not count.
    pub fn is_zero(self, item: Item<'_>) -> bool {
        self.integer(item.bits()) == 0 && item.bytes().is_empty()
    }

    /// Decodes an integer or an enum's number.
    pub fn integer(self, bits: u64) -> i128 {
        let unzigzag = |bits: u64| i128::from(bits >> 1) ^ -i128::from(bits & 1);
        match self {
            Self::Int32 | Self::Sfixed32 | Self::Enum(_) => int32(bits).into(),
            Self::Uint32 | Self::Fixed32 => low_bits(bits).into(),
            Self::Sint32 => unzigzag(low_bits(bits).into()),
            Self::Sint64 => unzigzag(bits),
            Self::Int64 | Self::Sfixed64 => bits.cast_signed().into(),
            _ => bits.into(),
        }
    }

    /// Encodes an integer or an enum's number, unless it is out of range.
    pub fn integer_bits(self, value: i128) -> Option<u64> {
        let zigzag = |value: i64| (value << 1 ^ value >> 63).cast_unsigned();
        let narrow = || i32::try_from(value).ok().map(i64::from);
        match self {
            Self::Int32 | Self::Sfixed32 | Self::Enum(_) => narrow().map(i64::cast_unsigned),
            Self::Uint32 | Self::Fixed32 => u32::try_from(value).ok().map(u64::from),
            Self::Sint32 => narrow().map(zigzag),
            Self::Sint64 => i64::try_from(value).ok().map(zigzag),
            Self::Int64 | Self::Sfixed64 => i64::try_from(value).ok().map(i64::cast_unsigned),
            Self::Uint64 | Self::Fixed64 => u64::try_from(value).ok(),
            _ => None,
        }
    }

    /// Decodes a `float` or a `double`.
    pub fn float(self, bits: u64) -> f64 {
        match self {
            Self::Float => f32::from_bits(low_bits(bits)).into(),
            _ => f64::from_bits(bits),
        }
    }

    /// Parses and encodes a `float` or a `double`. A number that is too large becomes infinite.
    pub fn float_bits(self, text: &str) -> Option<u64> {
        match self {
            Self::Float => text.parse().ok().map(|it: f32| it.to_bits().into()),
            _ => text.parse().ok().map(f64::to_bits),
        }
    }
}

/// Returns the low 32 bits, which is how parsers read a varint into a 32-bit field.
pub(super) const fn low_bits(bits: u64) -> u32 {
    let [a, b, c, d, ..] = bits.to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

pub(super) const fn int32(bits: u64) -> i32 {
    low_bits(bits).cast_signed()
}
