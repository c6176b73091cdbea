//! The fault schedule of a cluster run: a sequence of fault steps generated from the seed.

use std::time::Duration;

use crate::draw;

pub const BROKERS: usize = 3;

/// A placeholder for the broker that leads the first partition when roles are assigned.
pub const LEADER: usize = 10;
/// The follower whose broker number comes after the leader's, wrapping around.
pub const FOLLOWER_1: usize = 11;
/// The follower whose broker number comes before the leader's, wrapping around.
pub const FOLLOWER_2: usize = 12;
/// The leader in the previous role assignment.
pub const FORMER_LEADER: usize = 13;
/// The broker that is neither [`LEADER`] nor [`FORMER_LEADER`].
pub const OTHER: usize = 14;

/// The mapping from roles to brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    leader: usize,
    former: usize,
}

impl Roles {
    /// Assigns the roles for this leader. `before` is the previous assignment.
    pub fn new(leader: usize, before: Option<Self>) -> Self {
        Self {
            leader,
            former: before.map_or(leader, |before| before.leader),
        }
    }

    /// Resolves a role to a broker number. A broker number is returned unchanged.
    pub fn broker(self, meant: usize) -> usize {
        match meant {
            LEADER => self.leader,
            FOLLOWER_1 => (self.leader + 1) % BROKERS,
            FOLLOWER_2 => (self.leader + 2) % BROKERS,
            FORMER_LEADER => self.former,
            OTHER => BROKERS - self.leader - self.former,
            broker => broker,
        }
    }
}

/// The failure mode of a link between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Packets are lost. Connections with packets in flight never recover.
    Lost,
    /// Packets are retransmitted until they get through. They all arrive in order once the link is
    /// restored.
    Stalled,
}

/// A fault to inject. Brokers are identified by zero-based number or by role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Kills the brokers' processes. The page cache survives.
    Kill(Vec<usize>),
    /// Cuts the power of these brokers during one of the first broker's next disk operations.
    Power(Vec<usize>),
    /// Stops a process cleanly.
    Stop(usize),
    /// Closes the link from one host to another.
    Close(usize, usize, LinkFault),
    /// Makes a broker's disk run out of space.
    Full(usize),
    /// Messages between a broker and the others take up to this many milliseconds.
    Slow(usize, u64),
    /// Messages on all links, also to clients, take exactly this many milliseconds from now on.
    SetLatency(u64),
    /// Resolves the first broker's host name to the second broker for new inter-broker connections.
    StaleName(usize, usize),
    /// Opens a closed link.
    Open(usize, usize),
    /// Repeatedly disconnects a broker from the others and reconnects it. Each phase lasts this
    /// many milliseconds.
    Flap(usize, u64),
    /// Kills a process and starts it again at once.
    Restart(usize),
    /// Cuts the power during a write to a log, causing a torn write.
    Tear(usize),
    /// Cuts the power, drops everything that was not synced, and starts the process again at once.
    PowerCycle(usize),
    /// Makes each disk job of a broker take this many milliseconds.
    SlowDisk(usize, u64),
    /// Makes one of a broker's next syncs fail, which ends its process.
    FailSync(usize),
    /// Flips a bit of a log, on the device and in memory. The broker's disk is replaced at the end
    /// of the step.
    Flip(usize),
    /// Transfers leadership of the first broker's partitions to the second broker.
    Transfer(usize, usize),
    /// Stops the Raft cores of the partitions that a broker leads, while its process keeps running.
    StopRaftCores(usize),
    /// Makes the disk report syncs as successful but lose the data when the power is cut. This is a
    /// planted bug: no cluster can tolerate it on a majority of brokers.
    Lie(usize),
    /// Cuts the power and replaces the disk by an empty one.
    Wipe(usize),
}

