//! Tests for the faults that a cluster must tolerate.

use std::time::{Duration, Instant};

use super::schedule::{BROKERS, Fault, FaultKind, LinkFault, Step, fault_schedule};
use super::{Outcome, Plan, run};

pub fn check(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    assert!(
        outcome.violations.is_empty(),
        "{plan:#?}: {:#?}",
        outcome.violations
    );
    assert!(
        outcome.struck.missed.is_empty(),
        "seed {}: never struck: {:?}",
        plan.seed,
        outcome.struck.missed
    );
    assert!(
        !plan.trims || outcome.moved_starts > 0,
        "seed {}: nothing was ever deleted",
        plan.seed
    );
    assert!(
        !plan.moves || outcome.moves > 0,
        "seed {}: nothing was ever moved",
        plan.seed
    );
    let stalls = |act: &Fault| matches!(act, Fault::Close(_, _, LinkFault::Stalled));
    let has_stalled = plan
        .fault_steps
        .iter()
        .flat_map(|fault_step| &fault_step.faults)
        .any(|(_, act)| stalls(act));
    // During cluster bootstrap, brokers may have nothing to send over a stalled link.
    assert!(
        !has_stalled || plan.is_early || outcome.held_up > 0,
        "seed {}: no broker wanted to talk while links were stalled",
        plan.seed
    );
    outcome
}

fn calm(seed: u64) -> Plan {
    Plan {
        partitions: 3,
        ..Plan::new(seed, Vec::new())
    }
}

fn plan(seed: u64, kind: FaultKind, scenes: usize) -> Plan {
    // On some seeds, values are large enough for segments to roll.
    let value_bytes = if seed % 3 == 2 { 2_500 } else { 100 };
    Plan {
        value_bytes,
        partitions: 2,
        is_uneven: true,
        ..Plan::new(seed, fault_schedule(seed, kind, scenes))
    }
}

/// Runs a schedule with `scenes` steps of the given kind for each seed.
fn stories(kind: FaultKind, default_seeds: u64, scenes: usize, adjust: fn(&mut Plan)) {
    let (began, mut simulated) = (Instant::now(), Duration::ZERO);
    for seed in crate::seeds(default_seeds) {
        let mut plan = plan(seed, kind, scenes);
        adjust(&mut plan);
        let outcome = check(&plan);
        simulated += outcome.took;
        println!(
            "{kind:?} {seed}: {:?}, {} acked, {} resent, {} epochs, {} compared, {} faults, {} \
             moves, {:?}",
            outcome.took,
            outcome.acked,
            outcome.resent,
            outcome.epochs,
            outcome.compared,
            outcome.struck.hit,
            outcome.moves,
            outcome.activity
        );
        outcome.activity.check_rests(seed, BROKERS);
        outcome.activity.check_wal(seed);
    }
    let per_second = simulated.as_secs_f64() / began.elapsed().as_secs_f64();
    println!(
        "{kind:?}: {simulated:?} simulated in {:?}: {per_second:.1} s each second",
        began.elapsed()
    );
}

#[test]
fn three_brokers_bootstrap_one_cluster_and_replicate_every_record() {
    own_process!();
    let outcome = check(&calm(1));
    assert!(outcome.acked >= 6 * 20, "only {} records", outcome.acked);
    assert_eq!(outcome.resent, 0, "nothing went wrong");
    assert!(
        outcome.compared > 20,
        "only {} answers were compared",
        outcome.compared
    );
}

#[test]
fn a_cluster_run_is_deterministic_for_the_same_seed() {
    own_process!();
    let plan = plan(3, FaultKind::All, 2);
    let (one, two) = (check(&plan), check(&plan));
    assert_eq!(one.hash, two.hash);
    assert!(one.events >= 1_000, "only {} events", one.events);
    assert_ne!(one.hash, check(&calm(3)).hash, "the hash tells runs apart");
}

/// The environment variable that makes the child process only print its hashes.
const ONLY_SAY: &str = "OTTLA_SIM_ONLY_SAY";

