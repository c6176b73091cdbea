//! Validates a payload, and converts it to plain JSON.

use std::fmt::{self, Write as _};

use super::binary::Reader;
use super::decimal::Decimal;
use super::model::{Id, Kind, Node, Record, Types, Union};
use super::numbers::non_finite_name;
use crate::common::{DECODED_BYTES_MAX, DEPTH_MAX, PayloadError};
use crate::json::write_string;

/// The number of values without bytes, such as nulls and empty records, that any payload may have.
/// Without a limit, a few bytes could declare an array that takes years to read.
const EMPTY_VALUES_BASE: usize = 1024;
/// The number of further values without bytes that each byte of a payload allows.
const EMPTY_VALUES_PER_BYTE: usize = 8;

type Decoded = Result<(), PayloadError>;

/// Checks a payload. It allocates only for an error.
pub(super) fn validate(types: &Types, root: Id, payload: &[u8]) -> Decoded {
    Decoder::<false>::run(types, root, payload).map(drop)
}

pub(super) fn decode(types: &Types, root: Id, payload: &[u8]) -> Result<String, PayloadError> {
    Decoder::<true>::run(types, root, payload)
}

struct Decoder<'a, const PRINTS: bool> {
    types: &'a Types,
    reader: Reader<'a>,
    empty_values_left: usize,
    out: String,
}

impl<'a, const PRINTS: bool> Decoder<'a, PRINTS> {
    fn run(types: &'a Types, root: Id, payload: &'a [u8]) -> Result<String, PayloadError> {
        let allowance = payload.len().saturating_mul(EMPTY_VALUES_PER_BYTE);
        let mut decoder = Self {
            types,
            reader: Reader(payload),
            empty_values_left: allowance.saturating_add(EMPTY_VALUES_BASE),
            out: String::new(),
        };
        // Confluent's serializers omit the length if the whole schema is `bytes`.
        if matches!(types[root].kind, Kind::Bytes) {
            decoder.print_bytes(&types[root], payload);
            decoder.check_size()?;
            return Ok(decoder.out);
        }
        decoder.value(root, 0)?;
        match decoder.reader.remaining() {
            0 => Ok(decoder.out),
            left => Err(PayloadError::new(format!(
                "the value ends after {} of the payload's {} bytes",
                payload.len() - left,
                payload.len()
            ))),
        }
    }

    fn value(&mut self, id: Id, depth: usize) -> Decoded {
        let before = self.reader.remaining();
        let node = &self.types[id];
        match &node.kind {
            Kind::Array(_) | Kind::Map(_) | Kind::Record(_) if depth >= DEPTH_MAX => {
                return Err(PayloadError::new(format!(
                    "the value is nested more than {DEPTH_MAX} levels deep"
                )));
            }
            Kind::Array(item) => self.collection(*item, false, depth + 1)?,
            Kind::Map(value) => self.collection(*value, true, depth + 1)?,
            Kind::Record(record) => self.record(record, depth + 1)?,
            Kind::Union(union) => self.union(union, depth)?,
            _ => self.scalar(node)?,
        }
        if self.reader.remaining() == before {
            self.empty_values_left = self.empty_values_left.checked_sub(1).ok_or_else(|| {
                PayloadError::new("the payload has too many values that occupy no bytes")
            })?;
        }
        self.check_size()
    }

    fn check_size(&self) -> Decoded {
        match PRINTS && self.out.len() > DECODED_BYTES_MAX {
            true => Err(PayloadError::new(format!(
                "the record's JSON is longer than {DECODED_BYTES_MAX} bytes"
            ))),
            false => Ok(()),
        }
    }

