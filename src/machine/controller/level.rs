//! The level of a cluster: what its brokers may write and send each other (decision 15).

use std::fmt;

use crate::machine::state_codec::{Reader, StateError};

/// A level. It has everything that lower levels have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(pub u32);

impl Level {
    /// The level of the first released version, and of a cluster whose state names none.
    pub const FIRST: Self = Self(1);
    /// Adds transactions, and the level itself to the controller's state.
    pub const TRANSACTIONS: Self = Self(2);
    /// Adds compaction.
    pub const COMPACTION: Self = Self(3);
    /// Adds users, ACLs, quotas and listeners to the controller's state.
    pub const SECURITY: Self = Self(4);
    /// The highest level that this version knows. A build for tests knows one more, as a later version will.
    pub const NEWEST: Self = Self(Self::SECURITY.0 + if cfg!(feature = "next-level") { 1 } else { 0 });

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        match from.u64("cluster level")?.try_into() {
            Ok(number) if number > Self::NEWEST.0 => Err(StateError::Newer { what: "cluster level", number }),
            Ok(number) if number > Self::FIRST.0 => Ok(Self(number)),
            _ => Err(StateError::Invalid("cluster level")),
        }
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
