//! Reads encoded values.

use super::descriptor;
use crate::fault::{Fault, Result};

/// The deepest nesting of lists, maps, arrays and descriptors.
const DEPTH_MAX: usize = 64;
/// The descriptor of a described value that is not one of [`descriptor`].
const UNKNOWN: u64 = u64::MAX;

/// A value that has been checked, including all that it contains.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Value<'a> {
    /// The whole encoding. An element of an array has no constructor.
    pub(crate) raw: &'a [u8],
    pub(crate) descriptor: Option<u64>,
    code: u8,
    /// What follows the constructor and the size.
    body: &'a [u8],
}

/// A value without its encoding.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scalar<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f32),
    Double(f64),
    Char(char),
    Timestamp(i64),
    Uuid(&'a [u8]),
    Binary(&'a [u8]),
    /// A string or a symbol.
    Text(&'a str),
    /// A decimal or a compound value.
    Other,
}

fn split<'a>(input: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    let taken = input.split_off(..count);
    taken.ok_or_else(|| Fault::malformed("A value is longer than what contains it."))
}

fn unsigned(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, it| sum << 8 | u64::from(*it))
}

/// Reads a size or a count, whose width the format code determines.
fn length(input: &mut &[u8], code: u8) -> Result<usize> {
    let width = if code & 0x10 == 0 { 1 } else { 4 };
    Ok(usize::try_from(unsigned(split(input, width)?)).unwrap_or(usize::MAX))
}

fn check_depth(depth: usize) -> Result<()> {
    match depth > DEPTH_MAX {
        true => Err(Fault::malformed(&format!(
            "Values may be nested {DEPTH_MAX} levels deep."
        ))),
        false => Ok(()),
    }
}

/// Reads a constructor, and returns its outermost descriptor and its format code.
fn constructor(input: &mut &[u8], mut depth: usize) -> Result<(Option<u64>, u8)> {
    let mut outermost = None;
    loop {
        check_depth(depth)?;
        match split(input, 1)?[0] {
            0 => depth += 1,
            code => return Ok((outermost, code)),
        }
        let name = Value::read(input, depth)?;
        outermost = outermost.or(Some(match name.code {
            0x44 | 0x53 | 0x80 => unsigned(name.body),
            0xa3 | 0xb3 => descriptor::of(name.body).unwrap_or(UNKNOWN),
            _ => {
                return Err(Fault::malformed(
                    "A descriptor must be a ulong or a symbol.",
                ));
            }
        }));
    }
}

impl<'a> Value<'a> {
    pub(crate) const NULL: Self = Self {
        raw: &[0x40],
        descriptor: None,
        code: 0x40,
        body: &[],
    };

    /// Removes one value from the front of `input`.
    pub(crate) fn take(input: &mut &'a [u8]) -> Result<Self> {
        let value = Self::read(input, 0)?;
        value.check(0)?;
        Ok(value)
    }

    fn read(input: &mut &'a [u8], depth: usize) -> Result<Self> {
        let start = *input;
        let constructor = constructor(input, depth)?;
        let value = Self::read_element(input, constructor)?;
        let raw = &start[..start.len() - input.len()];
        Ok(Self { raw, ..value })
    }

    fn read_element(input: &mut &'a [u8], (descriptor, code): (Option<u64>, u8)) -> Result<Self> {
        let size = match code {
            0x40..=0x45 => 0,
            0x50..=0x56 => 1,
            0x60 | 0x61 => 2,
            0x70..=0x74 => 4,
            0x80..=0x84 => 8,
            0x94 | 0x98 => 16,
            0xa0 | 0xa1 | 0xa3 | 0xb0 | 0xb1 | 0xb3 | 0xc0 | 0xc1 | 0xd0 | 0xd1 | 0xe0 | 0xf0 => {
                length(input, code)?
            }
            _ => return Err(Fault::malformed("A value has an unknown format code.")),
        };
        let body = split(input, size)?;
        Ok(Self {
            raw: body,
            descriptor,
            code,
            body,
        })
    }

