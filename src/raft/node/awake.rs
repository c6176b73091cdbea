//! Tracks the groups whose local replica is awake. Hibernating groups do not change, so the node does not poll them.

use std::collections::BTreeMap;

use crate::ids::PartitionId;
use crate::sync::Mutex;

/// The number of times a replica is still polled after it hibernates, so that its last changes are not missed.
const LAST_LOOKS: u8 = 2;

/// The groups to poll. The value is the number of remaining polls for a hibernating group, and `None` for a group that is awake.
#[derive(Default)]
pub(in crate::raft) struct Awake(Mutex<BTreeMap<PartitionId, Option<u8>>>);

impl Awake {
    pub(in crate::raft) fn wakes(&self, group: PartitionId) {
        self.0.lock().insert(group, None);
    }

    /// Records that a replica has hibernated or stopped.
    pub(in crate::raft) fn rests(&self, group: PartitionId) {
        self.0.lock().insert(group, Some(LAST_LOOKS));
    }

    /// Returns the groups to poll next.
    pub(super) fn next_look(&self) -> Vec<PartitionId> {
        let mut groups = self.0.lock();
        groups.retain(|_, left| *left != Some(0));
        groups.values_mut().flatten().for_each(|left| *left -= 1);
        groups.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_looked_at_until_just_after_it_rests_and_again_when_it_wakes() {
        let (awake, group) = (Awake::default(), PartitionId::CONTROLLER);
        let looks = || (0..10).filter(|_| awake.next_look() == [group]).count();
        awake.wakes(group);
        assert_eq!(looks(), 10);
        awake.rests(group);
        assert_eq!(looks(), 2);
        awake.rests(group);
        awake.wakes(group);
        assert_eq!(looks(), 10);
    }
}
