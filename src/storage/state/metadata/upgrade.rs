//! Decides whether the cluster version may be raised, and whether a joining broker supports the
//! current one.

use std::collections::BTreeMap;

use ottla_base::ids::BrokerId;

use super::cluster_version::ClusterVersion;
use super::error::{ControllerError, ErrorKind};
use super::names::TRANSACTIONS_TOPIC;
use super::record::{DirectoryId, Record};
use super::state::ClusterMetadata;

impl ClusterMetadata {
    /// Returns the cluster version, which determines the formats that brokers may persist and send
    /// to each other.
    #[must_use]
    pub const fn cluster_version(&self) -> ClusterVersion {
        self.level
    }

    /// Returns the record that raises the cluster version to `to`. `ready` lists the brokers that
    /// have prepared for the upgrade by locking older releases out of their data directories.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Limit`] if a registered broker is missing from `ready` or has a
    /// different data directory.
    pub fn decide_upgrade(
        &self,
        to: ClusterVersion,
        ready: &BTreeMap<BrokerId, DirectoryId>,
    ) -> Result<Vec<Record>, ControllerError> {
        if to <= self.level {
            return Ok(Vec::new());
        }
        self.check_upgrade(to)?;
        match self
            .brokers()
            .find(|(id, broker)| ready.get(id) != Some(&broker.directory))
        {
            None => Ok(vec![Record::LevelRaised { level: to }]),
            Some((id, _)) => Err(ControllerError::new(
                ErrorKind::Limit,
                format!("Broker {id} joined during the upgrade. Try again."),
            )),
        }
    }

    /// Checks that no user topic has a name that cluster version `to` reserves for an internal
    /// topic.
    ///
    /// # Errors
    /// Returns [`ErrorKind::TopicExists`] if such a topic exists.
    pub fn check_upgrade(&self, to: ClusterVersion) -> Result<(), ControllerError> {
        if self.level < ClusterVersion::TRANSACTIONS
            && to >= ClusterVersion::TRANSACTIONS
            && self.topic(TRANSACTIONS_TOPIC).is_some()
        {
            let why = format!(
                "Cluster version {to} reserves the topic name {TRANSACTIONS_TOPIC}. Delete that \
                 topic first."
            );
            return Err(ControllerError::new(ErrorKind::TopicExists, why));
        }
        Ok(())
    }

    /// Checks that a broker that supports cluster versions up to `newest` can join.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Limit`] if the broker does not support the current cluster version.
    pub fn check_joining_broker(&self, newest: ClusterVersion) -> Result<(), ControllerError> {
        if newest >= self.level {
            return Ok(());
        }
        let why = format!(
            "the cluster version is {}, but this Ottla release only supports cluster versions up \
             to {newest}: run the same release as the other brokers",
            self.level
        );
        Err(ControllerError::new(ErrorKind::Limit, why))
    }

    pub(super) fn raise_cluster_version(&mut self, to: ClusterVersion) -> bool {
        let fits = to > self.level;
        self.level = self.level.max(to);
        fits
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{LogId, RaftIndex, Term};

    use super::*;
    use crate::metadata::record::encode_entry;
    use crate::{CommittedEntry, Payload, StateMachine};

    const DIRECTORY: DirectoryId = DirectoryId([1; 16]);

    fn apply(controller: &mut ClusterMetadata, index: u64, records: &[Record]) -> bool {
        let id = LogId {
            term: Term(1),
            index: RaftIndex(index),
        };
        let entry = encode_entry(records);
        controller
            .apply(CommittedEntry {
                id,
                payload: Payload::Command(&entry),
            })
            .is_ok()
    }

    /// At cluster version 1 the snapshot must match the first release byte for byte, because that
    /// release stops its controller replica on any other format.
    #[test]
    fn snapshots_use_the_first_release_format_until_the_cluster_is_upgraded() {
        let mut controller = ClusterMetadata::default();
        assert!(apply(
            &mut controller,
            1,
            &[Record::BrokerJoined {
                broker: BrokerId(1),
                directory: DIRECTORY
            }]
        ));
        let no_lists = [0; 4 * 5];
        let first: [&[u8]; 9] = [
            &[4],
            &1u64.to_be_bytes(),
            &[0],
            &[0, 0, 0, 1, 0, 0, 0, 1],
            &DIRECTORY.0,
            &[0, 0],
            &no_lists,
            &[0; 8 * 2],
            &[0; 4 * 2],
        ];
        assert_eq!(
            (controller.cluster_version(), controller.snapshot().as_ref()),
            (ClusterVersion(1), &*first.concat())
        );
        let ready = BTreeMap::from([(BrokerId(1), DIRECTORY)]);
        let records = controller
            .decide_upgrade(ClusterVersion(2), &ready)
            .unwrap();
        assert!(apply(&mut controller, 2, &records));
        assert_eq!(
            (controller.cluster_version(), controller.snapshot()[0]),
            (ClusterVersion(2), 5)
        );
        assert_eq!(
            ClusterMetadata::restore(&controller.snapshot()).unwrap(),
            controller
        );
        assert_eq!(
            controller
                .decide_upgrade(ClusterVersion(2), &ready)
                .unwrap(),
            [],
            "the cluster is already at version 2"
        );
    }

    #[test]
    fn an_upgrade_requires_every_broker_to_be_ready_and_then_rejects_older_brokers() {
        let mut controller = ClusterMetadata::default();
        let joined = |broker| Record::BrokerJoined {
            broker: BrokerId(broker),
            directory: DIRECTORY,
        };
        assert!(apply(&mut controller, 1, &[joined(1), joined(2)]));
        let mut ready = BTreeMap::from([(BrokerId(1), DIRECTORY)]);
        assert!(
            controller
                .decide_upgrade(ClusterVersion(2), &ready)
                .is_err(),
            "broker 2 is not ready"
        );
        ready.insert(BrokerId(2), DirectoryId([9; 16]));
        assert!(
            controller
                .decide_upgrade(ClusterVersion(2), &ready)
                .is_err(),
            "broker 2 has a different directory"
        );
        ready.insert(BrokerId(2), DIRECTORY);
        assert!(controller.check_joining_broker(ClusterVersion(1)).is_ok());
        let records = controller
            .decide_upgrade(ClusterVersion(2), &ready)
            .unwrap();
        assert!(apply(&mut controller, 2, &records));
        assert!(
            controller
                .check_joining_broker(ClusterVersion(1))
                .unwrap_err()
                .message
                .contains("cluster version is 2")
        );
        assert!(controller.check_joining_broker(ClusterVersion(2)).is_ok());
    }

    #[test]
    fn an_unsupported_cluster_version_is_not_applied() {
        let mut controller = ClusterMetadata::default();
        assert!(!apply(
            &mut controller,
            1,
            &[Record::LevelRaised {
                level: ClusterVersion(ClusterVersion::NEWEST.0 + 1)
            }]
        ));
        assert_eq!(controller.cluster_version(), ClusterVersion::FIRST);
    }
}
