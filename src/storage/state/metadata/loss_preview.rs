//! Predicts what happens to each partition if brokers are declared lost.

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};

use super::state::ClusterMetadata;

/// The effect of lost brokers on a partition. The numbers are part of Ottla's admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossOutcome {
    /// It continues from the longest surviving log.
    Recovered = 0,
    /// It needs recovery only if a membership change had got far enough.
    AtRisk = 1,
    /// Only unfinished or abandoned copies survive.
    Incomplete = 2,
    /// No replica survives.
    Lost = 3,
}

impl LossOutcome {
    /// Returns the outcome with this number. Unknown ones count as [`Self::AtRisk`].
    #[must_use]
    pub const fn from_code(code: i8) -> Self {
        match code {
            0 => Self::Recovered,
            2 => Self::Incomplete,
            3 => Self::Lost,
            _ => Self::AtRisk,
        }
    }
}

/// The brokers of one partition, by role.
#[derive(Clone, Debug, Default)]
pub struct ReplicaRoles {
    /// The brokers of the target replicas.
    pub targets: Vec<BrokerId>,
    /// The brokers of the replicas that are being removed, including abandoned copies.
    pub removing: Vec<BrokerId>,
    /// The brokers that are known to have the partition's data.
    pub holders: Vec<BrokerId>,
    /// The number of voters that have lost their disks, and still count toward the quorum size.
    pub lost_voters: usize,
}

impl ReplicaRoles {
    /// Returns the brokers that have a replica and are not lost.
    pub fn survivors(&self, is_lost: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let all = self.targets.iter().chain(&self.removing).copied();
        all.filter(|it| !is_lost(*it)).collect()
    }

    /// Returns `None` if every voter set that the partition may have keeps its majority.
    pub fn outcome(&self, is_lost: impl Fn(BrokerId) -> bool) -> Option<LossOutcome> {
        let left = |set: &[BrokerId]| set.iter().filter(|it| !is_lost(**it)).count();
        let is_abandoned = |it: &BrokerId| is_lost(*it) && !self.holders.contains(it);
        if left(&self.targets) + left(&self.removing) == 0 {
            Some(LossOutcome::Lost)
        } else if left(&self.holders) == 0 {
            Some(LossOutcome::Incomplete)
        } else if 2 * left(&self.holders) <= self.holders.len() + self.lost_voters {
            Some(LossOutcome::Recovered)
        } else {
            // The metadata does not show how far a membership change got, even a canceled one.
            let is_at_risk = 2 * left(&self.targets) <= self.targets.len()
                || self.removing.iter().any(is_abandoned);
            is_at_risk.then_some(LossOutcome::AtRisk)
        }
    }
}

/// A partition that loses a replica, or that already awaits recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLoss {
    /// The partition.
    pub id: PartitionId,
    /// The name of its topic.
    pub topic: String,
    /// `None` if it keeps its majority.
    pub outcome: Option<LossOutcome>,
    /// The brokers with a surviving replica.
    pub survivors: Vec<BrokerId>,
}

impl ClusterMetadata {
    /// Returns the partitions that are affected if the `lost` brokers are declared lost.
    #[must_use]
    pub fn preview_loss(&self, lost: &[BrokerId]) -> Vec<PartitionLoss> {
        let mut newly = lost.to_vec();
        newly.retain(|it| !self.is_lost(*it));
        newly.sort_unstable();
        let is_new = |broker: BrokerId| newly.binary_search(&broker).is_ok();
        let is_lost = |broker| is_new(broker) || self.is_lost(broker);

        let mut found = Vec::new();
        for topic in self.topics() {
            for (index, targets) in (0..).zip(&topic.partitions) {
                let id = PartitionId {
                    topic: topic.id,
                    partition: PartitionIndex(index),
                };
                let moving = self.pending_reassignment(id);
                let removing = moving.map_or(&[][..], |it| &it.removing);
                let lost_voters = moving.map_or(&[][..], |it| &it.lost_voters);
                let mut all = targets.iter().chain(removing).chain(lost_voters);
                // Any declaration also releases the partitions that were waiting for an operator.
                let waiting = self.survivors(id).map(<[_]>::to_vec);
                let waiting = waiting.or_else(|| self.survivors_if_quorum_lost(id));
                if !all.any(|it| is_new(it.broker)) && waiting.is_none() {
                    continue;
                }
                let roles = ReplicaRoles {
                    targets: targets.iter().map(|it| it.broker).collect(),
                    removing: removing.iter().map(|it| it.broker).collect(),
                    holders: self.holders(id),
                    lost_voters: lost_voters.len(),
                };
                let (mut outcome, mut survivors) =
                    (roles.outcome(is_lost), roles.survivors(is_lost));
                if let Some(candidates) = waiting {
                    survivors.retain(|broker| candidates.iter().any(|it| it.broker == *broker));
                    outcome = match survivors.is_empty() {
                        true => Some(LossOutcome::Lost),
                        false => outcome.or(Some(LossOutcome::AtRisk)),
                    };
                }
                found.push(PartitionLoss {
                    id,
                    topic: topic.name.clone(),
                    outcome,
                    survivors,
                });
            }
        }
        found
    }
}
