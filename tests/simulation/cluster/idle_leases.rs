//! Random faults in a cluster that is large enough for slow heartbeats and long leases.
//!
//! A lease is long only while no client has used the partition for 30 s. Clients therefore pause
//! between the rounds, and most rounds start them together with the fault.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::PartitionId;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::clients::ClientContext;
use super::fleet::{Fleet, FleetPlan, IDLE_AFTER, Load, play, run, wait_for};
use super::replicas;
use super::schedule::BROKERS;
use crate::draw;
use crate::tuning::{drawn, tuning};

const PARTITIONS: i32 = 6;
const PRODUCER_PAUSE: Duration = Duration::from_millis(25);
/// Longer than the long lease, and than the time for which a restarted broker refuses votes.
const FAULT_MS: u64 = 3_500;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Disconnects the leader from all brokers.
    IsolateLeader,
    /// The same, and restarts its followers, which forget their promises.
    IsolateLeaderAndRestartFollowers,
    /// Disconnects the leader from its followers only. It still reaches the controller leader.
    CutLeaderFromFollowers,
    /// Disconnects the leader from one follower, and restarts the other.
    CutOneFollowerAndRestartTheOther,
    /// Disconnects the leader and the controller leader from all other brokers.
    IsolateLeaderWithController,
    /// Disconnects all replicas from the controller leader.
    CutReplicasFromController,
    /// The same, and kills the leader, so that the controller leader does not see the election.
    CutReplicasFromControllerAndKillLeader,
    /// Cuts only the leader's inbound or only its outbound links.
    CutLeaderOneWay,
    /// Kills the leader and a random broker.
    KillTwo,
    KillLeaderAndController,
    RestartLeader,
    /// Cuts the leader's power, so that its connections do not close.
    CutLeaderPower,
}

/// The faults after which a former leader still runs and may have a lease.
const LEASE_FAULTS: [Fault; 4] = [
    Fault::IsolateLeaderAndRestartFollowers,
    Fault::IsolateLeader,
    Fault::CutLeaderFromFollowers,
    Fault::CutOneFollowerAndRestartTheOther,
];
const OTHER_FAULTS: [Fault; 8] = [
    Fault::IsolateLeaderWithController,
    Fault::CutReplicasFromController,
    Fault::CutReplicasFromControllerAndKillLeader,
    Fault::CutLeaderOneWay,
    Fault::KillTwo,
    Fault::KillLeaderAndController,
    Fault::RestartLeader,
    Fault::CutLeaderPower,
];

/// The brokers that a fault targets.
#[derive(Debug)]
struct Targets {
    partition: i32,
    leader: usize,
    followers: Vec<usize>,
    controller: usize,
}

struct Scenario {
    fleet: Fleet,
    topic: ClientContext,
    brokers: usize,
    turn: u64,
}

impl Scenario {
    fn below(&mut self, end: usize) -> usize {
        usize::try_from(draw(&mut self.turn, end as u64)).expect("small")
    }