impl Fault {
    /// Returns the fault with roles replaced by brokers.
    pub fn cast(&self, cast: Roles) -> Self {
        let who = |broker: &usize| cast.broker(*broker);
        let all = |brokers: &Vec<usize>| brokers.iter().map(who).collect();
        match self {
            Self::Kill(brokers) => Self::Kill(all(brokers)),
            Self::Power(brokers) => Self::Power(all(brokers)),
            Self::Stop(broker) => Self::Stop(who(broker)),
            Self::Close(from, to, closed) => Self::Close(who(from), who(to), *closed),
            Self::Full(broker) => Self::Full(who(broker)),
            Self::Slow(broker, ms) => Self::Slow(who(broker), *ms),
            Self::SetLatency(ms) => Self::SetLatency(*ms),
            Self::Lie(broker) => Self::Lie(who(broker)),
            Self::Wipe(broker) => Self::Wipe(who(broker)),
            Self::StaleName(name, to) => Self::StaleName(who(name), who(to)),
            Self::Open(from, to) => Self::Open(who(from), who(to)),
            Self::Flap(broker, ms) => Self::Flap(who(broker), *ms),
            Self::Restart(broker) => Self::Restart(who(broker)),
            Self::Tear(broker) => Self::Tear(who(broker)),
            Self::PowerCycle(broker) => Self::PowerCycle(who(broker)),
            Self::SlowDisk(broker, ms) => Self::SlowDisk(who(broker), *ms),
            Self::FailSync(broker) => Self::FailSync(who(broker)),
            Self::Flip(broker) => Self::Flip(who(broker)),
            Self::Transfer(from, to) => Self::Transfer(who(from), who(to)),
            Self::StopRaftCores(broker) => Self::StopRaftCores(who(broker)),
        }
    }

    /// Returns whether the fault must wait until the broker is doing disk I/O. A slow disk needs
    /// I/O for the whole step. A torn write or a failed sync only needs I/O soon, which is
    /// guaranteed if `now` is true.
    pub fn needs_work(&self, now: bool) -> bool {
        matches!(self, Self::SlowDisk(..))
            || (!now && matches!(self, Self::Tear(_) | Self::FailSync(_)))
    }

    pub fn loses_a_disk(&self) -> bool {
        matches!(self, Self::Wipe(_) | Self::Flip(_))
    }
}

/// One step of a fault schedule: a set of faults that begin in quick succession and are healed
/// together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The faults, each with its delay after the beginning of the step.
    pub faults: Vec<(Duration, Fault)>,
    pub lasts: Duration,
    /// The length of the fault-free period after the faults are healed.
    pub rest: Duration,
    /// Whether roles are reassigned when the step begins.
    pub casts: bool,
    /// Whether the step's faults stay active during the next step.
    pub goes_on: bool,
    /// Whether a majority stays up and connected. If so, each partition must acknowledge a write
    /// shortly before the step ends.
    pub serves: bool,
    /// Whether the leaders must stay unchanged, because no replica has a reason to campaign.
    pub keeps_leaders: bool,
    /// Whether the step waits for a signal from the clients before it begins.
    pub waits: bool,
}

impl Step {
    /// Creates a step whose faults are healed when the step ends.
    pub fn new(acts: Vec<(Duration, Fault)>, lasts: Duration, rest: Duration) -> Self {
        Self {
            faults: acts,
            lasts,
            rest,
            casts: false,
            goes_on: false,
            serves: false,
            keeps_leaders: false,
            waits: false,
        }
    }

    pub fn casts(self) -> Self {
        Self {
            casts: true,
            ..self
        }
    }

    pub fn goes_on(self) -> Self {
        Self {
            goes_on: true,
            ..self
        }
    }

    pub fn waits(self) -> Self {
        Self {
            waits: true,
            ..self
        }
    }

    pub fn keeps_leaders(self) -> Self {
        Self {
            keeps_leaders: true,
            ..self
        }
    }

    pub fn serves(self) -> Self {
        Self {
            serves: true,
            ..self
        }
    }
}

/// Prepends a fault-free step, so that leadership is stable when roles are assigned.
pub fn after_rest(scenes: Vec<Step>) -> Vec<Step> {
    let mut fault_steps = vec![Step::new(
        Vec::new(),
        Duration::from_millis(1_500),
        Duration::ZERO,
    )];
    fault_steps.extend(scenes);
    fault_steps
}

/// Closes the links between two hosts, both ways.
pub fn between(one: usize, other: usize, closed: LinkFault) -> [(Duration, Fault); 2] {
    [
        (Duration::ZERO, Fault::Close(one, other, closed)),
        (Duration::ZERO, Fault::Close(other, one, closed)),
    ]
}

/// The minimum duration of a fault. This is long enough for the fault to take effect, because
/// clients write every few tens of milliseconds.
const STRIKES_WITHIN: Duration = Duration::from_millis(300);

