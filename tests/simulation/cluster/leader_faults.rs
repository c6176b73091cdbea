//! Tests that inject one fault at a time into a partition leader.

use std::time::Duration;

use super::clients::{ClientContext, pause};
use super::schedule::{
    FOLLOWER_1, FOLLOWER_2, Fault, LEADER, LinkFault, Step, after_rest, between,
};
use super::script::{play, until, whole};
use super::tests::check;
use super::{Outcome, Plan};
use crate::sim_broker::FaultAt;
use crate::tuning::drawn;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at_once(act: Fault) -> (Duration, Fault) {
    (ms(0), act)
}

/// Returns a plan with one fault step. Clients use short timeouts, so that any availability gap is
/// caused by the brokers.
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

/// In an idle group, the followers' Raft cores keep reporting the dead leader because no message
/// updates them. Another replica must still take over long before the dead leader restarts.
#[test]
fn a_dead_leader_is_replaced_even_if_followers_still_report_it_as_leader() {
    own_process!(seeded);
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

/// The leader restarts before its followers suspect a failure, but it has lost unsynced entries
/// that the followers have. It must not continue to lead in its old term.
#[test]
fn a_leader_that_restarts_quickly_with_a_shorter_log_does_not_resume_its_old_term() {
    own_process!(seeded);
    let plan = |seed: u64, attempt: u64| {
        let cut_at = ms(1_000 + seed % 25 * 41 + attempt * 67);
        let acts = vec![
            at_once(Fault::SlowDisk(LEADER, 250)),
            (cut_at, Fault::PowerCycle(LEADER)),
        ];
        Plan {
            patience: ms(150),
            ..one_scene(seed, Step::new(acts, ms(4_000), ms(500)).serves())
        }
    };
    for seed in crate::seeds(2) {
        // A cut right after a sync loses nothing, so the run is repeated with a later cut.
        let has_lost = (0..10).any(|attempt| {
            let outcome = check(&plan(seed, attempt));
            assert!(
                outcome.epochs >= 2,
                "seed {seed}: it led on in its old term"
            );
            outcome.struck.unsynced > 0
        });
        assert!(has_lost, "seed {seed}: nothing was ever lost");
    }
}

/// The broker process is alive and sends heartbeats, but its Raft cores have stopped. The broker
/// must not claim leadership of those partitions, and other brokers must take over. All three
/// brokers must report the new leaders.
#[test]
fn a_leader_whose_raft_core_stopped_is_replaced_while_its_broker_keeps_running() {
    own_process!(seeded);
    let plan = |seed| {
        let fault_step = Step::new(
            vec![at_once(Fault::StopRaftCores(LEADER))],
            ms(5_000 + seed % 60 * 17),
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

/// Two of the three brokers cannot reach each other, but both can reach the third. This must not
/// cause a leader change.
#[test]
fn a_broken_link_between_two_of_three_brokers_causes_no_leader_change() {
    own_process!(seeded);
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

/// When two of the three brokers cannot reach each other, all three must still report the leader to
/// clients, including the broker that cannot reach the leader.
#[test]
fn all_brokers_report_the_leader_despite_a_broken_link_between_two_of_them() {
    own_process!(seeded);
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

/// With epoch -1, librdkafka accepts stale metadata and can then see a false truncation.
#[test]
fn a_leaderless_partition_keeps_its_leader_epoch() {
    own_process!(seeded);
    let script = async |stage: ClientContext, mut turn: u64| {
        stage.create_topic(&mut turn).await;
        stage.write_records(&mut turn, 1).await;
        whole(&stage).await;
        until("there is a leader", || stage.serving().is_some()).await;
        let leader = stage.serving().expect("there is a leader");
        let term = stage.replica(leader).and_then(|it| it.term());
        let follower = super::sim_cluster::host((leader + 1) % 3);
        let mut client = stage.connect(&follower).await.expect("it runs");

        stage.cluster.brokers[leader].strike(FaultAt::Kill(0));
        loop {
            let metadata = stage.metadata(&mut client).await.expect("it responds");
            let partition = &metadata.topics[0].partitions[0];
            if partition.leader_id < 0 {
                assert!(Some(partition.leader_epoch) >= term.map(|it| it.epoch()));
                break;
            }
            pause().await;
        }
        stage.cluster.open_gate();
    };
    let steps = [Step::new(Vec::new(), ms(0), ms(0)).waits()];
    for seed in crate::seeds(1) {
        play(seed, drawn(seed), &steps, script);
    }
}
