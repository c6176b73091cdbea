//! A bounded history of the most recently applied controller changes.

use std::collections::{BTreeMap, VecDeque};

use ottla_base::ids::{BrokerId, RaftIndex};
use ottla_base::scope::Span;

/// The maximum number of changes in the history. This many topics can be created while a broker is
/// still opening earlier ones, without forcing a full scan.
pub(super) const HISTORY_MAX: usize = 4096;

/// The partitions and topic that one record changed.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) at: RaftIndex,
    pub(super) span: Span,
    /// The topic name, if the record created, deleted or expanded a topic.
    pub(super) topic: Option<String>,
}

/// The most recently applied changes, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// The history is incomplete up to and including this index.
    forgotten: RaftIndex,
    /// The index of the last entry that changed the ACLs or their enforcement.
    pub(super) rights_changed: BTreeMap<String, RaftIndex>,
    pub(super) latest: VecDeque<Change>,
    /// The version of the snapshot that the state was restored from.
    restored: RaftIndex,
    /// The index of the last entry since then that changed each broker's registration.
    registrations: BTreeMap<BrokerId, RaftIndex>,
    /// An upper bound on the index of the last entry that changed any broker's registration.
    pub(super) brokers_changed: RaftIndex,
    /// An upper bound on the index of the last entry that changed anything but the schema registry
    /// and the results of restores.
    pub(super) metadata_changed: RaftIndex,
    /// The index of the last entry that changed a drain or the balancer's settings.
    pub(super) balancer_changed: RaftIndex,
    /// An upper bound on the index of the last entry that changed a durability config.
    pub(super) durability_changed: RaftIndex,
}

/// Always equal, so that the change history is ignored when controller states are compared.
impl PartialEq for Changes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Changes {}

impl Changes {
    /// Creates an empty history for a state that was restored from a snapshot at `version`.
    pub(super) fn after(version: RaftIndex) -> Self {
        Self {
            forgotten: version,
            restored: version,
            brokers_changed: version,
            metadata_changed: version,
            durability_changed: version,
            ..Self::default()
        }
    }

    pub(super) fn push_registration(&mut self, broker: BrokerId, at: RaftIndex) {
        self.registrations.insert(broker, at);
        self.brokers_changed = at;
    }

    /// Returns an upper bound on the index of the last entry that changed a broker's registration.
    pub(super) fn registration_changed(&self, broker: BrokerId) -> RaftIndex {
        *self.registrations.get(&broker).unwrap_or(&self.restored)
    }

    pub(super) fn push(&mut self, change: Change) {
        self.latest.push_back(change);
        if self.latest.len() > HISTORY_MAX {
            self.forgotten = self
                .latest
                .pop_front()
                .map_or(self.forgotten, |oldest| oldest.at);
        }
    }

    /// Returns the changes after `version`, newest first, or `None` if the history does not reach
    /// back that far.
    pub(super) fn since(&self, version: RaftIndex) -> Option<impl Iterator<Item = &Change>> {
        let is_later = move |change: &&Change| change.at > version;
        (version >= self.forgotten).then(|| self.latest.iter().rev().take_while(is_later))
    }
}
