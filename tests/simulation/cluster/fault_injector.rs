//! Runs a fault schedule step by step: injects faults into brokers and links, then heals them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_log::disk::Disk;

use super::replicas::{self, Leaders};
use super::schedule::{BROKERS, Fault, LEADER, LinkFault, Roles, Step};
use super::sim_cluster::{CLIENTS, FaultReport, LATENCY_MAX, SimCluster, cluster_address, host};
use crate::draw;
use crate::sim_broker::{BrokerAction, FaultAt, ProcessEnd};

/// How long a power cut waits for a disk operation before the power is cut anyway.
const NEXT_OPERATION_MAX: Duration = Duration::from_millis(400);
/// How long a fault waits for a write or a sync. A busy broker performs one within this time.
const WORK_WITHIN: Duration = Duration::from_secs(4);
/// A broker that has not stopped within this time, because it is still starting, is killed.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);

/// The event that a broker's pending fault is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Armed {
    /// A disk operation, during which the power is cut.
    Power,
    /// The exit of the process after a shutdown request.
    Stop,
    /// A write, during which the power is cut.
    Tear,
    /// A sync, which fails.
    FailSync,
}

/// The faults that currently affect a broker.
#[derive(Default)]
struct State {
    is_down: bool,
    /// The pending fault and its deadline.
    armed: Option<(Armed, Duration)>,
    /// Whether the broker's disk is replaced while the broker is down.
    is_wiped: bool,
    /// Whether the broker has lost power, in which case its peers do not see its connections close.
    is_dark: bool,
    /// Whether the disk is corrupt. It is replaced with an empty disk at the end of the step.
    is_damaged: bool,
    /// Whether Raft cores were stopped. They are restarted at the end of the step.
    has_dead_cores: bool,
    /// The active faults that do not end the process, each with the value of its counter at
    /// injection time. If the counter has not increased, the fault had no effect.
    since: Vec<(Fault, u64)>,
}

/// Executes a fault schedule and tracks its progress.
pub struct FaultInjector<'a> {
    room: &'a SimCluster,
    fault_steps: &'a [Step],
    seed: u64,
    began: Option<Duration>,
    fault_step: usize,
    cast: Option<Roles>,
    /// Whether the step has begun.
    is_set: bool,
    scene_began: Duration,
    /// The leaders when the step began.
    leaders: Leaders,
    /// The number of faults of the current step that have been injected.
    begun: usize,
    is_resting: bool,
    states: Vec<State>,
    /// Brokers that lose power together with the one whose power cut is pending.
    with_armed: Vec<usize>,
    has_lost_a_disk: bool,
    lost: BTreeSet<(usize, usize)>,
    stalled: BTreeSet<(usize, usize)>,
    slow: BTreeSet<usize>,
    flaps: BTreeMap<usize, u64>,
    /// The flapping brokers that are currently disconnected.
    away: BTreeSet<usize>,
    pub struck: FaultReport,
    /// The number of disk operations performed by processes that have exited.
    pub disk_ops: u64,
}

impl<'a> FaultInjector<'a> {
    pub fn new(room: &'a SimCluster, fault_steps: &'a [Step], seed: u64) -> Self {
        Self {
            room,
            fault_steps,
            seed,
            began: None,
            fault_step: 0,
            cast: None,
            is_set: false,
            scene_began: Duration::ZERO,
            leaders: Leaders::new(),
            begun: 0,
            is_resting: false,
            states: (0..BROKERS).map(|_| State::default()).collect(),
            with_armed: Vec::new(),
            has_lost_a_disk: false,
            lost: BTreeSet::new(),
            stalled: BTreeSet::new(),
            slow: BTreeSet::new(),
            flaps: BTreeMap::new(),
            away: BTreeSet::new(),
            struck: FaultReport::default(),
            disk_ops: 0,
        }
    }

