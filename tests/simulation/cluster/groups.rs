//! Simulates consumer and streams groups on three brokers. Members join, leave and stall while
//! brokers, and the group coordinators on them, fail.
//!
//! The members and checks are shared with the single-broker simulation. A run has two phases. The
//! first injects faults into both members and brokers. The second injects faults only into brokers:
//! coordinators fail over, and no group may rebalance.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::clients::{ClientContext, pause};
use super::evidence::Evidence;
use super::replicas;
use super::schedule::{BROKERS, Fault, FaultKind, Step, fault_schedule};
use super::sim_cluster::{FaultReport, SimCluster};
use crate::draw;
use crate::groups::bugs::CoordinatorProxy;
use crate::groups::events::Log;
use crate::groups::group_set::GroupSet;
use crate::groups::scenario::{Broken, Scenario};
use crate::groups::{GroupContext as GroupStage, TOPIC, check, others, short_sessions};
use crate::history::Shared;
use crate::tuning::Activity;

/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(180);
/// The number of fault steps with membership changes (`CHURN`) and without them (`QUIET`).
const CHURN: usize = 2;
const QUIET: usize = 3;
/// A group that never has members.
const MEMBERLESS: &str = "memberless";

struct Outcome {
    violations: Vec<String>,
    struck: FaultReport,
    coverage: check::Coverage,
    /// How often a group's coordinator changed.
    failovers: usize,
    /// The number of broker faults after which all groups were stable and unchanged.
    kept: usize,
    took: Duration,
    activity: Activity,
}

fn scenes(seed: u64, cast: GroupSet) -> Vec<Step> {
    let kind = match seed % 3 {
        _ if cast == GroupSet::Streams && seed.is_multiple_of(2) => FaultKind::Cuts,
        0 => FaultKind::Kills,
        1 => FaultKind::Power,
        _ => FaultKind::Leaders,
    };
    let mut scenes = fault_schedule(seed, kind, CHURN);
    let mut turn = seed ^ 0x6772_6f75;
    let mut any = |end: u64| usize::try_from(draw(&mut turn, end)).expect("small");
    let first = any(BROKERS as u64);
    for nth in 0..QUIET {
        // Target each broker in turn, so that one of the faults hits the coordinator.
        let broker = (first + nth) % BROKERS;
        let act = [
            Fault::Kill(vec![broker]),
            Fault::Power(vec![broker]),
            Fault::Stop(broker),
            Fault::Restart(broker),
        ][any(4)]
        .clone();
        let lasts = Duration::from_millis(1_500 + any(2_500) as u64);
        scenes.push(
            Step::new(
                vec![(Duration::ZERO, act)],
                lasts,
                Duration::from_millis(1_000),
            )
            .waits(),
        );
    }
    scenes
}

fn run(seed: u64, cast: GroupSet) -> Outcome {
    crate::deterministic_thread::run(seed, || play(seed, cast))
}

fn play(seed: u64, cast: GroupSet) -> Outcome {
    super::listen();
    crate::panics::watch();
    let front = Arc::new(CoordinatorProxy::new(None));
    let room = SimCluster::new(seed, short_sessions, Some(Arc::clone(&front) as _));
    room.tune(crate::tuning::drawn(seed));
    let (wire, log) = (Shared::default(), Log::default());
    let groups = GroupStage {
        wire: wire.clone(),
        log: log.clone(),
        front,
        broker: None,
        cluster: Some(room.clone()),
        slowdown: cast.slowdown(),
    };
    let clients = ClientContext {
        history: wire,
        evidence: Evidence::default(),
        cluster: room.clone(),
        topic: TOPIC.name,
        partitions: TOPIC.partitions,
        patience: Duration::from_millis(500),
        configs: &[],
        may_lose: false,
    };
    let fault_steps = scenes(seed, cast);
    let driven = drive(clients.clone(), groups, cast, seed);
    let (ended, struck) = room.simulate(seed, &fault_steps, RUN_TIME_MAX, driven);
    let events = log.lock();
    let mut violations = crate::panics::seen();
    violations.extend(check::violations(&events));
    violations.extend(
        room.brokers
            .iter()
            .flat_map(crate::sim_broker::SimBroker::start_errors),
    );
    if ended.stuck {
        let why = clients
            .evidence
            .lock()
            .waits_for
            .clone()
            .unwrap_or_default();
        violations.push(format!(
            "stuck-group: the run was not over after {} s: {why}",
            RUN_TIME_MAX.as_secs()
        ));
    }
    Outcome {
        violations,
        struck,
        coverage: check::coverage(&events),
        failovers: events.failovers,
        kept: events.kept,
        took: ended.took,
        activity: room.activity(),
    }
}