    fn ms(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + draw(&mut self.turn, to - from))
    }

    fn any_partition(&mut self) -> i32 {
        i32::try_from(draw(&mut self.turn, PARTITIONS.unsigned_abs().into())).expect("small")
    }

    /// Picks a partition and finds its replicas, without a request that would mark it as in use.
    async fn pick_targets(&mut self) -> Targets {
        let partition = self.any_partition();
        let (controller, running) = self.fleet.controller_leader().await;
        let id: PartitionId = running
            .controller
            .partition(self.topic.topic, partition)
            .expect("the topic exists");
        let leader = wait_for("the partition has a leader", || {
            let leaders = replicas::leaders(&self.fleet.cluster);
            leaders.get(&id).map(|(_, it)| *it).ok_or_else(String::new)
        })
        .await;
        let followers = running.controller.read(|state| {
            let replicas = state.replicas(id).expect("the topic exists");
            replicas
                .iter()
                .map(|replica| usize::try_from(replica.broker.0 - 1).expect("ids start at 1"))
                .filter(|broker| *broker != leader)
                .collect()
        });
        Targets {
            partition,
            leader,
            followers,
            controller,
        }
    }

    /// Cuts the links between two sets of brokers, in both directions.
    fn cut(&self, these: &[usize], those: &[usize]) {
        for one in these {
            for other in those.iter().filter(|other| *other != one) {
                self.fleet.switch.cut(*one, *other);
                self.fleet.switch.cut(*other, *one);
            }
        }
    }

    fn isolate(&self, brokers: &[usize]) {
        let others: Vec<usize> = (0..self.brokers)
            .filter(|broker| !brokers.contains(broker))
            .collect();
        self.cut(brokers, &others);
    }

    fn restart(&self, brokers: &[usize]) {
        for broker in brokers {
            self.fleet.kill(*broker);
            self.fleet.start(*broker);
        }
    }

    /// Injects a fault, and returns whether the partition must stay available: a majority of its
    /// replicas are up, and connected to each other and to the controller.
    fn inject(&mut self, fault: Fault, targets: &Targets) -> bool {
        let (leader, controller) = (targets.leader, targets.controller);
        let followers = targets.followers.as_slice();
        match fault {
            Fault::IsolateLeader => self.isolate(&[leader]),
            Fault::IsolateLeaderAndRestartFollowers => {
                self.isolate(&[leader]);
                self.restart(followers);
            }
            Fault::CutLeaderFromFollowers => {
                self.cut(&[leader], followers);
                return leader != controller;
            }
            Fault::CutOneFollowerAndRestartTheOther => {
                self.cut(&[leader], &followers[..1]);
                self.restart(&followers[1..]);
                return ![leader, followers[0]].contains(&controller);
            }
            Fault::IsolateLeaderWithController => {
                self.isolate(&[leader, controller]);
                return !followers.contains(&controller);
            }
            Fault::CutReplicasFromController | Fault::CutReplicasFromControllerAndKillLeader => {
                self.cut(&[controller], &[leader]);
                self.cut(&[controller], followers);
                if matches!(fault, Fault::CutReplicasFromControllerAndKillLeader) {
                    self.fleet.kill(leader);
                }
                return leader != controller && !followers.contains(&controller);
            }
            Fault::CutLeaderOneWay => {
                let is_inbound = self.below(2) == 0;
                for other in (0..self.brokers).filter(|other| *other != leader) {
                    match is_inbound {
                        true => self.fleet.switch.cut(other, leader),
                        false => self.fleet.switch.cut(leader, other),
                    }
                }
                return false;
            }
            Fault::KillTwo | Fault::KillLeaderAndController => {
                let other = match fault {
                    Fault::KillTwo => self.below(self.brokers),
                    _ => controller,
                };
                self.fleet.kill(leader);
                self.fleet.kill(other);
                return !followers.contains(&other);
            }
            Fault::RestartLeader => self.restart(&[leader]),
            Fault::CutLeaderPower => self.fleet.cut_power(leader),
        }
        true
    }

    /// Injects one fault while clients write to the targeted partition and to one other, and probe
    /// every broker. The clients start `head_start` before the fault.
    async fn round(&mut self, fault: Fault, head_start: Duration) {
        let targets = self.pick_targets().await;
        println!(
            "{:?}: {fault:?}, {targets:?}, clients start {head_start:?} earlier",
            crate::deterministic_thread::elapsed()
        );

        let mut readers = JoinSet::new();
        for broker in 0..self.brokers {
            readers.spawn(self.topic.clone().probe(broker));
        }
        let turn = draw(&mut self.turn, u64::MAX);
        readers.spawn(self.topic.clone().follow(targets.partition, turn));
        let other = (targets.partition + 1) % PARTITIONS;
        let [load, other_load] = [targets.partition, other]
            .map(|partition| Load::start(&self.topic, [partition], PRODUCER_PAUSE, &mut self.turn));
        sleep(head_start).await;

        let stays_available = self.inject(fault, &targets);
        if self.below(5) == 0 {
            // The fault ends while leases and promises from before it are still valid.
            sleep(self.ms(300, FAULT_MS)).await;
        } else {
            sleep(Duration::from_millis(FAULT_MS)).await;
            if stays_available {
                load.progress().await;
            }
        }

        self.fleet.run_brokers(self.brokers).await;
        load.progress().await;
        load.finish().await;
        other_load.finish().await;
        readers.shutdown().await;
    }

    /// Leaves the topic alone. The traffic in the last second shows whether heartbeats have slowed.
    async fn idle(&self, pause: Duration) {
        let window = Duration::from_secs(1);
        sleep(pause - window).await;
        self.fleet.switch.take_traffic();
        sleep(window).await;
        let writes: u64 = self.fleet.switch.take_traffic().values().sum();
        println!("after {pause:?} idle: {writes} writes per second between brokers");
    }

    /// Runs two rounds on idle partitions, each followed by one on partitions in use.
    async fn run(&mut self, seed: u64) {
        let all = [LEASE_FAULTS.as_slice(), &OTHER_FAULTS].concat();
        let first = LEASE_FAULTS[usize::try_from(seed % 4).expect("small")];
        // The second pause may end just before the leases become long.
        let idle_rounds = [
            (first, IDLE_AFTER + self.ms(0, 1_000)),
            (all[self.below(all.len())], self.ms(29_000, 35_000)),
        ];
        for (nth, (fault, pause)) in idle_rounds.into_iter().enumerate() {
            self.idle(pause).await;
            // With a head start, the fault strikes while the leases are becoming short.
            let head_start = match nth > 0 && self.below(2) == 0 {
                true => self.ms(0, 1_500),
                false => Duration::ZERO,
            };
            self.round(fault, head_start).await;

            let (fault, head_start) = (all[self.below(all.len())], self.ms(0, 1_000));
            self.round(fault, head_start).await;
        }
    }
}

