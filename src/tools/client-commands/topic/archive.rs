//! The file format that `ottla topic export` writes and `ottla topic import` reads. See
//! `docs/guides/data.md`.

mod lines;
mod output;
mod reader;
mod source;
mod writer;

pub(super) use lines::{Configs, ExportHeader, Group, GroupOffset, Topic};
pub(crate) use output::Output;
pub(super) use reader::{Entry, Reader};
pub(super) use source::Source;
pub(crate) use source::decompressed;
pub(super) use writer::Writer;