    /// Advances the fault schedule. Called after each simulation tick.
    pub fn advance(&mut self, sim: &mut turmoil::Sim<'_>) {
        let now = sim.elapsed();
        self.crash_ended_hosts(sim, now);
        if self.began.is_none() {
            if !self.room.begins() {
                return;
            }
            self.began = Some(now);
        }
        let Some(fault_step) = self.fault_steps.get(self.fault_step) else {
            return self.room.ends();
        };
        if !self.is_set {
            // Before losing another disk, wait until all replicas of the previously lost disk are
            // rebuilt, or a majority would be lost. Faults that need disk I/O also wait, because a
            // new broker does no I/O until its peers accept it and connect to it.
            let loses_a_disk = fault_step.faults.iter().any(|(_, act)| act.loses_a_disk());
            let needs_work = fault_step
                .faults
                .iter()
                .any(|(_, act)| act.needs_work(!self.has_lost_a_disk));
            if (loses_a_disk || needs_work)
                && (self.began == Some(now) || replicas::compare(self.room).is_err())
            {
                return;
            }
            if !self.is_cast(fault_step) || (fault_step.waits && !self.room.pass_gate()) {
                return;
            }
            (self.is_set, self.scene_began) = (true, now);
            self.leaders = replicas::leaders(self.room);
        }
        let into = now.saturating_sub(self.scene_began);
        if self.is_resting {
            if into >= fault_step.lasts + fault_step.rest {
                (self.fault_step, self.is_set, self.begun, self.is_resting) =
                    (self.fault_step + 1, false, 0, false);
                self.room.ends_scene();
            }
            return;
        }
        while let Some((at, act)) = fault_step.faults.get(self.begun)
            && *at <= into
        {
            let Some(act) = self.resolve_fault(act) else {
                break;
            };
            self.begun += 1;
            self.begin(sim, &act, now);
        }
        self.flap(sim, into);
        let is_armed = self.states.iter().any(|state| state.armed.is_some());
        if into >= fault_step.lasts && self.begun == fault_step.faults.len() && !is_armed {
            if fault_step.serves {
                self.room.check_served(self.fault_step, now);
            }
            let leaders = replicas::leaders(self.room);
            if fault_step.keeps_leaders && leaders != self.leaders {
                self.room
                    .has_elected(self.fault_step, &self.leaders, &leaders);
            }
            if !fault_step.goes_on {
                self.undo_faults(sim);
            }
            self.is_resting = true;
        }
    }

    /// Assigns the roles if the step's faults need that. Returns whether the step can begin.
    fn is_cast(&mut self, fault_step: &Step) -> bool {
        let by_role = Roles::new(0, None);
        let matters = fault_step
            .faults
            .iter()
            .any(|(_, act)| act.cast(by_role) != *act);
        if !matters || (self.cast.is_some() && !fault_step.casts) {
            return true;
        }
        let Some(leader) = replicas::leader_of_first(self.room) else {
            return false;
        };
        // A broker that has just died may still count as the leader.
        if self.states[leader].is_down {
            return false;
        }
        self.cast = Some(Roles::new(leader, self.cast));
        true
    }

    /// Returns the fault with roles replaced by brokers, or `None` if the fault must wait. A fault
    /// that targets the leader's replicas waits until there is a leader, because the leader at the
    /// start of the step may have lost its followers.
    fn resolve_fault(&self, act: &Fault) -> Option<Fault> {
        let cast = self.cast.map_or_else(|| act.clone(), |cast| act.cast(cast));
        // A broker refuses to start on a full disk, which would count as a violation.
        let starts = |broker: usize| {
            !self.states[broker].is_down && self.room.brokers[broker].running().is_none()
        };
        if matches!(cast, Fault::Full(_)) && (0..BROKERS).any(starts) {
            return None;
        }
        let (
            Fault::StopRaftCores(meant) | Fault::Transfer(meant, _),
            Fault::StopRaftCores(who) | Fault::Transfer(who, _),
        ) = (act, &cast)
        else {
            return Some(cast);
        };
        let leaders = replicas::leaders(self.room);
        if *meant != LEADER || leaders.values().any(|(_, leader)| leader == who) {
            return Some(cast);
        }
        let leader =
            replicas::leader_of_first(self.room).filter(|leader| !self.states[*leader].is_down)?;
        Some(act.cast(Roles::new(leader, self.cast)))
    }

