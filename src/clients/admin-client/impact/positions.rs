//! Recognizes positions that would silently mean "everything".

use std::ops::Range;

use crate::AdminError;
use ottla_notation::position::Position;
use ottla_notation::times::format_time;
use ottla_notation::units::now_ms;

use super::count::counted;
use super::inspector::{Inspector, Offsets};
use crate::group_offsets::Partition;
use crate::leader_queries::{EARLIEST, LATEST};

/// A time that is further ahead has a wrong unit or year.
const CENTURY_MS: i64 = 36_525 * 86_400_000;
/// The Unix times of the years 2001 to 2286.
const PLAUSIBLE_UNIX_MS: Range<i64> = 1_000_000_000_000..10_000_000_000_000;

/// Checks the position before which a topic is to be trimmed.
///
/// # Errors
/// Fails for a time that is more than a century ahead.
pub fn check_trim_position(position: Position) -> Result<(), AdminError> {
    match position {
        Position::Time(time) if time.saturating_sub(now_ms()) > CENTURY_MS => {
            Err(AdminError::Usage(format!(
                "the time {} is more than 100 years in the future: check the year, and give a Unix \
                 time in milliseconds; to delete all records, use --before end",
                format_time(time)
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the milliseconds that a number means if it is a Unix time in any usual unit.
fn as_unix_ms(number: i64) -> Option<i64> {
    let candidates = [
        number.saturating_mul(1000),
        number,
        number / 1000,
        number / 1_000_000,
    ];
    candidates
        .into_iter()
        .find(|it| PLAUSIBLE_UNIX_MS.contains(it))
}

impl Inspector<'_> {
    /// Warns about a future time, and about an offset past the end that looks like a time.
    /// `advice` says how to ask for the end deliberately.
    pub(super) fn warn_if_implausible(
        &mut self,
        position: Position,
        offsets: &Offsets,
        advice: &str,
    ) {
        let ends = offsets.keys().filter_map(|it| self.offset(it, LATEST));
        let last = ends.max().unwrap_or(0);
        let warning = match position {
            Position::Time(time) if time > now_ms() => {
                format!("{} is in the future; {advice}", format_time(time))
            }
            Position::Offset(offset) if offset > last => {
                let Some(time) = as_unix_ms(offset) else {
                    return;
                };
                let readable = format_time(time);
                format!("{offset} is read as an offset; for the time {readable}, write @{time}")
            }
            _ => return,
        };
        self.impact.warnings.push(warning);
        self.impact.has_implausible_position = true;
    }

    /// Returns the offset that a position asks for, before it is clamped to the end.
    pub(super) fn unclamped(&self, position: Position, partition: &Partition) -> Option<i64> {
        match position {
            Position::Offset(offset) => Some(offset),
            Position::AfterStart(records) => {
                Some(self.offset(partition, EARLIEST)?.saturating_add(records))
            }
            _ => None,
        }
    }

    /// Returns a warning if the requested offset is out of range in any of the partitions.
    pub(super) fn range_warning(
        &self,
        offsets: &Offsets,
        requested: impl Fn(&Partition) -> Option<i64>,
        consequence: &str,
    ) -> Option<String> {
        let mut outside = offsets.keys().filter_map(|it| {
            let (start, end) = (self.offset(it, EARLIEST)?, self.offset(it, LATEST)?);
            let offset = requested(it).filter(|offset| !(start..=end).contains(offset))?;
            Some((it, offset, start, end))
        });
        let ((topic, index), offset, start, end) = outside.next()?;
        let others = match outside.count() {
            0 => String::new(),
            count => format!(" and {}", counted(count, "other partition")),
        };
        Some(format!(
            "offset {offset} is out of range for {topic} partition {index} ({start} to \
             {end}){others}, so {consequence}"
        ))
    }
}