    fn scalar(&mut self, node: &Node) -> Decoded {
        match &node.kind {
            Kind::Boolean => match self.reader.array()? {
                [0] => self.print("false"),
                [1] => self.print("true"),
                [byte] => return Err(PayloadError::new(format!("{byte} is not a boolean"))),
            },
            Kind::Int => self.reader.int().map(|it| self.print_number(it))?,
            Kind::Long => self.reader.long().map(|it| self.print_number(it))?,
            Kind::Float => {
                let number = f32::from_le_bytes(self.reader.array()?);
                self.print_floating(number);
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.reader.array()?);
                self.print_floating(number);
            }
            Kind::String => self.reader.string().map(|it| self.print_string(it))?,
            Kind::Bytes => self.reader.bytes().map(|it| self.print_bytes(node, it))?,
            Kind::Fixed(size) => {
                let bytes = self.reader.take(*size)?;
                self.print_bytes(node, bytes);
            }
            Kind::Enum(enumeration) => {
                let symbol = self.reader.choice(&enumeration.symbols, "enum symbols")?;
                self.print_string(symbol);
            }
            _ => self.print("null"),
        }
        Ok(())
    }

    fn record(&mut self, record: &Record, depth: usize) -> Decoded {
        self.print("{");
        for (index, field) in record.fields.iter().enumerate() {
            self.print(if index > 0 { "," } else { "" });
            self.print_key(&field.name);
            let decoded = self.value(field.id, depth);
            decoded.map_err(|it| it.in_field(&field.name))?;
        }
        self.print("}");
        Ok(())
    }

    fn collection(&mut self, id: Id, is_map: bool, depth: usize) -> Decoded {
        self.print(if is_map { "{" } else { "[" });
        let mut index = 0;
        loop {
            let block = self.reader.block()?;
            if block.count == 0 {
                break;
            }
            let before = self.reader.remaining();
            for _ in 0..block.count {
                self.print(if index > 0 { "," } else { "" });
                if is_map {
                    let key = self.reader.string().map_err(|it| it.in_item(index))?;
                    self.print_key(key);
                    self.value(id, depth).map_err(|it| it.in_field(key))?;
                } else {
                    self.value(id, depth).map_err(|it| it.in_item(index))?;
                }
                index += 1;
            }
            // A consumer that skips the field relies on the declared size.
            let actual = before - self.reader.remaining();
            if let Some(size) = block.size.filter(|it| *it != actual) {
                return Err(PayloadError::new(format!(
                    "a block declares {size} bytes, but its items have {actual}"
                )));
            }
        }
        self.print(if is_map { "}" } else { "]" });
        Ok(())
    }

    fn union(&mut self, union: &Union, depth: usize) -> Decoded {
        let id = *self.reader.choice(&union.branches, "union branches")?;
        // An object that the encoder would mistake for a wrapper, as in {"string": "x"}, gets one.
        let is_wrapper = |key: &str| union.position_of_wrapper(key).is_some();
        if !PRINTS || !self.only_key(id).is_some_and(is_wrapper) {
            return self.value(id, depth);
        }
        self.print("{");
        self.print_key(&self.types[id].label().to_string());
        self.value(id, depth)?;
        self.print("}");
        Ok(())
    }

    /// Returns the key of the next value if that may be an object with one member.
    fn only_key(&self, id: Id) -> Option<&'a str> {
        let mut reader = self.reader;
        match &self.types[id].kind {
            Kind::Record(record) if record.fields.len() == 1 => Some(&record.fields[0].name),
            Kind::Map(_) if reader.block().ok()?.count == 1 => reader.string().ok(),
            _ => None,
        }
    }

    fn print(&mut self, text: &str) {
        if PRINTS {
            self.out.push_str(text);
        }
    }

    fn print_string(&mut self, text: &str) {
        if PRINTS {
            write_string(&mut self.out, text);
        }
    }

    fn print_key(&mut self, key: &str) {
        self.print_string(key);
        self.print(":");
    }

    /// `Debug` gives a floating-point number a fraction or an exponent, unlike `Display`.
    fn print_number(&mut self, number: impl fmt::Debug) {
        if PRINTS {
            let _ = write!(self.out, "{number:?}");
        }
    }

    fn print_floating(&mut self, number: impl fmt::Debug + Into<f64> + Copy) {
        match non_finite_name(number.into()) {
            Some(name) => self.print_string(name),
            None => self.print_number(number),
        }
    }

    fn print_bytes(&mut self, node: &Node, bytes: &[u8]) {
        if PRINTS {
            match Decimal::of(node).and_then(|it| it.format(bytes)) {
                Some(number) => self.print(&number),
                None => self.print_string(&String::from_iter(bytes.iter().map(|it| *it as char))),
            }
        }
    }
}
