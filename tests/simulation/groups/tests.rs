//! Tests that runs without a bug pass with enough coverage, and that each planted bug is caught.

use super::bugs::Bug;
use super::check::Coverage;
use super::group_set::GroupSet;
use super::scenario::{HAPPENED, KEPT, STRUCK};
use super::{Outcome, run};
use crate::seeds;

/// Seeds of the runs without a bug.
const SEEDS: u64 = 4;
/// Each planted bug must be caught within this many seeds. Most need only one.
const BUG_SEEDS: u64 = 16;

/// Seeds of the runs without a bug, in the consumer protocol.
const CONSUMER_SEEDS: u64 = 4;

/// Returns the minimum coverage that a run must reach.
const fn least(cast: GroupSet) -> Coverage {
    let classic = Coverage {
        acked: 500,
        zombies_refused: 10,
        maybe: 10,
        seen: 1_000,
        generations: 6,
        shared: 6,
        replaced: 2,
        removed: 6,
        lost: 10,
        epochs: 0,
        passed_on: 0,
        kept: 0,
        fenced: 0,
        promoted: 0,
        warmed_up: 0,
    };
    match cast {
        GroupSet::Classic => classic,
        GroupSet::Consumer => Coverage {
            generations: 0,
            shared: 0,
            replaced: 0,
            epochs: 30,
            passed_on: 20,
            ..classic
        },
        GroupSet::Streams => Coverage {
            zombies_refused: 1,
            removed: 1,
            passed_on: 10,
            promoted: 1,
            ..least(GroupSet::Consumer)
        },
    }
}

/// Runs a seed without a bug, and asserts that there are no violations and enough coverage.
fn check(seed: u64, cast: GroupSet) -> Outcome {
    let outcome = run(seed, cast, None);
    let first: Vec<_> = outcome.violations.iter().take(5).collect();
    assert!(
        first.is_empty(),
        "seed {seed}: {} violations: {first:#?}",
        outcome.violations.len()
    );
    println!(
        "seed {seed}: {:?}, {} events, {:?}",
        outcome.coverage, outcome.events, outcome.activity
    );
    outcome.activity.check_wal(seed);
    outcome.activity.check_rests(seed, 1);
    assert!(
        outcome.coverage.has(least(cast)),
        "seed {seed}: too little was seen: {:?}",
        outcome.coverage
    );
    let occurred = (outcome.struck, outcome.happened, outcome.kept);
    assert_eq!(
        occurred,
        (STRUCK, HAPPENED, KEPT),
        "seed {seed}: something that was planned did not occur"
    );
    outcome
}

#[test]
fn classic_groups_survive_member_and_broker_faults() {
    own_process!(seeded);
    for seed in seeds(SEEDS) {
        check(seed, GroupSet::Classic);
    }
}

#[test]
fn consumer_protocol_groups_survive_member_and_broker_faults() {
    own_process!(seeded);
    let outcomes: Vec<Outcome> = seeds(CONSUMER_SEEDS)
        .map(|seed| check(seed, GroupSet::Consumer))
        .collect();
    // These cases are rare: about one run in a few hundred has none.
    let (kept, fenced) = outcomes.iter().fold((0, 0), |(kept, fenced), outcome| {
        (
            kept + outcome.coverage.kept,
            fenced + outcome.coverage.fenced,
        )
    });
    assert!(
        outcomes.len() < 4 || (kept > 0 && fenced > 0),
        "too little was seen: {kept} kept, {fenced} fenced"
    );
}

#[test]
fn streams_groups_survive_member_and_broker_faults() {
    own_process!(seeded);
    for seed in seeds(1) {
        check(seed, GroupSet::Streams);
    }
}

#[test]
fn a_run_with_groups_is_deterministic_for_the_same_seed() {
    own_process!();
    for cast in [GroupSet::Classic, GroupSet::Consumer] {
        let (one, two) = (check(4, cast), check(4, cast));
        assert_eq!((one.hash, one.events), (two.hash, two.events));
    }
}

/// Runs seeds with a planted bug until a client sees a violation with this id. Other violations do
/// not count.
fn caught(bug: Bug, id: &str) {
    caught_in(GroupSet::Classic, bug, id);
}

