//! Decodes untrusted DER with `picky-asn1-der`, after checking its structure and its depth.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use picky_asn1::wrapper::IntegerAsn1;
use picky_krb::data_types::KerberosStringAsn1;
use serde::de::DeserializeOwned;

/// Kerberos messages nest about ten values deep.
const DEPTH_MAX: usize = 16;
const CONSTRUCTED: u8 = 0x20;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const GENERALIZED_TIME: u8 = 0x18;
const GENERAL_STRING: u8 = 0x1b;
const SEQUENCE: u8 = 0x30;

/// Splits off one value. Returns its tag, its contents and the bytes after it.
pub(super) fn split(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let ([tag, first], rest) = bytes.split_first_chunk()?;
    let (length, rest) = match *first {
        0..=0x7f => (usize::from(*first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            let length = digits.iter().fold(0, |sum, it| sum << 8 | usize::from(*it));
            // The library assumes the shortest form when it computes where a value ends.
            (
                Some(length).filter(|it| *it >= 0x80 && digits[0] != 0)?,
                rest,
            )
        }
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(length)?;
    Some((*tag, contents, rest))
}

/// Prefixes `contents` with a tag and a length.
pub(super) fn value(tag: u8, contents: &[u8]) -> Vec<u8> {
    let digits = contents.len().to_be_bytes();
    let digits: Vec<u8> = digits.into_iter().skip_while(|it| *it == 0).collect();
    let length = match u8::try_from(contents.len()) {
        Ok(short @ 0..0x80) => vec![short],
        _ => [
            vec![0x80 | u8::try_from(digits.len()).expect("at most 8")],
            digits,
        ]
        .concat(),
    };
    [&[tag], &length[..], contents].concat()
}

/// Copies values if each has a type that Kerberos uses, and fits into the one around it. Strings
/// become Base64, because KDCs send UTF-8 and the library accepts only ASCII.
fn checked(mut bytes: &[u8], depth: usize) -> Option<Vec<u8>> {
    let mut copy = Vec::with_capacity(bytes.len());
    while !bytes.is_empty() && depth <= DEPTH_MAX {
        let (tag, contents, rest) = split(bytes)?;
        let is_tagged = tag >= 0x40 && tag & CONSTRUCTED != 0 && tag & 0x1f != 0x1f;
        let contents = match (tag, contents.len()) {
            (OCTET_STRING, _) | (INTEGER, 1..=8) => contents.to_vec(),
            (GENERAL_STRING, _) => STANDARD.encode(str::from_utf8(contents).ok()?).into_bytes(),
            (BIT_STRING, 2..) if contents[0] < 8 => contents.to_vec(),
            (GENERALIZED_TIME, 15) if contents[..14].iter().all(u8::is_ascii_digit) => {
                contents.to_vec()
            }
            (SEQUENCE, _) => checked(contents, depth + 1)?,
            _ if is_tagged => checked_value(contents, depth + 1)?,
            _ => return None,
        };
        copy.extend(value(tag, &contents));
        bytes = rest;
    }
    bytes.is_empty().then_some(copy)
}

fn checked_value(bytes: &[u8], depth: usize) -> Option<Vec<u8>> {
    split(bytes).filter(|(.., rest)| rest.is_empty())?;
    checked(bytes, depth)
}

/// Decodes one value. Its strings must be read with [`text`].
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    picky_asn1_der::from_bytes(&checked_value(bytes, 0)?).ok()
}

pub(super) fn text(string: &KerberosStringAsn1) -> String {
    let bytes = STANDARD.decode(string.0.as_bytes()).unwrap_or_default();
    String::from_utf8(bytes).unwrap_or_default()
}

/// Reads an integer of at most eight bytes.
pub(super) fn number(integer: &IntegerAsn1) -> i64 {
    let sign = if integer.0.first().is_some_and(|it| *it >= 0x80) {
        -1
    } else {
        0
    };
    integer
        .0
        .iter()
        .fold(sign, |sum, it| sum << 8 | i64::from(*it))
}

pub(super) fn integer(number: u32) -> IntegerAsn1 {
    let digits = u64::from(number).to_be_bytes();
    let is_redundant = |pair: &&[u8]| pair[0] == 0 && pair[1] < 0x80;
    IntegerAsn1(digits[digits.windows(2).take_while(is_redundant).count()..].to_vec())
}
