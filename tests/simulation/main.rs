//! Deterministic simulation of one broker: the production code runs on a disk that loses unsynced
//! writes.
//!
//! A seed and a list of faults determine a run. The checks use only client observations, and must
//! catch planted bugs. `OTTLA_SIM_SEEDS` sets the seeds of random runs. `groups` adds consumer
//! groups, `cluster` runs three brokers, and `transactions` and `queues` run transactional clients
//! and share groups against three brokers. `storage` gives three brokers an object store.
//! `links` mirrors a topic from one cluster to another. `amqp` runs AMQP clients.

#[macro_use]
mod own_process;

mod amqp;
mod bugs;
mod client;
mod cluster;
mod deterministic_thread;
mod groups;
mod history;
mod links;
mod network;
mod panics;
mod queues;
mod runner;
mod sim_broker;
mod storage;
mod switch;
mod tables;
mod transactions;
mod tuning;
mod workload;

use std::time::Duration;

use bugs::Bug;
use history::Shared;
use ottla_base::flaws::Flaw;
use ottla_broker::Tuning;
use runner::simulate;
use sim_broker::{FaultAt, SimBroker};
use tuning::{Activity, LARGE_VALUE_BYTES, tuning};
use workload::{IdempotentProducer, TOPIC};

/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    batches: usize,
    value_bytes: usize,
    /// Whether producers pause periodically and send mostly small batches.
    is_uneven: bool,
    /// Whether batches arrive one at a time while a slow disk delays the first one.
    trickles: bool,
    tuning: Tuning,
    /// One fault for each broker process, in order. The last process runs without a fault.
    faults: Vec<FaultAt>,
    /// Whether producers stop at the last fault. After data loss they would otherwise retry
    /// forever, and the final read would never run.
    ends_early: bool,
    bug: Option<Bug>,
    flaw: Option<Flaw>,
}

impl Plan {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            batches: 45,
            value_bytes: 100_000,
            is_uneven: true,
            trickles: false,
            tuning: tuning::drawn(seed),
            faults: Vec::new(),
            ends_early: false,
            bug: None,
            flaw: None,
        }
    }
}

struct Outcome {
    violations: Vec<String>,
    faults_hit: usize,
    disk_ops: u64,
    hash: u64,
    events: u64,
    resent: u64,
    acked: usize,
    activity: Activity,
}

/// Runs a plan to its end and checks what the clients saw.
fn run(plan: &Plan) -> Outcome {
    deterministic_thread::run(plan.seed, || play(plan))
}

fn play(plan: &Plan) -> Outcome {
    let world = SimBroker::new(plan.seed);
    if let Some(bug) = plan.bug {
        world.plant(bug);
    }
    if let Some(flaw) = plan.flaw {
        world.flaw(flaw);
    }
    world.tune(plan.tuning);
    world.slow_down(plan.trickles.then_some(Duration::from_millis(10)));
    world.plan(&plan.faults);
    let history = Shared::default();
    let (clients, plan_, broker) = (history.clone(), plan.clone(), world.clone());
    let ended = simulate(&world, RUN_TIME_MAX, async move {
        drive(&clients, &plan_, &broker).await
    });
    let disk = world.disk();
    let history = history.lock();
    let mut violations = history.violations();
    if ended.stuck {
        violations.push(format!(
            "availability-gap: not finished after {} s",
            RUN_TIME_MAX.as_secs()
        ));
    }
    violations.extend(world.start_errors());
    Outcome {
        violations,
        faults_hit: world.struck(),
        disk_ops: disk.ops(),
        hash: history.wire_hash() ^ disk.trace_hash().rotate_left(1),
        events: ended.disk_ops + history.wire_events,
        resent: history.resent,
        acked: history.acked.len(),
        activity: world.activity(),
    }
}

async fn drive(history: &Shared, plan: &Plan, broker: &SimBroker) {
    workload::create_topic(history, TOPIC).await;
    let mut tails = tokio::task::JoinSet::new();
    let mut producers = tokio::task::JoinSet::new();
    for partition in 0..TOPIC.partitions {
        tails.spawn(workload::tail(history.clone(), TOPIC, partition));
        let name = format!("p{partition}");
        let Plan {
            batches,
            value_bytes,
            is_uneven,
            ..
        } = *plan;
        let rest = Duration::from_millis(plan.trickles.into());
        let producer = IdempotentProducer {
            name,
            topic: TOPIC,
            partition,
            batches,
            value_bytes,
            rest,
            is_uneven,
        };
        producers.spawn(producer.run(history.clone()));
    }
    let struck = async {
        while broker.struck() < plan.faults.len() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        _ = producers.join_all() => {}
        () = struck, if plan.ends_early => {}
    }
    tails.shutdown().await;
    assert!(
        workload::topic_exists(history, TOPIC).await,
        "metadata-lost: the topic's creation was acknowledged"
    );
    workload::read_all(history, TOPIC).await;
}

