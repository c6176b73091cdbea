//! Validates a payload, and converts it to plain JSON.

use std::fmt::{self, Write as _};

use super::binary::Reader;
use super::constraints::{check_bytes, check_integer};
use super::decimal::Decimal;
use super::logical::Logical;
use super::model::{Id, Kind, Node, Overlap, Record, Types, Union};
use super::numbers::non_finite_name;
use super::unions::{Keys, TYPE_KEY, is_ambiguous_scalar, list_branches};
use crate::common::{DEPTH_MAX, PayloadError, exceeds_when_escaped};
use crate::json::write_string;
use crate::options::DecodeOptions;
use crate::warnings::{Setting, Warnings};

/// The number of values without bytes, such as nulls and empty records, that any payload may have.
/// Without a limit, a few bytes could declare an array that takes years to read.
const EMPTY_VALUES_BASE: usize = 1024;
/// The number of further values without bytes that each byte of a payload allows.
const EMPTY_VALUES_PER_BYTE: usize = 8;

type Decoded = Result<(), PayloadError>;

/// Checks a payload, and with `CHECKS` also the values of its logical types.
pub(super) fn validate<const CHECKS: bool>(types: &Types, root: Id, payload: &[u8]) -> Decoded {
    let (options, mut warnings) = Default::default();
    Decoder::<false, CHECKS>::run(types, root, payload, options, &mut warnings).map(drop)
}

pub(super) fn decode(
    types: &Types,
    root: Id,
    payload: &[u8],
    options: DecodeOptions,
    warnings: &mut Warnings,
) -> Result<String, PayloadError> {
    Decoder::<true, false>::run(types, root, payload, options, warnings)
}

/// Like [`decode`], but prints only these fields of a record. The others are only validated.
pub(super) fn decode_fields(
    types: &Types,
    root: Id,
    payload: &[u8],
    options: DecodeOptions,
    fields: &[&str],
) -> Result<String, PayloadError> {
    let mut warnings: [Warnings; 2] = Default::default();
    let [first, second] = &mut warnings;
    let Kind::Record(record) = &types[root].kind else {
        return decode(types, root, payload, options, first);
    };
    let mut printer = Decoder::<true, false>::new(types, payload, options, first);
    let mut skipper = Decoder::<false, false>::new(types, payload, options, second);
    printer.out.reserve(64);
    printer.print("{");
    for field in &record.fields {
        if fields.contains(&&*field.name) {
            printer.reader = skipper.reader;
            printer.print(if printer.out.len() > 1 { "," } else { "" });
            printer.print_key(&field.name);
            printer.value(field.id, 1)?;
            skipper.reader = printer.reader;
        } else {
            skipper.value(field.id, 1)?;
        }
    }
    printer.print("}");
    check_end(skipper.reader, payload).map(|()| printer.out)
}

/// Decodes the value at the start of `reader`, and advances past it.
pub(super) fn decode_next(
    types: &Types,
    id: Id,
    reader: &mut Reader<'_>,
    empty_values_left: &mut usize,
) -> Result<String, PayloadError> {
    let (options, mut warnings) = Default::default();
    let mut decoder = Decoder::<true, false>::new(types, reader.0, options, &mut warnings);
    decoder.empty_values_left = *empty_values_left;
    decoder.value(id, 0)?;
    reader.take(reader.remaining() - decoder.reader.remaining())?;
    *empty_values_left = decoder.empty_values_left;
    Ok(decoder.out)
}

pub(super) const fn empty_values_max(payload: &[u8]) -> usize {
    let allowance = payload.len().saturating_mul(EMPTY_VALUES_PER_BYTE);
    allowance.saturating_add(EMPTY_VALUES_BASE)
}

#[cold]
pub(super) fn too_empty() -> PayloadError {
    PayloadError::new("the payload has too many values that occupy no bytes")
}

#[inline]
pub(super) fn check_end(reader: Reader<'_>, payload: &[u8]) -> Decoded {
    match reader.remaining() {
        0 => Ok(()),
        left => Err(PayloadError::new(format!(
            "the value ends after {} of the payload's {} bytes",
            payload.len() - left,
            payload.len()
        ))),
    }
}

struct Decoder<'a, const PRINTS: bool, const CHECKS: bool> {
    types: &'a Types,
    reader: Reader<'a>,
    empty_values_left: usize,
    options: DecodeOptions,
    warnings: &'a mut Warnings,
    /// The keys of the collection that ended last.
    last_keys: Keys,
    /// Whether a string was left out, because it would have exceeded the maximum size.
    is_too_large: bool,
    out: String,
}

impl<'a, const PRINTS: bool, const CHECKS: bool> Decoder<'a, PRINTS, CHECKS> {
    #[inline]
    fn run(
        types: &'a Types,
        root: Id,
        payload: &'a [u8],
        options: DecodeOptions,
        warnings: &'a mut Warnings,
    ) -> Result<String, PayloadError> {
        let mut decoder = Self::new(types, payload, options, warnings);
        // Confluent's serializers omit the length if the whole schema is `bytes`.
        if matches!(types[root].kind, Kind::Bytes) {
            decoder.bytes(&types[root], payload)?;
            decoder.check_size()?;
            return Ok(decoder.out);
        }
        decoder.value(root, 0)?;
        check_end(decoder.reader, payload).map(|()| decoder.out)
    }

    #[inline]
    fn new(
        types: &'a Types,
        payload: &'a [u8],
        options: DecodeOptions,
        warnings: &'a mut Warnings,
    ) -> Self {
        Self {
            types,
            reader: Reader(payload),
            empty_values_left: empty_values_max(payload),
            options,
            warnings,
            last_keys: Keys::default(),
            is_too_large: false,
            out: String::new(),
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
            self.empty_values_left = self
                .empty_values_left
                .checked_sub(1)
                .ok_or_else(too_empty)?;
        }
        self.check_size()
    }

