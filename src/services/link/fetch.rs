//! Copies records from the source into the mirrors that this broker leads.

mod append;
mod cursor;
mod fetch_session;
mod retention;
mod session;
mod supervisor;
mod tombstones;

pub(crate) use supervisor::run;
pub(crate) use tombstones::run as watch_tombstones;
