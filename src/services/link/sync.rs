//! Copies the source's metadata. Each sync returns warnings about what it has left out.

pub(crate) mod acls;
pub(crate) mod configs;
pub(crate) mod local_offsets;
pub(crate) mod offset_rounds;
pub(crate) mod offsets;
pub(crate) mod schemas;
pub(crate) mod topics;
