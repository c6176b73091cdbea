//! The groups whose replica here does not rest. Nothing changes in the others, so the node does not look at them.

use std::collections::BTreeMap;

use crate::ids::PartitionId;
use crate::sync::Mutex;

/// A replica that has begun to rest is listed so often still: what changed before must be seen.
const LAST_LOOKS: u8 = 2;

/// Each group with the looks that it has left, if it rests.
#[derive(Default)]
pub(in crate::raft) struct Awake(Mutex<BTreeMap<PartitionId, Option<u8>>>);

impl Awake {
    pub(in crate::raft) fn wakes(&self, group: PartitionId) {
        self.0.lock().insert(group, None);
    }

    /// Notes that a replica rests, or has stopped.
    pub(in crate::raft) fn rests(&self, group: PartitionId) {
        self.0.lock().insert(group, Some(LAST_LOOKS));
    }

    /// Returns the groups for the next look.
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
