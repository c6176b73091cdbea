//! Faults that strike a leader, one at a time.

use std::cell::Cell;
use std::time::Duration;

use super::schedule::{
    FOLLOWER_1, FOLLOWER_2, Fault, LEADER, LinkFault, Step, after_rest, between,
};
use super::tests::check;
use super::{Outcome, Plan};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at_once(act: Fault) -> (Duration, Fault) {
    (ms(0), act)
}

/// A schedule with one step. Clients have short timeouts, so that a gap in service is the brokers'
/// fault.
fn one_scene(seed: u64, fault_step: Step) -> Plan {
    Plan {
        patience: ms(300),
        ..Plan::new(seed, after_rest(vec![fault_step]))
    }
}

/// Runs a plan on each seed.
fn each(default_seeds: u64, plan: impl Fn(u64) -> Plan, also: impl Fn(u64, &Outcome)) {
    for seed in crate::seeds(default_seeds) {
        let outcome = check(&plan(seed));
        also(seed, &outcome);
        println!(
            "seed {seed}: {:?}, {} acked, {} epochs",
            outcome.took, outcome.acked, outcome.epochs
        );
    }
}

/// The followers' Raft cores still name the dead leader, because an idle group tells them nothing
/// else. Another replica must lead all the same, long before the dead leader is back.
#[test]
fn a_dead_leader_whose_id_stays_set_is_replaced() {
    let plan = |seed| {
        let kill = at_once(Fault::Kill(vec![LEADER]));
        Plan {
            rest: ms(1_500),
            ..one_scene(seed, Step::new(vec![kill], ms(9_000), ms(500)))
        }
    };
    each(2, plan, |seed, outcome| {
        assert!(outcome.epochs >= 2, "seed {seed}: no other broker led")
    });
    // A partition with constant writes is served again within two seconds.
    let plan = |seed| {
        one_scene(
            seed,
            Step::new(vec![at_once(Fault::Kill(vec![LEADER]))], ms(4_000), ms(500)).serves(),
        )
    };
    each(2, plan, |seed, outcome| {
        assert!(outcome.epochs >= 2, "seed {seed}: no other broker led")
    });
}

/// The leader is back before its followers suspect it, but without entries that it had not synced
/// and they have: it must not go on leading in its old term.
#[test]
fn a_leader_that_is_back_before_it_is_suspected_with_a_shorter_log_leads_a_new_term() {
    let plan = |seed| {
        let acts = vec![
            at_once(Fault::SlowDisk(LEADER, 250)),
            (ms(1_000 + seed * 41), Fault::PowerCycle(LEADER)),
        ];
        Plan {
            patience: ms(150),
            ..one_scene(seed, Step::new(acts, ms(4_000), ms(500)).serves())
        }
    };
    let lost = Cell::new(0);
    each(2, plan, |seed, outcome| {
        // On some seeds a sync has just ended, and nothing is lost.
        lost.set(lost.get() + outcome.struck.unsynced);
        assert!(
            outcome.epochs >= 2,
            "seed {seed}: it led on in its old term"
        );
    });
    assert!(lost.get() > 0, "nothing was ever lost");
}

/// The process lives and sends heartbeats, but its Raft cores have stopped. It does not claim their
/// partitions, and others lead them. All three brokers name the new leaders, the one with the
/// stopped cores too.
#[test]
fn a_dead_core_in_a_live_process_is_replaced() {
    let plan = |seed| {
        let fault_step = Step::new(
            vec![at_once(Fault::StopRaftCores(LEADER))],
            ms(5_000 + seed * 17),
            ms(500),
        );
        Plan {
            tells: true,
            ..one_scene(seed, fault_step.serves())
        }
    };
    each(2, plan, |seed, outcome| {
        assert!(outcome.epochs >= 2, "seed {seed}: no other broker led")
    });
}

/// Two of three brokers cannot reach each other, but both reach the third. No leader has to change,
/// and none does.
#[test]
fn a_cut_between_two_of_three_changes_no_leader() {
    let plan = |seed| {
        let acts = between(
            LEADER,
            [FOLLOWER_1, FOLLOWER_2][usize::from(seed % 2 == 1)],
            closed(seed),
        )
        .to_vec();
        Plan {
            partitions: 3,
            ..one_scene(
                seed,
                Step::new(acts, ms(8_000), ms(1_000))
                    .serves()
                    .keeps_leaders(),
            )
        }
    };
    each(4, plan, |seed, outcome| {
        assert!(
            outcome.epochs >= 3,
            "seed {seed}: not every partition was led"
        )
    });
}

/// With the same cut, all three brokers name the leader to clients, even the one that does not hear
/// it.
#[test]
fn a_cut_between_two_of_three_hides_no_leader() {
    let plan = |seed| {
        let acts = between(
            LEADER,
            [FOLLOWER_1, FOLLOWER_2][usize::from(seed % 2 == 1)],
            closed(seed),
        )
        .to_vec();
        Plan {
            partitions: 3,
            tells: true,
            ..one_scene(seed, Step::new(acts, ms(8_000), ms(1_000)).serves())
        }
    };
    each(2, plan, |_, _| {});
}

fn closed(seed: u64) -> LinkFault {
    if seed % 4 < 2 {
        LinkFault::Lost
    } else {
        LinkFault::Stalled
    }
}