/// Returns the hashes of runs with several fault kinds. Each hash covers all bytes that brokers and
/// clients read and all bytes written to the disks.
fn hashes() -> String {
    let hash = |(seed, kind)| {
        let outcome = check(&Plan {
            is_early: kind == FaultKind::Founding,
            ..plan(seed, kind, 2)
        });
        format!("{:016x}", outcome.hash)
    };
    let runs = [
        (3, FaultKind::All),
        (8, FaultKind::Founding),
        (1, FaultKind::Leaders),
        (5, FaultKind::Cuts),
        (2, FaultKind::Any),
    ];
    runs.map(hash).join(" ")
}

#[test]
fn a_cluster_run_is_deterministic_across_processes() {
    own_process!();
    let said = |text: &str| {
        text.lines()
            .find_map(|line| line.split_once("hashes: "))
            .map(|(_, it)| it.to_owned())
    };
    let mine = hashes();
    println!("hashes: {mine}");
    if std::env::var_os(ONLY_SAY).is_some() {
        return;
    }
    let me = std::env::current_exe().expect("a test knows its own program");
    let name = "cluster::tests::a_cluster_run_is_deterministic_across_processes";
    let mut other = std::process::Command::new(me);
    let other = other
        .args(["--exact", name, "--nocapture"])
        .env(ONLY_SAY, "1")
        .output()
        .expect("it can be run");
    let theirs = said(&String::from_utf8_lossy(&other.stdout));
    assert_eq!(
        theirs.as_ref(),
        Some(&mine),
        "{}",
        String::from_utf8_lossy(&other.stderr)
    );
}

#[test]
fn broker_kills_and_shutdowns_neither_lose_nor_duplicate_records() {
    own_process!(seeded);
    stories(FaultKind::Kills, 1, 2, |_| {});
}

#[test]
fn network_partitions_cause_no_stale_reads() {
    own_process!(seeded);
    stories(FaultKind::Cuts, 1, 2, |_| {});
}

#[test]
fn brokers_reconnect_after_their_host_names_resolve_to_the_wrong_brokers() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let outcome = check(&plan(seed, FaultKind::StaleNames, 3));
        assert!(
            outcome.misdirected > 0,
            "seed {seed}: no connection reached another broker"
        );
    }
}

#[test]
fn a_seed_address_that_resolves_to_the_wrong_broker_does_not_split_a_new_cluster() {
    own_process!();
    // The second broker sees itself as the lowest seed.
    let faults = vec![(Duration::ZERO, Fault::StaleName(0, 2))];
    let outcome = check(&Plan {
        is_early: true,
        ..Plan::new(
            1,
            vec![Step::new(faults, Duration::from_secs(2), Duration::ZERO)],
        )
    });
    assert!(outcome.misdirected > 0);
}

#[test]
fn acknowledged_writes_survive_broker_power_loss() {
    own_process!(seeded);
    stories(FaultKind::Power, 1, 2, |_| {});
}

#[test]
fn a_broker_that_lost_its_disk_is_rebuilt_from_the_other_replicas() {
    own_process!(seeded);
    stories(FaultKind::Wipe, 1, 1, |_| {});
}

#[test]
fn acknowledged_writes_survive_full_disks() {
    own_process!(seeded);
    stories(FaultKind::Full, 1, 2, |_| {});
}

#[test]
fn exactly_one_cluster_forms_despite_faults_during_bootstrap() {
    own_process!(seeded);
    stories(FaultKind::Founding, 1, 2, |plan| plan.is_early = true);
}

#[test]
fn acknowledged_writes_survive_combined_kills_link_faults_power_cuts_and_disk_loss() {
    own_process!(seeded);
    stories(FaultKind::All, 1, 3, |_| {});
}

#[test]
fn acknowledged_writes_survive_failed_syncs_torn_writes_and_bit_flips() {
    own_process!(seeded);
    stories(FaultKind::Disk, 2, 2, |_| {});
}

/// A step must outlast the start of its last fault, or that fault would be reported as having had
/// no effect.
#[test]
fn every_scheduled_step_lasts_long_enough_for_its_last_fault_to_take_effect() {
    own_process!();
    for kind in [
        FaultKind::SlowDisk,
        FaultKind::Disk,
        FaultKind::Full,
        FaultKind::Leaders,
        FaultKind::All,
        FaultKind::Any,
        FaultKind::Moves,
    ] {
        for (seed, fault_step) in (0..500).flat_map(|seed| {
            fault_schedule(seed, kind, 3)
                .into_iter()
                .map(move |fault_step| (seed, fault_step))
        }) {
            let last = fault_step
                .faults
                .iter()
                .map(|(begins, _)| *begins)
                .max()
                .expect("something happens");
            let strikes = fault_step.lasts.checked_sub(last);
            assert!(
                strikes >= Some(Duration::from_millis(300)),
                "{kind:?}, seed {seed}: {fault_step:?}"
            );
        }
    }
}

