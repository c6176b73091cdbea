//! Writes values.

use bytes::BufMut;

/// A value to write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Field<'a> {
    Null,
    Bool(bool),
    Ubyte(u8),
    Ushort(u16),
    Uint(u32),
    Ulong(u64),
    Int(i32),
    Long(i64),
    Timestamp(i64),
    Binary(&'a [u8]),
    Str(&'a str),
    Symbol(&'a str),
    /// An array of symbols.
    Symbols(&'a [&'a str]),
    /// A value that is already encoded.
    Raw(&'a [u8]),
    List(&'a [Field<'a>]),
    /// Keys and values in turn.
    Map(&'a [Field<'a>]),
    /// A described list.
    Described(u64, &'a [Field<'a>]),
    /// Any other described value.
    Section(u64, &'a Field<'a>),
}

fn size(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("frames and records are limited")
}

/// `code` is that of the form with a one-byte size.
fn put_bytes(out: &mut Vec<u8>, code: u8, bytes: &[u8]) {
    match u8::try_from(bytes.len()) {
        Ok(short) => out.extend([code, short]),
        Err(_) => put_fixed(out, code | 0x10, &size(bytes.len()).to_be_bytes()),
    }
    out.put_slice(bytes);
}

fn put_fixed(out: &mut Vec<u8>, code: u8, bytes: &[u8]) {
    out.push(code);
    out.put_slice(bytes);
}

fn put_compound(out: &mut Vec<u8>, code: u8, count: usize, put_items: impl FnOnce(&mut Vec<u8>)) {
    put_fixed(out, code, &[0; 4]);
    let start = out.len();
    out.put_u32(size(count));
    put_items(out);
    let bytes = size(out.len() - start);
    out[start - 4..start].copy_from_slice(&bytes.to_be_bytes());
}

impl Field<'_> {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let put_all = |out: &mut Vec<u8>, code, items: &[Field<'_>]| {
            put_compound(out, code, items.len(), |out| {
                items.iter().for_each(|it| it.write(out));
            });
        };
        match *self {
            Self::Null => out.push(0x40),
            Self::Bool(flag) => out.push(if flag { 0x41 } else { 0x42 }),
            Self::Ubyte(number) => out.extend([0x50, number]),
            Self::Ushort(number) => put_fixed(out, 0x60, &number.to_be_bytes()),
            Self::Uint(number) => put_fixed(out, 0x70, &number.to_be_bytes()),
            Self::Ulong(number) => match u8::try_from(number) {
                Ok(small) => out.extend([0x53, small]),
                Err(_) => put_fixed(out, 0x80, &number.to_be_bytes()),
            },
            Self::Int(number) => put_fixed(out, 0x71, &number.to_be_bytes()),
            Self::Long(number) => put_fixed(out, 0x81, &number.to_be_bytes()),
            Self::Timestamp(ms) => put_fixed(out, 0x83, &ms.to_be_bytes()),
            Self::Binary(bytes) => put_bytes(out, 0xa0, bytes),
            Self::Str(text) => put_bytes(out, 0xa1, text.as_bytes()),
            Self::Symbol(text) => put_bytes(out, 0xa3, text.as_bytes()),
            Self::Symbols(symbols) => put_compound(out, 0xf0, symbols.len(), |out| {
                out.push(0xb3);
                for symbol in symbols {
                    out.put_u32(size(symbol.len()));
                    out.put_slice(symbol.as_bytes());
                }
            }),
            Self::Raw(bytes) => out.put_slice(bytes),
            Self::List(items) => match items.iter().rposition(|it| !matches!(it, Self::Null)) {
                Some(last) => put_all(out, 0xd0, &items[..=last]),
                None => out.push(0x45),
            },
            Self::Map(items) => put_all(out, 0xd1, items),
            Self::Described(descriptor, items) => {
                Field::Section(descriptor, &Field::List(items)).write(out);
            }
            Self::Section(descriptor, value) => {
                out.push(0);
                Self::Ulong(descriptor).write(out);
                value.write(out);
            }
        }
    }

    pub(crate) fn to_vec(self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }
}