    fn check_size(&self) -> Decoded {
        match PRINTS && (self.is_too_large || self.out.len() > self.options.bytes_max) {
            true => Err(PayloadError::too_large(self.options.bytes_max)),
            false => Ok(()),
        }
    }

    fn scalar(&mut self, node: &Node) -> Decoded {
        match &node.kind {
            Kind::Boolean => match self.reader.boolean()? {
                true => self.print("true"),
                false => self.print("false"),
            },
            Kind::Int => self
                .reader
                .int()
                .and_then(|it| self.integer(node, it.into()))?,
            Kind::Long => self.reader.long().and_then(|it| self.integer(node, it))?,
            Kind::Float => {
                let number = f32::from_le_bytes(self.reader.array()?);
                self.print_floating(number);
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.reader.array()?);
                self.print_floating(number);
            }
            // A uuid is ASCII, so its check replaces that of UTF-8.
            Kind::String if CHECKS && matches!(node.logical, Some(Logical::Uuid)) => {
                check_bytes(Some(Logical::Uuid), self.reader.bytes()?)?;
            }
            Kind::String => self.reader.string().map(|it| self.print_string(it))?,
            Kind::Bytes => self.reader.bytes().and_then(|it| self.bytes(node, it))?,
            Kind::Fixed(size) => {
                let bytes = self.reader.take(*size)?;
                self.bytes(node, bytes)?;
            }
            Kind::Enum(enumeration) => {
                let symbol = self.reader.choice(&enumeration.symbols, "enum symbols")?;
                self.print_string(symbol);
            }
            _ => self.print("null"),
        }
        Ok(())
    }

    #[inline]
    fn integer(&mut self, node: &Node, value: i64) -> Decoded {
        self.print_number(value);
        check_integer(node.logical.filter(|_| CHECKS), value)
    }

    #[inline]
    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> Decoded {
        self.print_bytes(node, bytes);
        check_bytes(node.logical.filter(|_| CHECKS), bytes)
    }

    fn record(&mut self, record: &Record, depth: usize) -> Decoded {
        self.print("{");
        for (index, field) in record.fields.iter().enumerate() {
            self.print(if index > 0 { "," } else { "" });
            self.print_key(&field.name);
            let outer = PRINTS.then(|| self.warnings.enter(&field.name));
            let decoded = self.value(field.id, depth);
            if let Some(outer) = outer {
                self.warnings.leave(outer);
            }
            decoded.map_err(|it| it.in_field(&field.name))?;
        }
        self.print("}");
        Ok(())
    }

    fn collection(&mut self, id: Id, is_map: bool, depth: usize) -> Decoded {
        self.print(if is_map { "{" } else { "[" });
        let (mut index, mut keys) = (0, Keys::default());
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
                    if PRINTS {
                        keys = keys.with(key);
                    }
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
        self.last_keys = keys;
        Ok(())
    }

    fn union(&mut self, union: &Union, depth: usize) -> Decoded {
        let id = *self.reader.choice(&union.branches, "union branches")?;
        if !PRINTS {
            return self.value(id, depth);
        }
        // An object that the encoder would mistake for a wrapper, as in {"string": "x"}, gets one.
        let is_like_wrapper =
            (self.only_key(id)).is_some_and(|it| union.position_of_wrapper(it).is_some());
        let (types, start) = (self.types, self.out.len());
        self.value(id, depth)?;

        match union.overlap.as_deref() {
            _ if is_like_wrapper => self.wrap(id, start),
            Some(it) if it.twins.contains(&id) && !it.has_type_field => self.name_record(id),
            Some(it) if self.is_ambiguous(it, id, start) => match self.options.is_exact {
                true => self.wrap(id, start),
                // A wrapper would change the type of a value that programs read.
                false => self.warnings.add("branch", Some(Setting::Exact), || {
                    format!(
                        "the JSON does not show the branch {} of the union {}, so encoding it \
                         again may select another one",
                        types[id].label().quoted(),
                        list_branches(types, union)
                    )
                }),
            },
            _ => {}
        }
        Ok(())
    }

    /// Returns whether the value that is printed from `start` could select another branch than `id`.
    fn is_ambiguous(&self, overlap: &Overlap, id: Id, start: usize) -> bool {
        match self.types[id].kind {
            Kind::Null | Kind::Boolean | Kind::Array(_) => false,
            Kind::Record(_) => overlap.twins.contains(&id),
            Kind::Map(_) => self.last_keys.could_select_record(overlap),
            _ => is_ambiguous_scalar(self.types, overlap, &self.types[id], &self.out[start..]),
        }
    }

    /// Wraps the value that is printed from `start` as in Avro's JSON encoding.
    fn wrap(&mut self, id: Id, start: usize) {
        let mut opening = "{".to_owned();
        write_string(&mut opening, &self.types[id].label().to_string());
        self.out.insert_str(start, &(opening + ":"));
        self.print("}");
    }

    /// Adds its name to the record that was printed last.
    fn name_record(&mut self, id: Id) {
        self.out.pop();
        self.print(if self.out.ends_with('{') { "" } else { "," });
        self.print_key(TYPE_KEY);
        self.print_string(&self.types[id].label().to_string());
        self.print("}");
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
        if !PRINTS {
            return;
        }
        let space = self.options.bytes_max.saturating_sub(self.out.len());
        match exceeds_when_escaped(text, space) {
            true => self.is_too_large = true,
            false => write_string(&mut self.out, text),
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
