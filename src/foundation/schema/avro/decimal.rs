//! Converts between JSON numbers and Avro's decimals, which are unscaled big-endian integers in
//! two's complement.

use super::binary::{Reader, write_bytes, write_size};
use super::logical::Logical;
use super::model::{Kind, Node};
use crate::text::unscaled_digits;

/// The maximum size of a decimal that is converted. The time is quadratic in it.
pub(super) const DECIMAL_BYTES_MAX: usize = 128;
/// The number of digits of the largest such decimal.
const DECIMAL_DIGITS_MAX: usize = 308;
/// The maximum scale of a decimal that is converted.
const DECIMAL_SCALE_MAX: u32 = 1000;

/// A decimal type whose values are JSON numbers.
#[derive(Clone, Copy)]
pub(super) struct Decimal {
    precision: usize,
    pub scale: usize,
    /// The size of the underlying fixed type.
    size: Option<usize>,
}

impl Decimal {
    pub fn of(node: &Node) -> Option<Self> {
        let Some(Logical::Decimal { precision, scale }) = node.logical else {
            return None;
        };
        let size = match node.kind {
            Kind::Fixed(size) => Some(size),
            _ => None,
        };
        let is_small = scale <= DECIMAL_SCALE_MAX && size.is_none_or(|it| it <= DECIMAL_BYTES_MAX);
        is_small.then_some(Self {
            precision: precision as usize,
            scale: scale as usize,
            size,
        })
    }

    const fn with_scale(scale: usize) -> Self {
        Self {
            precision: DECIMAL_DIGITS_MAX,
            scale,
            size: None,
        }
    }

    /// Returns the JSON number, or `None` if `bytes` is empty or too long.
    pub fn format(self, bytes: &[u8]) -> Option<String> {
        const GROUP: u64 = 1_000_000_000_000_000;
        if bytes.len() > DECIMAL_BYTES_MAX {
            return None;
        }
        let is_negative = *bytes.first()? >= 0x80;
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }

        let mut digits = String::new();
        while magnitude.iter().any(|it| *it != 0) {
            let mut remainder = 0;
            for byte in &mut magnitude {
                let dividend = remainder << 8 | u64::from(*byte);
                [*byte, ..] = (dividend / GROUP).to_le_bytes();
                remainder = dividend % GROUP;
            }
            digits.insert_str(0, &format!("{remainder:015}"));
        }

        let significant = digits.trim_start_matches('0');
        let mut text = format!("{significant:0>width$}", width = self.scale + 1);
        if self.scale > 0 {
            text.insert(text.len() - self.scale, '.');
        }
        if is_negative {
            text.insert(0, '-');
        }
        Some(text)
    }

    /// Converts a JSON number. It is never rounded.
    pub fn parse(self, number: &str) -> Result<Vec<u8>, String> {
        let Self {
            precision, scale, ..
        } = self;
        let too_long = || {
            let has_fraction = unscaled_digits(number, scale, DECIMAL_DIGITS_MAX).is_none()
                && number.parse().is_ok_and(|it: f64| it.abs() < 1e100);
            let cause = match has_fraction {
                true => format!("round it to {scale} decimal places"),
                false => "it is too large".to_owned(),
            };
            format!("does not fit a decimal of precision {precision}, scale {scale}: {cause}")
        };
        let digits = unscaled_digits(number, scale, precision.min(DECIMAL_DIGITS_MAX));

        // The first byte stays free for the sign.
        let mut bytes = vec![0_u8];
        for digit in digits.ok_or_else(too_long)?.bytes() {
            let mut carry = digit - b'0';
            for byte in bytes.iter_mut().rev() {
                [carry, *byte] = (u16::from(*byte) * 10 + u16::from(carry)).to_be_bytes();
            }
            if bytes[0] != 0 {
                bytes.insert(0, 0);
            }
        }
        if number.starts_with('-') {
            negate(&mut bytes);
        }

        let sign = bytes[0];
        if bytes.get(1).is_some_and(|next| (next ^ sign) < 0x80) {
            bytes.remove(0);
        }
        let padding = self.size.unwrap_or(bytes.len()).checked_sub(bytes.len());
        Ok([vec![sign; padding.ok_or_else(too_long)?], bytes].concat())
    }
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}

/// Returns whether an unscaled integer has at most `precision` digits.
#[inline]
pub(super) fn fits_precision(bytes: &[u8], precision: u32) -> bool {
    // Eight bits are less than two and a half digits, so most values need no arithmetic.
    let fits = |bytes: &[u8]| bytes.len() as u64 * 5 <= u64::from(precision) * 2;
    let mut rest = bytes;
    while !fits(rest) {
        match rest {
            [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] => rest = &rest[1..],
            _ => return is_below_power_of_ten(rest, precision),
        }
    }
    true
}

/// Compares the magnitude of an integer that has no padding.
#[inline(never)]
fn is_below_power_of_ten(bytes: &[u8], power: u32) -> bool {
    let (head, tail) = bytes.split_at(bytes.len().min(size_of::<i128>()));
    let sign = -i128::from(head.first() >= Some(&0x80));
    let magnitude = (head.iter().fold(sign, |sum, it| sum << 8 | i128::from(*it))).unsigned_abs();
    if tail.is_empty() {
        return 10_u128.checked_pow(power).is_none_or(|it| magnitude < it);
    }
    // Counting digits takes quadratic time, so it decides only the close cases.
    let digits = (magnitude as f64).log10() + 8.0 * std::f64::consts::LOG10_2 * tail.len() as f64;
    if (digits - f64::from(power)).abs() > 1e-6 {
        return digits < f64::from(power);
    }
    let text = Decimal::with_scale(0).format(bytes);
    text.is_none_or(|it| it.trim_start_matches('-').len() <= power as usize)
}

/// Returns whether `bytes` is an unscaled integer with its length, followed by a scale.
#[inline(never)]
pub(super) fn is_big_decimal(bytes: &[u8]) -> bool {
    let mut reader = Reader(bytes);
    reader.bytes().is_ok_and(|it| !it.is_empty()) && reader.int().is_ok() && reader.remaining() == 0
}

/// Converts a JSON number to a big-decimal that keeps its decimal places.
pub(super) fn parse_big_decimal(number: &str) -> Result<Vec<u8>, String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let places = mantissa.split_once('.').map_or(0, |it| it.1.len());
    let shift = exponent.parse().map_or(0, isize::saturating_neg);
    let scale = places
        .saturating_add_signed(shift)
        .min(DECIMAL_SCALE_MAX as usize);

    let mut out = Vec::new();
    write_bytes(&mut out, &Decimal::with_scale(scale).parse(number)?);
    write_size(&mut out, scale);
    Ok(out)
}
