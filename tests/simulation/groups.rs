//! Simulates consumer and streams groups on one broker, injects faults into the members and the
//! broker, and checks what clients observe.
//!
//! A run has three phases: *churn*, with concurrent membership changes and faults; *quiet*, with
//! only events that must not cause a rebalance; and churn again. After each phase, every group must
//! stabilize, with all partitions assigned and its committed offsets advancing.
//!
//! - [`scenario`]: the sequence of events in a run.
//! - [`group_set`]: the groups of a run, and which protocols their members speak.
//! - [`member`]: code shared by members of all protocols; [`classic`], [`consumer`] and [`streams`]
//!   implement the protocols.
//! - [`others`]: clients that are not members.
//! - [`events`]: client observations; [`holds`]: partition ownership over time; [`anew`]: epoch
//!   restarts; [`check`]: finds violations in all three.
//! - [`bugs`]: planted bugs that the checks must catch.

mod anew;
pub mod bugs;
pub mod check;
mod classic;
mod consumer;
mod coordinator_client;
pub mod events;
pub mod group_set;
mod holds;
pub mod member;
pub mod others;
pub mod scenario;
mod stale_metadata;
mod streams;
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bugs::{Bug, CoordinatorProxy};
use check::Coverage;
use events::Log;
use group_set::GroupSet;
use ottla_config::Config;

use crate::cluster::sim_cluster::SimCluster;
use crate::draw;
use crate::history::Shared;
use crate::runner::simulate;
use crate::sim_broker::SimBroker;
use crate::tuning::Activity;
use crate::workload::Topic;

/// The topic that the groups read.
pub const TOPIC: Topic = Topic {
    name: "grouped",
    partitions: 5,
};
/// A group that never has members.
const MEMBERLESS: &str = "memberless";
/// The prefix of static members' instance ids. No other client's name has it.
const INSTANCE: &str = "static-";

/// The session timeout of members.
const SESSION: Duration = Duration::from_millis(900);
/// The rebalance timeout of members.
const REBALANCE: Duration = Duration::from_millis(1_000);
/// How often a member sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_millis(100);
/// How often each group's committed offsets are read.
const OBSERVED_EVERY: Duration = Duration::from_millis(25);
/// The simulated time within which groups must stabilize after the last event.
const REST_TIME_MAX: Duration = Duration::from_secs(8);
/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(60);

/// State shared by the clients of one run.
#[derive(Clone)]
pub struct GroupContext {
    /// The history of requests and responses.
    pub wire: Shared,
    pub log: Log,
    /// The fault-injecting proxy between the clients and the coordinators.
    pub front: Arc<CoordinatorProxy>,
    /// The broker, if there is only one.
    pub broker: Option<SimBroker>,
    /// The brokers, if there are several.
    pub cluster: Option<SimCluster>,
    /// The factor by which clients commit and read offsets less often.
    pub slowdown: u32,
}

/// The seeded random number generator of a run.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: u64) -> u64 {
        draw(&mut self.0, end)
    }

    fn between(&mut self, from_ms: u64, to_ms: u64) -> Duration {
        Duration::from_millis(from_ms + self.below(to_ms - from_ms))
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            let at = usize::try_from(self.below(end as u64 + 1)).expect("small");
            items.swap(at, end);
        }
    }
}

fn partitions() -> BTreeSet<i32> {
    (0..TOPIC.partitions).collect()
}

pub fn short_sessions(config: &mut Config) {
    config.groups.session_timeout_min_ms = 100;
    config.queues.session_timeout_min_ms = 100;
    config.queues.heartbeat_interval_min_ms = 100;
    config.groups.initial_rebalance_delay_ms = 50;
    config.groups.consumer_session_timeout_ms = u32::try_from(SESSION.as_millis()).expect("short");
    config.groups.consumer_heartbeat_interval_ms =
        i32::try_from(HEARTBEAT.as_millis()).expect("short");
}

struct Outcome {
    violations: Vec<String>,
    coverage: Coverage,
    struck: usize,
    happened: usize,
    kept: usize,
    hash: u64,
    events: u64,
    activity: Activity,
}

/// Runs a simulation whose outcome depends only on its seed.
fn run(seed: u64, cast: GroupSet, bug: Option<Bug>) -> Outcome {
    crate::deterministic_thread::run(seed, || play(seed, cast, bug))
}

fn play(seed: u64, cast: GroupSet, bug: Option<Bug>) -> Outcome {
    crate::cluster::listen();
    let world = SimBroker::new(seed);
    world.tune(crate::tuning::drawn(seed));
    let front = Arc::new(CoordinatorProxy::new(bug));
    world.configure(short_sessions, Some(Arc::clone(&front) as _));
    let stage = GroupContext {
        wire: Shared::default(),
        log: Log::default(),
        front,
        broker: Some(world.clone()),
        cluster: None,
        slowdown: cast.slowdown(),
    };
    let acts = scenario::Scenario::new(&stage, cast, seed);
    let ended = simulate(&world, RUN_TIME_MAX, acts.play());
    let events = stage.log.lock();
    let wire = stage.wire.lock();
    let mut violations = check::violations(&events);
    violations.extend(wire.violations());
    violations.extend(world.start_errors());
    if ended.stuck {
        violations.push(format!(
            "stuck-group: the run was not over after {} s",
            RUN_TIME_MAX.as_secs()
        ));
    }
    Outcome {
        violations,
        coverage: check::coverage(&events),
        struck: world.struck(),
        happened: events.happened,
        kept: events.kept,
        hash: wire.wire_hash() ^ world.disk().trace_hash().rotate_left(1),
        events: ended.disk_ops + wire.wire_events,
        activity: world.activity(),
    }
}
