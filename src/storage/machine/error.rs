//! The errors of state machines.

/// An error from applying an entry or restoring a snapshot.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// A command cannot be decoded.
    #[error("failed to decode a command: {0}")]
    Command(StateError),
    /// A snapshot cannot be decoded.
    #[error("failed to decode a snapshot: {0}")]
    Snapshot(StateError),
    /// A coordinator's records cannot be decoded.
    #[error("failed to decode coordinator records: {0}")]
    Unreadable(String),
    /// The entry is a record batch, but this Raft group does not store records.
    #[error("unexpected record batch in a Raft group that does not store records")]
    Records,
    /// The entry is a control batch that is not a transaction marker.
    #[error("an unknown control batch")]
    Control,
    /// The state machine panicked.
    #[error("internal broker error (see the panic in the log)")]
    Bug,
}

/// An error from decoding a state machine command or snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The input is truncated.
    #[error("unexpected end of data while reading {0}")]
    CutShort(&'static str),
    /// A field has a value that no release writes.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The input has extra bytes after the last field.
    #[error("{0} unexpected trailing bytes")]
    Trailing(usize),
    /// A tag or version is unknown to this release, which means that a newer release wrote it.
    #[error("unknown {what} {number}: a newer version of Ottla wrote it")]
    Newer {
        /// The name of the field.
        what: &'static str,
        /// The unknown value.
        number: u32,
    },
}
