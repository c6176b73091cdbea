//! Sizes for people, and the time of day as brokers tell it.

use crate::clock::{Clock as _, SystemClock};

/// Returns a number of bytes in the largest unit that it fills.
pub(in crate::cli) fn in_units(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64),
        None => format!("{bytes} bytes"),
    }
}

/// Milliseconds since the Unix epoch.
pub(in crate::cli) fn now_ms() -> i64 {
    SystemClock.now().0
}
