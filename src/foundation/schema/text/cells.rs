//! Reads one cell as null, a boolean, a number or a time.

use super::mistakes::{invalid, is_null_word, mismatch};
use super::numbers::{is_whole, respell};
use super::time::{self, DateFormat, TimeType};
use crate::common::{Input, PayloadError, excerpt};
use crate::json::Json;
use crate::warnings::{Setting, Warnings};

/// The notation of a table's cells.
#[derive(Clone, Debug, Default)]
pub struct TextOptions {
    /// Whether numbers are written like `1.234,5`.
    pub has_decimal_comma: bool,
    /// The notation of dates and timestamps. RFC 3339 is accepted too.
    pub date_format: Option<DateFormat>,
    /// The cells that mean null, such as `NULL`.
    pub null_markers: Vec<String>,
    /// Whether a number in a date or time field is known to count that type's units.
    pub has_time_counts: bool,
}

impl TextOptions {
    /// Returns whether a cell is a null marker. Each format has its own rule for empty cells.
    #[must_use]
    pub fn is_null(&self, cell: &str) -> bool {
        let mut markers = self.null_markers.iter();
        markers.any(|it| it == cell || (!it.is_empty() && it == cell.trim()))
    }

    /// Returns a cell as a JSON number. One that already is a JSON number keeps its spelling.
    pub(crate) fn number(&self, cell: &str) -> Result<String, PayloadError> {
        respell(cell, self.has_decimal_comma).ok_or_else(|| self.mismatch("a number", cell))
    }

    /// Like [`Self::number`], for a whole number of any size. `12.0` keeps its spelling too.
    pub(crate) fn integer(
        &self,
        cell: &str,
        warnings: &mut Warnings,
    ) -> Result<String, PayloadError> {
        let number = respell(cell, self.has_decimal_comma).filter(|it| is_whole(it));
        let number = number.ok_or_else(|| self.mismatch("an integer", cell))?;
        if number.contains(['e', 'E']) {
            warnings.add("exponent", None, || {
                format!(
                    "{:?} is read as an integer with an exponent, but may be a code, or a number \
                     that a spreadsheet has rounded; export the column with all its digits",
                    excerpt(cell)
                )
            });
        }
        self.warn_if_grouped(cell, warnings);
        Ok(number)
    }

    /// Warns about a number like `12.000` in a field that cannot have three decimal places.
    pub(crate) fn warn_if_grouped(&self, cell: &str, warnings: &mut Warnings) {
        if !self.has_decimal_comma && cell.contains('.') && respell(cell, true).is_some() {
            warnings.add("thousands", Some(Setting::DecimalComma), || {
                let cell = excerpt(cell);
                format!("the point in {cell:?} is read as a decimal point, not as thousands")
            });
        }
    }

    /// Reads a calendar time, in the date format or RFC 3339, as a count of the type's units.
    pub(crate) fn time(
        &self,
        cell: &str,
        time_type: TimeType,
        warnings: &mut Warnings,
    ) -> Result<i128, PayloadError> {
        if is_null_word(cell) || cell.trim().is_empty() {
            return Err(self.mismatch("a date or time", cell));
        }
        time::parse(cell, time_type, self.date_format.as_ref(), warnings).map_err(|problem| {
            let error = invalid(&Json::String(excerpt(cell)), &problem);
            match (&self.date_format, time_type) {
                (Some(_), _) | (_, TimeType::TimeOfDay(_)) => error,
                (None, _) => error.settled_by(Setting::DateFormat),
            }
        })
    }

    /// Returns whether there is a date format, and the cell is written in it.
    pub(crate) fn is_in_date_format(&self, cell: &str) -> bool {
        (self.date_format.as_ref()).is_some_and(|it| it.matches(cell))
    }

    /// Warns if a cell is in the date format or has a decimal comma, but stays a string.
    pub(crate) fn warn_if_unconverted(&self, cell: &str, warnings: &mut Warnings) {
        if self.has_decimal_comma && cell.contains(',') && respell(cell, true).is_some() {
            warnings.add("no number", None, || {
                let cell = excerpt(cell);
                format!("{cell:?} keeps its decimal comma, because the field allows strings")
            });
        }
        if self.is_in_date_format(cell) {
            warnings.add("no format", None, || {
                format!(
                    "{:?} is stored as it is, because the schema does not declare a date or \
                     timestamp",
                    excerpt(cell)
                )
            });
        }
    }

    /// Returns the error for a cell that is not `expected`, with the likely cause.
    pub(crate) fn mismatch(&self, expected: &str, cell: &str) -> PayloadError {
        let mut error = mismatch(expected, &Json::String(excerpt(cell)), Input::Text);
        if cell.contains(['.', ',']) && respell(cell, !self.has_decimal_comma).is_some() {
            if self.has_decimal_comma {
                error.reason += ": with a decimal comma, a point only separates thousands";
                return error;
            }
            if cell.contains(',') && respell(&format!("{}.0", cell.trim()), false).is_some() {
                error.reason += ": if the comma separates thousands, remove it";
            }
            return error.settled_by(Setting::DecimalComma);
        }
        error
    }
}

/// Reads `true`, `t`, `yes`, `y`, `1` and their opposites, in any case.
pub(crate) fn boolean(cell: &str) -> Option<bool> {
    let is_any = |words: [&str; 5]| words.iter().any(|it| it.eq_ignore_ascii_case(cell.trim()));
    let is_true = is_any(["true", "t", "yes", "y", "1"]);
    (is_true || is_any(["false", "f", "no", "n", "0"])).then_some(is_true)
}
