//! Simulates transactions on three brokers: V1 and V2 producers commit, abort and get fenced while
//! consumers read.
//!
//! A run has a fault schedule and a producer script. `random` generates both from the seed, and
//! `bugs` has targeted ones. All runs use the same readers and checks, which see only the clients'
//! requests and responses.

mod bugs;
pub mod connections;
pub mod context;
mod history;
mod producer;
mod random;
pub mod readers;

use std::time::Duration;

use context::{Context, PARTITIONS};
use history::Coverage;
use ottla_base::flaws::Flaw;
use tokio::task::JoinSet;

use crate::cluster::clients::pause;
use crate::cluster::replicas;
use crate::cluster::schedule::Step;
use crate::cluster::sim_cluster::SimCluster;
use crate::sim_broker::SimBroker;
use crate::tuning::Activity;

/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(90);

#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    schedule: Vec<Step>,
    /// The bug that is planted in every broker.
    flaw: Option<Flaw>,
    /// Configs of the topics.
    configs: &'static [(&'static str, &'static str)],
}

impl Plan {
    fn new(seed: u64, schedule: Vec<Step>) -> Self {
        // Segments roll often, so that transactions span them and checkpoints hold open ones.
        Self {
            seed,
            schedule,
            flaw: None,
            configs: &[("segment.ms", "700")],
        }
    }
}

struct Outcome {
    violations: Vec<String>,
    coverage: Coverage,
    hash: u64,
    took: Duration,
    activity: Activity,
}

/// The producer workload of a run.
trait Script: AsyncFn(&Context) + Copy + Send + 'static {}

impl<S: AsyncFn(&Context) + Copy + Send + 'static> Script for S {}

/// Runs a plan and asserts that there are no violations.
fn check(plan: &Plan, script: impl Script) -> Outcome {
    let outcome = run(plan, script);
    let first: Vec<_> = outcome.violations.iter().take(8).collect();
    assert!(
        first.is_empty(),
        "{plan:?}: {} violations: {first:#?}",
        outcome.violations.len()
    );
    outcome
}

fn run(plan: &Plan, script: impl Script) -> Outcome {
    crate::deterministic_thread::run(plan.seed, move || play(plan, script))
}

fn play(plan: &Plan, script: impl Script) -> Outcome {
    crate::cluster::listen();
    crate::panics::watch();
    let cluster = SimCluster::new(plan.seed, |_| {}, None);
    if let Some(flaw) = plan.flaw {
        cluster.brokers.iter().for_each(|broker| broker.flaw(flaw));
    }
    let context = Context::new(&cluster, plan.seed, plan.configs);
    let (ended, struck) = cluster.simulate(
        plan.seed,
        &plan.schedule,
        RUN_TIME_MAX,
        drive(context.clone(), script),
    );
    let history = context.history();
    let mut violations = crate::panics::seen();
    violations.extend(history.violations.iter().cloned());
    violations.extend(cluster.brokers.iter().flat_map(SimBroker::start_errors));
    violations.extend(
        struck
            .missed
            .iter()
            .map(|fault| format!("never struck: {fault:?}")),
    );
    if ended.stuck {
        violations.push(format!(
            "availability-gap: the run was not over in time: {}",
            history.waits_for
        ));
    }
    let hash = context.clients.history.lock().wire_hash() ^ cluster.wires.hash().rotate_left(13);
    Outcome {
        violations,
        coverage: history.coverage,
        hash,
        took: ended.took,
        activity: cluster.activity(),
    }
}

async fn drive(mut context: Context, script: impl Script) {
    context.set_up().await;
    let mut live = JoinSet::new();
    for partition in 0..PARTITIONS {
        live.spawn_local(readers::follow(context.clone(), partition));
    }
    live.spawn_local(readers::watch_offsets(context.clone()));
    let cluster = &context.clients.cluster;
    cluster.begin();
    script(&context).await;
    while !cluster.is_over() {
        cluster.open_gate();
        pause().await;
    }
    if !readers::settle(&context).await {
        return;
    }
    live.shutdown().await;
    while let Err(why) = replicas::compare(cluster) {
        context.history().waits_for = why;
        pause().await;
    }
    readers::check_all(&context).await;
}
