//! Large clusters: growth from three brokers, the traffic while idle, the loss of a rack, a rolling
//! restart and shrinking. `OTTLA_SIM_BROKERS` overrides the number of brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_admin_client::cluster_status::BROKER_RESOURCE;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{IncrementalAlterConfigsRequest, UnregisterBrokerRequest};
use ottla_state::metadata::configs::DRAIN;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clients::{ClientContext, pause};
use super::fleet::{Fleet, FleetPlan, IDLE_AFTER, Load, RACKS, play, until, wait_for};
use super::replicas;
use super::schedule::BROKERS;
use crate::tuning::tuning;
use crate::{deterministic_thread, draw};

/// The size of the cluster whose idle traffic larger clusters must not exceed.
const BASELINE_BROKERS: usize = 30;
/// The allowance for the number of peers. In a small cluster, the controller leader is more often a
/// neighbor anyway, which alone makes a difference of up to 6 %.
const TRAFFIC_TOLERANCE: f64 = 1.08;
/// How long the idle traffic is counted.
const IDLE_WINDOW: Duration = Duration::from_secs(10);
/// The number of controller voters. They are the brokers that join first.
const VOTERS: usize = 5;
/// The number of partitions of each topic that clients use.
const USED_PARTITIONS: i32 = 4;
const PRODUCER_PAUSE: Duration = Duration::from_millis(100);

/// How much a run does besides its size.
#[derive(Clone, Copy)]
struct Extent {
    partitions_per_broker: usize,
    /// The rolling restart ends after this many rounds. A round restarts brokers of one rack.
    restart_rounds: usize,
    /// One in this many brokers is removed, and at least one.
    removed_one_in: usize,
}

/// The traffic of an idle cluster.
#[derive(Clone, Copy, Debug)]
struct IdleTraffic {
    /// The mean number of network writes per broker and second.
    writes: f64,
    /// The mean number of brokers to which a broker wrote.
    peers: f64,
}

struct Scenario {
    fleet: Fleet,
    brokers: usize,
    /// The topic that is created on three brokers, and written while the cluster grows.
    early: ClientContext,
    /// The topic with replicas on all brokers, most of whose partitions no client uses.
    wide: ClientContext,
    partitions: usize,
    turn: u64,
}

fn broker_id(broker: usize) -> BrokerId {
    BrokerId(i32::try_from(broker + 1).expect("few brokers"))
}

fn report(phase: &str) {
    println!("{:>7.1?}: {phase}", deterministic_thread::elapsed());
}

impl Scenario {
    /// Bootstraps three brokers, and adds the others under load.
    async fn grow(fleet: Fleet, extent: Extent, mut turn: u64) -> Self {
        let brokers = fleet.cluster.brokers.len();
        fleet.run_brokers(BROKERS).await;
        let used = usize::try_from(USED_PARTITIONS).expect("positive");
        let early = fleet.create_topic("early", used, USED_PARTITIONS).await;
        let load = Load::start(&early, 0..USED_PARTITIONS, PRODUCER_PAUSE, &mut turn);

        // The first five brokers span all racks, so the controller survives the loss of any rack.
        fleet.run_brokers(VOTERS).await;
        let (_, leader) = fleet.controller_leader().await;
        until("the controller has five voters", || {
            let voters = leader.controller.group().members().voters;
            voters.len() == 1 && voters[0].len() == VOTERS
        })
        .await;
        fleet.run_brokers(brokers).await;
        report(&format!("{brokers} brokers are ready"));

        let partitions = brokers * extent.partitions_per_broker;
        let wide = fleet
            .create_topic("wide", partitions, USED_PARTITIONS)
            .await;
        let once = Load::start(&wide, 0..USED_PARTITIONS, Duration::ZERO, &mut turn);
        once.finish().await;
        load.finish().await;
        report(&format!("{partitions} partitions are created"));
        Self {
            fleet,
            brokers,
            early,
            wide,
            partitions: partitions + used,
            turn,
        }
    }

    /// Waits until the cluster is idle and all replicas hibernate, and counts the traffic.
    async fn measure_idle_traffic(&self) -> IdleTraffic {
        let controller_end = || {
            let running = self.fleet.running(0).expect("no broker has failed");
            running.controller.log().state().last
        };
        // Rebalancing may go on for a while after the cluster has grown.
        let (mut end, mut changed) = (controller_end(), Instant::now());
        while changed.elapsed() < IDLE_AFTER {
            sleep(Duration::from_millis(250)).await;
            if end != controller_end() {
                (end, changed) = (controller_end(), Instant::now());
            }
        }
        until("all replicas hibernate", || {
            (0..self.brokers)
                .filter_map(|broker| self.fleet.running(broker))
                .flat_map(|running| running.replicas.open())
                .all(|replica| replica.group().is_hibernating())
        })
        .await;

        self.fleet.switch.take_traffic();
        sleep(IDLE_WINDOW).await;
        let traffic = self.fleet.switch.take_traffic();
        let brokers = self.brokers as f64;
        let idle = IdleTraffic {
            writes: traffic.values().sum::<u64>() as f64 / brokers / IDLE_WINDOW.as_secs_f64(),
            peers: traffic.len() as f64 / brokers,
        };
        report(&format!(
            "an idle broker makes {:.1} writes per second to {:.1} peers",
            idle.writes, idle.peers
        ));
        idle
    }

