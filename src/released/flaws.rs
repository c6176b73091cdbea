//! The released paths under `ottla::flaws`.

pub use ottla_base::flaws::{Flaw, Flaws};
