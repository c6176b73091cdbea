//! Copies the source's metadata. Each sync returns warnings about what it has left out.

pub(crate) mod acls;
pub(crate) mod configs;
pub(crate) mod group_configs;
pub(crate) mod local_offsets;
pub(crate) mod offset_rounds;
mod offset_wait;
pub(crate) mod offsets;
pub(crate) mod placeholders;
pub(crate) mod quotas;
pub(crate) mod schemas;
mod settings;
pub(crate) mod source_groups;
pub(crate) mod topics;