fn caught_in(cast: GroupSet, bug: Bug, id: &str) {
    for seed in 0..BUG_SEEDS {
        let violations = run(seed, cast, Some(bug)).violations;
        if let Some(found) = violations
            .iter()
            .find(|violation| violation.starts_with(id))
        {
            println!(
                "{bug:?}: after {} seeds, {} violations: {found}",
                seed + 1,
                violations.len()
            );
            return;
        }
    }
    panic!("{bug:?} is not caught as {id} in {BUG_SEEDS} seeds");
}

#[test]
fn responding_before_the_records_are_committed_is_caught() {
    own_process!();
    caught(Bug::AnsweredFirst, "group-offset-regress");
}

#[test]
fn dropping_the_last_record_of_a_coordinator_batch_is_caught() {
    own_process!();
    caught(Bug::LastRecordLeftOut, "group-offset-regress");
}

#[test]
fn not_checking_the_generation_of_a_commit_is_caught() {
    own_process!();
    caught(Bug::GenerationNotChecked, "zombie-commit");
}

#[test]
fn not_storing_that_a_member_has_left_is_caught() {
    own_process!();
    caught(Bug::LeaveNotStored, "zombie-commit");
}

#[test]
fn storing_a_generation_only_with_its_assignments_is_caught() {
    own_process!();
    caught(Bug::GenerationStoredLate, "dual-owner");
}

#[test]
fn loading_a_generation_without_assignments_as_stable_is_caught() {
    own_process!();
    caught(Bug::PhaseForgotten, "dual-owner");
}

#[test]
fn sending_a_member_another_members_assignment_is_caught() {
    own_process!();
    caught(Bug::ShareOfAnother, "dual-owner");
}

#[test]
fn loading_static_members_without_their_instance_ids_is_caught() {
    own_process!();
    caught(Bug::InstancesForgotten, "needless-rebalance");
}

#[test]
fn ignoring_instance_ids_is_caught() {
    own_process!();
    caught(Bug::InstanceIdIgnored, "needless-rebalance");
}

#[test]
fn loading_groups_from_an_old_checkpoint_is_caught() {
    own_process!();
    caught(Bug::LoadedFromOldCheckpoint, "needless-rebalance");
}

#[test]
fn a_rebalance_that_does_not_wait_for_members_to_rejoin_is_caught() {
    own_process!();
    caught(Bug::RebalanceNotWaited, "stuck-group");
}

#[test]
fn session_timeouts_read_as_seconds_instead_of_milliseconds_are_caught() {
    own_process!();
    caught(Bug::SessionInSeconds, "stuck-group");
}

#[test]
fn assigning_a_partition_before_its_owner_has_revoked_it_is_caught() {
    own_process!();
    caught_in(GroupSet::Consumer, Bug::RevocationNotAwaited, "dual-owner");
}

#[test]
fn losing_pending_revocations_on_restart_is_caught() {
    own_process!();
    caught_in(GroupSet::Consumer, Bug::RevocationForgotten, "dual-owner");
}

#[test]
fn not_storing_a_members_later_epochs_is_caught() {
    own_process!();
    caught_in(GroupSet::Consumer, Bug::EpochNotStored, "epoch-regress");
}

#[test]
fn not_checking_the_member_epoch_of_a_commit_is_caught() {
    own_process!();
    caught_in(GroupSet::Consumer, Bug::EpochNotChecked, "zombie-commit");
}

#[test]
fn not_storing_target_assignments_is_caught() {
    own_process!();
    caught_in(GroupSet::Consumer, Bug::TargetNotStored, "stuck-group");
}

#[test]
fn removing_a_static_member_that_leaves_temporarily_is_caught() {
    own_process!();
    caught_in(GroupSet::Consumer, Bug::AwayForGood, "needless-rebalance");
}

#[test]
fn loading_consumer_protocol_static_members_without_their_instance_ids_is_caught() {
    own_process!();
    caught_in(
        GroupSet::Consumer,
        Bug::InstancesForgotten,
        "needless-rebalance",
    );
}

#[test]
fn activating_a_streams_task_before_its_owner_has_revoked_it_is_caught() {
    own_process!();
    let id = "dual-active: two members";
    caught_in(GroupSet::Streams, Bug::RevocationNotAwaited, id);
}

#[test]
fn ignoring_the_process_of_a_streams_member_is_caught() {
    own_process!();
    let id = "dual-active: two copies";
    caught_in(GroupSet::Streams, Bug::ProcessIdIgnored, id);
}

#[test]
fn ignoring_the_offsets_of_streams_tasks_is_caught() {
    own_process!();
    caught_in(GroupSet::Streams, Bug::TaskOffsetsIgnored, "stuck-group");
}
