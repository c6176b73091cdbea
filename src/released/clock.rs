//! The released paths under `ottla::clock`.

pub use ottla_base::clock::{Clock, SystemClock};
