//! Inspects the machine that a command runs on.

pub mod probe;
pub mod volume;
