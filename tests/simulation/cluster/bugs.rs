//! Planted bugs that the cluster checks must detect from client-visible behavior. Each bug is
//! planted in the production broker code or in the simulated disks.
//!
//! Each bug has a fault schedule that triggers it. Without the bug, the same schedule and seed must
//! produce no violations.

use std::time::Duration;

use ottla_base::flaws::Flaw;

use super::schedule::{
    FOLLOWER_1, FOLLOWER_2, FORMER_LEADER, Fault, LEADER, LinkFault, OTHER, Step, after_rest,
    between,
};
use super::{Plan, bad_day, compaction, degraded, idle_leases, run};

/// Each bug must be caught within this many seeds.
const SEEDS_MAX: u64 = 24;

/// The violations that show that records were lost or became visible too early. Broker assertion
/// failures and delays do not count.
const LOST: &[&str] = &[
    "lost-write",
    "unseen",
    "inconsistent-offset",
    "read-past-hw",
    "stale-read",
    "offset-vs-realtime",
];

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at_once(act: Fault) -> (Duration, Fault) {
    (ms(0), act)
}

/// Runs each seed with and without the bug until clients observe one of the violations in `ids`.
/// Runs without the bug must have no violations.
fn caught(what: &str, ids: &'static [&'static str], plan: impl Fn(u64) -> (Plan, Plan)) {
    for seed in 0..SEEDS_MAX {
        let (flawed, sound) = plan(seed);
        let outcome = run(&sound);
        assert!(
            outcome.violations.is_empty(),
            "{what}: seed {seed} without the bug: {:#?}",
            outcome.violations
        );
        assert!(
            outcome.struck.missed.is_empty(),
            "{what}: seed {seed}: never struck: {:?}",
            outcome.struck.missed
        );
        assert!(
            !sound.trims || outcome.moved_starts > 0,
            "{what}: seed {seed}: nothing was ever deleted"
        );
        let violations = run(&Plan {
            ends_at: ids,
            ..flawed
        })
        .violations;
        let found = violations
            .iter()
            .find(|violation| ids.iter().any(|id| violation.starts_with(id)));
        let Some(found) = found else {
            println!("{what}: seed {seed}: not caught; {:?}", violations.first());
            continue;
        };
        println!(
            "{what}: caught with {} seeds, {} violations: {found}",
            seed + 1,
            violations.len()
        );
        return;
    }
    panic!("{what} is not caught in {SEEDS_MAX} seeds");
}

fn flaw_caught(flaw: Flaw, ids: &'static [&'static str], plan: impl Fn(u64) -> Plan) {
    caught(&format!("{flaw:?}"), ids, |seed| {
        let mut sound = plan(seed);
        sound.fault_steps = after_rest(sound.fault_steps);
        (
            Plan {
                flaw: Some(flaw),
                ..sound.clone()
            },
            sound,
        )
    });
}

/// Returns a schedule in which `liars` disks ignore syncs and then all brokers lose power at once.
fn all_dark(seed: u64, liars: usize) -> Vec<Step> {
    let mut faults = Vec::from_iter((0..liars).map(|broker| at_once(Fault::Lie(broker))));
    faults.push((ms(700 + seed * 37), Fault::Power(vec![0, 1, 2])));
    vec![Step::new(faults, ms(1_500), ms(1_000))]
}

/// Returns a schedule in which broker 2 is isolated while broker 0, whose disk ignores syncs, loses
/// power. Both then recover, and broker 1, the only broker with the records acknowledged in the
/// meantime, is killed.
fn one_dark_then_another_gone(seed: u64) -> Vec<Step> {
    let mut acts: Vec<_> = [
        between(2, 0, LinkFault::Lost),
        between(2, 1, LinkFault::Lost),
    ]
    .concat();
    acts.extend([
        (ms(100), Fault::Lie(0)),
        (ms(900 + seed * 61), Fault::Power(vec![0])),
    ]);
    let first = Step::new(acts, ms(1_000), ms(1));
    vec![
        first,
        Step::new(vec![at_once(Fault::Kill(vec![1]))], ms(4_000), ms(500)),
    ]
}

