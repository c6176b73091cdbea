//! Simulates a cluster link between a source and a target cluster of three brokers each.
//!
//! Each scenario is a script that panics at the first violation. The checks use only what clients
//! see, except for hibernation. Scripts look into the brokers to aim their faults.

mod bad_source;
mod checks;
pub mod client;
mod deposed;
mod failover;
pub mod faults;
pub mod mirroring;
mod operator;
pub mod producer;
mod promotion;
mod reversal;
mod strikes;
pub mod world;

use std::time::Duration;

use ottla_base::flaws::Flaw;
use world::World;

use crate::cluster::fleet::{self, FleetPlan};

/// Simulated time after which a script that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(240);
pub const TICK: Duration = Duration::from_millis(10);

trait Script: AsyncFn(&World) + Copy + Send + 'static {}

impl<S: AsyncFn(&World) + Copy + Send + 'static> Script for S {}

/// Runs a script, and returns the violations.
fn run(seed: u64, flaw: Option<Flaw>, script: impl Script) -> Vec<String> {
    let mut tuning = crate::tuning::drawn(seed);
    tuning.rest_after = (tuning.rest_after * 20).clamp(TICK * 10, Duration::from_secs(2));
    let plan = FleetPlan {
        seed,
        brokers: world::TARGET.end,
        tuning,
        tick: TICK,
        patience: Duration::from_secs(2),
        flaw,
    };
    let (_, mut violations) = fleet::run(plan, async move |fleet| {
        let world = World::start(fleet, plan).await;
        let ended = tokio::time::timeout(RUN_TIME_MAX, Box::pin(script(&world))).await;
        let retries = [&world.source, &world.target].map(|it| it.history().waits_for.clone());
        assert!(ended.is_ok(), "availability-gap: last retries: {retries:?}");
        let (took, acked) = (
            crate::deterministic_thread::elapsed(),
            world.model().acked.len(),
        );
        println!(
            "seed {seed}: {acked} records in {took:?}, hash {:x}",
            world.hash()
        );
    });
    violations.retain(|it| !it.starts_with("two-clusters"));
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

macro_rules! seeded {
    ($($name:ident: $seeds:expr, $script:expr;)*) => {$(
        #[test]
        fn $name() {
            own_process!(seeded);
            for seed in crate::seeds($seeds) {
                check(seed, $script);
            }
        }
    )*};
}

seeded! {
    a_mirror_equals_its_source_after_faults: 1, mirroring::with_faults;
    synced_offsets_wait_and_idle_mirrors_hibernate: 1, mirroring::with_lag;
    a_tombstone_retention_that_is_lowered_during_a_pause_is_stored: 1, mirroring::with_lowered_retention;
    a_promotion_survives_crashes: 2, promotion::with_crashes;
    a_canceled_promotion_can_be_repeated: 2, promotion::canceled;
    a_bad_source_never_changes_mirrored_records: 3, bad_source::loses_its_tail;
    a_failover_and_the_way_back_survive_crashes: 3, failover::and_back;
    a_mirror_leaves_a_deposed_source_leader: 2, deposed::leader;
    an_unconfirmed_deletion_is_held_until_its_release: 1, deposed::deletion;
}

macro_rules! planted {
    ($($name:ident: $flaw:ident, $id:expr, $script:expr;)*) => {$(
        #[test]
        #[ignore = "tests/simulation/run runs it"]
        fn $name() {
            own_process!();
            caught(Flaw::$flaw, $id, $script);
        }
    )*};
}

planted! {
    an_unraised_term_is_caught: LinkTermNotRaised, "leader-epoch-regress", promotion::with_crashes;
    unended_epochs_are_caught: LinkEpochsNotEnded, "false-truncation", promotion::with_crashes;
    shared_producer_ids_are_caught: LinkProducerIdsShared, "lost-write", promotion::with_crashes;
    an_ignored_seal_is_caught: LinkSealIgnored, "mirrored-after-seal", promotion::canceled;
    an_unchecked_divergence_is_caught:
        LinkDivergenceUnchecked, "divergence-unreported", bad_source::loses_its_tail;
    an_omitted_gap_is_caught: LinkGapOmitted, "failover-skip", failover::and_back;
    one_believed_broker_is_caught: LinkOneBrokerBelieved, "mirror-stuck", deposed::leader;
    an_omitted_hold_is_caught: LinkHoldOmitted, "mirror-changed", deposed::deletion;
    ignored_unmirrored_records_are_caught:
        LinkUnmirroredIgnored, "unmirrored-unreported", failover::and_back;
}