    /// Crashes the hosts of brokers whose process has ended, or whose pending fault is overdue.
    fn crash_ended_hosts(&mut self, sim: &mut turmoil::Sim<'_>, now: Duration) {
        for broker in 0..BROKERS {
            let world = &self.room.brokers[broker];
            if self.states[broker].is_down {
                continue;
            }
            let late = self.states[broker]
                .armed
                .filter(|(_, until)| now >= *until)
                .map(|(armed, _)| armed);
            let (end, is_missed) = match (world.process_end(), late) {
                (Some(end), _) => (end, None),
                (None, Some(Armed::Stop)) => (ProcessEnd::Process, None),
                (None, Some(armed)) => {
                    world.disk().cut_power_now();
                    let missed = match armed {
                        Armed::Tear => Some(Fault::Tear(broker)),
                        Armed::FailSync => Some(Fault::FailSync(broker)),
                        Armed::Power | Armed::Stop => None,
                    };
                    (ProcessEnd::Power, missed)
                }
                (None, None) => continue,
            };
            if let Some(missed) = is_missed {
                self.struck.miss(missed);
            }
            let was_armed = self.states[broker].armed.take().is_some();
            self.end_life(sim, broker, end);
            if was_armed && end == ProcessEnd::Power {
                for other in std::mem::take(&mut self.with_armed) {
                    self.room.brokers[other].disk().cut_power_now();
                    self.end_life(sim, other, ProcessEnd::Power);
                }
            }
        }
    }

    fn end_life(&mut self, sim: &mut turmoil::Sim<'_>, broker: usize, end: ProcessEnd) {
        self.settle_accounts(broker);
        let world = &self.room.brokers[broker];
        self.states[broker].is_dark = end == ProcessEnd::Power;
        self.states[broker].is_down = true;
        // Cuts the links before the crash: a host without power cannot close its connections.
        self.wire(sim);
        sim.crash(host(broker));
        self.disk_ops += world.disk().ops();
        world.prepare_restart(end);
        if self.states[broker].is_wiped {
            world.wipe();
            self.has_lost_a_disk = true;
        }
    }

    /// Reports the broker's non-fatal faults that had no effect as missed.
    fn settle_accounts(&mut self, broker: usize) {
        for (act, before) in std::mem::take(&mut self.states[broker].since) {
            if self.account(&act, broker) == before {
                self.struck.miss(act);
            }
        }
    }

    /// Returns the value of the counter that increases when the fault takes effect.
    fn account(&self, act: &Fault, broker: usize) -> u64 {
        let world = &self.room.brokers[broker];
        match act {
            Fault::SlowDisk(..) => world.slowed(),
            _ => world.deeds_done(),
        }
    }

    fn watch(&mut self, act: &Fault, broker: usize) {
        let before = self.account(act, broker);
        self.states[broker].since.push((act.clone(), before));
    }

    fn begin(&mut self, sim: &mut turmoil::Sim<'_>, act: &Fault, now: Duration) {
        let is_up = |broker: &usize| !self.states[*broker].is_down;
        let hits = match act {
            Fault::Kill(brokers) | Fault::Power(brokers) => brokers.iter().all(is_up),
            Fault::Close(from, to, _) | Fault::Open(from, to) => is_up(from) || is_up(to),
            Fault::SetLatency(_) | Fault::StaleName(..) => true,
            Fault::Stop(broker)
            | Fault::Wipe(broker)
            | Fault::Lie(broker)
            | Fault::Full(broker)
            | Fault::Slow(broker, _)
            | Fault::Flap(broker, _)
            | Fault::Restart(broker)
            | Fault::Tear(broker)
            | Fault::PowerCycle(broker)
            | Fault::SlowDisk(broker, _)
            | Fault::FailSync(broker)
            | Fault::Flip(broker)
            | Fault::Transfer(broker, _)
            | Fault::StopRaftCores(broker) => is_up(broker),
        };
        if !hits {
            return self.struck.missed.push(act.clone());
        }
        tracing::info!(target: "ottla::schedule", ?act, ?now, fault_step = self.fault_step, "it begins");
        self.struck.hit += 1;
        self.do_it(sim, act, now);
        self.wire(sim);
    }

