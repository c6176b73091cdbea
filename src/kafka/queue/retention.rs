//! Tells retention which records share groups still need.

use ottla_base::ids::Offset;
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_state::group_config::GroupConfig;
use ottla_state::queues::RecordState;
use ottla_state::topic_config::TopicConfig;

use crate::queues::Queues;

/// Returns whether a topic's `retention.ms` waits for a group.
pub(crate) const fn waits_for(topic: &TopicConfig, group: &GroupConfig) -> bool {
    topic.waits_for_queues && (group.holds_retention || !topic.waits_only_for_declared_queues)
}

impl Queues {
    /// Returns the groups that subscribe to a replica's topic, each with its subscription's epoch.
    fn subscribers(&self, replica: &Replica) -> Vec<(Text, u64)> {
        self.environment.controller.read(|metadata| {
            let subscribers = metadata.queues().subscribers(replica.id().topic);
            subscribers
                .map(|(group, it)| (group.clone(), it.epoch))
                .collect()
        })
    }

    /// Returns the offset from which time-based retention must keep records, if the topic waits for
    /// its share groups. A group that has not opened the partition yet may need all of them.
    #[must_use]
    pub fn retention_limit(&self, replica: &Replica) -> Option<Offset> {
        let config = replica.config();
        if !config.waits_for_queues {
            return None;
        }
        let mut subscribers = self.subscribers(replica);
        self.environment.controller.read(|metadata| {
            subscribers.retain(|(group, _)| waits_for(&config, &metadata.queues().config(group)));
        });
        let machine = replica.machine().lock();
        let starts = subscribers.iter().map(|(group, epoch)| {
            let stored = machine.queues().get(group).filter(|it| it.epoch >= *epoch);
            stored.map_or(Offset(0), |stored| stored.start)
        });
        starts.min()
    }

    /// Loads the groups that have pending dead letters. Without workers, a new leader would not.
    pub fn resume_dead_letters(&self, replica: &Replica) {
        let is_dead = |(_, state)| matches!(state, RecordState::Dead { .. });
        for (name, _) in self.subscribers(replica) {
            let has_letters = replica
                .machine()
                .lock()
                .queues()
                .get(&name)
                .is_some_and(|it| it.runs.iter().any(is_dead));
            if has_letters
                && let Ok(view) = self.environment.view(&name, replica.id())
                && let Ok(partition) = self.led(replica.id())
                && partition.load(&view) == Ok(true)
            {
                partition.with_group(&name, |_| ());
            }
        }
    }

    /// Returns the groups that have unfinished records below `offset`, with their number.
    #[must_use]
    pub fn unfinished_below(&self, replica: &Replica, offset: Offset) -> Vec<(Text, i64)> {
        let subscribers = self.subscribers(replica);
        let machine = replica.machine().lock();
        let unfinished = subscribers.into_iter().filter_map(|(group, epoch)| {
            let stored = machine
                .queues()
                .get(&group)
                .filter(|it| it.epoch >= epoch)?;
            Some((group, stored.unfinished_below(offset))).filter(|it| it.1 > 0)
        });
        unfinished.collect()
    }
}
