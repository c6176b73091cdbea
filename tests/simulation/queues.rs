//! Simulates share groups on three brokers: workers accept, release, reject, hang and vanish while
//! the brokers fail.
//!
//! `producer` writes the records, `worker` consumes them, and `admin` configures the groups, trims
//! the log and reads the dead letters. `history` holds what they observed, and `check` verifies it.
//! `random` generates plans from the seed, and `bugs` has targeted ones. `accounting` checks the
//! counts of outcomes, and `guarantees` has scripted runs with stricter checks.

mod accounting;
mod admin;
mod bugs;
mod check;
mod guarantees;
mod history;
mod producer;
mod random;
mod worker;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use history::{Coverage, GroupHistory, Position, WrittenRecord};
use ottla_base::clock::Clock;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{LogId, TopicId};
use ottla_config::Config;
use producer::Producer;
use tokio::task::JoinSet;
use tokio::time::Instant;
use worker::Member;

use crate::cluster::clients::pause;
use crate::cluster::schedule::Step;
use crate::cluster::sim_cluster::SimCluster;
use crate::sim_broker::{SimBroker, SimClock};
use crate::transactions::context::Context;

const TOPIC: &str = "jobs";
const PARTITIONS: i32 = 2;
const DEAD_LETTER_TOPIC: &str = "dead-jobs";
const WORKERS_PER_GROUP: usize = 4;
const LOCK_MS: i64 = 1_000;
const BACKOFF_MAX_MS: i64 = 3_000;
/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(120);
/// How long a queue may go without finishing a record once the faults and the producers have ended.
const STALL_TIME_MAX: Duration = Duration::from_secs(15);

/// The configs of one share group.
#[derive(Clone, Copy, Debug)]
struct GroupSettings {
    orders_by_key: bool,
    backoff_ms: i64,
    has_schedule: bool,
    ttl_ms: Option<i64>,
    has_dead_letters: bool,
    reads_committed: bool,
    starts_at_latest: bool,
    delivery_limit: i16,
}

impl GroupSettings {
    /// A group with dead letters and no other option.
    const PLAIN: Self = Self {
        orders_by_key: false,
        backoff_ms: 0,
        has_schedule: false,
        ttl_ms: None,
        has_dead_letters: true,
        reads_committed: false,
        starts_at_latest: false,
        delivery_limit: 3,
    };
}

#[derive(Clone, Debug)]
struct Plan {
    seed: u64,
    schedule: Vec<Step>,
    /// The share groups, which all consume [`TOPIC`].
    groups: Vec<GroupSettings>,
    /// The number of distinct record keys.
    keys: u64,
    /// How much longer than in the seed's tuning a partition stays awake. Waking a partition for
    /// every acknowledgement makes a run much slower.
    stays_awake: Duration,
    /// Whether the dead-letter topic is created only after the faults, so that its letters wait.
    delays_dead_letter_topic: bool,
    /// Whether a client deletes finished records, so that lagging replicas need a snapshot.
    trims: bool,
    /// Whether a client keeps reassigning the first partition.
    reassigns: bool,
    /// The bug that is planted in every broker.
    flaw: Option<Flaw>,
}

impl Plan {
    /// Creates a plan whose faults begin once the workers have a backlog of retries.
    fn new(seed: u64, groups: Vec<GroupSettings>, steps: Vec<Step>) -> Self {
        let mut schedule = vec![Step::new(Vec::new(), ms(800), Duration::ZERO)];
        schedule.extend(steps);
        Self {
            seed,
            schedule,
            groups,
            keys: 12,
            stays_awake: ms(200),
            delays_dead_letter_topic: false,
            trims: false,
            reassigns: false,
            flaw: None,
        }
    }
}

struct Outcome {
    violations: Vec<String>,
    coverage: Coverage,
    took: Duration,
}

/// A share group and what its clients observed.
struct Queue {
    name: String,
    settings: GroupSettings,
    history: RefCell<GroupHistory>,
}

impl Queue {
    fn report(&self, violation: String) {
        self.history.borrow_mut().violations.push(violation);
    }
}

/// The state shared by all clients of a run.
struct Run {
    context: Context,
    topic_id: Cell<TopicId>,
    queues: Vec<Rc<Queue>>,
    /// The records whose batches were acknowledged.
    written: RefCell<BTreeMap<Position, WrittenRecord>>,
    /// Whether the faults have ended. The producers then stop, and the workers stop failing.
    is_draining: Cell<bool>,
    /// Whether the history is complete: all queues were drained and the dead letters were read.
    is_complete: Cell<bool>,
    snapshots: Cell<usize>,
}

impl Run {
    fn new(context: Context, groups: &[GroupSettings]) -> Rc<Self> {
        let queue = |(number, settings): (usize, &GroupSettings)| {
            Rc::new(Queue {
                name: format!("group-{number}"),
                settings: *settings,
                history: RefCell::default(),
            })
        };
        Rc::new(Self {
            context,
            topic_id: Cell::default(),
            queues: groups.iter().enumerate().map(queue).collect(),
            written: RefCell::default(),
            is_draining: Cell::new(false),
            is_complete: Cell::new(false),
            snapshots: Cell::new(0),
        })
    }
}

