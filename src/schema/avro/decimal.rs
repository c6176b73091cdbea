//! Converts between JSON numbers and Avro's decimals, which are unscaled big-endian integers in
//! two's complement.

use super::logical::Logical;
use super::model::{Kind, Node};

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
    scale: usize,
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
        let too_long = || format!("does not fit a decimal of precision {precision}, scale {scale}");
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

/// Returns the digits of a JSON number times 10 to the power of `scale`, without leading zeros.
/// Returns `None` if the product has a fraction or more than `digits_max` digits.
pub(super) fn unscaled_digits(number: &str, scale: usize, digits_max: usize) -> Option<String> {
    let unsigned = number.strip_prefix('-').unwrap_or(number);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let significant = all.trim_matches('0');
    if significant.is_empty() {
        return Some(String::new());
    }

    let trailing = all.len() - all.trim_end_matches('0').len();
    let shifted = (trailing + scale).checked_add_signed(exponent.parse().ok()?)?;
    let zeros = shifted.checked_sub(fraction.len())?;
    let is_valid = zeros <= digits_max.checked_sub(significant.len())?
        && significant.bytes().all(|it| it.is_ascii_digit());
    is_valid.then(|| format!("{significant}{}", "0".repeat(zeros)))
}