/// The kinds of faults from which a schedule is generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Processes are killed and stopped.
    Kills,
    /// Links are closed or slow.
    Cuts,
    /// Brokers lose power.
    Power,
    /// A broker loses its disk.
    Wipe,
    /// Disks are full for a while.
    Full,
    /// A disk is slow for a while.
    SlowDisk,
    /// A broker is repeatedly disconnected and reconnected.
    Flaps,
    /// Syncs fail, writes are torn, bits flip.
    Disk,
    /// All brokers lose power at the same time.
    AllDark,
    /// A broker loses power while another is killed.
    DarkAndKill,
    /// Leaders transfer leadership, restart immediately, or have their Raft cores stopped while the
    /// process keeps running.
    Leaders,
    /// Links are closed, and brokers are killed or lose power, during cluster bootstrap.
    Founding,
    /// Brokers restart while their host names resolve to other brokers.
    StaleNames,
    /// Kills, closed links, power cuts and lost disks together.
    All,
    /// Faults during reassignments. Disk loss is excluded, because a group may have only two
    /// replicas at the time.
    Moves,
    /// Almost every kind, often together with closed links or a flapping broker.
    Any,
}

/// The random number generator for a schedule.
struct ScheduleRng(u64);

impl ScheduleRng {
    fn below(&mut self, end: usize) -> usize {
        usize::try_from(draw(&mut self.0, end as u64)).expect("a small number")
    }

    fn ms(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + draw(&mut self.0, to - from))
    }

    fn two(&mut self) -> (usize, usize) {
        let one = self.below(BROKERS);
        (one, (one + 1 + self.below(BROKERS - 1)) % BROKERS)
    }

    fn one_in(&mut self, chance: usize) -> bool {
        self.below(chance) == 0
    }

    /// Picks random brokers: one in half of the cases, otherwise two or, rarely, all three.
    fn some(&mut self) -> Vec<usize> {
        let first = self.below(BROKERS);
        let count = match self.below(6) {
            0..=2 => 1,
            3 | 4 => 2,
            _ => 3,
        };
        (0..count).map(|nth| (first + nth) % BROKERS).collect()
    }
}

/// Generates a schedule with `scenes` steps of the given kind.
pub fn fault_schedule(seed: u64, kind: FaultKind, scenes: usize) -> Vec<Step> {
    let mut dice = ScheduleRng(seed.wrapping_mul(0x51_7c_c1_b7) ^ 0x5eed);
    (0..scenes).map(|_| fault_step(&mut dice, kind)).collect()
}

fn fault_step(dice: &mut ScheduleRng, kind: FaultKind) -> Step {
    let kinds: Vec<FaultKind> = match kind {
        FaultKind::All => {
            let all = [
                FaultKind::Kills,
                FaultKind::Cuts,
                FaultKind::Power,
                FaultKind::Cuts,
                FaultKind::Power,
                FaultKind::Wipe,
            ];
            let one = all[dice.below(all.len())];
            let both = one != FaultKind::Cuts && dice.one_in(2);
            if both {
                vec![FaultKind::Cuts, one]
            } else {
                vec![one]
            }
        }
        FaultKind::Any => {
            let all = [
                FaultKind::Kills,
                FaultKind::Power,
                FaultKind::Wipe,
                FaultKind::Full,
                FaultKind::SlowDisk,
                FaultKind::Disk,
                FaultKind::Disk,
                FaultKind::Leaders,
                FaultKind::Leaders,
                FaultKind::AllDark,
                FaultKind::DarkAndKill,
            ];
            let one = all[dice.below(all.len())];
            // These faults take effect during a write, so writes must still be able to reach the
            // broker.
            let is_alone = matches!(one, FaultKind::Disk | FaultKind::Full | FaultKind::SlowDisk);
            match dice.below(4) {
                _ if is_alone => vec![one],
                0 => vec![one],
                1 => vec![FaultKind::Flaps, one],
                _ => vec![FaultKind::Cuts, one],
            }
        }
        FaultKind::Moves => {
            let all = [
                FaultKind::Kills,
                FaultKind::Cuts,
                FaultKind::Power,
                FaultKind::Flaps,
                FaultKind::AllDark,
            ];
            vec![all[dice.below(all.len())]]
        }
        FaultKind::StaleNames if dice.one_in(3) => vec![FaultKind::Cuts, kind],
        FaultKind::Founding => vec![
            FaultKind::Cuts,
            [FaultKind::Power, FaultKind::Kills][dice.below(2)],
        ],
        kind => vec![kind],
    };
    let mut acts = Vec::new();
    for kind in kinds {
        // Links are closed first, while both hosts are up.
        let begins = if matches!(kind, FaultKind::Cuts | FaultKind::Flaps) {
            dice.ms(0, 200)
        } else {
            dice.ms(200, 1_000)
        };
        acts.extend(faults(dice, kind).into_iter().map(|act| (begins, act)));
    }
    if kind == FaultKind::Founding {
        // Faults must come early: the brokers find each other within less than a second.
        acts.iter_mut().for_each(|(at, _)| *at = at.mul_f64(0.4));
        return Step::new(acts, dice.ms(300, 1_200), dice.ms(1, 400));
    }
    // Durations range from below the failure detection timeout to above the time needed to elect a
    // new leader.
    let lasts = if dice.one_in(3) {
        dice.ms(900, 1_400)
    } else {
        dice.ms(1_500, 5_000)
    };
    // A fault that is healed right after it begins would have no effect.
    let last = acts
        .iter()
        .map(|(begins, _)| *begins)
        .max()
        .unwrap_or_default();
    let lasts = lasts.max(last + STRIKES_WITHIN);
    let rest = if dice.one_in(3) {
        dice.ms(1, 300)
    } else {
        dice.ms(1_000, 4_000)
    };
    Step {
        casts: true,
        ..Step::new(acts, lasts, rest)
    }
}

