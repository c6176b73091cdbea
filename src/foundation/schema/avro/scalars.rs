//! Encodes the JSON values that contain no other values.

use std::borrow::Cow;

use super::binary::{write_bytes, write_long, write_size};
use super::constraints::{check_bytes, check_integer, is_nonstandard_uuid};
use super::decimal::{DECIMAL_BYTES_MAX, Decimal, is_big_decimal, parse_big_decimal};
use super::logical::Logical;
use super::model::{Kind, Node};
use super::names::{listed, quoted};
use crate::common::{Input, PayloadError};
use crate::json::{Json, is_number};
use crate::options::{EncodeOptions, JsonEncoding};
use crate::text::{self, TimeType, invalid};
use crate::warnings::{Setting, Warnings};

/// Where a value comes from, which decides how it is interpreted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// Plain JSON or Avro's JSON encoding.
    Json,
    /// An object of strings, such as a CSV row, or one of them that may still be null or JSON.
    Row,
    /// One string of a row that spells a scalar.
    Cell,
    /// A default in the schema.
    Default,
}

impl Source {
    pub const fn input(self) -> Input {
        match self {
            Self::Row | Self::Cell => Input::Text,
            Self::Json | Self::Default => Input::Json,
        }
    }
}

type Converted<T> = Result<T, PayloadError>;

/// Converts scalars, and collects what is wrong with those that have the right type.
pub(super) struct Scalars<'a> {
    pub options: &'a EncodeOptions,
    pub warnings: &'a mut Warnings,
    /// The first value that its logical type forbids. It fails the record only at the end, because
    /// an error would make a union store the value in another branch.
    pub violation: Option<PayloadError>,
}

impl<'a> Scalars<'a> {
    pub const fn new(options: &'a EncodeOptions, warnings: &'a mut Warnings) -> Self {
        Self {
            options,
            warnings,
            violation: None,
        }
    }