fn disks_caught(what: &str, ids: &'static [&'static str], fault_steps: fn(u64) -> Vec<Step>) {
    caught(what, ids, |seed| {
        let mut sound = fault_steps(seed);
        sound.iter_mut().for_each(|fault_step| {
            fault_step
                .faults
                .retain(|(_, act)| !matches!(act, Fault::Lie(_)))
        });
        (Plan::new(seed, fault_steps(seed)), Plan::new(seed, sound))
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn two_disks_that_ignore_syncs_are_caught() {
    own_process!();
    // The third broker has seen them at a later point, so the cluster stops instead of forking.
    disks_caught("two disks lie", &["availability-gap"], |seed| {
        all_dark(seed, 2)
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn three_disks_that_ignore_syncs_are_caught() {
    own_process!();
    disks_caught("three disks lie", LOST, |seed| all_dark(seed, 3));
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn one_disk_that_ignores_syncs_is_caught_when_another_broker_was_unreachable() {
    own_process!();
    disks_caught("one disk lies", LOST, one_dark_then_another_gone);
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn acknowledging_before_the_sync_is_caught() {
    own_process!();
    flaw_caught(Flaw::AckBeforeSync, LOST, |seed| {
        let slow = |broker| at_once(Fault::SlowDisk(broker, 60));
        let dark = (ms(900 + seed * 37), Fault::Power(vec![0, 1, 2]));
        Plan::new(
            seed,
            vec![Step::new(
                vec![slow(0), slow(1), slow(2), dark],
                ms(1_500),
                ms(1_000),
            )],
        )
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn acknowledging_before_replication_to_a_majority_is_caught() {
    own_process!();
    flaw_caught(Flaw::AckBeforeMajority, LOST, |seed| {
        Plan::new(seed, vec![leader_cut_off(seed)])
    });
}

/// Returns a step that isolates the leader from both followers, but not from its clients.
fn leader_cut_off(seed: u64) -> Step {
    let closed = if seed.is_multiple_of(2) {
        LinkFault::Stalled
    } else {
        LinkFault::Lost
    };
    let acts = [
        between(LEADER, FOLLOWER_1, closed),
        between(LEADER, FOLLOWER_2, closed),
    ]
    .concat();
    Step::new(acts, ms(3_000 + seed * 131), ms(1_000)).casts()
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn voting_after_losing_acknowledged_entries_is_caught() {
    own_process!();
    flaw_caught(Flaw::ForgottenVotes, LOST, |seed| {
        // One follower is isolated while the leader loses its page cache. Both then recover, and
        // the other follower, the only replica with the records acknowledged in the meantime, is
        // killed.
        let mut acts: Vec<_> = [
            between(FOLLOWER_2, LEADER, LinkFault::Lost),
            between(FOLLOWER_2, FOLLOWER_1, LinkFault::Lost),
        ]
        .concat();
        acts.push((ms(900 + seed * 61), Fault::Power(vec![LEADER])));
        let first = Step::new(acts, ms(1_000), ms(1));
        let second = Step::new(
            vec![at_once(Fault::Kill(vec![FOLLOWER_1]))],
            ms(4_000),
            ms(500),
        );
        Plan {
            configs: &[("ottla.durability", "page-cache")],
            ..Plan::new(seed, vec![first, second])
        }
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn serving_past_the_high_watermark_is_caught() {
    own_process!();
    flaw_caught(Flaw::ServedPastHighWatermark, LOST, |seed| {
        Plan::new(seed, vec![leader_cut_off(seed)])
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn reusing_offsets_after_a_restart_is_caught() {
    own_process!();
    flaw_caught(Flaw::OffsetsReused, LOST, |seed| {
        let kill = (ms(1_700 + seed * 97), Fault::Kill(vec![0, 1, 2]));
        Plan::new(seed, vec![Step::new(vec![kill], ms(2_000), ms(1_000))])
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn a_restarted_leader_that_resumes_its_old_term_is_caught() {
    own_process!();
    flaw_caught(Flaw::LeaderRestored, LOST, |seed| {
        let fault_step = |nth: u64| {
            let acts = vec![
                at_once(Fault::SlowDisk(LEADER, 250)),
                (ms(800 + (seed + nth) * 41), Fault::PowerCycle(LEADER)),
            ];
            Step::new(acts, ms(2_500), ms(1_000)).casts()
        };
        // The short timeout makes clients reconnect before another leader is elected.
        Plan {
            patience: ms(150),
            ..Plan::new(seed, (0..4).map(fault_step).collect())
        }
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn keeping_state_that_depends_on_a_rejected_proposal_is_caught() {
    own_process!();
    flaw_caught(Flaw::OverlaySurvives, LOST, |seed| {
        // With this bug, the leader does not pause for membership changes. Replacing a replica
        // therefore displaces in-flight batches, which are rejected.
        let wipe = (ms(seed * 29), Fault::Wipe(FOLLOWER_1));
        Plan::new(
            seed,
            vec![
                Step::new(vec![wipe], ms(1_500), ms(4_000)),
                leader_cut_off(seed),
            ],
        )
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn treating_a_dead_last_known_leader_as_the_current_leader_is_caught() {
    own_process!();
    flaw_caught(Flaw::LeaderOnRecord, &["availability-gap"], |seed| {
        let fault_step =
            Step::new(vec![at_once(Fault::Kill(vec![LEADER]))], ms(6_000), ms(500)).serves();
        Plan {
            patience: ms(300),
            ..Plan::new(seed, vec![fault_step])
        }
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn keeping_a_connection_to_the_wrong_broker_is_caught() {
    own_process!();
    flaw_caught(Flaw::PeerNotVerified, &["availability-gap"], |seed| {
        let names = [
            Fault::StaleName(0, 1),
            Fault::StaleName(1, 2),
            Fault::StaleName(2, 0),
        ];
        let faults = names
            .into_iter()
            .chain((0..3).map(Fault::Restart))
            .map(at_once)
            .collect();
        Plan::new(seed, vec![Step::new(faults, ms(2_000), ms(500))])
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn a_checkpoint_ahead_of_its_log_is_caught() {
    own_process!();
    flaw_caught(Flaw::CheckpointAhead, &["availability-gap"], |seed| {
        // The follower's log syncs hang while its journal syncs continue. The power loss drops only
        // entries that the follower never acknowledged, so it must still form a majority with the
        // leader when the other follower is killed.
        let fault_step = |nth: u64| {
            let blinks = 900 + (seed * 3 + nth) * 37;
            let acts = vec![
                at_once(Fault::SlowDisk(FOLLOWER_1, 1_500)),
                (ms(30), Fault::SlowDisk(FOLLOWER_1, 3)),
                (ms(blinks), Fault::PowerCycle(FOLLOWER_1)),
                (ms(blinks + 60), Fault::Kill(vec![FOLLOWER_2])),
            ];
            Step::new(acts, ms(blinks + 6_000), ms(2_500))
                .casts()
                .serves()
        };
        Plan {
            value_bytes: 14_000,
            partitions: 6,
            patience: ms(300),
            ..Plan::new(seed, (0..3).map(fault_step).collect())
        }
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn reading_without_a_lease_is_caught() {
    own_process!();
    flaw_caught(Flaw::ReadWithoutLease, &["stale-read"], |seed| {
        Plan::new(seed, vec![leader_cut_off(seed)])
    });
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn an_unreplicated_log_start_offset_is_caught() {
    own_process!();
    flaw_caught(
        Flaw::LogStartNotReplicated,
        &["log-start-regress"],
        |seed| {
            let kill = (ms(2_000 + seed * 53), Fault::Kill(vec![LEADER]));
            Plan {
                trims: true,
                ..Plan::new(seed, vec![Step::new(vec![kill], ms(5_000), ms(500))])
            }
        },
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn granting_a_vote_during_the_leaders_lease_is_caught() {
    own_process!();
    flaw_caught(
        Flaw::VoteDespitePromise,
        &["stale-read", "offset-vs-realtime"],
        |seed| {
            let fault_step = |nth: u64| {
                let mut acts = between(LEADER, FOLLOWER_2, LinkFault::Stalled).to_vec();
                // Cut off the voter just before the election, so that the leader does not learn of
                // the vote and keeps its lease until it expires.
                let before_election = ms(300 + (seed + nth) % 4 * 50);
                let cut = between(LEADER, FOLLOWER_1, LinkFault::Stalled);
                acts.extend(cut.map(|(_, fault)| (before_election, fault)));
                Step::new(acts, ms(4_000 + (seed + nth) * 37), ms(1_500)).casts()
            };
            // A group with constant writes rejects such votes anyway, so the producer pauses
            // between batches. It looks up the leader before each batch, so it finds a new leader
            // immediately.
            let often = Plan {
                rest: ms(750),
                producers: 1,
                asks_anew: true,
                ..Plan::new(seed, Vec::new())
            };
            Plan {
                patience: ms(300),
                fault_steps: (0..5).map(fault_step).collect(),
                ..often
            }
        },
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn votes_that_are_not_persisted_are_caught() {
    own_process!();
    flaw_caught(Flaw::VoteNotStored, LOST, |seed| {
        // The old leader is isolated, and one follower votes for the other. The voter then restarts
        // and can reach only the old leader, which is unaware of the new leader.
        let acts = [
            between(LEADER, FOLLOWER_1, LinkFault::Lost),
            between(LEADER, FOLLOWER_2, LinkFault::Lost),
        ]
        .concat();
        let first = Step::new(acts, ms(3_000 + seed * 71), ms(1)).goes_on();
        let mut acts = between(LEADER, OTHER, LinkFault::Lost).to_vec();
        acts.extend([
            at_once(Fault::Open(FORMER_LEADER, OTHER)),
            at_once(Fault::Open(OTHER, FORMER_LEADER)),
        ]);
        acts.push(at_once(Fault::Restart(OTHER)));
        let second = Step::new(acts, ms(5_000), ms(1_000)).casts();
        Plan::new(seed, vec![first, second])
    });
}

/// Checks that the randomized runs on a compacted topic detect the planted bug `flaw`, and that the
/// detecting seed passes without the bug.
fn compaction_flaw_caught(flaw: Flaw) {
    for seed in 0..SEEDS_MAX {
        let violations = compaction::run(seed, Some(flaw));
        if let Some(found) = violations
            .iter()
            .find(|violation| violation.starts_with("compaction-loss"))
        {
            compaction::check(seed);
            return println!(
                "{flaw:?}: caught with {} seeds, {} violations: {found}",
                seed + 1,
                violations.len()
            );
        }
        println!(
            "{flaw:?}: seed {seed}: not caught; {:?}",
            violations.first()
        );
    }
    panic!("{flaw:?} is not caught in {SEEDS_MAX} seeds");
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn a_snapshot_without_compacted_segments_is_caught() {
    own_process!();
    compaction_flaw_caught(Flaw::SnapshotWithoutCleaned);
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn reporting_aborted_transactions_in_compacted_segments_is_caught() {
    own_process!();
    compaction_flaw_caught(Flaw::AbortsToldOfCleaned);
}

/// Runs seeds of the faults beside idle partitions in a large cluster until a read is stale.
fn stale_read_caught_in_a_large_cluster(flaw: Flaw) {
    for seed in 0..SEEDS_MAX {
        let violations = idle_leases::violations_with(flaw, seed);
        if let Some(found) = violations.iter().find(|it| it.starts_with("stale-read")) {
            println!("{flaw:?}: caught with {} seeds: {found}", seed + 1);
            return;
        }
    }
    panic!("{flaw:?} is not caught in {SEEDS_MAX} seeds");
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn reading_without_a_lease_is_caught_in_a_large_cluster() {
    own_process!();
    stale_read_caught_in_a_large_cluster(Flaw::ReadWithoutLease);
}

/// Runs seeds of a scripted scenario until the bug causes one of the violations in `ids`.
fn degraded_flaw_caught(flaw: Flaw, ids: &[&str], scenario: degraded::Scenario) {
    for seed in 0..SEEDS_MAX {
        match scenario(seed, Some(flaw)) {
            Err(found) if ids.iter().any(|id| found.starts_with(id)) => {
                assert_eq!(scenario(seed, None), Ok(()), "seed {seed} without the bug");
                println!("{flaw:?}: caught with {} seeds: {found}", seed + 1);
                return;
            }
            other => println!("{flaw:?}: seed {seed}: not caught; {other:?}"),
        }
    }
    panic!("{flaw:?} is not caught in {SEEDS_MAX} seeds");
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn an_unnoticed_stalled_disk_is_caught() {
    own_process!();
    let ids = ["availability-gap", "degraded-leader"];
    degraded_flaw_caught(Flaw::StalledDiskUnnoticed, &ids, degraded::hung_disk);
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn not_probing_links_is_caught() {
    own_process!();
    let ids = ["availability-gap"];
    degraded_flaw_caught(Flaw::LinksNotProbed, &ids, degraded::size_limited_links);
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn refusing_a_leader_without_a_healthy_majority_is_caught() {
    own_process!();
    let ids = ["needless-election"];
    degraded_flaw_caught(
        Flaw::RefusedWithoutMajority,
        &ids,
        degraded::slow_everywhere,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn choosing_voters_without_regard_to_racks_is_caught() {
    own_process!();
    let ids = ["availability-gap"];
    degraded_flaw_caught(Flaw::VotersIgnoreRacks, &ids, degraded::lost_rack);
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn replacing_the_only_copy_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::OnlyCopyReplaced,
        &["only-copy-replaced"],
        bad_day::missing_volume,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn ignoring_a_revert_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::RevertIgnored,
        &["reverted-votes"],
        bad_day::reverted_minority,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn admitting_a_duplicate_broker_id_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::DuplicateIdAdmitted,
        &["duplicate-broker"],
        bad_day::duplicate_id,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn keeping_the_records_that_full_followers_refuse_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::BlockedTailKept,
        &["deletion-blocked"],
        bad_day::full_disks,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn counting_a_full_disk_as_writable_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::FullDiskCountsAsWritable,
        &["false-healthy"],
        bad_day::one_full_disk,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn expiring_by_one_clock_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::OwnClockExpires,
        &["clock-deletes"],
        bad_day::wrong_clock,
    );
}

#[test]
#[ignore = "slow where nothing is optimised: tests/simulation/run has it"]
fn requiring_replicas_that_are_still_being_added_is_caught() {
    own_process!();
    degraded_flaw_caught(
        Flaw::TargetReplicasRequired,
        &["change-judged-final"],
        bad_day::added_replicas,
    );
}
