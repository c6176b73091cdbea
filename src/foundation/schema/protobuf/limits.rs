//! The limits on a Protobuf schema.

use crate::common::SCHEMA_BYTES_MAX;

/// The maximum size of a number, and of a name together with its package and enclosing messages.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// The maximum number of parts in a package name. Each part is a scope that lookups search.
pub(super) const PACKAGE_PARTS_MAX: usize = 32;
/// The maximum nesting depth of declarations. `protoc` has the same limit for messages.
pub(super) const NESTING_MAX: usize = 31;
/// The maximum nesting depth of the messages in an option's value.
pub(super) const OPTION_DEPTH_MAX: usize = 32;
/// The maximum number of tokens in a source file, or of encoded fields in a descriptor. Parsing
/// needs a few hundred bytes for each.
pub(super) const FILE_TOKENS_MAX: usize = 250_000;
/// The maximum number of tokens in all dependencies of a schema.
pub(super) const DEPENDENCY_TOKENS_MAX: usize = 1_000_000;
/// The maximum size of the canonical and the normalized text. Indentation and full names can make
/// them much larger than the input.
pub(super) const PRINTED_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// The highest field number.
pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