    fn check(self, depth: usize) -> Result<()> {
        check_depth(depth)?;
        if matches!(self.code, 0xa1 | 0xb1 | 0xa3 | 0xb3) && str::from_utf8(self.body).is_err() {
            return Err(Fault::malformed("A string is not UTF-8."));
        }
        if self.code < 0xc0 {
            return Ok(());
        }
        let mut items = self.open(depth)?;
        if self.is_map() && items.left % 2 == 1 {
            return Err(Fault::malformed("A map has a key without a value."));
        }
        // Elements without a size would let a few bytes cost billions of steps.
        if items.left > items.rest.len().max(255) {
            return Err(Fault::malformed("A count exceeds the size of its value."));
        }
        while let Some(item) = items.advance(depth + 1) {
            item?.check(depth + 1)?;
        }
        match items.rest.is_empty() {
            true => Ok(()),
            false => Err(Fault::malformed("A value is longer than its items.")),
        }
    }

    fn open(self, depth: usize) -> Result<Items<'a>> {
        let mut rest = self.body;
        let left = length(&mut rest, self.code)?;
        let has_constructor = self.code >= 0xe0 && (left > 0 || !rest.is_empty());
        let element = has_constructor.then(|| constructor(&mut rest, depth + 1));
        let element = element.transpose()?;
        Ok(Items {
            rest,
            left,
            element,
        })
    }

    /// Iterates over a list, an array, or a map's keys and values. Other values have no items.
    pub(crate) fn items(self) -> Items<'a> {
        let items = (self.code >= 0xc0).then(|| self.open(0).ok());
        items.flatten().unwrap_or_default()
    }

    /// Iterates over the keys and values of a map.
    pub(crate) fn entries(self) -> impl Iterator<Item = (Self, Self)> {
        let mut items = self.items();
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    /// Returns what a section's descriptor describes, which may have a descriptor of its own.
    pub(crate) fn described_content(self) -> Self {
        let content = self.descriptor.and_then(|_| self.raw.get(1..));
        let read = |mut rest| {
            Self::read(&mut rest, 0)
                .and_then(|_| Self::read(&mut rest, 0))
                .ok()
        };
        content.and_then(read).unwrap_or(Self::NULL)
    }

    /// Returns the value of a map's key, or null.
    pub(crate) fn get(self, key: &str) -> Self {
        let mut entries = self.entries();
        let entry = entries.find(|(name, _)| name.body == key.as_bytes());
        entry.map_or(Self::NULL, |it| it.1)
    }

    /// Returns the first fields of a list. Missing fields are null.
    pub(crate) fn fields<const N: usize>(self) -> [Self; N] {
        let mut items = self.items();
        std::array::from_fn(|_| items.next().unwrap_or(Self::NULL))
    }

    /// Iterates over a field that may be one symbol or several.
    pub(crate) fn symbols(self) -> impl Iterator<Item = &'a str> {
        let all = std::iter::once(self).chain(self.items());
        all.filter_map(|it| it.text().ok().flatten())
    }

    pub(crate) const fn is_null(self) -> bool {
        self.code == 0x40
    }

    pub(crate) const fn is_list(self) -> bool {
        matches!(self.code, 0x45 | 0xc0 | 0xd0)
    }

    pub(crate) const fn is_map(self) -> bool {
        matches!(self.code, 0xc1 | 0xd1)
    }

    /// Returns the bytes of a string or a binary, which end the encoding.
    pub(crate) const fn plain_bytes(self) -> Option<&'a [u8]> {
        match self.code {
            0xa0 | 0xb0 | 0xa1 | 0xb1 => Some(self.body),
            _ => None,
        }
    }

    pub(crate) fn scalar(self) -> Scalar<'a> {
        let number = || unsigned(self.body);
        let signed = || {
            let shift = 64 - 8 * self.body.len();
            (number() << shift).cast_signed() >> shift
        };
        let small = || u32::try_from(number()).unwrap_or_default();
        match self.code {
            0x40 => Scalar::Null,
            0x41 | 0x42 | 0x56 => Scalar::Bool(self.code == 0x41 || number() != 0),
            0x43 | 0x44 | 0x50 | 0x52 | 0x53 | 0x60 | 0x70 | 0x80 => Scalar::Unsigned(number()),
            0x51 | 0x54 | 0x55 | 0x61 | 0x71 | 0x81 => Scalar::Signed(signed()),
            0x72 => Scalar::Float(f32::from_bits(small())),
            0x82 => Scalar::Double(f64::from_bits(number())),
            0x73 => char::from_u32(small()).map_or(Scalar::Other, Scalar::Char),
            0x83 => Scalar::Timestamp(signed()),
            0x98 => Scalar::Uuid(self.body),
            0xa0 | 0xb0 => Scalar::Binary(self.body),
            0xa1 | 0xb1 | 0xa3 | 0xb3 => {
                str::from_utf8(self.body).map_or(Scalar::Other, Scalar::Text)
            }
            _ => Scalar::Other,
        }
    }

    fn typed<T>(self, what: &str, get: impl Fn(Scalar<'a>) -> Option<T>) -> Result<Option<T>> {
        match self.scalar() {
            Scalar::Null => Ok(None),
            scalar => get(scalar)
                .map(Some)
                .ok_or_else(|| Fault::malformed(&format!("A field must be {what}."))),
        }
    }

    /// Returns a boolean field whose default is false.
    pub(crate) fn flag(self) -> Result<bool> {
        let flag = self.typed("a boolean", |it| match it {
            Scalar::Bool(flag) => Some(flag),
            _ => None,
        });
        Ok(flag?.unwrap_or(false))
    }

    pub(crate) fn uint(self) -> Result<Option<u32>> {
        self.typed("an unsigned integer", |it| match it {
            Scalar::Unsigned(number) => number.try_into().ok(),
            _ => None,
        })
    }

    /// Returns a mandatory field.
    pub(crate) fn required_uint(self) -> Result<u32> {
        let number = self.uint()?;
        number.ok_or_else(|| Fault::malformed("A mandatory field is missing."))
    }

    /// Returns a timestamp, or an integer of any type.
    pub(crate) fn long(self) -> Result<Option<i64>> {
        self.typed("a timestamp or an integer", |it| match it {
            Scalar::Unsigned(number) => Some(number.try_into().unwrap_or(i64::MAX)),
            Scalar::Signed(number) | Scalar::Timestamp(number) => Some(number),
            _ => None,
        })
    }

    pub(crate) fn text(self) -> Result<Option<&'a str>> {
        self.typed("a string or a symbol", |it| match it {
            Scalar::Text(text) => Some(text),
            _ => None,
        })
    }

    pub(crate) fn binary(self) -> Result<Option<&'a [u8]>> {
        self.typed("binary", |it| match it {
            Scalar::Binary(bytes) => Some(bytes),
            _ => None,
        })
    }
}

