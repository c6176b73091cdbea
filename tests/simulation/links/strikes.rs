//! Faults in the target that are aimed at the steps of failovers and reversals.

use futures::FutureExt;
use ottla_replica::Replica;
use ottla_state::links::MirrorPhase;
use tokio::time::sleep;

use super::TICK;
use super::faults::Fault::{FullDisk, Isolate, Kill, PowerCut, Separate};
use super::world::World;
use crate::cluster::fleet::until;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Decided,
    Planned,
    TermRaised,
    GapBegun,
    Writable,
    /// The first step of a reversal.
    Demoting,
    Demoted,
    Following,
}

impl World {
    fn has_passed(&self, step: Step, replica: &Replica) -> bool {
        let (state, marks) = (replica.mirror_state(), replica.watermarks());
        let plan = state.failover.as_ref();
        match step {
            Step::Decided => self.has_phase(&[MirrorPhase::Promoting, MirrorPhase::Promoted]),
            Step::Planned => plan.is_some(),
            Step::TermRaised => plan
                .zip(marks.term)
                .is_some_and(|(it, term)| term.0 >= it.term),
            Step::GapBegun => plan.is_some_and(|it| marks.high_watermark.0 > it.mirrored_end),
            Step::Writable => state.promotion().is_some(),
            Step::Demoting => self.has_phase(&[MirrorPhase::Demoting, MirrorPhase::Mirroring]),
            Step::Demoted => state.sealed.is_some() && state.promotion().is_none(),
            Step::Following => self.has_phase(&[MirrorPhase::Mirroring]),
        }
    }

    /// Waits until a random partition has passed a step, and returns a broker that has seen it.
    /// That is the partition's leader, if there is one.
    pub async fn pass(&self, step: Step) -> usize {
        let partition = self.pick(self.partitions());
        loop {
            let passed = self.target_brokers.clone().filter_map(|broker| {
                let replicas = self.replicas(broker..broker + 1);
                let replica = replicas
                    .iter()
                    .find(|it| it.id().partition.0 == partition)?;
                self.has_passed(step, replica)
                    .then(|| (replica.term(), broker))
            });
            if let Some((_, broker)) = passed.max() {
                return broker;
            }
            sleep(TICK).await;
        }
    }

    /// Injects a fault after one of these steps, and ends it. A failover's source stays away.
    pub async fn strike(&self, steps: &[Step]) {
        let (step, all) = (*self.pick(steps), self.target_brokers.clone());
        let leader = self.pass(step).await;
        let victims = match (self.pick(0..6), self.controller().now_or_never()) {
            (0, _) => all.clone(),
            (1 | 2, Some(controller)) => controller..controller + 1,
            _ => leader..leader + 1,
        };
        let fault = self.pick([Kill, PowerCut, Isolate, FullDisk]);
        println!("{step:?}: {fault:?} of {victims:?}");
        self.inject(fault, victims);
        self.sleep(100..3_000).await;

        self.fleet.switch.heal();
        if step < Step::Demoting {
            self.inject(Separate, all.clone());
        }
        for broker in all.clone() {
            self.fleet.cluster.brokers[broker].disk().set_capacity(None);
            self.fleet.start(broker);
        }
        until("the target is ready", || {
            all.clone().all(|it| self.fleet.running(it).is_some())
        })
        .await;
    }
}
