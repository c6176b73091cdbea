//! The leaderless groups with a local replica, ordered by priority and by when to campaign.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::PartitionId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Controller,
    /// A coordinator, or a partition that is in use or that a client has asked for.
    Urgent,
    /// A partition that has just been created.
    New,
    Idle,
}

/// This broker's campaign for one leaderless group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Campaign {
    pub(super) priority: Priority,
    /// When to start the next attempt.
    pub(super) at: Duration,
    /// The value of `at` before it was postponed for a vote in progress.
    pub(super) retry_at: Duration,
    pub(super) attempts: u32,
}

#[derive(Debug, Default)]
pub(super) struct ElectionQueue {
    campaigns: BTreeMap<PartitionId, Campaign>,
    order: BTreeSet<(Priority, Duration, PartitionId)>,
    /// The groups whose election is in progress, each with the time at which it no longer counts.
    pub(super) open: BTreeMap<PartitionId, Duration>,
    /// Idle groups that have no live majority. They are queued again when a peer becomes reachable.
    pub(super) parked: BTreeSet<PartitionId>,
    /// When the rate limit allows the next election of an idle group.
    pub(super) next_idle: Duration,
}

impl ElectionQueue {
    pub(super) fn len(&self) -> usize {
        self.campaigns.len()
    }

    pub(super) fn get(&self, group: PartitionId) -> Option<Campaign> {
        self.campaigns.get(&group).copied()
    }

    pub(super) fn set(&mut self, group: PartitionId, campaign: Campaign) {
        if let Some(before) = self.campaigns.insert(group, campaign) {
            self.order.remove(&(before.priority, before.at, group));
        }
        self.order.insert((campaign.priority, campaign.at, group));
        self.parked.remove(&group);
    }

    pub(super) fn remove(&mut self, group: PartitionId) {
        if let Some(before) = self.campaigns.remove(&group) {
            self.order.remove(&(before.priority, before.at, group));
        }
        self.open.remove(&group);
        self.parked.remove(&group);
    }

    /// Returns the groups of one priority whose next attempt is due by `until`, earliest first.
    pub(super) fn due(
        &self,
        priority: Priority,
        until: Duration,
    ) -> impl Iterator<Item = PartitionId> {
        let all = self.order.range((priority, Duration::ZERO, FIRST)..);
        all.take_while(move |(it, at, _)| *it == priority && *at <= until)
            .map(|(_, _, group)| *group)
    }
}

const FIRST: PartitionId = PartitionId {
    topic: ottla_base::ids::TopicId::ZERO,
    partition: ottla_base::ids::PartitionIndex(i32::MIN),
};
