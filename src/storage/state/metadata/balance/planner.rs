//! The state of one round of planning, which all goals share.

use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, Incarnation, PartitionId, ReplicaId};

use super::model::{BalancerInputs, Goal, Move};
use super::space::SpaceForecast;
use crate::metadata::copysets::{Copysets, Fitness, Position};
use crate::metadata::state::ClusterMetadata;

pub(super) struct Planner<'a> {
    pub(super) cluster: &'a ClusterMetadata,
    pub(super) inputs: &'a BalancerInputs,
    pub(super) copysets: Copysets,
    pub(super) space: SpaceForecast,
    /// The number of reassignments that are running and can finish.
    pub(super) under_way: usize,
    /// How many more reassignments may be planned. Changes of the preferred leader do not count.
    pub(super) slots: usize,
    pub(super) moves: Vec<Move>,
    pub(super) planned: BTreeSet<PartitionId>,
    next: Incarnation,
}

impl<'a> Planner<'a> {
    pub(super) fn new(cluster: &'a ClusterMetadata, inputs: &'a BalancerInputs) -> Self {
        let short = inputs.short_of_space();
        let fitness = |broker| {
            if !inputs.availability.steady.contains(&broker) {
                Fitness::Offline
            } else if inputs.full.contains(&broker) {
                Fitness::Full
            } else if short.contains(&broker) {
                Fitness::Avoided
            } else {
                Fitness::Ready
            }
        };
        let is_stuck = |it: &ReplicaId| inputs.cannot_receive(it.broker);
        let running = cluster.moving.iter().filter(|(id, it)| {
            it.original_replicas.is_some()
                && !it.adding.iter().any(is_stuck)
                && !inputs.is_majority_lost(&cluster.holders(**id))
        });
        Self {
            space: SpaceForecast::new(cluster, &inputs.copy_reports),
            cluster,
            inputs,
            copysets: cluster.copysets(fitness),
            under_way: running.count(),
            slots: 0,
            moves: Vec::new(),
            planned: BTreeSet::new(),
            next: cluster.next_incarnation,
        }
    }

    /// Returns whether a goal after drains and dead brokers may change a partition.
    pub(super) fn may_move(&self, id: PartitionId, replicas: &[ReplicaId]) -> bool {
        let steady = replicas.iter().filter(|it| self.is_steady(it.broker));
        !self.planned.contains(&id)
            && !self.cluster.moving.contains_key(&id)
            && !self.cluster.balancer.is_manual(id)
            && 2 * steady.count() > replicas.len()
    }

    pub(super) fn is_steady(&self, broker: BrokerId) -> bool {
        self.inputs.availability.steady.contains(&broker)
    }

    /// Returns the positions of `replicas`, or `None` if the partition is left to a drain.
    pub(super) fn copyset(&self, replicas: &[ReplicaId]) -> Option<Vec<Position>> {
        replicas
            .iter()
            .map(|it| self.copysets.position(it.broker))
            .collect()
    }

    /// Plans a move that `copysets` has not counted yet.
    pub(super) fn reassign(&mut self, id: PartitionId, after: &[Position], goal: Goal) {
        self.copysets
            .replace(self.cluster.replicas(id).unwrap_or_default(), after);
        self.push(id, after, goal);
    }

    /// Adds a move to the plan. Reuses the replicas that the brokers still host.
    pub(super) fn push(&mut self, partition: PartitionId, after: &[Position], goal: Goal) {
        let present = self.cluster.group_replicas(partition);
        let replicas = self.copysets.brokers(after).into_iter().map(|broker| {
            present
                .iter()
                .copied()
                .find(|it| it.broker == broker)
                .unwrap_or_else(|| {
                    self.space.count(partition, broker, true);
                    let incarnation = self.next;
                    self.next = incarnation.next();
                    ReplicaId {
                        broker,
                        incarnation,
                    }
                })
        });
        let replicas = replicas.collect();
        self.moves.push(Move {
            partition,
            replicas,
            goal,
        });
        self.planned.insert(partition);
        self.slots -= usize::from(goal != Goal::Leaders);
    }
}
