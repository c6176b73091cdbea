//! The options of encoding and decoding.

use crate::common::{DECODED_BYTES_MAX, Input};
use crate::text::TextOptions;

/// How JSON spells an Avro decimal in a string. Numbers, bare and wrapped union values, and
/// RFC 3339 times are accepted with each of these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JsonEncoding {
    /// Digits are a number and binary data is bytes, both with a warning. Other text is refused.
    #[default]
    Default,
    /// The string spells a number.
    Plain,
    /// The string has one character for each byte, as in Avro's JSON encoding.
    Avro,
}

/// How a value is encoded as a record.
#[derive(Clone, Debug, Default)]
pub struct EncodeOptions {
    /// Whether the value is typed JSON or text.
    pub input: Input,
    /// How JSON is read.
    pub json: JsonEncoding,
    /// How text is read.
    pub text: TextOptions,
}

impl From<Input> for EncodeOptions {
    fn from(input: Input) -> Self {
        Self {
            input,
            ..Self::default()
        }
    }
}

/// How a record is decoded to JSON.
#[derive(Clone, Copy, Debug)]
pub struct DecodeOptions {
    /// Whether to wrap a union's value, as in `{"long":1}`, if it could select another branch.
    pub is_exact: bool,
    /// The maximum size of the JSON.
    pub bytes_max: usize,
}

impl Default for DecodeOptions {
    fn default() -> Self {
        Self {
            is_exact: false,
            bytes_max: DECODED_BYTES_MAX,
        }
    }
}
