//! Deterministic simulation of three brokers. Faults are injected into the brokers and the links
//! between them while clients check the responses.
//!
//! A run is determined by a seed and a fault kind, from which its fault schedule is generated.
//! After all faults are healed, every acknowledged record must be on every replica, exactly once
//! and in order, and no client may have received a stale response. `OTTLA_SIM_SEEDS` sets the
//! seeds.

mod bad_day;
mod bugs;
pub mod clients;
mod compaction;
mod degraded;
mod evidence;
mod fault_injector;
pub mod fleet;
mod groups;
mod healthy_leaders;
mod idle_leases;
mod large;
mod leader_faults;
mod movers;
mod offline;
mod page_cache;
mod racks;
mod readers;
pub mod replicas;
mod request_locks;
mod resting;
pub mod schedule;
mod script;
pub mod sim_cluster;
mod stalled_reassignment;
mod stranded_producer;
mod tests;
mod trims;
mod wal;
mod write_cost;
mod write_latency;

use std::collections::BTreeSet;
use std::time::Duration;

use clients::{ClientContext, Producer};
use evidence::Evidence;
use ottla_base::flaws::Flaw;
use schedule::{BROKERS, Step};
use sim_cluster::{FaultReport, SimCluster};
use tokio::task::JoinSet;

use crate::history::Shared;
use crate::tuning::Activity;

/// The simulated time that a run may take in addition to its fault schedule.
const CALM_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    fault_steps: Vec<Step>,
    value_bytes: usize,
    partitions: i32,
    /// Whether faults begin at broker startup instead of after the topic is created.
    is_early: bool,
    /// The bug that is planted in every broker.
    flaw: Option<Flaw>,
    /// The ids of the violations that end the run as soon as a client observes one.
    ends_at: &'static [&'static str],
    /// The topic configs to set in addition to `segment.bytes`.
    configs: &'static [(&'static str, &'static str)],
    /// The client request timeout.
    patience: Duration,
    /// How long producers wait before each batch.
    rest: Duration,
    /// Whether producers pause periodically and occasionally send a large batch.
    is_uneven: bool,
    /// The number of producers per partition.
    producers: u64,
    /// Whether producers look up the leader again before each batch.
    asks_anew: bool,
    /// Whether a client keeps deleting the oldest records.
    trims: bool,
    /// Whether a client keeps reassigning replicas.
    moves: bool,
    /// Whether clients keep polling each broker for the partition leaders.
    tells: bool,
    /// Whether acknowledged records may be lost, because the faults exceed what the topic's
    /// durability setting tolerates.
    may_lose: bool,
}

impl Plan {
    /// Creates a plan with no planted bug and no optional clients.
    fn new(seed: u64, fault_steps: Vec<Step>) -> Self {
        Self {
            seed,
            fault_steps,
            value_bytes: 100,
            partitions: 1,
            is_early: false,
            flaw: None,
            ends_at: &[],
            configs: &[],
            patience: Duration::from_secs(2),
            rest: Duration::from_millis(20),
            is_uneven: false,
            producers: 2,
            asks_anew: false,
            trims: false,
            moves: false,
            tells: false,
            may_lose: false,
        }
    }
}

/// The violations caused by lost records. They are ignored in runs that set `may_lose`.
const LOSSES: &[&str] = &[
    "lost-write",
    "unseen",
    "inconsistent-offset",
    "read-past-hw",
    "stale-read",
    "offset-vs-realtime",
    "producer-forgotten",
];

struct Outcome {
    violations: Vec<String>,
    struck: FaultReport,
    held_up: u64,
    misdirected: u64,
    hash: u64,
    events: u64,
    acked: usize,
    resent: u64,
    epochs: usize,
    compared: u64,
    moved_starts: u64,
    moves: u64,
    took: Duration,
    activity: Activity,
}

/// Timestamps the brokers' log lines with simulated time.
struct SimTime;

impl tracing_subscriber::fmt::time::FormatTime for SimTime {
    fn format_time(
        &self,
        writer: &mut tracing_subscriber::fmt::format::Writer<'_>,
    ) -> std::fmt::Result {
        write!(writer, "{:?}", crate::deterministic_thread::elapsed())
    }
}

/// Enables broker logging if `OTTLA_SIM_LOG` is set to a filter, such as `ottla=debug`.
pub fn listen() {
    if let Ok(filter) = std::env::var("OTTLA_SIM_LOG") {
        let shown = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(false)
            .with_timer(SimTime);
        // This fails if an earlier run in this process has already installed the subscriber.
        drop(shown.try_init());
    }
}

fn run(plan: &Plan) -> Outcome {
    crate::deterministic_thread::run(plan.seed, || run_plan(plan))
}