/// Runs a plan and asserts that there are no violations. If the run ends before its last fault,
/// repeats it with twice as many batches.
fn check(plan: &Plan) -> Outcome {
    let mut plan = plan.clone();
    for _ in 0..3 {
        let outcome = run(&plan);
        assert!(
            outcome.violations.is_empty(),
            "{plan:?}: {:#?}",
            outcome.violations
        );
        if outcome.faults_hit == plan.faults.len() {
            return outcome;
        }
        plan.batches *= 2;
    }
    panic!("{plan:?}: a fault was never reached");
}

/// Checks a plan, and that its seed's tuning had an effect.
fn check_random(plan: &Plan) {
    let activity = check(plan).activity;
    println!("seed {}: {activity:?}", plan.seed);
    activity.check_wal(plan.seed);
    activity.check_rests(plan.seed, 1);
}

/// Returns the seeds of random runs: the first `default` ones, or those in `OTTLA_SIM_SEEDS`
/// (`300`, or `100..300`).
pub fn seeds(default: u64) -> std::ops::Range<u64> {
    assert!(
        own_process::is_seeded(),
        "start this test with `own_process!(seeded)`, or it never gets other seeds"
    );
    let Ok(text) = std::env::var("OTTLA_SIM_SEEDS") else {
        return 0..default;
    };
    let (from, to) = text.split_once("..").unwrap_or(("0", &text));
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) => from..to,
        _ => panic!("OTTLA_SIM_SEEDS is {text:?}: a number, or two with dots between them"),
    }
}

/// Returns a random number less than `below`, and advances `state`.
pub fn draw(state: &mut u64, below: u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (z ^ (z >> 31)) % below.max(1)
}

#[test]
fn a_run_without_faults_delivers_every_record_exactly_once() {
    own_process!();
    let outcome = check(&Plan::new(1));
    assert_eq!(
        outcome.acked, 180,
        "two producers with 45 batches of one to three records"
    );
    assert_eq!(outcome.resent, 0);
}

#[test]
fn the_same_seed_produces_identical_network_and_disk_bytes() {
    own_process!();
    let plan = Plan {
        batches: 1_300,
        value_bytes: 40,
        is_uneven: false,
        faults: vec![FaultAt::Power(300), FaultAt::Kill(200), FaultAt::Power(150)],
        ..Plan::new(42)
    };
    let (one, two) = (check(&plan), check(&plan));
    assert_eq!(one.hash, two.hash);
    assert!(one.events >= 10_000, "only {} events", one.events);
}

#[test]
fn acknowledged_writes_survive_a_power_cut_at_every_disk_operation() {
    own_process!();
    // Each partition rolls once.
    let plan = Plan {
        batches: 136,
        value_bytes: LARGE_VALUE_BYTES,
        tuning: tuning(96 << 10, Duration::ZERO),
        ..Plan::new(7)
    };
    let Outcome {
        disk_ops: ops,
        activity,
        ..
    } = check(&plan);
    println!("{ops} operations, {activity:?}");
    assert!(
        activity.frames >= 15 && activity.recycled >= 4 && activity.leaders_woken >= 4,
        "only {activity:?}"
    );
    assert!(ops >= 300, "only {ops} operations to cut at");
    for op in 0..ops {
        // The fault shifts the run's timing, so a late power cut may fall after the last operation
        // and never trigger.
        let outcome = run(&Plan {
            faults: vec![FaultAt::Power(op)],
            ..plan.clone()
        });
        assert!(
            outcome.violations.is_empty(),
            "cut at {op}: {:#?}",
            outcome.violations
        );
    }
}

#[test]
fn random_power_cuts_and_kills_over_longer_runs_lose_nothing() {
    own_process!(seeded);
    for seed in seeds(12) {
        let mut state = seed.wrapping_mul(977);
        let mut faults = Vec::new();
        for _ in 0..2 + draw(&mut state, 3) {
            let op = 20 + draw(&mut state, 120);
            faults.push(if draw(&mut state, 3) == 0 {
                FaultAt::Kill(op)
            } else {
                FaultAt::Power(op)
            });
        }
        check_random(&Plan {
            batches: 150,
            faults,
            ..Plan::new(seed)
        });
    }
}

