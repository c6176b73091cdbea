//! The values that the specification forbids for logical types. Validation and encoding share these
//! checks. Decoding skips them, so that people can look at invalid records.

use super::decimal::{fits_precision, is_big_decimal};
use super::logical::Logical;
use super::names::quoted;
use crate::common::PayloadError;
use crate::text::TimeType;

type Checked = Result<(), PayloadError>;

#[inline]
pub(super) fn check_integer(logical: Option<Logical>, value: i64) -> Checked {
    let Some(Logical::Time(TimeType::TimeOfDay(digits))) = logical else {
        return Ok(());
    };
    let end = if digits == 3 {
        86_400_000
    } else {
        86_400_000_000
    };
    match (0..end).contains(&value) {
        true => Ok(()),
        false => fail(move || format!("{value} is not a time of day from 0 to {}", end - 1)),
    }
}

/// Checks the content of a string, of `bytes` or of a fixed type.
#[inline]
pub(super) fn check_bytes(logical: Option<Logical>, bytes: &[u8]) -> Checked {
    match logical {
        Some(Logical::Uuid) if !is_uuid(bytes) && !is_nonstandard_uuid(bytes) => fail(move || {
            let text = quoted(&String::from_utf8_lossy(&bytes[..bytes.len().min(200)]));
            format!("{text} is not a uuid like 0b9d1c52-7e1a-4c0e-9a55-3f6f1d2e8b10")
        }),
        Some(Logical::Decimal { .. }) if bytes.is_empty() => {
            fail(|| "a decimal needs at least one byte".to_owned())
        }
        Some(Logical::Decimal { precision, .. }) if !fits_precision(bytes, precision) => {
            fail(move || format!("the decimal has more digits than its precision of {precision}"))
        }
        Some(Logical::BigDecimal) if !is_big_decimal(bytes) => {
            fail(|| "the bytes are not a big-decimal, which is an integer and a scale".to_owned())
        }
        _ => Ok(()),
    }
}

#[cold]
#[inline(never)]
fn fail(reason: impl FnOnce() -> String) -> Checked {
    Err(PayloadError::new(reason()))
}

/// It has no early exit, so that the compiler can vectorize it.
fn is_uuid(bytes: &[u8]) -> bool {
    let Ok(bytes) = <&[u8; 36]>::try_from(bytes) else {
        return false;
    };
    let is_digit = |it: u8| (it.wrapping_sub(b'0') < 10) | ((it | 0x20).wrapping_sub(b'a') < 6);
    let digits = (bytes.iter()).fold(0_u8, |sum, it| sum.wrapping_add(is_digit(*it).into()));
    digits == 32 && [bytes[8], bytes[13], bytes[18], bytes[23]] == [b'-'; 4]
}

/// Recognizes a uuid without hyphens, in braces or as a URN. Python reads these, but Java does not.
#[cold]
pub(super) fn is_nonstandard_uuid(bytes: &[u8]) -> bool {
    match bytes {
        [b'{', inner @ .., b'}'] => is_uuid(inner),
        _ if bytes.len() == 32 => bytes.iter().all(u8::is_ascii_hexdigit),
        _ => bytes.strip_prefix(b"urn:uuid:").is_some_and(is_uuid),
    }
}