    fn do_it(&mut self, sim: &mut turmoil::Sim<'_>, act: &Fault, now: Duration) {
        let brokers = &self.room.brokers;
        match act {
            Fault::Kill(brokers) => brokers
                .iter()
                .for_each(|broker| self.end_life(sim, *broker, ProcessEnd::Process)),
            Fault::Power(brokers) => {
                self.with_armed = brokers[1..].to_vec();
                self.arm(brokers[0], now);
            }
            Fault::Wipe(broker) => {
                self.states[*broker].is_wiped = true;
                self.arm(*broker, now);
            }
            // Writes into space that was allocated before still succeed.
            Fault::Full(broker) => brokers[*broker].disk().set_capacity(Some(0)),
            Fault::Lie(broker) => brokers[*broker].disk().ignore_syncs(),
            Fault::Stop(broker) => {
                brokers[*broker].strike(FaultAt::Stop(0));
                self.states[*broker].armed = Some((Armed::Stop, now + STOP_TIME_MAX));
            }
            Fault::Close(from, to, closed) => self.close(*from, *to, *closed),
            Fault::StaleName(name, to) => self
                .room
                .wires
                .misdirect(cluster_address(*name), cluster_address(*to)),
            Fault::Open(from, to) => self.open(*from, *to),
            Fault::Slow(broker, ms) => {
                self.slow.insert(*broker);
                self.set_latency(sim, *broker, Duration::from_millis(*ms));
            }
            Fault::SetLatency(ms) => self.set_distance(sim, Duration::from_millis(*ms)),
            Fault::Flap(broker, ms) => drop(self.flaps.insert(*broker, *ms)),
            Fault::Restart(broker) => {
                self.end_life(sim, *broker, ProcessEnd::Process);
                self.start_again(sim, *broker);
            }
            Fault::Tear(broker) => {
                brokers[*broker].disk().cut_power_in_write(".log");
                self.states[*broker].armed = Some((Armed::Tear, now + WORK_WITHIN));
            }
            Fault::PowerCycle(broker) => self.blink(sim, *broker),
            Fault::SlowDisk(broker, ms) => {
                brokers[*broker].slow_down(Some(Duration::from_millis(*ms)));
                self.watch(act, *broker);
            }
            Fault::FailSync(broker) => {
                brokers[*broker].fail_a_sync();
                self.states[*broker].armed = Some((Armed::FailSync, now + WORK_WITHIN));
            }
            Fault::Flip(broker) => {
                self.states[*broker].is_damaged = true;
                if !self.flip(*broker) {
                    self.struck.miss(act.clone());
                }
            }
            Fault::Transfer(broker, to) => {
                brokers[*broker].order(BrokerAction::Transfer(*to));
                self.watch(act, *broker);
            }
            Fault::StopRaftCores(broker) => {
                brokers[*broker].order(BrokerAction::StopCores);
                self.states[*broker].has_dead_cores = true;
                self.watch(act, *broker);
            }
        }
    }

    fn close(&mut self, from: usize, to: usize, closed: LinkFault) {
        match closed {
            LinkFault::Lost => drop(self.lost.insert((from, to))),
            LinkFault::Stalled => {
                self.stalled.insert((from, to));
                self.room.wires.stall(&host(from), &host(to));
            }
        }
    }

    fn open(&mut self, from: usize, to: usize) {
        self.lost.remove(&(from, to));
        if self.stalled.remove(&(from, to)) {
            self.room.wires.flow(&host(from), &host(to));
        }
    }

    fn arm(&mut self, broker: usize, now: Duration) {
        let world = &self.room.brokers[broker];
        let op = world.disk().ops();
        world.strike(FaultAt::Power(op + 1 + op % 7));
        self.states[broker].armed = Some((Armed::Power, now + NEXT_OPERATION_MAX));
    }

    /// Cuts the power, drops everything that was not synced, and starts the broker at once.
    fn blink(&mut self, sim: &mut turmoil::Sim<'_>, broker: usize) {
        let world = &self.room.brokers[broker];
        self.struck.unsynced += replicas::unsynced(world);
        world.disk().set_lose_all_unsynced(true);
        world.disk().cut_power_now();
        self.end_life(sim, broker, ProcessEnd::Power);
        // Also restore the disk speed, so that the broker is back before its peers detect the
        // outage.
        self.room.brokers[broker].slow_down(None);
        self.room.brokers[broker]
            .disk()
            .set_lose_all_unsynced(false);
        self.start_again(sim, broker);
    }

    fn start_again(&mut self, sim: &mut turmoil::Sim<'_>, broker: usize) {
        self.states[broker] = State::default();
        self.wire(sim);
        sim.bounce(host(broker));
    }

