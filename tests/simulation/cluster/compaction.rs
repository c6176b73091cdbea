//! Simulates a compacted partition on three brokers that continuously compact, truncate their Raft
//! logs and copy cleaned segments.
//!
//! `clients` writes and reads records, and `table` checks the reads against the writes. `segments`
//! inspects the replicas and injects bit flips.

mod clients;
mod segments;
mod table;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use clients::Writer;
use ottla_base::flaws::Flaw;
use ottla_config::Config;
use segments::Coverage;
use table::History;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::clients::{TOPIC, pause};
use super::schedule::{
    BROKERS, FOLLOWER_1, Fault, FaultKind, LEADER, LinkFault, Step, after_rest, between,
    fault_schedule,
};
use super::sim_cluster::SimCluster;
use crate::sim_broker::SimBroker;
use crate::transactions::context::Context;
use crate::{draw, tuning};

/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(90);
/// The maximum time for the replicas to converge after the last write.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(20);

const KINDS: [FaultKind; 8] = [
    FaultKind::Power,
    FaultKind::Full,
    FaultKind::Leaders,
    FaultKind::Kills,
    FaultKind::Cuts,
    FaultKind::AllDark,
    FaultKind::Flaps,
    FaultKind::DarkAndKill,
];

/// The topic configs to test. Their count is coprime with the sizes of the other seed-based
/// choices, so that all combinations occur.
const CONFIGS: [&[(&str, &str)]; 7] = [
    &[
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("segment.ms", "300"),
    ],
    &[
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "1000"),
        ("max.compaction.lag.ms", "400"),
    ],
    &[
        ("cleanup.policy", "compact,delete"),
        ("delete.retention.ms", "500"),
        ("segment.ms", "500"),
    ],
    &[
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "86400000"),
        ("segment.ms", "700"),
    ],
    &[
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("max.compaction.lag.ms", "200"),
    ],
    &[
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "700"),
        ("min.compaction.lag.ms", "200"),
    ],
    // Under this retention, segments that are 2.5 s apart are not merged.
    &[
        ("cleanup.policy", "compact,delete"),
        ("delete.retention.ms", "0"),
        ("retention.ms", "20000"),
    ],
];

/// How a replica falls behind the start of the leader's Raft log. Reassignments are not combined
/// with disk loss, because they sometimes leave only two replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behind {
    Lags,
    LosesDisk,
    Moves,
}

/// The state shared by all clients of a run.
#[derive(Clone)]
struct Run {
    context: Context,
    history: Rc<RefCell<History>>,
    coverage: Rc<RefCell<Coverage>>,
    /// Whether the writers should stop.
    ends: Rc<Cell<bool>>,
}

impl Run {
    fn config(&self, name: &str) -> &'static str {
        self.context
            .clients
            .configs
            .iter()
            .find(|(it, _)| *it == name)
            .expect("each run has it")
            .1
    }

    fn delete_retention(&self) -> Duration {
        ms(self
            .config("delete.retention.ms")
            .parse()
            .expect("a number"))
    }

    fn waits_for(&self, what: &str) {
        what.clone_into(&mut self.history.borrow_mut().waits_for);
    }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn pick<T: Copy>(all: &[T], number: u64) -> T {
    all[usize::try_from(number % all.len() as u64).expect("small")]
}

/// Returns a schedule with one step that makes a replica fall behind and two random steps. A
/// lagging replica may also crash right after it has copied the cleaned segments.
fn schedule(seed: u64, behind: Behind) -> Vec<Step> {
    let mut state = seed ^ 0xc0de;
    let mut drawn = |kind| {
        // During reassignments, the target broker of a leadership transfer may have no replica.
        let kind = if behind == Behind::Moves && kind == FaultKind::Leaders {
            FaultKind::Kills
        } else {
            kind
        };
        let step = fault_schedule(draw(&mut state, u64::MAX), kind, 1).remove(0);
        Step {
            lasts: step.lasts.min(ms(2_000)),
            rest: step.rest / 4,
            ..step
        }
    };
    let (faults, lasts_ms) = match behind {
        Behind::Lags if seed % 5 < 3 => (vec![(ms(0), Fault::Kill(vec![FOLLOWER_1]))], 3_000),
        // A leader does not purge in-flight entries, so it needs time to detect the dead
        // connection.
        Behind::Lags => (between(LEADER, FOLLOWER_1, LinkFault::Lost).into(), 3_500),
        Behind::LosesDisk => (
            vec![(ms(0), Fault::Wipe(pick(&[LEADER, FOLLOWER_1], seed / 5)))],
            500,
        ),
        Behind::Moves => (Vec::new(), 500),
    };
    let first = Step::new(faults, ms(lasts_ms), ms(1)).casts();
    let mut steps = vec![
        first,
        drawn(pick(&KINDS, seed)),
        drawn(pick(&KINDS, seed + 1 + seed / 8)),
    ];
    if behind == Behind::Lags && draw(&mut state, 3) > 0 {
        let crash = if draw(&mut state, 2) == 0 {
            Fault::Restart(FOLLOWER_1)
        } else {
            Fault::PowerCycle(FOLLOWER_1)
        };
        steps.insert(
            1,
            Step::new(vec![(ms(draw(&mut state, 12)), crash)], ms(20), ms(1)).waits(),
        );
    }
    after_rest(steps)
}

/// Runs a seed, and returns its violations.
pub fn run(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    crate::deterministic_thread::run(seed, move || play(seed, flaw))
}

/// Runs a seed and asserts that there are no violations.
pub fn check(seed: u64) {
    let violations = run(seed, None);
    let first: Vec<_> = violations.iter().take(8).collect();
    assert!(
        first.is_empty(),
        "seed {seed}: {} violations: {first:#?}",
        violations.len()
    );
}

