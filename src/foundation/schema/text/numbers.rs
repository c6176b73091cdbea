//! Reads the notations of numbers, and notices lost digits.

use std::fmt::{Debug, LowerExp};

use crate::common::excerpt;
use crate::json::is_number;
use crate::warnings::Warnings;

/// What separates thousands with either decimal mark: three spaces and two apostrophes.
const GROUP_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}'];

/// Converts notations such as `007`, `+1`, `.5` and `1,234.5` to a JSON number.
pub(super) fn respell(text: &str, has_decimal_comma: bool) -> Option<String> {
    let text = text.trim();
    if !has_decimal_comma && is_number(text) {
        return Some(text.to_owned());
    }
    let (point, group) = if has_decimal_comma {
        (',', '.')
    } else {
        ('.', ',')
    };
    let (sign, unsigned) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(rest) => ("-", rest),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (mantissa, exponent) =
        unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let (whole, fraction) = mantissa.split_once(point).unwrap_or((mantissa, ""));

    let mark = whole.chars().find(|it| !it.is_ascii_digit());
    if let Some(mark) = mark {
        let (first, rest) = whole.split_once(mark)?;
        let is_grouped = (mark == group || GROUP_MARKS.contains(&mark))
            && matches!(first.as_bytes(), [b'1'..=b'9', more @ ..] if more.len() < 3)
            && rest
                .split(mark)
                .all(|it| it.len() == 3 && it.bytes().all(|it| it.is_ascii_digit()));
        // Nobody has chosen the decimal point, so the comma of 1,234 may be a decimal comma.
        let is_ambiguous = mark == ',' && rest.len() == 3 && fraction.is_empty();
        if !is_grouped || is_ambiguous || !exponent.is_empty() {
            return None;
        }
    }
    let digits = whole
        .trim_start_matches('0')
        .replace(|it| Some(it) == mark, "");
    let point = match fraction {
        "" if mantissa.ends_with(point) => ".0",
        "" => "",
        _ => ".",
    };
    let number = format!("{sign}{digits:0>1}{point}{fraction}{exponent}");
    (whole.len() + fraction.len() > 0 && is_number(&number)).then_some(number)
}

/// Returns a number's digits without outer zeros, and the power of ten of the last of them.
fn significand(number: &str) -> Option<(String, isize)> {
    let unsigned = number.strip_prefix('-').unwrap_or(number);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let digits = all.trim_matches('0');
    if digits.is_empty() {
        return Some((String::new(), 0));
    }
    let trailing = all.len() - all.trim_end_matches('0').len();
    let power = exponent
        .parse::<isize>()
        .ok()?
        .checked_add_unsigned(trailing)?;
    let power = power.checked_sub_unsigned(fraction.len())?;
    (digits.bytes().all(|it| it.is_ascii_digit())).then(|| (digits.to_owned(), power))
}

pub(super) fn is_whole(number: &str) -> bool {
    !number.contains(['.', 'e', 'E']) || significand(number).is_some_and(|it| it.1 >= 0)
}

/// Returns the digits of a JSON number times 10 to the power of `scale`, without leading zeros.
/// Returns `None` if the product has a fraction or more than `digits_max` digits.
pub(crate) fn unscaled_digits(number: &str, scale: usize, digits_max: usize) -> Option<String> {
    let (digits, power) = significand(number)?;
    if digits.is_empty() {
        return Some(digits);
    }
    let zeros = scale.checked_add_signed(power)?;
    (zeros <= digits_max.checked_sub(digits.len())?).then(|| digits + &"0".repeat(zeros))
}

/// Parses an integer exactly. Many JSON writers spell integers as `1.0` or `1e3`.
pub(crate) fn exact_integer(number: &str) -> Option<i128> {
    const DIGITS_MAX: usize = 39;
    number.parse().ok().or_else(|| {
        let sign = if number.starts_with('-') { "-" } else { "" };
        let digits = unscaled_digits(number, 0, DIGITS_MAX).filter(|_| is_number(number))?;
        format!("{sign}0{digits}").parse().ok()
    })
}

/// Warns about a JSON integer that is spelled as a double, and is too large to be exact in one.
pub(crate) fn warn_if_rounded(number: &str, warnings: &mut Warnings) {
    let is_large = |it: i128| it.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS;
    if number.contains(['.', 'e', 'E']) && exact_integer(number).is_some_and(is_large) {
        warnings.add("exponent", None, || {
            format!(
                "{} was written as a floating-point number, so it may have lost precision; write \
                 the integer with all its digits",
                excerpt(number)
            )
        });
    }
}

/// Warns if `stored`, an `f32` or `f64`, differs from the JSON `number` in a digit that was written.
pub(crate) fn warn_if_digits_are_lost<T>(number: &str, stored: T, warnings: &mut Warnings)
where
    T: Into<f64> + LowerExp + Debug + Copy,
{
    /// No double has more significant digits.
    const DIGITS_MAX: usize = 767;
    let safe_length = if size_of::<T>() == 4 { 6 } else { 15 };
    let wide: f64 = stored.into();
    if !wide.is_finite() || (number.len() <= safe_length && !number.contains(['e', 'E'])) {
        return;
    }
    let written = significand(number);
    let places = written
        .as_ref()
        .map_or(1, |it| it.0.len())
        .clamp(1, DIGITS_MAX)
        - 1;
    let differs = |text: String| significand(&text) != written;
    if differs(format!("{stored:e}"))
        && differs(format!("{wide:e}"))
        && differs(format!("{wide:.places$e}"))
    {
        warnings.add("precision", None, || {
            let (number, bits) = (excerpt(number), 8 * size_of::<T>());
            format!("{number} is rounded to {stored:?}, the precision of a {bits}-bit float")
        });
    }
}
