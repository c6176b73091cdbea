//! The operator's consent to a migration from an older cluster version.

/// An effect of a migration that can lose data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationEffect {
    /// Topics with `cleanup.policy=compact` start to be compacted.
    Compaction,
    /// `unclean.leader.election.enable=true` takes effect.
    UncleanElection,
    /// The cluster locks its copies out of their shared prefix in the object store.
    Bucket,
}

impl MigrationEffect {
    /// Every effect.
    pub const ALL: [Self; 3] = [Self::Compaction, Self::UncleanElection, Self::Bucket];

    /// Returns the effect's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Compaction => "compaction",
            Self::UncleanElection => "unclean-election",
            Self::Bucket => "bucket",
        }
    }
}
