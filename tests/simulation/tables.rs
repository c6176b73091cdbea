//! Simulates a topic's Iceberg table on three brokers, with a faulty store and paused committers.
//!
//! The clients and the brokers' faults are those of the links. The checks read the store as a query
//! engine would.

mod lake;
mod pause;
mod scenarios;

use std::time::Duration;

use lake::Lake;
use ottla_base::flaws::Flaw;

use crate::cluster::fleet::{self, FleetPlan};
use crate::links::TICK;
use crate::links::world::SOURCE;

/// Simulated time after which a script that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(400);

trait Script: AsyncFn(&Lake) + Copy + Send + 'static {}

impl<S: AsyncFn(&Lake) + Copy + Send + 'static> Script for S {}

/// Runs a script, and returns the violations.
fn run(seed: u64, flaw: Option<Flaw>, script: impl Script) -> Vec<String> {
    let mut tuning = crate::tuning::drawn(seed);
    tuning.rest_after = (tuning.rest_after * 20).clamp(TICK * 10, Duration::from_secs(2));
    let plan = FleetPlan {
        seed,
        brokers: SOURCE.end,
        tuning,
        tick: TICK,
        patience: Duration::from_secs(2),
        flaw,
    };
    let (_, violations) = fleet::run(plan, async move |fleet| {
        let lake = Lake::start(fleet, plan).await;
        let ended = tokio::time::timeout(RUN_TIME_MAX, Box::pin(script(&lake))).await;
        assert!(ended.is_ok(), "availability-gap: {:?}", lake.status().await);
    });
    violations
}

fn check(seed: u64, script: impl Script) {
    let violations = run(seed, None, script);
    assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
}

/// Asserts that a bug causes the violation `id`, with a seed that passes without the bug.
fn caught(flaw: Flaw, id: &str, script: impl Script) {
    let is_meant = |it: &String| it.contains(&format!("{id}: "));
    let seed = (0..6).find(|seed| run(*seed, Some(flaw), script).iter().any(is_meant));
    check(seed.expect("the bug is caught"), script);
}

#[test]
fn a_table_has_each_committed_record_once_after_faults() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        check(seed, scenarios::with_faults);
    }
}

#[test]
fn an_idle_table_writes_nothing_and_its_partitions_hibernate() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        check(seed, scenarios::idle);
    }
}

macro_rules! planted {
    ($($name:ident: $flaw:ident, $id:expr;)*) => {$(
        #[test]
        #[ignore = "tests/simulation/run runs it"]
        fn $name() {
            own_process!();
            caught(Flaw::$flaw, $id, scenarios::with_faults);
        }
    )*};
}

planted! {
    a_duplicate_commit_is_caught: TableRoundRepeated, "table-duplicate";
    a_skipped_range_is_caught: TableRangeSkipped, "table-skip";
    a_deleted_live_file_is_caught: TableSweepUnfenced, "table-file-missing";
}