#[test]
fn a_kill_then_a_restart_then_a_power_cut_loses_nothing() {
    own_process!(seeded);
    for seed in seeds(12) {
        let mut state = seed.wrapping_mul(31) + 5;
        // The second process loses power early, so it must already have synced the data that
        // recovery read from the page cache.
        let faults = vec![
            FaultAt::Kill(60 + draw(&mut state, 100)),
            FaultAt::Power(5 + draw(&mut state, 60)),
            FaultAt::Kill(30 + draw(&mut state, 60)),
            FaultAt::Power(5 + draw(&mut state, 60)),
        ];
        check_random(&Plan {
            batches: 120,
            faults,
            ..Plan::new(seed)
        });
    }
}

/// Runs seeds with a planted bug until one shows a violation. Returns how many seeds that took.
fn seeds_until_caught(bug: Bug, batches: usize, faults: impl Fn(&mut u64) -> Vec<FaultAt>) -> u64 {
    for seed in 0..100 {
        let mut state = seed + 1;
        // Keep the total size independent of the batch count: about six segments per partition.
        let value_bytes = 2_400_000 / batches;
        let plan = Plan {
            batches,
            value_bytes,
            is_uneven: false,
            ends_early: true,
            bug: Some(bug),
            faults: faults(&mut state),
            ..Plan::new(seed)
        };
        // A failed assertion in the broker, or a refusal to start, also counts as catching the bug.
        match std::panic::catch_unwind(|| run(&plan)) {
            Err(_) => return seed + 1,
            Ok(outcome) if !outcome.violations.is_empty() => {
                println!("{bug:?}: {}", outcome.violations[0]);
                return seed + 1;
            }
            Ok(_) => {}
        }
    }
    panic!("{bug:?} was not caught");
}

fn one_cut(state: &mut u64) -> Vec<FaultAt> {
    vec![FaultAt::Power(60 + draw(state, 120))]
}

fn late_cut(state: &mut u64) -> Vec<FaultAt> {
    vec![FaultAt::Power(150 + draw(state, 250))]
}

fn kill_then_cut(state: &mut u64) -> Vec<FaultAt> {
    vec![
        FaultAt::Kill(50 + draw(state, 120)),
        FaultAt::Power(20 + draw(state, 60)),
    ]
}

#[test]
fn a_sync_that_does_nothing_is_caught() {
    own_process!();
    println!(
        "seeds: {}",
        seeds_until_caught(Bug::SyncIsNoop, 24, one_cut)
    );
}

#[test]
fn a_directory_sync_that_does_nothing_is_caught() {
    own_process!();
    println!(
        "seeds: {}",
        seeds_until_caught(Bug::DirSyncIsNoop, 24, one_cut)
    );
}

#[test]
fn acknowledging_before_the_sync_is_caught() {
    own_process!();
    println!(
        "seeds: {}",
        seeds_until_caught(Bug::AckBeforeSync, 24, one_cut)
    );
}

#[test]
fn syncing_only_the_newest_file_is_caught() {
    own_process!();
    println!(
        "seeds: {}",
        seeds_until_caught(Bug::OnlyNewestFileSynced, 160, late_cut)
    );
}

#[test]
fn not_syncing_the_recovered_tail_is_caught() {
    own_process!();
    println!(
        "seeds: {}",
        seeds_until_caught(Bug::RecoveredTailNotSynced, 24, kill_then_cut)
    );
}

/// Runs seeds with a planted WAL bug until an acknowledged record is lost. The same seed must pass
/// without the bug.
fn wal_flaw_caught(flaw: Flaw, wal_file_bytes: u64, value_bytes: usize) {
    let tuning = tuning(wal_file_bytes, Duration::ZERO);
    for seed in 0..100 {
        let faults = late_cut(&mut (seed + 1));
        let sound = Plan {
            batches: 150,
            value_bytes,
            trickles: true,
            ends_early: true,
            tuning,
            faults,
            ..Plan::new(seed)
        };
        let violations = run(&Plan {
            flaw: Some(flaw),
            ..sound.clone()
        })
        .violations;
        let has = |id: &str| violations.iter().any(|violation| violation.starts_with(id));
        // A stuck run never does the final read, so it reports every record as lost.
        if has("lost-write") && !has("availability-gap") {
            check(&sound);
            println!(
                "{flaw:?}: caught with {} seeds: {}",
                seed + 1,
                violations[0]
            );
            return;
        }
    }
    panic!("{flaw:?} was not caught");
}

#[test]
fn reusing_a_wal_file_before_its_segments_are_synced_is_caught() {
    own_process!();
    wal_flaw_caught(Flaw::WalReusedEarly, 128 << 10, 100);
}

#[test]
fn a_small_append_that_overtakes_a_large_one_is_caught() {
    own_process!();
    wal_flaw_caught(Flaw::WalOvertakes, 1 << 20, LARGE_VALUE_BYTES);
}