    /// Starts clients that check the responses for both topics: a consumer for each used partition,
    /// and a probe on each of their replicas.
    fn start_readers(&mut self) -> JoinSet<()> {
        let mut readers = JoinSet::new();
        for topic in [&self.early, &self.wide] {
            for partition in 0..USED_PARTITIONS {
                let turn = draw(&mut self.turn, u64::MAX);
                readers.spawn(topic.clone().follow(partition, turn));
            }
            let has_replica = |broker: &usize| {
                let running = self.fleet.running(*broker).expect("all brokers run");
                let id = running.controller.topic_id(topic.topic);
                running.replicas.open().iter().any(|replica| {
                    Some(replica.id().topic) == id
                        && i64::from(replica.id().partition.0) < i64::from(USED_PARTITIONS)
                })
            };
            for broker in (0..self.brokers).filter(has_replica) {
                readers.spawn(topic.clone().probe(broker));
            }
        }
        readers
    }

    /// Cuts the power of the controller leader's rack, until every partition with a majority in the
    /// other racks has a leader.
    async fn lose_rack(&self, loads: &[Load]) {
        let (leader, running) = self.fleet.controller_leader().await;
        let rack: Vec<usize> = (leader % RACKS..self.brokers).step_by(RACKS).collect();
        let mut lost_replicas: BTreeMap<PartitionId, usize> = BTreeMap::new();
        running.controller.read(|state| {
            for (id, _) in rack.iter().flat_map(|it| state.replicas_on(broker_id(*it))) {
                *lost_replicas.entry(id).or_default() += 1;
            }
        });
        lost_replicas.retain(|id, count| *count > 1 && *id != PartitionId::CONTROLLER);
        drop(running);
        rack.iter().for_each(|broker| self.fleet.cut_power(*broker));

        let survivor = self
            .fleet
            .running((leader + 1) % RACKS)
            .expect("it is in another rack");
        let has_no_majority = |topic: &str, partition: i32| {
            let id = survivor.controller.partition(topic, partition);
            id.is_some_and(|id| lost_replicas.contains_key(&id))
        };
        for load in loads {
            load.progress_except(has_no_majority).await;
        }
        report("the used partitions accept writes without a rack");

        let wanted = self.partitions - lost_replicas.len();
        wait_for("every partition with a majority has a leader", || {
            let leaders = replicas::leaders(&self.fleet.cluster);
            let led = leaders
                .keys()
                .filter(|id| !lost_replicas.contains_key(id))
                .count();
            (led == wanted)
                .then_some(())
                .ok_or_else(|| format!("{led} of {wanted} have one"))
        })
        .await;
        report(&format!(
            "{wanted} of {} partitions have a majority and a leader",
            self.partitions
        ));

        self.fleet.run_brokers(self.brokers).await;
        report("the rack is back");
    }

    /// Restarts the brokers rack by rack, up to a tenth of a rack at a time.
    async fn roll(&self, loads: &[Load], rounds: usize) {
        let batch = self.brokers.div_ceil(10 * RACKS);
        let racks: Vec<Vec<usize>> = (0..RACKS)
            .map(|rack| (rack..self.brokers).step_by(RACKS).collect())
            .collect();
        let mut restarted = 0;
        for brokers in racks
            .iter()
            .flat_map(|rack| rack.chunks(batch))
            .take(rounds)
        {
            self.fleet.stop(brokers).await;
            self.fleet.run_brokers(self.brokers).await;
            for load in loads {
                load.progress().await;
            }
            restarted += brokers.len();
        }
        report(&format!("{restarted} brokers were restarted"));
    }

    /// Drains, stops and removes the last `count` brokers.
    async fn shrink(&mut self, count: usize) {
        let remaining = self.brokers - count;
        let leaving: Vec<usize> = (remaining..self.brokers).collect();
        self.fleet.cluster.set_size(remaining);
        self.drain(&leaving).await;

        let first = self.fleet.running(0).expect("all brokers run");
        until("the drained brokers are empty", || {
            first.controller.read(|state| {
                leaving.iter().all(|broker| {
                    state.is_draining(broker_id(*broker))
                        && state.partitions_with(broker_id(*broker)) == 0
                })
            })
        })
        .await;
        self.fleet.stop(&leaving).await;
        for broker in leaving {
            self.unregister(broker).await;
        }
        until("the brokers are removed", || {
            first.controller.read(|state| state.brokers().count()) == remaining
        })
        .await;
        report(&format!("{count} brokers were removed"));
    }

