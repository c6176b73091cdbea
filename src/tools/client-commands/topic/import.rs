//! `ottla topic import`.

mod args;
mod command;
mod configs;
mod contents;
mod fingerprint;
mod groups;
mod target;

pub use args::Args;
pub(super) use command::run;
