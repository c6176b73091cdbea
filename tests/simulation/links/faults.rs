//! Faults in and between the clusters, and the views into the brokers that aim them.

use std::ops::Range;
use std::sync::Arc;

use ottla_base::ids::Term;
use ottla_replica::Replica;
use ottla_state::links::MirrorPhase;

use super::TICK;
use super::world::{SOURCE, TARGET, TOPIC, World};
use crate::cluster::fleet::wait_for;
use crate::sim_broker::BrokerAction;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Kill,
    PowerCut,
    /// The broker reaches no other broker of its own cluster.
    Isolate,
    /// The broker does not reach the other cluster.
    Separate,
    FullDisk,
}

/// The points that a promotion passes.
#[derive(Clone, Copy, Debug)]
pub enum Point {
    Requested,
    FirstSeal,
    AllSeals,
    Decided,
    FirstWritable,
}

impl World {
    pub fn inject(&self, fault: Fault, brokers: Range<usize>) {
        tracing::info!(target: "ottla::schedule", ?fault, ?brokers);
        for broker in brokers {
            let (own, other) = match SOURCE.contains(&broker) {
                true => (SOURCE, TARGET),
                false => (TARGET, SOURCE),
            };
            match fault {
                Fault::Kill => self.fleet.kill(broker),
                Fault::PowerCut => self.fleet.cut_power(broker),
                Fault::Isolate => self.cut(broker, own),
                Fault::Separate => self.cut(broker, other),
                // A broker needs a free block to start, and the scripts wait for its start.
                Fault::FullDisk if self.fleet.running(broker).is_none() => {}
                Fault::FullDisk => self.fleet.cluster.brokers[broker]
                    .disk()
                    .set_capacity(Some(0)),
            }
        }
    }

    pub fn cut(&self, broker: usize, peers: impl Iterator<Item = usize>) {
        for peer in peers.filter(|it| *it != broker) {
            self.fleet.switch.cut(broker, peer);
            self.fleet.switch.cut(peer, broker);
        }
    }

    /// Undoes all faults, and waits until every broker is ready.
    pub async fn heal(&self) {
        // A crash takes effect between two ticks.
        tokio::time::sleep(TICK * 2).await;
        tracing::info!(target: "ottla::schedule", "healing");
        for broker in self.fleet.cluster.brokers.iter() {
            broker.disk().set_capacity(None);
        }
        self.fleet
            .run_brokers(self.fleet.cluster.brokers.len())
            .await;
    }

    /// Returns the topic's open replicas on these brokers.
    pub fn replicas(&self, brokers: Range<usize>) -> Vec<Arc<Replica>> {
        let running = brokers.filter_map(|it| self.fleet.running(it));
        let replicas = running.flat_map(|broker| {
            let topic = broker.controller.topic_id(TOPIC);
            broker
                .replicas
                .open_where(|it| Some(it.id().topic) == topic)
        });
        replicas.collect()
    }

    /// Waits until a partition has a leader, and returns its broker and its replica.
    pub async fn leader(&self, side: Range<usize>, partition: i32) -> (usize, Arc<Replica>) {
        let leads = |it: &Arc<Replica>| it.id().partition.0 == partition && it.term().is_some();
        let led = |it| Some((it, self.replicas(it..it + 1).into_iter().find(leads)?));
        wait_for("the partition has a leader", || {
            side.clone().find_map(led).ok_or_else(String::new)
        })
        .await
    }

    /// Waits until the target's controller has a leader, and returns its broker.
    pub async fn controller(&self) -> usize {
        let leads = |it: &usize| {
            self.fleet
                .running(*it)
                .is_some_and(|it| it.controller.leads())
        };
        wait_for("the controller has a leader", || {
            self.target_brokers
                .clone()
                .find(leads)
                .ok_or_else(String::new)
        })
        .await
    }

    /// Gives a partition the leader epoch that it would have after many elections.
    pub async fn raise_epoch(&self, side: Range<usize>, partition: i32, epoch: u64) {
        loop {
            let (broker, leader) = self.leader(side.clone(), partition).await;
            if leader.term() >= Some(Term(epoch)) {
                return;
            }
            let raise = BrokerAction::RaiseTerm(leader.id(), Term(epoch));
            self.fleet.cluster.brokers[broker].order(raise);
            self.sleep(100..200).await;
        }
    }

    /// Returns whether any broker of the target sees the topic in one of these phases.
    pub fn has_phase(&self, phases: &[MirrorPhase]) -> bool {
        self.target_brokers
            .clone()
            .filter_map(|it| self.fleet.running(it))
            .any(|broker| {
                let topic = broker.controller.topic_id(TOPIC);
                let phase = broker
                    .controller
                    .read(|it| Some(it.links().mirror(topic?)?.phase()));
                phase.is_some_and(|it| phases.contains(&it))
            })
    }

    /// Waits until the first promotion has reached a point.
    pub async fn reach(&self, point: Point) {
        let is_sealed = |it: &Arc<Replica>| it.mirror_state().sealed.is_some();
        while !match point {
            Point::Requested => self.has_phase(&[MirrorPhase::Sealing]),
            Point::FirstSeal => self.replicas(TARGET).iter().any(is_sealed),
            Point::AllSeals => self.replicas(TARGET).iter().all(is_sealed),
            Point::Decided => self.has_phase(&[MirrorPhase::Promoting, MirrorPhase::Promoted]),
            Point::FirstWritable => self.replicas(TARGET).iter().any(|it| !it.is_mirror()),
        } {
            tokio::time::sleep(TICK).await;
        }
    }
}
