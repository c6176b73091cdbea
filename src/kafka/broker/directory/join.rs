//! Decides which records register a broker that asks to join.

use ottla_log::witness::DirectoryVersion;
use ottla_rpc::Introduction;
use ottla_rpc::directory_report::Returning;
use ottla_state::metadata::{ClusterMetadata, ControllerError, Endpoints, ErrorKind, Record};

use super::exchange::{Directories, NO_INCARNATION, is_replaced};

/// A broker's request to join.
pub(crate) struct JoinRequest<'a> {
    pub(crate) from: &'a Introduction,
    pub(crate) endpoints: &'a Endpoints,
    /// Set unless its directory is empty.
    pub(crate) returning: Option<Returning>,
    /// What the receiver has seen of the directory that may be replaced.
    pub(crate) directories: &'a Directories,
}

impl JoinRequest<'_> {
    /// Returns whether the request would take the place of a registered directory.
    pub(crate) fn replaces(&self, metadata: &ClusterMetadata) -> bool {
        let (broker, directory) = (self.from.broker, self.from.directory);
        let Some(known) = metadata.broker(broker) else {
            return false;
        };
        known.directory != directory
            || self.returning.is_some_and(|it| {
                // The response to an earlier request may have been lost.
                it.arrival.epoch != metadata.directory_epoch(broker)
                    && is_replaced(metadata, (broker, directory), it.controller_incarnation)
            })
    }

    pub(crate) fn decide(
        &self,
        metadata: &ClusterMetadata,
        keeps_replicas: bool,
        seen_by_peers: &[DirectoryVersion],
    ) -> Result<Vec<Record>, ControllerError> {
        let (broker, directory) = (self.from.broker, self.from.directory);
        let may_return = keeps_replicas
            && metadata.broker(broker).is_some()
            && !metadata.is_lost(broker)
            && !metadata.is_directory_lost(directory);
        if self.returning.is_some() && !may_return {
            let why = "this data directory was declared lost, or its broker was removed: start with an \
                       empty directory";
            return Err(ControllerError::new(ErrorKind::Limit, why));
        }
        if !may_return || !self.replaces(metadata) {
            return Ok(metadata
                .decide_join(broker, directory, self.endpoints)
                .records);
        }
        let arrival = self.returning.map(|it| it.arrival).unwrap_or_default();
        let count = self
            .directories
            .registered_count(metadata, broker, seen_by_peers);
        let own = self
            .returning
            .map_or(NO_INCARNATION, |it| it.controller_incarnation);
        Ok(metadata.decide_directory((broker, directory, own), self.endpoints, arrival, count))
    }
}
