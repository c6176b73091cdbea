//! Enforces the limits on the size of a cluster.
//!
//! Limits are checked when a change is decided and never when it is applied, so that releases with
//! different limits apply the same log to the same state.

use std::collections::BTreeMap;

use ottla_base::ids::BrokerId;

use super::error::{ControllerError, ErrorKind};
use super::state::{
    BROKERS_MAX, ClusterMetadata, PARTITIONS_MAX, PARTITIONS_PER_REQUEST_MAX,
    REPLICAS_PER_BROKER_MAX,
};

/// The partitions and replicas that the accepted items of one request add.
#[derive(Default)]
pub(super) struct Growth {
    pub(super) partitions: usize,
    replicas: BTreeMap<BrokerId, usize>,
}

impl ClusterMetadata {
    /// Adds new partitions to `growth`, unless they would exceed a limit.
    pub(super) fn reserve_partitions(
        &self,
        partitions: &[Vec<BrokerId>],
        growth: &mut Growth,
    ) -> Result<(), ControllerError> {
        let (present, added) = (self.partitions + growth.partitions, partitions.len());
        if present + added > PARTITIONS_MAX {
            let why = format!(
                "A cluster holds at most {PARTITIONS_MAX} partitions. It has {present}, and the \
                 request adds {added}. Delete unused topics or request fewer partitions."
            );
            return Err(ControllerError::new(ErrorKind::Limit, why));
        }
        self.reserve_replicas(partitions.iter().flatten().copied(), growth)?;
        growth.partitions += added;
        Ok(())
    }

    /// Adds one replica for each item of `brokers` to `growth`, unless a broker would exceed its
    /// limit.
    pub(super) fn reserve_replicas(
        &self,
        brokers: impl Iterator<Item = BrokerId>,
        growth: &mut Growth,
    ) -> Result<(), ControllerError> {
        let mut added: BTreeMap<BrokerId, usize> = BTreeMap::new();
        brokers.for_each(|broker| *added.entry(broker).or_default() += 1);
        for (broker, added) in &added {
            let reserved = growth.replicas.get(broker).copied().unwrap_or(0);
            let present = self.counts.held(*broker) + reserved;
            if present + added > REPLICAS_PER_BROKER_MAX {
                let why = format!(
                    "A broker hosts at most {REPLICAS_PER_BROKER_MAX} replicas. Broker {broker} \
                     has {present}, and the request adds {added}. Add brokers and let the cluster \
                     rebalance, or delete unused topics."
                );
                return Err(ControllerError::new(ErrorKind::Limit, why));
            }
        }
        for (broker, added) in added {
            *growth.replicas.entry(broker).or_default() += added;
        }
        Ok(())
    }

    /// Checks that `broker` is already registered or that the cluster has space for another broker.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Limit`] if the cluster is full.
    pub fn check_broker_limit(&self, broker: BrokerId) -> Result<(), ControllerError> {
        if self.brokers.len() < BROKERS_MAX || self.brokers.contains_key(&broker) {
            return Ok(());
        }
        let why = format!(
            "a cluster has at most {BROKERS_MAX} brokers: remove unused brokers with `ottla \
             cluster remove` before broker {broker} joins"
        );
        Err(ControllerError::new(ErrorKind::Limit, why))
    }
}

/// Returns the error for a request that creates too many partitions. Its first sentence is Kafka's.
pub(super) fn request_too_large() -> ControllerError {
    let why = format!(
        "Excessively large number of partitions per request. One request creates at most \
         {PARTITIONS_PER_REQUEST_MAX} partitions: add the rest with further requests."
    );
    ControllerError::new(ErrorKind::Limit, why)
}
