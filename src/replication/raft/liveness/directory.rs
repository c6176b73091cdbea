//! The controller leader's record of what each broker still has to learn about the others.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::BrokerId;

use super::messages::ClaimsPosition;

#[derive(Debug, Default)]
pub(super) struct Directory {
    /// Increases each time `changed` is distributed to the subscribers.
    pub(super) sequence: u64,
    /// The brokers whose status or claims have changed since then.
    pub(super) changed: BTreeSet<BrokerId>,
    /// The peers that have reported their positions to this controller leader.
    pub(super) subscribers: BTreeMap<BrokerId, Subscriber>,
}

#[derive(Debug, Default)]
pub(super) struct Subscriber {
    /// The subscriber's copy of each broker's claims.
    pub(super) positions: BTreeMap<BrokerId, ClaimsPosition>,
    /// The brokers to report, each with the sequence number that the subscriber must acknowledge.
    pub(super) pending: BTreeMap<BrokerId, u64>,
}

impl Directory {
    /// Queues the changed brokers for every subscriber.
    pub(super) fn distribute(&mut self) {
        if self.changed.is_empty() {
            return;
        }
        self.sequence += 1;
        let changed = std::mem::take(&mut self.changed);
        for (id, subscriber) in &mut self.subscribers {
            let others = changed.iter().filter(|broker| *broker != id);
            let pending = others.map(|broker| (*broker, self.sequence));
            subscriber.pending.extend(pending);
        }
    }
}