async fn drive(clients: ClientContext, groups: GroupStage, cast: GroupSet, seed: u64) {
    let mut turn = seed ^ 0xc11e;
    clients.create_topic(&mut turn).await;
    let mut others = JoinSet::new();
    for group in cast
        .groups()
        .iter()
        .map(|group| group.name)
        .chain([MEMBERLESS])
    {
        others.spawn(others::observe(groups.clone(), group));
        if !GroupSet::is_classic(group) {
            others.spawn(others::watch(groups.clone(), group));
        }
    }
    for n in 0..2 {
        others.spawn(others::commit_alone(
            groups.clone(),
            format!("alone-{n}"),
            turn.rotate_left(n * 7),
        ));
    }
    let mut acts = Scenario::new(&groups, cast, seed);
    if let Err(Broken(what)) = happen(&clients.cluster, &groups, &mut acts).await {
        groups.log.lock().wrong(what);
    }
    acts.end();
    others.shutdown().await;
    // After an early failure, the remaining steps still wait for the signal to begin.
    while !clients.cluster.is_over() {
        clients.cluster.open_gate();
        pause().await;
    }
    while let Err(why) = replicas::compare(&clients.cluster) {
        clients.evidence.lock().waits_for = Some(why);
        pause().await;
    }
}

async fn happen(room: &SimCluster, groups: &GroupStage, acts: &mut Scenario) -> Result<(), Broken> {
    acts.start().await?;
    room.begin();
    while room.scenes_over() < CHURN {
        acts.happen_to_a_member().await;
    }
    let resting = acts.settle().await?;
    for nth in 1..=QUIET {
        let fenced = groups.log.lock().fenced;
        room.open_gate();
        while room.scenes_over() < CHURN + nth {
            pause().await;
        }
        acts.must_rest_as(
            &resting,
            fenced,
            &format!("brokers were struck, step {}", CHURN + nth),
        )
        .await?;
    }
    Ok(())
}

fn check(seed: u64, cast: GroupSet) {
    let outcome = run(seed, cast);
    let first: Vec<_> = outcome.violations.iter().take(5).collect();
    assert!(
        first.is_empty(),
        "seed {seed}: {} violations: {first:#?}",
        outcome.violations.len()
    );
    assert!(
        outcome.struck.missed.is_empty(),
        "seed {seed}: never struck: {:?}",
        outcome.struck.missed
    );
    let Outcome {
        coverage,
        failovers,
        kept,
        took,
        activity,
        ..
    } = outcome;
    println!("seed {seed}: {took:?}, {failovers} failovers, {coverage:?}, {activity:?}");
    activity.check_wal(seed);
    activity.check_rests(seed, super::BROKERS);
    assert_eq!(kept, QUIET, "seed {seed}: not everything was played");
    assert!(
        failovers >= 2,
        "seed {seed}: coordinators failed over {failovers} times"
    );
    assert!(
        coverage.acked >= 200 && coverage.maybe > 0,
        "seed {seed}: too little was seen: {coverage:?}"
    );
}

#[test]
fn classic_groups_survive_coordinator_failover() {
    own_process!(seeded);
    crate::seeds(2).for_each(|seed| check(seed, GroupSet::Classic));
}

#[test]
fn consumer_protocol_groups_survive_coordinator_failover() {
    own_process!(seeded);
    crate::seeds(1).for_each(|seed| check(seed, GroupSet::Consumer));
}

#[test]
fn streams_groups_survive_coordinator_failover() {
    own_process!(seeded);
    crate::seeds(1).for_each(|seed| check(seed, GroupSet::Streams));
}
