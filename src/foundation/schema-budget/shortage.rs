//! The error for work that does not fit the budget.

use std::fmt;

/// A lack of memory. It says nothing about the validity of a record or a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub(crate) needed_bytes: usize,
    /// The size of the share of the budget that would have to hold it.
    pub(crate) share_bytes: usize,
}

impl Shortage {
    /// Returns whether the work fits once other work has finished.
    #[must_use]
    pub const fn is_retriable(self) -> bool {
        self.needed_bytes <= self.share_bytes
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const KEY: &str = "limits.schema_memory_bytes";
        if self.is_retriable() {
            return write!(
                f,
                "the broker is busy with other records and schemas: try again, or raise {KEY}"
            );
        }
        write!(
            f,
            "it needs up to {} MiB of memory, but the broker has {} MiB for it: make it smaller, or raise {KEY}",
            self.needed_bytes.div_ceil(1 << 20),
            self.share_bytes >> 20
        )
    }
}

impl std::error::Error for Shortage {}