/// The items of a compound value.
#[derive(Default)]
pub(crate) struct Items<'a> {
    rest: &'a [u8],
    left: usize,
    /// The constructor that the elements of an array share.
    element: Option<(Option<u64>, u8)>,
}

impl<'a> Items<'a> {
    fn advance(&mut self, depth: usize) -> Option<Result<Value<'a>>> {
        self.left = self.left.checked_sub(1)?;
        Some(match self.element {
            Some(constructor) => Value::read_element(&mut self.rest, constructor),
            None => Value::read(&mut self.rest, depth),
        })
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        self.advance(0)?.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Field;

    fn take(mut bytes: &[u8]) -> Result<Value<'_>> {
        Value::take(&mut bytes)
    }

    #[test]
    fn what_is_written_is_read_back() {
        let long = "x".repeat(300);
        let fields = [
            Field::Uint(70_000),
            Field::Long(-2),
            Field::Str(&long),
            Field::Symbols(&["a", "b"]),
            Field::Map(&[Field::Symbol("k"), Field::Bool(true)]),
        ];
        let bytes = Field::Described(descriptor::OPEN, &fields).to_vec();
        let value = take(&bytes).unwrap();
        assert_eq!((value.descriptor, value.raw), (Some(0x10), &bytes[..]));
        let [uint, signed, text, symbols, map, missing] = value.fields();
        assert_eq!(
            (uint.uint(), signed.long()),
            (Ok(Some(70_000)), Ok(Some(-2)))
        );
        assert_eq!(text.text(), Ok(Some(&*long)));
        assert_eq!(symbols.symbols().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((map.get("k").flag(), missing.is_null()), (Ok(true), true));
    }

    #[test]
    fn sizes_counts_and_depth_are_checked() {
        let nested = (0..100).fold(vec![0x45], |inner, _| {
            Field::List(&[Field::Raw(&inner)]).to_vec()
        });
        let bad: [&[u8]; 7] = [
            &[0xb0, 0xff, 0xff, 0xff, 0xff],
            &[0xf0, 0, 0, 0, 5, 0xff, 0xff, 0xff, 0xff, 0x40],
            &[0xc1, 2, 1, 0x40],
            &[0xc0, 3, 1, 0x40, 0x40],
            &[0xa1, 1, 0xff],
            &[0; 100_000],
            &nested,
        ];
        for bytes in bad {
            assert!(take(bytes).is_err(), "{:?}", &bytes[..3]);
        }
    }
}