    /// Flips a bit in one of the broker's log files and marks the file as cold. Returns whether a
    /// bit was flipped.
    fn flip(&self, broker: usize) -> bool {
        let disk = self.room.brokers[broker].disk();
        let mut turn = self.seed ^ disk.ops();
        let files = replicas::log_files(&disk);
        let Some(path) =
            files.get(usize::try_from(draw(&mut turn, files.len() as u64)).expect("few"))
        else {
            return false;
        };
        let length = disk
            .open(path, ottla_log::disk::Open::ReadOnly)
            .and_then(|file| file.len())
            .unwrap_or(0);
        let (pos, bit) = (
            draw(&mut turn, length),
            u32::try_from(draw(&mut turn, 8)).expect("small"),
        );
        disk.flip_bit(path, pos, bit).is_ok() && disk.set_cold(path).is_ok()
    }

    fn flap(&mut self, sim: &turmoil::Sim<'_>, into: Duration) {
        let is_away = |(broker, ms): (&usize, &u64)| {
            (into.as_millis() / u128::from(*ms))
                .is_multiple_of(2)
                .then_some(*broker)
        };
        let away: BTreeSet<usize> = self.flaps.iter().filter_map(is_away).collect();
        if away != self.away {
            self.away = away;
            self.wire(sim);
        }
    }

    fn set_latency(&self, sim: &turmoil::Sim<'_>, broker: usize, max: Duration) {
        let others = (0..BROKERS).filter(|other| *other != broker).map(host);
        others.for_each(|other| sim.set_link_max_message_latency(host(broker), other, max));
    }

    fn set_distance(&self, sim: &turmoil::Sim<'_>, one_way: Duration) {
        for one in 0..BROKERS {
            (0..one).for_each(|other| sim.set_link_latency(host(one), host(other), one_way));
            sim.set_link_latency(host(one), CLIENTS, one_way);
        }
    }

    /// Heals the faults of the current step and all earlier steps.
    fn undo_faults(&mut self, sim: &mut turmoil::Sim<'_>) {
        self.room.wires.correct_names();
        self.lost.clear();
        self.flaps.clear();
        self.away.clear();
        for (from, to) in std::mem::take(&mut self.stalled) {
            self.room.wires.flow(&host(from), &host(to));
        }
        for broker in std::mem::take(&mut self.slow) {
            self.set_latency(sim, broker, LATENCY_MAX);
        }
        for broker in 0..BROKERS {
            if !self.states[broker].is_down && self.states[broker].is_damaged {
                self.states[broker].is_wiped = true;
                self.room.brokers[broker].disk().cut_power_now();
                self.end_life(sim, broker, ProcessEnd::Power);
            } else if !self.states[broker].is_down && self.states[broker].has_dead_cores {
                self.end_life(sim, broker, ProcessEnd::Process);
            }
            self.settle_accounts(broker);
        }
        for broker in self.room.brokers.iter() {
            broker.disk().set_capacity(None);
            broker.slow_down(None);
        }
        let were_down: Vec<usize> = (0..BROKERS)
            .filter(|broker| self.states[*broker].is_down)
            .collect();
        for broker in &were_down {
            self.states[*broker] = State::default();
        }
        self.wire(sim);
        were_down
            .into_iter()
            .for_each(|broker| sim.bounce(host(broker)));
    }

    /// Makes the network drop the packets of all links that are cut now.
    fn wire(&self, sim: &turmoil::Sim<'_>) {
        let is_dark = |broker: usize| broker < BROKERS && self.states[broker].is_dark;
        let is_away = |from: usize, to: usize| {
            from < BROKERS && to < BROKERS && (self.away.contains(&from) || self.away.contains(&to))
        };
        let name = |place: usize| {
            if place < BROKERS {
                host(place)
            } else {
                CLIENTS.to_owned()
            }
        };
        for from in 0..=BROKERS {
            for to in (0..=BROKERS).filter(|to| *to != from) {
                if is_dark(from)
                    || is_dark(to)
                    || is_away(from, to)
                    || self.lost.contains(&(from, to))
                {
                    sim.partition_oneway(name(from), name(to));
                } else {
                    sim.repair_oneway(name(from), name(to));
                }
            }
        }
    }
}