    pub fn encode(
        &mut self,
        node: &Node,
        value: &Json,
        source: Source,
        out: &mut Vec<u8>,
    ) -> Converted<()> {
        match (&node.kind, value) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => out.push(u8::from(*value)),
            (Kind::Boolean, Json::String(cell)) if source == Source::Cell => {
                let expected = || text::mismatch("true or false", value, Input::Text);
                out.push(text::boolean(cell).ok_or_else(expected)?.into());
            }
            (Kind::Int | Kind::Long, _) => write_long(out, self.integer(node, value, source)?),
            (Kind::Float | Kind::Double, _) => self.floating(node, value, source, out)?,
            (Kind::String, Json::String(text)) => {
                if source == Source::Cell {
                    self.options.text.warn_if_unconverted(text, self.warnings);
                }
                if node.logical == Some(Logical::Uuid) && is_nonstandard_uuid(text.as_bytes()) {
                    self.warnings.add("uuid", None, || {
                        format!(
                            "{} is stored, but Java reads only a uuid of 36 characters",
                            quoted(text)
                        )
                    });
                }
                self.note(check_bytes(node.logical, text.as_bytes()), source);
                write_bytes(out, text.as_bytes());
            }
            (Kind::Bytes, _) => write_bytes(out, &self.bytes(node, value, source)?),
            (Kind::Fixed(size), _) => match self.bytes(node, value, source)? {
                bytes if bytes.len() == *size => out.extend(bytes),
                bytes => {
                    let found = bytes.len();
                    return Err(PayloadError::new(format!(
                        "expected {size} bytes, but found {found}"
                    )));
                }
            },
            (Kind::Enum(enumeration), Json::String(symbol)) => {
                let unknown = || {
                    let (name, symbols) = (node.describe(), listed(enumeration.symbols.iter()));
                    invalid(
                        value,
                        &format!("is not a symbol of {name}, which has {symbols}"),
                    )
                };
                write_size(out, *enumeration.positions.get(symbol).ok_or_else(unknown)?);
            }
            _ => return Err(text::mismatch(&node.describe(), value, source.input())),
        }
        Ok(())
    }

    /// Notes the result of checking a logical type.
    fn note(&mut self, checked: Converted<()>, source: Source) {
        match checked {
            // Otherwise no record could omit the field.
            Err(error) if source == Source::Default => self.warnings.add("default", None, || {
                format!("the default is stored, but consumers may reject it: {error}")
            }),
            Err(error) if self.violation.is_none() => self.violation = Some(error),
            _ => {}
        }
    }

    fn integer(&mut self, node: &Node, value: &Json, source: Source) -> Converted<i64> {
        let (notation, is_cell) = (&self.options.text, source == Source::Cell);
        let time_type = match node.logical {
            Some(Logical::Time(it)) => Some(it),
            _ => None,
        };
        let (number, is_count) = match (value, time_type) {
            (Json::Number(number), _) => {
                text::warn_if_rounded(number, self.warnings);
                (text::exact_integer(number), true)
            }
            (Json::String(cell), Some(it)) if is_cell && !self.is_count(cell, it) => {
                (Some(notation.time(cell, it, self.warnings)?), false)
            }
            (Json::String(cell), _) if is_cell => {
                let number = notation.integer(cell, self.warnings)?;
                (text::exact_integer(&number), true)
            }
            (Json::String(text), Some(it)) if text::json_mistake(text).is_none() => {
                let parsed = it.parse(text, self.warnings);
                (Some(parsed.map_err(|it| invalid(value, &it))?), false)
            }
            _ => return Err(text::mismatch(node.kind.name(), value, source.input())),
        };
        let bits = if matches!(node.kind, Kind::Int) {
            32
        } else {
            64
        };
        let number = number
            .and_then(|it| i64::try_from(it).ok())
            .filter(|it| bits == 64 || i32::try_from(*it).is_ok())
            .ok_or_else(|| match is_count {
                true => invalid(value, &format!("is not a {bits}-bit integer")),
                false => invalid(value, "is outside the range of its type"),
            })?;

        self.note(check_integer(node.logical, number), source);
        let is_trusted = !is_count || notation.has_time_counts || source == Source::Default;
        if let Some(time_type) = time_type.filter(|_| !is_trusted) {
            let checked = text::check_time_count(number, time_type, source.input(), self.warnings);
            self.note(checked, source);
        }
        Ok(number)
    }

    fn is_count(&self, cell: &str, time_type: TimeType) -> bool {
        let notation = &self.options.text;
        notation.number(cell).is_ok()
            && (matches!(time_type, TimeType::TimeOfDay(_)) || !notation.is_in_date_format(cell))
    }

    fn floating(
        &mut self,
        node: &Node,
        value: &Json,
        source: Source,
        out: &mut Vec<u8>,
    ) -> Converted<()> {
        let (text, must_be_finite) = match value {
            Json::Number(text) => (Cow::from(text), true),
            Json::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => {
                (text.into(), false)
            }
            Json::String(cell) if source == Source::Cell => {
                (self.options.text.number(cell)?.into(), true)
            }
            _ => return Err(text::mismatch(node.kind.name(), value, source.input())),
        };
        let too_large = || invalid(value, &format!("is too large for a {}", node.kind.name()));
        if matches!(node.kind, Kind::Float) {
            let number = text.parse::<f32>().ok();
            let number =
                (number.filter(|it| it.is_finite() == must_be_finite)).ok_or_else(too_large)?;
            text::warn_if_digits_are_lost(&text, number, self.warnings);
            out.extend(number.to_le_bytes());
        } else {
            let number = text.parse::<f64>().ok();
            let number =
                (number.filter(|it| it.is_finite() == must_be_finite)).ok_or_else(too_large)?;
            text::warn_if_digits_are_lost(&text, number, self.warnings);
            out.extend(number.to_le_bytes());
        }
        Ok(())
    }

    /// Returns the content of a value of a `bytes` or fixed type.
    pub fn bytes(&mut self, node: &Node, value: &Json, source: Source) -> Converted<Vec<u8>> {
        let decimal = Decimal::of(node);
        let is_decimal = decimal.is_some() || node.logical == Some(Logical::BigDecimal);
        let parse = |number: &str| {
            let parsed = decimal.map_or_else(|| parse_big_decimal(number), |it| it.parse(number));
            parsed.map_err(|it| invalid(value, &it))
        };
        let bytes = match value {
            Json::String(text) if !is_decimal || source == Source::Default => latin1(value, text)?,
            Json::String(cell) if source.input() == Input::Text => {
                if decimal.is_some_and(|it| it.scale < 3) {
                    self.options.text.warn_if_grouped(cell, self.warnings);
                }
                parse(&self.options.text.number(cell)?)?
            }
            Json::String(text) if self.options.json != JsonEncoding::Avro && is_number(text) => {
                // In Avro's JSON encoding, "12" is the two bytes of 12594.
                if self.options.json == JsonEncoding::Default {
                    self.warnings
                        .add("digits", Some(Setting::JsonEncoding), || {
                            format!(
                                "{} is read as a number, not as a decimal's bytes",
                                quoted(text)
                            )
                        });
                }
                parse(text)?
            }
            Json::String(text) => self.decimal_bytes(decimal, value, text)?,
            Json::Number(number) if is_decimal => parse(number)?,
            _ if is_decimal => return Err(text::mismatch("a decimal number", value, Input::Json)),
            _ => return Err(text::mismatch(&node.describe(), value, Input::Json)),
        };
        self.note(check_bytes(node.logical, &bytes), source);
        Ok(bytes)
    }

    /// Reads a string as the bytes of a decimal, or of a big-decimal if `decimal` is `None`.
    fn decimal_bytes(
        &mut self,
        decimal: Option<Decimal>,
        value: &Json,
        text: &str,
    ) -> Converted<Vec<u8>> {
        let bytes = latin1(value, text);
        // The decoder prints these as strings.
        let has_no_number = bytes.as_ref().is_ok_and(|it| match decimal {
            Some(_) => it.len() > DECIMAL_BYTES_MAX,
            None => is_big_decimal(it),
        });
        // Small negative numbers start with the byte 0xFF.
        let is_binary = text.contains(char::is_control) || text.starts_with('\u{ff}');
        let setting = match (self.options.json, is_binary) {
            _ if has_no_number => return bytes,
            (JsonEncoding::Avro, true) => return bytes,
            // Four or more bytes almost never spell an amount by chance.
            (JsonEncoding::Avro, false)
                if text.len() >= 4 && text.contains('.') && is_number(text) =>
            {
                return Err(invalid(
                    value,
                    "would be read as bytes: write the number without quotes",
                ));
            }
            (JsonEncoding::Avro, false) => None,
            (JsonEncoding::Default, true) => Some(Setting::JsonEncoding),
            (json, _) => {
                let error = text::mismatch("a decimal number like 12.5", value, Input::Json);
                // Longer bytes are rarely all printable, and the advice would turn text into numbers.
                let is_short = bytes.is_ok_and(|it| matches!(it.len(), 1 | 2));
                return Err(match json == JsonEncoding::Default && is_short {
                    true => error.settled_by(Setting::JsonEncoding),
                    false => error,
                });
            }
        };
        let bytes = bytes?;
        self.warnings.add("bytes", setting, || {
            let number = decimal.and_then(|it| it.format(&bytes)).unwrap_or_default();
            format!(
                "{} is read as a decimal's bytes, and stored as {number}",
                quoted(text)
            )
        });
        Ok(bytes)
    }
}

fn latin1(value: &Json, text: &str) -> Converted<Vec<u8>> {
    let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
    bytes.map_err(|_| invalid(value, "has a character above U+00FF, which is not a byte"))
}
