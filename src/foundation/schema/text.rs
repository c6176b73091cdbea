//! Converts text, such as the cells of a table, to typed values for all three schema formats.
//!
//! Text whose result would be plainly wrong is refused with its cause. Text with two plausible
//! meanings causes a warning. The notation is never detected from the values.

mod cells;
mod columns;
mod mistakes;
mod numbers;
mod time;
mod time_counts;

pub use cells::TextOptions;
pub(crate) use cells::boolean;
pub(crate) use columns::Columns;
pub(crate) use mistakes::{invalid, json_mistake, mismatch, warn_if_null_word};
pub(crate) use numbers::{
    exact_integer, unscaled_digits, warn_if_digits_are_lost, warn_if_rounded,
};
pub use time::DateFormat;
pub(crate) use time::TimeType;
pub(crate) use time_counts::check_time_count;