/// Returns the number of responses that were checked for staleness, and of leader epochs.
async fn script(fleet: Fleet, seed: u64) -> (u64, usize) {
    let brokers = fleet.cluster.brokers.len();
    let mut turn = seed ^ 0x1ea5e;
    fleet.run_brokers(BROKERS).await;
    fleet.run_brokers(brokers).await;
    let partitions = usize::try_from(PARTITIONS).expect("positive");
    let topic = fleet.create_topic("sporadic", partitions, PARTITIONS).await;
    let once = Load::start(&topic, 0..PARTITIONS, Duration::ZERO, &mut turn);
    once.finish().await;

    // On some seeds, one partition is always in use, so that long and short leases coexist.
    let mut steady_load = None;
    if seed % 3 == 2 {
        let steady = fleet.create_topic("steady", 1, 1).await;
        let pause = Duration::from_millis(500);
        steady_load = Some(Load::start(&steady, [0], pause, &mut turn));
    }

    let mut scenario = Scenario {
        fleet,
        topic,
        brokers,
        turn,
    };
    scenario.run(seed).await;
    if let Some(load) = steady_load {
        load.finish().await;
    }
    scenario.fleet.read_all(&mut scenario.turn).await;
    let seen = scenario.topic.evidence.lock();
    (seen.compared, seen.epochs())
}

fn plan(seed: u64, flaw: Option<Flaw>) -> FleetPlan {
    FleetPlan {
        seed,
        brokers: 9 + usize::from(seed / 4 % 2 == 1),
        tuning: tuning(64 << 10, drawn(seed).rest_after),
        tick: Duration::from_millis(10),
        patience: Duration::from_millis(400),
        flaw,
    }
}

/// Runs a seed with a planted bug, and returns the violations.
pub fn violations_with(flaw: Flaw, seed: u64) -> Vec<String> {
    run(plan(seed, Some(flaw)), async move |fleet| {
        script(fleet, seed).await
    })
    .1
}

#[test]
fn faults_beside_idle_partitions_of_a_large_cluster_cause_no_stale_reads() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let (compared, epochs) = play(plan(seed, None), async move |fleet| {
            script(fleet, seed).await
        });
        println!("seed {seed}: {compared} responses compared, {epochs} epochs");
        assert!(compared >= 500, "seed {seed}: only {compared} responses");
    }
}
