//! The cluster version, which determines the formats that brokers may persist and send to each
//! other (decision 15).

use std::fmt;

use crate::state_codec::{Reader, StateError};

/// A cluster version. Each version includes all features of the lower versions. Only
/// the versions that change how entries are applied or state is stored have a name here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The cluster version of the first release, and the default if the controller's state does not
    /// record one.
    pub const FIRST: Self = Self(1);
    /// Adds transactions, and records the cluster version in the controller's state.
    pub const TRANSACTIONS: Self = Self(2);
    /// Adds log compaction.
    pub const COMPACTION: Self = Self(3);
    /// Adds users, ACLs, quotas and listeners to the controller's state.
    pub const SECURITY: Self = Self(4);
    /// Adds share groups and group configs.
    pub const QUEUES: Self = Self(7);
    /// Adds the schema registry and schema validation.
    pub const SCHEMAS: Self = Self(8);
    /// Adds tiered storage, backups and restores.
    pub const STORAGE: Self = Self(9);
    /// Adds leases on the object store, recorded and delayed deletions, and restore points.
    pub const RESTORE_POINTS: Self = Self(11);
    /// Adds the brokers' health and failure timeouts to heartbeats, and marks manual assignments.
    pub const BROKER_HEALTH: Self = Self(12);
    /// Adds streams groups, delegation tokens, client metrics subscriptions, and the topic, group
    /// and broker configs that earlier versions do not know.
    pub const CLIENT_APIS: Self = Self(15);
    /// Adds cluster links.
    pub const LINKS: Self = Self(16);
    /// Adds replicas that wait for their data directory, and the evidence of a reverted directory.
    pub const MISSING_REPLICAS: Self = Self(17);
    /// Adds a link's records of its source, its newer settings, and the holds of mirrors.
    pub const SOURCE_RECORDS: Self = Self(17);
    /// Adds Iceberg tables.
    pub const TABLES: Self = Self(17);
    /// Adds tenants and views.
    pub const TENANTS: Self = Self(17);
    /// The lowest cluster version at which a broker serves clients. It migrates an older cluster to
    /// this one.
    pub const OLDEST_SERVED: Self = Self::MISSING_REPLICAS;
    /// The highest cluster version that this binary supports. The `next-level` test feature adds
    /// one to simulate a future release.
    pub const NEWEST: Self =
        Self(Self::MISSING_REPLICAS.0 + if cfg!(feature = "next-level") { 1 } else { 0 });

    /// Checks that a cluster of this version has the version that `feature` needs.
    ///
    /// # Errors
    /// Returns a message that names the fix.
    pub fn require(self, needed: Self, feature: &str) -> Result<(), String> {
        if self >= needed {
            return Ok(());
        }
        Err(format!(
            "{feature} needs cluster version {needed}, but this cluster has {self}: run `ottla \
             cluster upgrade`."
        ))
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        match from.u64("cluster version")?.try_into() {
            Ok(number) if number > Self::NEWEST.0 => Err(StateError::Newer {
                what: "cluster version",
                number,
            }),
            Ok(number) if number > Self::FIRST.0 => Ok(Self(number)),
            _ => Err(StateError::Invalid("cluster version")),
        }
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
