//! Compares JSON numbers exactly. As floats, 64-bit ids that differ would be equal.

use std::cmp::Ordering;

use crate::json::tokens::is_json;

/// The number `sign * 0.digits * 10^exponent`, whose digits have no leading or trailing zeros.
#[derive(Debug)]
pub(super) struct Decimal {
    sign: i8,
    exponent: i64,
    digits: String,
}

impl Decimal {
    /// Returns `None` unless the text is a JSON number.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let is_digit = |it: char| it.is_ascii_digit();
        if !unsigned.starts_with(is_digit) || !text.ends_with(is_digit) || !is_json(text) {
            return None;
        }

        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        let point = i64::try_from(significant.len()).ok()? - i64::try_from(fraction.len()).ok()?;
        let sign = if text.starts_with('-') { -1 } else { 1 };
        Some(Self {
            sign: if significant.is_empty() { 0 } else { sign },
            exponent: exponent.parse::<i64>().ok()?.saturating_add(point),
            digits: significant.trim_end_matches('0').to_owned(),
        })
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(match self.sign {
            0 => Ordering::Equal,
            1 => magnitude,
            _ => magnitude.reverse(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_exactly_in_any_notation() {
        let ascending = "-1e400; -10 -1e1; -9.5; -0.01; 0 -0 0.0e9; 1e-400; 0.05 5E-2; 0.5; \
                         100 1e+2 100.00; 9007199254740992; 9007199254740993";
        let ranked = || {
            let groups = ascending.split("; ").enumerate();
            groups.flat_map(|(rank, equal)| equal.split(' ').map(move |it| (rank, it)))
        };
        for (rank, text) in ranked() {
            for (other_rank, other) in ranked() {
                let [a, b] = [text, other].map(|it| Decimal::parse(it).unwrap());
                assert_eq!(a.compare(&b), rank.cmp(&other_rank), "{text} and {other}");
            }
        }
        for text in ["", "-", "01", "1.", "1 ", "+1", "2026-01-31", "NaN"] {
            assert!(Decimal::parse(text).is_none(), "{text}");
        }
    }
}
