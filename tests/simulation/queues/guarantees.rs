//! Scripted runs for the guarantees of decision 28, and their planted bugs. Each job's value decides
//! what workers do with it, so the checks are exact.
//!
//! `scripts` has the runs, and `scenario` their common steps. `jobs` defines the records, `workers`
//! runs them, and `session` sends the workers' requests.

mod jobs;
mod scenario;
mod scripts;
mod session;
mod workers;

use ottla_base::flaws::Flaw;

use super::bugs::SEEDS_MAX;

/// The number of seeds that run by default.
const SEEDS: u64 = 2;

/// Runs a seed, and returns its violations.
type Script = fn(u64, Option<Flaw>) -> Vec<String>;

fn check(script: Script, seed: u64) {
    let mut violations = script(seed, None);
    violations.truncate(8);
    assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
}

/// Runs seeds until the bug causes the violation `id`. That seed must pass without the bug.
fn assert_caught(flaw: Flaw, id: &str, script: Script) {
    for seed in 0..SEEDS_MAX {
        if let Some(found) = script(seed, Some(flaw))
            .iter()
            .find(|it| it.starts_with(id))
        {
            // The seeded tests cover the default seeds.
            if seed >= SEEDS {
                check(script, seed);
            }
            return println!("{flaw:?}: caught with {} seeds: {found}", seed + 1);
        }
    }
    panic!("{flaw:?} is not caught as {id} in {SEEDS_MAX} seeds");
}

#[test]
fn every_job_runs_once_and_is_counted_under_planned_maintenance() {
    own_process!(seeded);
    crate::seeds(SEEDS).for_each(|seed| check(scripts::maintenance, seed));
}

#[test]
fn a_ready_job_reaches_an_idle_worker() {
    own_process!(seeded);
    crate::seeds(SEEDS).for_each(|seed| check(scripts::ready_jobs, seed));
}

#[test]
fn only_poison_jobs_become_dead_letters() {
    own_process!(seeded);
    crate::seeds(SEEDS).for_each(|seed| check(scripts::poison_jobs, seed));
}

#[test]
fn a_hung_worker_gets_no_last_delivery() {
    own_process!(seeded);
    crate::seeds(SEEDS).for_each(|seed| check(scripts::hung_worker, seed));
}

#[test]
fn a_stale_receipt_never_takes_effect() {
    own_process!(seeded);
    crate::seeds(SEEDS).for_each(|seed| check(scripts::receipts, seed));
}

#[test]
fn counting_a_discarded_job_as_accepted_is_caught() {
    own_process!();
    assert_caught(
        Flaw::QueueDiscardNotCounted,
        "queue-miscounted",
        scripts::maintenance,
    );
}

#[test]
fn sharing_a_last_delivery_with_other_jobs_is_caught() {
    own_process!();
    assert_caught(
        Flaw::QueueLastAttemptNotIsolated,
        "healthy-dead-letter",
        scripts::poison_jobs,
    );
    assert_caught(
        Flaw::QueueLastAttemptNotIsolated,
        "healthy-dead-letter",
        scripts::hung_worker,
    );
}

#[test]
fn stalling_after_a_change_of_read_rules_is_caught() {
    own_process!();
    assert_caught(
        Flaw::QueueRuleChangeStalls,
        "ready-job-stalled",
        scripts::ready_jobs,
    );
}

#[test]
fn ignoring_the_holder_of_a_receipt_is_caught() {
    own_process!();
    assert_caught(
        Flaw::QueueReceiptHolderIgnored,
        "stale-receipt",
        scripts::receipts,
    );
}

#[test]
fn dropping_locks_in_a_transfer_is_caught() {
    own_process!();
    assert_caught(
        Flaw::QueueLocksNotTransferred,
        "job-ran-twice",
        scripts::maintenance,
    );
}
