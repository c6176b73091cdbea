//! Planted queue bugs that the checks must catch from client observations alone.

use ottla_base::flaws::Flaw;

use super::{GroupSettings, Plan, check, ms, run};
use crate::cluster::schedule::{
    BROKERS, FOLLOWER_1, FOLLOWER_2, Fault, LEADER, LinkFault, Step, between,
};

/// Each bug must be caught within this many seeds.
pub const SEEDS_MAX: u64 = 24;

/// A group whose retries are still waiting when the leader changes.
const WITH_BACKOFF: GroupSettings = GroupSettings {
    backoff_ms: 1_000,
    delivery_limit: 2,
    ..GroupSettings::PLAIN
};

/// Runs seeds until the bug causes the violation `id`. That seed must pass without the bug.
fn assert_caught(flaw: Flaw, id: &str, plan: &Plan) {
    for seed in 0..SEEDS_MAX {
        let sound = Plan {
            seed,
            ..plan.clone()
        };
        let flawed = Plan {
            flaw: Some(flaw),
            ..sound.clone()
        };
        let violations = run(&flawed).violations;
        if let Some(found) = violations.iter().find(|it| it.starts_with(id)) {
            check(&sound);
            return println!("{flaw:?}: caught with {} seeds: {found}", seed + 1);
        }
    }
    panic!("{flaw:?} is not caught as {id} in {SEEDS_MAX} seeds");
}

fn without_faults(group: GroupSettings) -> Plan {
    Plan::new(0, vec![group], Vec::new())
}

/// Cuts the first partition's leader off from the other brokers. Workers still reach it, so it
/// serves them until its lease ends, but commits nothing.
fn with_isolated_leader() -> Plan {
    let faults = [FOLLOWER_1, FOLLOWER_2]
        .map(|follower| between(LEADER, follower, LinkFault::Lost))
        .concat();
    let group = GroupSettings {
        orders_by_key: true,
        has_dead_letters: false,
        ..GroupSettings::PLAIN
    };
    Plan {
        // A single key always has a next record waiting.
        keys: 1,
        // The role of leader must not go to the dead-letter topic's leader.
        delays_dead_letter_topic: true,
        ..Plan::new(
            0,
            vec![group],
            vec![Step::new(faults, ms(1_800), ms(0)).casts()],
        )
    }
}

/// Moves the leadership of each broker's partitions to the next broker.
fn with_leader_transfers(group: GroupSettings) -> Plan {
    let transfer = |broker: usize| {
        let fault = Fault::Transfer(broker, (broker + 1) % BROKERS);
        Step::new(vec![(ms(0), fault)], ms(150), ms(0))
    };
    Plan::new(0, vec![group], (0..BROKERS).map(transfer).collect())
}

#[test]
fn confirming_an_acknowledgement_before_its_commit_is_caught() {
    own_process!();
    let plan = with_isolated_leader();
    assert_caught(Flaw::QueueAckBeforeCommit, "finished-redelivered", &plan);
}

#[test]
fn a_checkpoint_without_the_delivery_state_is_caught() {
    own_process!();
    // A clean shutdown captures a checkpoint.
    let stops = (0..BROKERS).map(|broker| (ms(0), Fault::Stop(broker)));
    let restart = Step::new(stops.collect(), ms(100), ms(0));
    let plan = Plan::new(0, vec![WITH_BACKOFF], vec![restart]);
    assert_caught(
        Flaw::QueueStateLostInCheckpoint,
        "finished-redelivered",
        &plan,
    );
}

#[test]
fn finishing_a_record_before_its_dead_letter_is_committed_is_caught() {
    own_process!();
    let plan = Plan {
        delays_dead_letter_topic: true,
        ..with_leader_transfers(GroupSettings::PLAIN)
    };
    assert_caught(Flaw::QueueFinishedBeforeDeadLetter, "record-dropped", &plan);
}

#[test]
fn overtaking_a_record_that_waits_for_a_retry_is_caught() {
    own_process!();
    let group = GroupSettings {
        orders_by_key: true,
        backoff_ms: 100,
        ..GroupSettings::PLAIN
    };
    let plan = Plan {
        keys: 2,
        ..without_faults(group)
    };
    assert_caught(Flaw::QueueKeyNotHeld, "key-overtaken", &plan);
}

#[test]
fn freeing_a_key_before_the_outcome_is_committed_is_caught() {
    own_process!();
    let plan = with_isolated_leader();
    assert_caught(Flaw::QueueKeyFreedBeforeCommit, "key-overtaken", &plan);
}

#[test]
fn a_back_off_that_is_not_replicated_is_caught() {
    own_process!();
    let plan = with_leader_transfers(WITH_BACKOFF);
    assert_caught(Flaw::QueueDueTimeNotStored, "early-retry", &plan);
}

#[test]
fn ignoring_the_schedule_header_is_caught() {
    own_process!();
    let plan = without_faults(GroupSettings {
        has_schedule: true,
        ..GroupSettings::PLAIN
    });
    assert_caught(Flaw::QueueScheduleIgnored, "early-schedule", &plan);
}

#[test]
fn delivering_aborted_records_under_read_committed_is_caught() {
    own_process!();
    let plan = without_faults(GroupSettings {
        reads_committed: true,
        ..GroupSettings::PLAIN
    });
    assert_caught(Flaw::QueueAbortedDelivered, "aborted-delivered", &plan);
}

#[test]
fn storing_a_released_record_as_finished_is_caught() {
    own_process!();
    let plan = with_leader_transfers(WITH_BACKOFF);
    assert_caught(Flaw::QueueReleaseFinishes, "record-dropped", &plan);
}

#[test]
fn locking_a_record_for_two_members_is_caught() {
    own_process!();
    let plan = without_faults(GroupSettings::PLAIN);
    assert_caught(Flaw::QueueLockNotExclusive, "dual-holder", &plan);
}