fn faults(dice: &mut ScheduleRng, kind: FaultKind) -> Vec<Fault> {
    match kind {
        FaultKind::Kills if dice.one_in(4) => vec![Fault::Stop(dice.below(BROKERS))],
        FaultKind::Kills => vec![Fault::Kill(dice.some())],
        FaultKind::Power => vec![Fault::Power(dice.some())],
        FaultKind::Wipe => vec![Fault::Wipe(dice.below(BROKERS))],
        FaultKind::SlowDisk => vec![Fault::SlowDisk(
            dice.below(BROKERS),
            30 + draw(&mut dice.0, 400),
        )],
        FaultKind::Flaps => vec![Fault::Flap(
            dice.below(BROKERS),
            50 + draw(&mut dice.0, 900),
        )],
        FaultKind::Full => dice.some().into_iter().map(Fault::Full).collect(),
        FaultKind::Disk => {
            let broker = dice.below(BROKERS);
            vec![
                [
                    Fault::FailSync(broker),
                    Fault::Tear(broker),
                    Fault::Flip(broker),
                    Fault::Tear(broker),
                ][dice.below(4)]
                .clone(),
            ]
        }
        FaultKind::StaleNames => {
            let (moved, shift) = (dice.some(), 1 + dice.below(BROKERS - 1));
            let names = moved
                .iter()
                .map(|broker| Fault::StaleName(*broker, (broker + shift) % BROKERS));
            names
                .chain(moved.iter().copied().map(Fault::Restart))
                .collect()
        }
        FaultKind::AllDark => vec![Fault::Power((0..BROKERS).collect())],
        FaultKind::DarkAndKill => {
            let (one, other) = dice.two();
            vec![Fault::Power(vec![one]), Fault::Kill(vec![other])]
        }
        FaultKind::Leaders => {
            let to = [FOLLOWER_1, FOLLOWER_2][dice.below(2)];
            let all = [
                Fault::Transfer(LEADER, to),
                Fault::Restart(LEADER),
                Fault::PowerCycle(LEADER),
                Fault::StopRaftCores(LEADER),
            ];
            vec![all[dice.below(all.len())].clone()]
        }
        FaultKind::Cuts
        | FaultKind::Founding
        | FaultKind::All
        | FaultKind::Moves
        | FaultKind::Any => cut(dice),
    }
}

fn cut(dice: &mut ScheduleRng) -> Vec<Fault> {
    let closed = if dice.one_in(2) {
        LinkFault::Lost
    } else {
        LinkFault::Stalled
    };
    let one = dice.below(BROKERS);
    let others = [(one + 1) % BROKERS, (one + 2) % BROKERS];
    let both = |other: usize| {
        [
            Fault::Close(one, other, closed),
            Fault::Close(other, one, closed),
        ]
    };
    match dice.below(6) {
        // Isolate the broker in both directions.
        0 | 1 => others.into_iter().flat_map(both).collect(),
        // Disconnect two brokers from each other. The third can still reach both.
        2 => both(others[0]).into(),
        // Cut only the broker's outbound links.
        3 => others.map(|other| Fault::Close(one, other, closed)).into(),
        // Cut only the broker's inbound links.
        4 => others.map(|other| Fault::Close(other, one, closed)).into(),
        _ => vec![Fault::Slow(one, 20 + draw(&mut dice.0, 400))],
    }
}
