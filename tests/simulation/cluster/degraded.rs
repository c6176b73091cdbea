//! Scenarios that require progress during a fault: hung disks, bad links and the loss of a rack.
//! Every seed uses production tuning.

pub mod faults;
mod leaders;
mod scripts;
pub mod setup;
pub mod workload;

use std::time::Duration;

use faults::{BAD_LINKS, Fault, HUNG_DISKS};
use ottla_base::flaws::Flaw;
use ottla_broker::Tuning;

use super::fleet::{self, Fleet, FleetPlan};
use crate::deterministic_thread;
use crate::sim_broker::DiskFault;

/// Runs a seed, possibly with a planted bug. An error starts with the id of the violation.
pub type Scenario = fn(u64, Option<Flaw>) -> Result<(), String>;

/// Returns a plan with one of the given cluster sizes.
pub fn plan(seed: u64, flaw: Option<Flaw>, sizes: &[usize]) -> FleetPlan {
    let mut turn = seed ^ 0x512e;
    FleetPlan {
        seed,
        brokers: setup::pick(&mut turn, sizes),
        tuning: Tuning::default(),
        tick: Duration::from_millis(10),
        patience: Duration::from_millis(400),
        flaw,
    }
}

/// Selects by remainder, so that a few consecutive seeds cover all choices.
pub fn in_turn<T: Copy>(seed: u64, choices: &[T]) -> T {
    choices[usize::try_from(seed % choices.len() as u64).expect("small")]
}

/// Runs a script, and then the final checks with all brokers of the cluster up.
pub fn run(
    plan: FleetPlan,
    script: impl AsyncFnOnce(Fleet) -> Result<(), String> + Send + 'static,
) -> Result<(), String> {
    let (brokers, seed) = (plan.brokers, plan.seed);
    println!("seed {seed}: {brokers} brokers");
    let (result, violations) = fleet::run(plan, async move |fleet: Fleet| {
        if let Err(why) = Box::pin(script(fleet.clone())).await {
            let now = deterministic_thread::elapsed();
            return Err(format!("{why} at {now:?}, with {brokers} brokers"));
        }
        fleet.run_brokers(fleet.cluster.size()).await;
        let mut turn = seed;
        fleet.read_all(&mut turn).await;
        Ok(())
    });
    match result {
        // Without the final read, every write would also be reported as lost.
        Some(Err(why)) => Err(why),
        _ if violations.is_empty() => Ok(()),
        _ => Err(violations.join("\n")),
    }
}

pub fn check(default_seeds: u64, scenario: Scenario) {
    for seed in crate::seeds(default_seeds) {
        if let Err(why) = scenario(seed, None) {
            panic!("seed {seed}: {why}");
        }
    }
}

fn degrade_one(seed: u64, flaw: Option<Flaw>, fault: Fault) -> Result<(), String> {
    run(plan(seed, flaw, &[3, 3, 3, 5, 5, 9]), async move |fleet| {
        scripts::degrade_one(fleet, seed, fault).await
    })
}

pub fn hung_disk(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    degrade_one(seed, flaw, in_turn(seed, &HUNG_DISKS))
}

pub fn size_limited_links(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    degrade_one(seed, flaw, Fault::SizeLimitedLinks)
}

pub fn slow_everywhere(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    let slow_syncs = Fault::Disk(DiskFault::SlowSyncs(Duration::from_secs(3)));
    let fault = in_turn(seed, &[slow_syncs, Fault::SlowLinks]);
    let plan = FleetPlan {
        patience: Duration::from_secs(15),
        ..plan(seed, flaw, &[3, 3, 5])
    };
    run(plan, async move |fleet| {
        scripts::degrade_all(fleet, seed, fault).await
    })
}

pub fn lost_rack(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    let brokers = in_turn(seed, &[9, 6]);
    run(plan(seed, flaw, &[brokers]), async move |fleet| {
        scripts::lose_rack(fleet, seed).await
    })
}

#[test]
fn requests_succeed_within_five_seconds_while_a_disk_hangs() {
    own_process!(seeded);
    check(2, hung_disk);
}

#[test]
fn requests_succeed_within_five_seconds_while_a_broker_has_bad_links() {
    own_process!(seeded);
    check(5, |seed, flaw| {
        degrade_one(seed, flaw, in_turn(seed, &BAD_LINKS))
    });
}

#[test]
fn a_cluster_that_is_slow_everywhere_keeps_its_leaders() {
    own_process!(seeded);
    check(2, slow_everywhere);
}

#[test]
fn a_flapping_broker_gets_its_leaderships_back_with_a_growing_delay() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        let fault = in_turn(seed, &[HUNG_DISKS.as_slice(), &BAD_LINKS].concat());
        run(plan(seed, flaw, &[3]), async move |fleet| {
            scripts::flap(fleet, seed, fault).await
        })
    });
}

#[test]
fn a_raised_failure_timeout_lets_a_cluster_with_slow_links_form_and_fail_over() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        let plan = FleetPlan {
            patience: Duration::from_secs(4),
            ..plan(seed, flaw, &[3, 3, 5])
        };
        run(plan, async move |fleet| {
            scripts::fail_over_slow_links(fleet, seed).await
        })
    });
}

#[test]
fn a_rolling_change_of_the_failure_timeout_causes_no_stale_reads() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        run(plan(seed, flaw, &[3]), async move |fleet| {
            scripts::roll_failure_timeout(fleet, seed).await
        })
    });
}

#[test]
fn a_cluster_that_started_rack_by_rack_survives_the_loss_of_a_rack() {
    own_process!(seeded);
    check(1, lost_rack);
}

#[test]
fn a_graceful_stop_moves_each_leadership_once() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        run(plan(seed, flaw, &[3, 3, 5]), async move |fleet| {
            scripts::stop_gracefully(fleet, seed).await
        })
    });
}

#[test]
fn a_broker_gets_metadata_although_its_link_to_the_controller_leader_is_cut() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        run(plan(seed, flaw, &[3, 5]), async move |fleet| {
            scripts::cut_from_controller(fleet, seed).await
        })
    });
}