/// Returns the brokers' wall-clock time in milliseconds.
fn now() -> i64 {
    SimClock.now().0
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Runs a plan and asserts that there are no violations.
fn check(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    let first: Vec<_> = outcome.violations.iter().take(8).collect();
    assert!(
        first.is_empty(),
        "{plan:?}: {} violations: {first:#?}",
        outcome.violations.len()
    );
    outcome
}

fn run(plan: &Plan) -> Outcome {
    crate::deterministic_thread::run(plan.seed, || play(plan))
}

fn allow_short_timeouts(config: &mut Config) {
    config.queues.lock_duration_min_ms = 1_000;
    config.queues.session_timeout_min_ms = 1_000;
    config.queues.heartbeat_interval_min_ms = 100;
    // Shorter than a lock, so that the locks of hanging workers move to the next leader.
    config.queues.drain_timeout_ms = 500;
}

fn play(plan: &Plan) -> Outcome {
    crate::cluster::listen();
    crate::panics::watch();
    let cluster = SimCluster::new(plan.seed, allow_short_timeouts, None);
    let mut tuning = crate::tuning::drawn(plan.seed);
    tuning.rest_after += plan.stays_awake;
    cluster.tune(tuning);
    if let Some(flaw) = plan.flaw {
        cluster.brokers.iter().for_each(|broker| broker.flaw(flaw));
    }

    // Each roll captures a checkpoint, so restarts recover the delivery state from one.
    let mut context = Context::new(&cluster, plan.seed, &[("segment.ms", "700")]);
    (context.clients.topic, context.clients.partitions) = (TOPIC, PARTITIONS);
    let run = Run::new(context, &plan.groups);
    let clients = drive(Rc::clone(&run), plan.clone());
    let (ended, struck) = cluster.simulate(plan.seed, &plan.schedule, RUN_TIME_MAX, clients);

    let mut violations = crate::panics::seen();
    let mut coverage = Coverage {
        faults: struck.hit,
        snapshots: run.snapshots.get(),
        ..Coverage::default()
    };
    for queue in &run.queues {
        let written = run.written.borrow();
        violations.extend(check::violations(queue, &written, run.is_complete.get()));
        coverage.add(&queue.history.borrow());
    }
    violations.extend(cluster.brokers.iter().flat_map(SimBroker::start_errors));
    if ended.stuck {
        violations.push(format!(
            "availability-gap: the run did not end in time; the last retry: {}",
            run.context.history().waits_for
        ));
    }
    Outcome {
        violations,
        coverage,
        took: ended.took,
    }
}

async fn drive(run: Rc<Run>, plan: Plan) {
    admin::set_up(&run).await;
    if !plan.delays_dead_letter_topic {
        admin::create_dead_letter_topic(&run).await;
    }
    let (mut producers, mut others) = (JoinSet::new(), JoinSet::new());
    for queue in &run.queues {
        // Joining before the first write makes every record part of a group that starts at
        // `latest`.
        for _ in 0..WORKERS_PER_GROUP {
            others.spawn_local(worker::run(Member::join(&run, queue).await));
        }
    }
    others.spawn_local(admin::watch_offsets(Rc::clone(&run), plan.trims));
    others.spawn_local(accounting::watch(Rc::clone(&run)));
    others.spawn_local(count_snapshots(Rc::clone(&run)));
    for transactional_id in [None, Some("dispatcher")] {
        let producer = Producer::start(&run, transactional_id, plan.keys).await;
        producers.spawn_local(producer.run());
    }

    let clients = &run.context.clients;
    clients.cluster.begin();
    if plan.reassigns {
        clients.clone().moves(0, run.context.draw(u64::MAX)).await;
    }
    while !clients.cluster.is_over() {
        pause().await;
    }

    run.is_draining.set(true);
    if plan.delays_dead_letter_topic {
        admin::create_dead_letter_topic(&run).await;
    }
    producers.join_all().await;
    for queue in &run.queues {
        if !drain(&run, queue).await {
            return;
        }
    }
    others.shutdown().await;
    admin::read_dead_letters(&run).await;
    for queue in &run.queues {
        accounting::check_against_history(&run, queue).await;
    }
    run.is_complete.set(true);
}

/// Waits until the group has finished every record. Returns `false` if it stops making progress.
async fn drain(run: &Run, queue: &Queue) -> bool {
    let mut ends = BTreeMap::new();
    for (partition, offset) in run.written.borrow().keys() {
        ends.insert(*partition, offset + 1);
    }

    let (mut last_starts, mut last_progress) = (Vec::new(), Instant::now());
    loop {
        let start = |partition: &i32| queue.history.borrow().start_offset(*partition);
        if ends.iter().all(|(partition, end)| start(partition) >= *end) {
            return true;
        }
        let starts: Vec<i64> = ends.keys().map(start).collect();
        if starts != last_starts {
            (last_starts, last_progress) = (starts, Instant::now());
        } else if last_progress.elapsed() > STALL_TIME_MAX {
            queue.report(format!(
                "queue-stuck: the start offsets stay at {starts:?}, and the records end at {ends:?}"
            ));
            return false;
        }
        pause().await;
    }
}

/// Counts the replicas of the topic that install a snapshot. Used only to report coverage.
async fn count_snapshots(run: Rc<Run>) {
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index.0);
    let mut last_indexes = BTreeMap::new();
    loop {
        let brokers = run.context.clients.cluster.brokers.iter();
        let replicas = brokers
            .filter_map(SimBroker::running)
            .flat_map(|broker| broker.replicas.open())
            .filter(|replica| replica.id().topic == run.topic_id.get());
        for replica in replicas {
            let state = replica.log().state();
            let before = last_indexes
                .insert((replica.id(), replica.group().me()), index(state.last))
                .unwrap_or(0);
            let has_skipped_entries = index(state.purged) > before;
            run.snapshots
                .set(run.snapshots.get() + usize::from(has_skipped_entries));
        }
        pause().await;
    }
}
