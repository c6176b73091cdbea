//! Scenarios of an operator's bad day: empty and reverted data directories, duplicate broker ids, full
//! disks and wrong clocks, alone and mixed with other faults.

mod changes;
mod clocks;
mod directories;
mod full_disks;
mod mixed;
mod operator;

use ottla_base::flaws::Flaw;

use super::degraded::setup::Setup;
use super::degraded::{check, plan, run};
use super::fleet::FleetPlan;

/// Runs a script on a cluster of one of these sizes. One more machine is not started.
fn play(
    (seed, flaw): (u64, Option<Flaw>),
    sizes: &[usize],
    script: impl AsyncFnOnce(Setup) -> Result<(), String> + Send + 'static,
) -> Result<(), String> {
    let plan = plan(seed, flaw, sizes);
    let with_spare = FleetPlan {
        brokers: plan.brokers + 1,
        ..plan
    };
    run(with_spare, async move |fleet| {
        let setup = Box::pin(Setup::with_brokers(fleet, plan.brokers, seed, &[])).await?;
        Box::pin(script(setup)).await
    })
}

pub fn missing_volume(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3, 3, 4], async move |it| {
        directories::miss_volume(it, seed).await
    })
}

pub fn reverted_minority(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3], async move |it| {
        directories::revert_one(it, seed).await
    })
}

pub fn duplicate_id(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3, 3, 4], async move |it| {
        directories::duplicate(it, seed).await
    })
}

pub fn full_disks(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3], async move |it| {
        full_disks::fill(it, seed).await
    })
}

pub fn one_full_disk(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3], full_disks::fill_one_while_idle)
}

pub fn wrong_clock(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3], async move |it| {
        clocks::jump(it, seed).await
    })
}

pub fn added_replicas(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    play((seed, flaw), &[3], changes::add_replicas)
}

#[test]
fn partitions_without_another_copy_wait_for_a_missing_volume() {
    own_process!(seeded);
    check(3, missing_volume);
}

#[test]
fn moves_to_a_broker_that_lacks_its_volume_pause_until_it_is_back() {
    own_process!(seeded);
    check(2, |seed, flaw| {
        play((seed, flaw), &[3], async move |it| {
            directories::move_to_interim_directory(it, seed).await
        })
    });
}

#[test]
fn a_reverted_broker_is_rebuilt_and_helps_no_stale_replica_to_lead() {
    own_process!(seeded);
    check(2, reverted_minority);
}

#[test]
fn a_broker_that_learns_of_its_revert_while_it_runs_is_rebuilt_without_a_restart() {
    own_process!(seeded);
    check(2, |seed, flaw| {
        play((seed, flaw), &[3], async move |it| {
            directories::resume_from_memory(it, seed).await
        })
    });
}

#[test]
fn partitions_resume_when_a_revert_is_undone() {
    own_process!(seeded);
    check(2, |seed, flaw| {
        play((seed, flaw), &[3], directories::undo_revert)
    });
}

#[test]
fn a_broker_that_is_reverted_to_the_only_controller_voter_does_not_lead() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        run(plan(seed, flaw, &[3]), async move |fleet| {
            Box::pin(directories::revert_founder(fleet, seed)).await
        })
    });
}

#[test]
fn a_reverted_majority_waits_until_the_loss_is_accepted() {
    own_process!(seeded);
    check(2, |seed, flaw| {
        play((seed, flaw), &[3], async move |it| {
            directories::revert_most(it, seed).await
        })
    });
}

#[test]
fn a_second_process_with_the_same_broker_id_stays_out() {
    own_process!(seeded);
    check(2, duplicate_id);
}

#[test]
fn deletions_free_disks_that_have_filled_in_any_order() {
    own_process!(seeded);
    check(2, full_disks);
}

#[test]
fn a_full_disk_does_not_count_for_the_status_or_for_stopping_another_broker() {
    own_process!(seeded);
    check(1, one_full_disk);
}

#[test]
fn a_clock_that_jumps_deletes_nothing_and_stops_nothing() {
    own_process!(seeded);
    check(1, wrong_clock);
}

#[test]
fn writes_continue_while_a_single_replica_gets_followers() {
    own_process!(seeded);
    check(1, added_replicas);
}

#[test]
fn a_healthy_status_or_an_approved_stop_means_that_writes_succeed() {
    own_process!(seeded);
    check(1, |seed, flaw| {
        play((seed, flaw), &[3, 3, 3, 4, 5], mixed::mix)
    });
}