    async fn drain(&mut self, brokers: &[usize]) {
        let resource = |broker: &usize| AlterConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: broker_id(*broker).0.to_string().into(),
            configs: vec![AlterableConfig {
                name: DRAIN.into(),
                value: Some("true".into()),
                ..Default::default()
            }],
        };
        let request = IncrementalAlterConfigsRequest {
            resources: brokers.iter().map(resource).collect(),
            validate_only: false,
        };
        loop {
            let mut client = self.early.any_broker(&mut self.turn).await;
            if let Ok(response) = client.call(0, &request).await
                && response
                    .responses
                    .iter()
                    .all(|it| it.error_code == ErrorCode::NONE)
            {
                return;
            }
            pause().await;
        }
    }

    async fn unregister(&mut self, broker: usize) {
        let request = UnregisterBrokerRequest {
            broker_id: broker_id(broker).0,
        };
        loop {
            let mut client = self.early.any_broker(&mut self.turn).await;
            if let Ok(response) = client.call(0, &request).await
                && [ErrorCode::NONE, ErrorCode::BROKER_ID_NOT_REGISTERED]
                    .contains(&response.error_code)
            {
                return;
            }
            pause().await;
        }
    }

    /// Runs the faults and the shrinking under load, and reads everything back.
    async fn disturb(mut self, extent: Extent) {
        let mut readers = self.start_readers();
        let loads = [&self.early, &self.wide]
            .map(|topic| Load::start(topic, 0..USED_PARTITIONS, PRODUCER_PAUSE, &mut self.turn));
        for load in &loads {
            load.progress().await;
        }

        self.lose_rack(&loads).await;
        self.roll(&loads, extent.restart_rounds).await;
        self.shrink(self.brokers.div_ceil(extent.removed_one_in))
            .await;

        for load in loads {
            load.finish().await;
        }
        readers.shutdown().await;
        self.fleet.read_all(&mut self.turn).await;
        let acked = [&self.early, &self.wide].map(|topic| topic.history.lock().acked.len());
        report(&format!("{acked:?} acknowledged records were read back"));
    }
}

fn plan(seed: u64, brokers: usize) -> FleetPlan {
    FleetPlan {
        seed,
        brokers,
        tuning: tuning(64 << 10, Duration::from_secs(2)),
        tick: Duration::from_millis(20),
        patience: Duration::from_secs(2),
        flaw: None,
    }
}

fn check(default_brokers: usize, extent: Extent) {
    let brokers = std::env::var("OTTLA_SIM_BROKERS").map_or(default_brokers, |text| {
        text.parse()
            .ok()
            .filter(|brokers| *brokers >= 2 * RACKS)
            .unwrap_or_else(|| panic!("OTTLA_SIM_BROKERS is {text:?}: use a number of at least 6"))
    });
    for seed in crate::seeds(1) {
        let idle = play(plan(seed, brokers), async move |fleet| {
            let scenario = Scenario::grow(fleet, extent, seed).await;
            let idle = scenario.measure_idle_traffic().await;
            scenario.disturb(extent).await;
            idle
        });
        if brokers <= BASELINE_BROKERS {
            continue;
        }

        let baseline = play(plan(seed, BASELINE_BROKERS), async move |fleet| {
            let mut scenario = Scenario::grow(fleet, extent, seed).await;
            let idle = scenario.measure_idle_traffic().await;
            scenario.fleet.read_all(&mut scenario.turn).await;
            idle
        });
        assert!(
            idle.writes <= baseline.writes * TRAFFIC_TOLERANCE,
            "seed {seed}: idle traffic grows with the cluster: {idle:?} with {brokers} brokers, \
             {baseline:?} with {BASELINE_BROKERS}"
        );
    }
}

#[test]
fn a_large_cluster_loses_nothing_and_its_idle_brokers_send_no_more_than_those_of_a_small_one() {
    own_process!(seeded);
    let extent = Extent {
        partitions_per_broker: 2,
        restart_rounds: 2,
        removed_one_in: 100,
    };
    check(300, extent);
}

#[test]
#[ignore = "takes several minutes"]
fn three_hundred_brokers_survive_the_loss_of_a_rack_a_full_rolling_restart_and_shrinking() {
    own_process!(seeded);
    let extent = Extent {
        partitions_per_broker: 5,
        restart_rounds: usize::MAX,
        removed_one_in: 10,
    };
    check(300, extent);
}
