//! The claims that third brokers have passed on, for as long as they are believed.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::messages::Relay;

/// How long reported claims count.
const BELIEVED_FOR: Duration = Duration::from_millis(1500);

#[derive(Debug)]
struct Told {
    at: Duration,
    claimed: BTreeMap<PartitionId, Term>,
}

/// What was reported, by the broker that it is about.
#[derive(Debug, Default)]
pub(super) struct RelayedClaims {
    told: BTreeMap<BrokerId, Told>,
}

impl RelayedClaims {
    pub(super) fn learn(&mut self, relay: Relay, now: Duration) {
        let claimed = relay.claimed.into_iter().collect();
        self.told.insert(relay.broker, Told { at: now, claimed });
    }

    /// Whether a third broker reports that it hears `broker`.
    pub(super) fn is_heard_of(&self, broker: BrokerId, now: Duration) -> bool {
        self.told
            .get(&broker)
            .is_some_and(|told| now < told.at + BELIEVED_FOR)
    }

    /// The brokers that are reported to lead a group.
    pub(super) fn leaders(
        &self,
        group: PartitionId,
        now: Duration,
    ) -> impl Iterator<Item = (BrokerId, Term)> {
        let recent = self
            .told
            .iter()
            .filter(move |(_, told)| now < told.at + BELIEVED_FOR);
        recent
            .filter_map(move |(broker, told)| told.claimed.get(&group).map(|term| (*broker, *term)))
    }
}
