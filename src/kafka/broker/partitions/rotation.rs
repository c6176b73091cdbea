//! Decides which partitions housekeeping checks and checkpoints, so that they take turns.

use ottla_base::ids::PartitionId;

/// Each awake partition is checked and checkpointed once in this many seconds.
const SLOTS: usize = 30;
/// The maximum number of bytes that crash recovery should replay. Above half of this, checkpoints
/// become more frequent, until every turn checkpoints all partitions.
const REPLAY_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// The last slots whose turn came by time, and by bytes.
    by_time: usize,
    by_bytes: usize,
}

/// The partitions of one housekeeping round, as a bit per slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    checked: u32,
    checkpointed: u32,
}

impl Rotation {
    pub(super) fn next_turn(&mut self, is_new_second: bool, replay_bytes: u64) -> Turn {
        let advance = |slot: &mut usize, count: u64| {
            (0..count).take(SLOTS).fold(0, |slots, _| {
                *slot = (*slot + 1) % SLOTS;
                slots | 1 << *slot
            })
        };
        let half = REPLAY_BYTES_MAX / 2;
        let extra = replay_bytes.saturating_sub(half) / (half / SLOTS as u64);
        let checked = advance(&mut self.by_time, is_new_second.into());
        Turn {
            checked,
            checkpointed: checked | advance(&mut self.by_bytes, extra),
        }
    }
}

impl Turn {
    pub(super) fn checks(self, id: PartitionId) -> bool {
        self.checked & (1 << id.slot(SLOTS)) != 0
    }

    pub(super) fn checkpoints(self, id: PartitionId) -> bool {
        self.checkpointed & (1 << id.slot(SLOTS)) != 0
    }

    pub(super) fn has_checkpoints(self) -> bool {
        self.checkpointed != 0
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    fn checkpointed(turn: Turn) -> Vec<i32> {
        let id = |index| PartitionId {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(index),
        };
        (0..300).filter(|it| turn.checkpoints(id(*it))).collect()
    }

    #[test]
    fn each_partition_has_one_of_thirty_even_turns() {
        let (mut rotation, mut all) = (Rotation::default(), Vec::new());
        for _ in 0..SLOTS {
            assert!(!rotation.next_turn(false, 0).has_checkpoints());
            let turn = checkpointed(rotation.next_turn(true, 0));
            assert!(turn.len() <= 12, "{turn:?}");
            all.extend(turn);
        }
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..300));
    }

    #[test]
    fn turns_grow_with_the_bytes_to_replay() {
        let count = |bytes| checkpointed(Rotation::default().next_turn(false, bytes)).len();
        assert!((145..155).contains(&count(REPLAY_BYTES_MAX / 4 * 3)));
        assert_eq!(count(REPLAY_BYTES_MAX), 300);
    }
}
