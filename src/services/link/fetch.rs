//! Copies records from the source into the mirrors that this broker leads.

mod append;
mod cursor;
mod fetch_session;
mod session;
mod supervisor;

pub(crate) use supervisor::run;
