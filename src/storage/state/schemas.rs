//! The schema registry's part of the controller state (decision 29). Schemas are opaque text here:
//! applying a change never parses one.

mod change;
pub mod names;
mod store;
mod stored;

pub use change::{SchemaChange, SchemaUpdate};
pub use store::items::SchemaItem;
pub use store::{REGISTRY_BYTES_MAX, SchemaStore};
pub use stored::{Guid, Mode, Name, Reference, StoredSchema, Version};
