//! Tracks the groups whose local replica is awake. Hibernating groups do not change, so the node
//! does not poll them.

use std::collections::BTreeMap;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;

/// The number of times a replica is still polled after it hibernates, so that its last changes are
/// not missed.
const POLLS_AFTER_HIBERNATION: u8 = 2;

/// The groups to poll. The value is the number of remaining polls for a hibernating group, and
/// `None` for a group that is awake.
#[derive(Default)]
pub(crate) struct AwakeGroups(Mutex<BTreeMap<PartitionId, Option<u8>>>);

impl AwakeGroups {
    pub(crate) fn mark_awake(&self, group: PartitionId) {
        self.0.lock().insert(group, None);
    }

    /// Records that a replica has hibernated or stopped.
    pub(crate) fn mark_hibernating(&self, group: PartitionId) {
        self.0.lock().insert(group, Some(POLLS_AFTER_HIBERNATION));
    }

    /// Returns the groups that are awake or have just hibernated.
    pub(super) fn groups(&self) -> Vec<PartitionId> {
        self.0.lock().keys().copied().collect()
    }

    /// Returns the groups to poll next.
    pub(super) fn groups_to_poll(&self) -> Vec<PartitionId> {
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
    fn a_group_is_polled_while_awake_and_twice_more_after_it_hibernates() {
        let (awake, group) = (AwakeGroups::default(), PartitionId::CONTROLLER);
        let looks = || {
            (0..10)
                .filter(|_| awake.groups_to_poll() == [group])
                .count()
        };
        awake.mark_awake(group);
        assert_eq!(looks(), 10);
        awake.mark_hibernating(group);
        assert_eq!(looks(), 2);
        awake.mark_hibernating(group);
        awake.mark_awake(group);
        assert_eq!(looks(), 10);
    }
}
