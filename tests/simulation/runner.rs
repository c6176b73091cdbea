//! Runs one simulated broker with its clients. After each fault the broker starts again, until the
//! clients are done.

use std::future::Future;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::deterministic_thread;
use crate::sim_broker::{BROKER, SimBroker};

/// Serializes runs. Task ids are process-wide, so concurrent runs would affect each other.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// How a run ended.
pub struct Ended {
    /// Whether the time ran out before the clients were done.
    pub stuck: bool,
    /// Disk operations of all the broker's processes.
    pub disk_ops: u64,
    /// The simulated time that the run took.
    pub took: Duration,
}

/// Runs the broker of `world` and its clients until the clients are done, or `time_max` of
/// simulated time has passed.
pub fn simulate(
    world: &SimBroker,
    time_max: Duration,
    clients: impl Future<Output = ()> + 'static,
) -> Ended {
    let _one_at_a_time = alone();
    let mut sim = builder(world.seed(), time_max).build();
    let host = world.clone();
    sim.host(BROKER, move || host.clone().run_process());
    sim.client("clients", async move {
        clients.await;
        Ok(())
    });
    let mut ended = Ended {
        stuck: false,
        disk_ops: 0,
        took: Duration::ZERO,
    };
    loop {
        let Ok(finished) = sim.step() else {
            ended.stuck = true;
            break;
        };
        deterministic_thread::advance(sim.elapsed());
        if let Some(end) = world.process_end() {
            sim.crash(BROKER);
            ended.disk_ops += world.disk().ops();
            world.prepare_restart(end);
            sim.bounce(BROKER);
        }
        if finished {
            break;
        }
    }
    ended.disk_ops += world.disk().ops();
    ended.took = sim.elapsed();
    ended
}

/// Waits until no other run is active, and aligns task ids so that every run starts identically.
pub fn alone() -> MutexGuard<'static, ()> {
    let alone = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    align_task_ids();
    alone
}

/// Returns the simulation settings that all runs share.
pub fn builder(seed: u64, time_max: Duration) -> turmoil::Builder {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .simulation_duration(time_max)
        .min_message_latency(Duration::from_micros(50))
        .max_message_latency(Duration::from_micros(500))
        // A connection that is refused keeps its port until the run ends.
        .ephemeral_ports(10_000..=u16::MAX)
        .tcp_capacity(1 << 16);
    builder
}

/// Spawns tasks until an id is a multiple of the number of shards in which the runtime keeps tasks.
///
/// A crashed host's tasks are dropped shard by shard, and ids are counted for the whole process.
/// Without this, a run would depend on the runs before it.
fn align_task_ids() {
    const ALIGNMENT: u64 = 256;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime for tasks that do nothing");
    while runtime
        .spawn(async {})
        .id()
        .to_string()
        .parse::<u64>()
        .expect("ids are numbers")
        % ALIGNMENT
        != 0
    {}
}