#[test]
fn acknowledged_writes_survive_slow_disks() {
    own_process!(seeded);
    stories(FaultKind::SlowDisk, 1, 2, |_| {});
}

#[test]
fn acknowledged_writes_survive_a_flapping_broker() {
    own_process!(seeded);
    stories(FaultKind::Flaps, 1, 2, |_| {});
}

#[test]
fn acknowledged_writes_survive_leadership_transfers_and_leader_failures() {
    own_process!(seeded);
    stories(FaultKind::Leaders, 2, 3, |_| {});
}

#[test]
fn acknowledged_writes_survive_faults_during_reassignments() {
    own_process!(seeded);
    stories(FaultKind::Moves, 1, 3, |plan| plan.moves = true);
}

#[test]
fn acknowledged_writes_survive_a_random_mix_of_faults() {
    own_process!(seeded);
    stories(FaultKind::Any, 1, 3, |plan| plan.trims = plan.seed % 2 == 0);
}

const PAGE_CACHE: &[(&str, &str)] = &[("ottla.durability", "page-cache")];

#[test]
fn acknowledged_writes_survive_power_loss_on_all_brokers() {
    own_process!(seeded);
    stories(FaultKind::AllDark, 1, 1, |_| {});
}

#[test]
fn acknowledged_writes_survive_power_loss_on_one_broker_while_another_is_killed() {
    own_process!(seeded);
    stories(FaultKind::DarkAndKill, 1, 1, |_| {});
}

/// Entries that no broker had synced may be lost. All other invariants must hold.
#[test]
fn page_cache_replicas_converge_after_power_loss_on_all_brokers() {
    own_process!(seeded);
    stories(FaultKind::AllDark, 1, 1, |plan| {
        (plan.configs, plan.may_lose) = (PAGE_CACHE, true)
    });
}

#[test]
fn page_cache_topics_survive_power_loss_on_one_broker_while_another_is_killed() {
    own_process!(seeded);
    stories(FaultKind::DarkAndKill, 1, 1, |plan| {
        plan.configs = PAGE_CACHE
    });
}

/// Runs a seed that once failed.
fn seed(kind: FaultKind, seed: u64) {
    let scenes = if kind == FaultKind::Founding { 2 } else { 3 };
    check(&Plan {
        is_early: kind == FaultKind::Founding,
        ..plan(seed, kind, scenes)
    });
}

/// Regression test: the controller's only voter stopped serving its learner after the learner lost
/// power.
#[test]
fn bootstrap_seed_5_a_controller_learner_recovers_from_power_loss() {
    own_process!();
    seed(FaultKind::Founding, 5);
}

/// Regression test: a producer's first batch was rejected, but its second batch was accepted.
#[test]
fn bootstrap_seeds_10_17_and_37_a_rejected_first_batch_breaks_no_invariant() {
    own_process!();
    [10, 17, 37]
        .into_iter()
        .for_each(|nth| seed(FaultKind::Founding, nth));
}

/// Regression test: the broker kept running after a failed journal sync that no caller waited for.
#[test]
fn any_fault_seed_1795332505_a_failed_journal_sync_breaks_no_invariant() {
    own_process!();
    seed(FaultKind::Any, 1_795_332_505);
}

/// Regression test: a sync failed while a partition was being opened, and the broker marked only
/// that partition as failed and kept running.
#[test]
fn any_fault_seed_233_a_failed_sync_while_opening_a_partition_breaks_no_invariant() {
    own_process!();
    seed(FaultKind::Any, 233);
}

/// Regression test: the controller leader did not respond to a broker that restarted after a power
/// loss.
#[test]
fn all_faults_seed_40_a_broker_rejoins_after_power_loss() {
    own_process!();
    seed(FaultKind::All, 40);
}

/// Regression test: a rebuilt broker was mistaken for a broker that had been replaced.
#[test]
fn all_faults_seed_44_a_rebuilt_broker_rejoins() {
    own_process!();
    seed(FaultKind::All, 44);
}
