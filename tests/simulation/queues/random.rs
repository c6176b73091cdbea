//! Runs in which the seed selects the faults and the groups' configs.

use super::{GroupSettings, Outcome, Plan, check, ms};
use crate::cluster::schedule::{FOLLOWER_1, Fault, FaultKind, LEADER, Step, fault_schedule};
use crate::draw;

/// The number of seeds that run by default.
const SEEDS: u64 = 8;

const KINDS: [FaultKind; 11] = [
    FaultKind::Cuts,
    FaultKind::Leaders,
    FaultKind::Power,
    FaultKind::Kills,
    FaultKind::Full,
    FaultKind::AllDark,
    FaultKind::Flaps,
    FaultKind::Leaders,
    FaultKind::DarkAndKill,
    FaultKind::SlowDisk,
    FaultKind::All,
];

fn draw_group(state: &mut u64) -> GroupSettings {
    let mut one_in = |chance| draw(state, chance) == 0;
    GroupSettings {
        orders_by_key: one_in(2),
        backoff_ms: if one_in(2) { 250 } else { 0 },
        has_schedule: one_in(2),
        ttl_ms: one_in(6).then_some(4_000),
        has_dead_letters: !one_in(5),
        reads_committed: one_in(2),
        starts_at_latest: one_in(2),
        delivery_limit: if one_in(2) { 2 } else { 4 },
    }
}

fn plan(seed: u64) -> Plan {
    let mut state = seed ^ 0x7175_6575;
    let (trims, reassigns) = (seed % 2 == 1, seed % 7 == 5);
    let groups = (0..=u64::from(seed % 3 == 2))
        .map(|_| draw_group(&mut state))
        .collect();

    let mut draw_step = || {
        let kind = match reassigns {
            true => FaultKind::Moves,
            false => KINDS[usize::try_from(draw(&mut state, KINDS.len() as u64)).expect("few")],
        };
        let step = fault_schedule(draw(&mut state, u64::MAX), kind, 1).remove(0);
        Step {
            lasts: step.lasts.min(ms(2_200)),
            rest: step.rest / 4,
            ..step
        }
    };
    let mut steps = vec![draw_step(), draw_step()];
    if trims && !reassigns {
        // The replacement replica installs a snapshot, and then delivers records from it.
        let wipe = vec![(ms(0), Fault::Wipe(FOLLOWER_1))];
        let transfer = vec![(ms(0), Fault::Transfer(LEADER, FOLLOWER_1))];
        steps.push(Step::new(wipe, ms(100), ms(1_200)).casts());
        steps.push(Step::new(transfer, ms(300), ms(0)));
    }
    Plan {
        keys: if draw(&mut state, 3) == 0 { 3 } else { 12 },
        stays_awake: ms(if draw(&mut state, 4) == 0 { 0 } else { 200 }),
        delays_dead_letter_topic: draw(&mut state, 6) == 0,
        trims,
        reassigns,
        ..Plan::new(seed, groups, steps)
    }
}

#[test]
fn every_queued_record_is_accepted_or_dead_lettered_under_faults() {
    own_process!(seeded);
    let (mut snapshots, mut renewals, mut dead_letters) = (0, 0, 0);
    for seed in crate::seeds(SEEDS) {
        let Outcome { coverage, took, .. } = check(&plan(seed));
        println!("seed {seed}: {took:?}, {coverage:?}");
        assert!(
            coverage.faults > 0 && coverage.accepted > 0,
            "seed {seed}: {coverage:?}"
        );
        snapshots += coverage.snapshots;
        renewals += coverage.renewals;
        dead_letters += coverage.dead_letters;
    }
    // A few arbitrary seeds may miss one of these, but the default ones must not.
    if crate::seeds(SEEDS) == (0..SEEDS) {
        let totals = [snapshots, renewals, dead_letters];
        assert!(!totals.contains(&0), "{totals:?}");
    }
}

#[test]
fn a_leader_whose_raft_core_has_stopped_delivers_nothing_twice() {
    own_process!(seeded);
    let stop = vec![(ms(0), Fault::StopRaftCores(LEADER))];
    let steps = vec![Step::new(stop, ms(500), ms(0)).casts()];
    for seed in crate::seeds(1) {
        let plan = Plan {
            // The role of leader must not go to the dead-letter topic's leader.
            delays_dead_letter_topic: true,
            ..Plan::new(seed, vec![GroupSettings::PLAIN], steps.clone())
        };
        assert_eq!(check(&plan).coverage.faults, 1);
    }
}