fn run_plan(plan: &Plan) -> Outcome {
    listen();
    crate::panics::watch();
    let room = SimCluster::new(plan.seed, |_| {}, None);
    let stage = ClientContext {
        history: Shared::default(),
        evidence: Evidence::default(),
        cluster: room.clone(),
        topic: clients::TOPIC,
        partitions: plan.partitions,
        patience: plan.patience,
        configs: plan.configs,
        may_lose: plan.may_lose,
    };
    if let Some(flaw) = plan.flaw {
        room.brokers.iter().for_each(|broker| broker.flaw(flaw));
    }
    let lasts: Duration = plan
        .fault_steps
        .iter()
        .map(|fault_step| fault_step.lasts + fault_step.rest + Duration::from_secs(2))
        .sum();
    let driven = drive_until_caught(stage.clone(), plan.clone());
    let (ended, struck) =
        room.simulate(plan.seed, &plan.fault_steps, lasts + CALM_TIME_MAX, driven);
    let (history, seen) = (stage.history.lock(), stage.evidence.lock());
    let mut violations = crate::panics::seen();
    violations.extend(seen.broken.iter().cloned());
    violations.extend(room.broken());
    if ended.stuck {
        let why = seen
            .waits_for
            .as_deref()
            .unwrap_or("the clients are not done");
        violations.push(format!(
            "availability-gap: the run was not over in time: {why}"
        ));
    }
    if ended.stuck || seen.is_cut_short {
        violations.extend(history.contradictions());
    } else {
        violations.extend(history.violations());
    }
    let mut clusters: BTreeSet<String> = room
        .brokers
        .iter()
        .flat_map(crate::sim_broker::SimBroker::clusters)
        .collect();
    clusters.extend(seen.clusters.iter().cloned());
    if clusters.len() > 1 {
        violations.push(format!("two-clusters: {clusters:?} were founded"));
    }
    let mut hash = history.wire_hash() ^ room.wires.hash().rotate_left(13);
    for broker in room.brokers.iter() {
        violations.extend(broker.start_errors());
        hash = hash.rotate_left(1) ^ broker.disk().trace_hash();
    }
    if plan.may_lose {
        violations.retain(|violation| !LOSSES.iter().any(|loss| violation.starts_with(loss)));
    }
    Outcome {
        violations,
        struck,
        moved_starts: seen.moved_starts,
        moves: seen.moves,
        misdirected: room.wires.misdirected(),
        held_up: room.wires.held_up(),
        hash,
        events: ended.disk_ops + history.wire_events,
        acked: history.acked.len(),
        resent: history.resent,
        epochs: seen.epochs(),
        compared: seen.compared,
        took: ended.took,
        activity: room.activity(),
    }
}

/// Drives the clients until they are done, or have seen a violation that ends the run.
async fn drive_until_caught(stage: ClientContext, plan: Plan) {
    let ends = |found: &[String]| {
        found
            .iter()
            .any(|it| plan.ends_at.iter().any(|id| it.starts_with(id)))
    };
    let is_caught = || {
        ends(&stage.evidence.lock().broken)
            || ends(&stage.cluster.broken())
            || ends(&stage.history.lock().contradictions())
    };
    let caught = async {
        while !is_caught() {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    };
    tokio::select! {
        biased;
        () = drive(&stage, &plan) => {}
        () = caught, if !plan.ends_at.is_empty() => stage.evidence.lock().is_cut_short = true,
    }
}

async fn drive(stage: &ClientContext, plan: &Plan) {
    let mut turn = plan.seed ^ 0xc11e;
    if plan.is_early {
        stage.cluster.begin();
    }
    stage.create_topic(&mut turn).await;
    stage.cluster.begin();
    let (mut lookers, mut producers, mut movers) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
    for broker in 0..BROKERS {
        lookers.spawn(stage.clone().probe(broker));
        if plan.tells {
            lookers.spawn(stage.clone().tells(broker));
        }
    }
    for partition in 0..stage.partitions {
        stage.cluster.acked(partition);
        let turn = turn.wrapping_add(u64::try_from(partition).expect("small") * 7_919);
        lookers.spawn(stage.clone().follow(partition, turn.rotate_left(9)));
        if plan.trims {
            lookers.spawn(stage.clone().trim(partition, turn.rotate_left(29)));
        }
        if plan.moves {
            movers.spawn(stage.clone().moves(partition, turn.rotate_left(41)));
        }
        for nth in 0..plan.producers {
            let producer = Producer {
                stage: stage.clone(),
                name: format!("p{partition}{nth}"),
                partition,
                value_bytes: plan.value_bytes,
                rest: plan.rest + Duration::from_millis(25 * nth),
                is_uneven: plan.is_uneven,
                asks_anew: plan.asks_anew,
                is_forgotten: false,
                turn: turn.rotate_left(17 + u32::try_from(nth).expect("small")),
            };
            producers.spawn(producer.run());
        }
    }
    while let Some(done) = producers.join_next().await {
        done.expect("a producer finishes");
    }
    while let Some(done) = movers.join_next().await {
        done.expect("a mover finishes");
    }
    while let Err(why) = replicas::compare(&stage.cluster) {
        let have_diverged = why.contains("replica-divergence");
        stage.evidence.lock().waits_for = Some(why);
        if have_diverged {
            // Diverged replicas are unlikely to converge, and each comparison reads their entire
            // logs, so back off.
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        clients::pause().await;
    }
    stage.evidence.lock().waits_for = None;
    lookers.shutdown().await;
    stage.read_all(&mut turn).await;
}
