//! Finds what raising an older cluster to [`ClusterVersion::OLDEST_SERVED`] would do to its data.

use super::cluster_version::ClusterVersion;
use super::names::is_internal;
use super::state::ClusterMetadata;
use crate::topic_config::{BrokerValues, TopicConfig, Values};

/// The effects of a migration that can lose data, and so need the operator's consent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MigrationEffects {
    /// The topics whose compaction would start.
    pub compacted: Vec<String>,
    /// The topics whose `unclean.leader.election.enable` would take effect.
    pub unclean: Vec<String>,
    /// Whether the cluster would lease a prefix that it cannot distinguish from a copy's.
    pub claims_bucket: bool,
}

impl ClusterMetadata {
    /// Returns whether the cluster version is too low for a broker to serve clients.
    #[must_use]
    pub fn needs_migration(&self) -> bool {
        self.level < ClusterVersion::OLDEST_SERVED
    }

    /// Returns what a migration would set in motion.
    #[must_use]
    pub fn migration_effects(&self) -> MigrationEffects {
        // The configuration file has neither of the two configs.
        let none = Values::new();
        let of_brokers = self.brokers().map(|(id, _)| self.broker_configs(id));
        let mut dynamic: Vec<&Values> = of_brokers.collect();
        dynamic.sort_unstable();
        dynamic.dedup();

        let topics = |since: ClusterVersion, is_set: fn(&TopicConfig) -> bool| {
            let is_affected = |configs: &Values| {
                dynamic.iter().any(|dynamic| {
                    let broker = BrokerValues {
                        dynamic,
                        dynamic_default: self.default_broker_configs(),
                        from_file: &none,
                    };
                    is_set(&TopicConfig::resolve(configs, broker))
                })
            };
            let all = self.topics().filter(|_| self.level < since);
            all.filter(|it| !is_internal(&it.name) && is_affected(&it.configs))
                .map(|it| it.name.clone())
                .collect()
        };
        MigrationEffects {
            compacted: topics(ClusterVersion::COMPACTION, |it| it.compact),
            unclean: topics(ClusterVersion::MISSING_REPLICAS, |it| it.accepts_loss),
            claims_bucket: !self.has_restore_points() && self.storage.claim().is_some(),
        }
    }
}