fn play(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    super::listen();
    crate::panics::watch();
    let (mut state, mut tuning) = (seed ^ 0xc1ea, tuning::drawn(seed));
    (tuning.compaction_round, tuning.cut_patience) =
        (ms(50 + draw(&mut state, 150)), ms(draw(&mut state, 600)));
    // A candidate must stay awake until a hibernating voter has woken up and responded.
    tuning.rest_after += ms(30);
    // Give the brokers memory for 10, 20 and 30 keys, so that their compaction passes end at
    // different offsets.
    let adjust = |config: &mut Config| {
        config.compaction.memory_bytes = 300 * u64::from(config.broker.id.0.unsigned_abs())
    };
    let cluster = SimCluster::new(seed, adjust, None);
    cluster.tune(tuning);
    if let Some(flaw) = flaw {
        cluster.brokers.iter().for_each(|broker| broker.flaw(flaw));
    }
    let mut context = Context::new(&cluster, seed, pick(&CONFIGS, seed));
    (context.clients.topic, context.clients.partitions) = (TOPIC, 1);
    let run = Run {
        context,
        history: Rc::default(),
        coverage: Rc::default(),
        ends: Rc::default(),
    };
    let behind = pick(&[Behind::Lags, Behind::LosesDisk, Behind::Moves], seed);
    let (ended, struck) = cluster.simulate(
        seed,
        &schedule(seed, behind),
        RUN_TIME_MAX,
        drive(run.clone(), behind),
    );

    let (history, coverage) = (run.history.borrow(), run.coverage.borrow());
    println!(
        "seed {seed}: {behind:?}, {:?}, {} faults, {coverage:?}",
        ended.took, struck.hit
    );
    let mut violations = crate::panics::seen();
    violations.extend(history.violations.iter().cloned());
    violations.extend(run.context.clients.evidence.lock().broken.iter().cloned());
    violations.extend(cluster.brokers.iter().flat_map(SimBroker::start_errors));
    if ended.stuck {
        let (what, retry) = (&history.waits_for, &run.context.history().waits_for);
        violations.push(format!(
            "availability-gap: the run waits for {what}; the last retry: {retry}"
        ));
    }
    violations
}

async fn drive(run: Run, behind: Behind) {
    let (stage, mut turn) = (&run.context.clients, run.context.draw(u64::MAX));
    stage.create_topic(&mut turn).await;
    let (mut writers, mut others) = (JoinSet::new(), JoinSet::new());
    for id in [Some("keyed"), None] {
        writers.spawn_local(Writer::start(&run, id).await.run());
    }
    writers.spawn_local(segments::flip_bits(run.clone()));
    if run.config("cleanup.policy").contains("delete") {
        writers.spawn_local(clients::trim(run.clone()));
    }
    others.spawn_local(segments::watch(run.clone()));
    others.spawn_local(clients::ask_for_cleanings(run.clone()));
    for rest_ms in [1, 150] {
        others.spawn_local(clients::keep_reading(run.clone(), rest_ms));
    }
    stage.cluster.begin();
    run.waits_for("the faults and moves to end");
    match behind {
        Behind::Lags => segments::open_gate_at_copy(&run).await,
        Behind::LosesDisk => {}
        Behind::Moves => stage.clone().moves(0, turn).await,
    }
    while !stage.cluster.is_over() {
        pause().await;
    }
    cover(&run, &mut turn).await;
    run.ends.set(true);
    run.waits_for("the writers");
    writers.join_all().await;
    run.history.borrow_mut().check_reads();
    if !run.history.borrow().violations.is_empty() {
        return;
    }
    let began = Instant::now();
    while let Err(why) = segments::compare(&run) {
        if began.elapsed() > SETTLE_TIME_MAX {
            return run.history.borrow_mut().violations.push(why);
        }
        // A reassignment that timed out may have arrived late.
        if behind == Behind::Moves && stage.replicas(0, &mut turn).await < BROKERS {
            stage.clone().moves(0, turn).await;
        }
        pause().await;
    }
    others.shutdown().await;
    run.waits_for("the last read");
    clients::read_last(&run).await;
    run.history.borrow_mut().check_reads();
}

/// Continues the run until all coverage targets are met. If no fault has caused a replica to copy
/// cleaned segments, a reassignment forces a copy.
async fn cover(run: &Run, turn: &mut u64) {
    let stage = &run.context.clients;
    run.waits_for("cleanings, cuts, a mended segment, transactions and reads");
    let began = Instant::now();
    while !run.coverage.borrow().is_enough() && run.history.borrow().violations.is_empty() {
        // A delayed reassignment may have removed the replica that receives the bit flips.
        if began.elapsed() > ms(30_000) && stage.replicas(0, turn).await < BROKERS {
            stage.clone().moves(0, *turn).await;
        }
        pause().await;
    }
    run.waits_for("a copy of cleaned segments");
    // Wait for the replicas to converge, so that the reassignment does not leave only two replicas
    // of which one has lost its disk.
    while run.coverage.borrow().copies == 0 && super::replicas::compare(&stage.cluster).is_err() {
        pause().await;
    }
    pause().await;
    while run.coverage.borrow().copies == 0 {
        for replicas in [BROKERS - 1, BROKERS] {
            stage
                .reassign(0, Some((1..).take(replicas).collect()), turn)
                .await;
            stage.has_moved(0, None, turn).await;
            pause().await;
        }
    }
}

#[test]
fn compacted_topics_keep_the_latest_value_of_each_key_under_faults() {
    own_process!(seeded);
    crate::seeds(4).for_each(check);
}
