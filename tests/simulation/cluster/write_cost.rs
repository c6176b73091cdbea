//! Counts the replication messages, WAL syncs and task polls that a single record costs with three
//! replicas.
//!
//! The counts are exact in the simulation, so any change to them has to be deliberate.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ottla_broker::Tuning;

use super::clients::{ClientContext, TOPIC};
use super::evidence::Evidence;
use super::sim_cluster::SimCluster;
use super::write_latency::write;
use crate::history::Shared;

const RECORDS: u64 = 10;
const IDLE_MS: u64 = 4_000;

/// The totals of all brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cost {
    /// AppendEntries requests and responses, and the messages that close a session.
    messages: u64,
    wal_syncs: u64,
    /// The polls of tasks on shards, which excludes the tasks of incoming connections.
    polls: u64,
}

/// A request and a response for each follower.
const MESSAGES: u64 = 4;
/// The pauses after each record. After the longest one, openraft's lease has to be renewed.
const PAUSES_MS: [u64; 3] = [5, 120, 900];
/// The most polls per record at each pause. With longer pauses, fewer records share a hand-over to
/// a follower's core, and held wakeups are delivered on their own.
const POLLS_MAX: [u64; 3] = [14, 18, 36];

fn total(cluster: &SimCluster) -> Cost {
    let (mut messages, mut polls) = (0, 0);
    for broker in cluster.brokers.iter() {
        let running = broker.running().expect("no broker is stopped");
        let peers = running.node.peers();
        polls += peers.shard_polls();
        let links = peers
            .addresses()
            .into_iter()
            .filter_map(|(id, _)| peers.link(id));
        messages += links.map(|link| link.append_messages()).sum::<u64>();
    }
    Cost {
        messages,
        polls,
        wal_syncs: cluster.activity().frames,
    }
}

async fn measure(context: ClientContext, mut seed: u64, costs: Arc<Mutex<Vec<Cost>>>) {
    context.create_topic(&mut seed).await;
    // Wait for the new cluster's elections, leadership transfers and first housekeeping to end.
    tokio::time::sleep(Duration::from_secs(32)).await;
    // Keep-alives cost polls without any record, and more if a former leader has open streams.
    let before = total(&context.cluster).polls;
    tokio::time::sleep(Duration::from_millis(IDLE_MS)).await;
    let idle_polls = total(&context.cluster).polls - before;
    let mut leader = context.leader(&mut seed, 0).await;

    for pause_ms in PAUSES_MS {
        let mut totals = Vec::new();
        // The first round is a warm-up at the new interval.
        for records in [2, RECORDS] {
            for _ in 0..records {
                write(&context, &mut leader).await;
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
            totals.push(total(&context.cluster));
        }
        costs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(Cost {
                messages: totals[1].messages - totals[0].messages,
                polls: totals[1].polls
                    - totals[0].polls
                    - idle_polls * RECORDS * pause_ms / IDLE_MS,
                wal_syncs: totals[1].wal_syncs - totals[0].wal_syncs,
            });
    }
}

fn run(seed: u64) -> Vec<Cost> {
    super::listen();
    let cluster = SimCluster::new(seed, |_| {}, None);
    cluster.tune(Tuning::default());
    let context = ClientContext {
        history: Shared::default(),
        evidence: Evidence::default(),
        cluster: cluster.clone(),
        topic: TOPIC,
        partitions: 1,
        patience: Duration::from_secs(5),
        configs: &[],
        may_lose: false,
    };
    let costs = Arc::default();
    let clients = measure(context, seed, Arc::clone(&costs));
    let (ended, _) = cluster.simulate(seed, &[], Duration::from_secs(60), clients);
    assert!(!ended.stuck, "seed {seed}: the writes did not finish");
    std::mem::take(&mut *costs.lock().unwrap_or_else(PoisonError::into_inner))
}

#[test]
fn a_single_record_costs_a_fixed_number_of_messages_and_one_wal_sync_per_replica() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let costs = crate::deterministic_thread::run(seed, || run(seed));
        assert_eq!(costs.len(), PAUSES_MS.len());
        for (cost, polls_max) in costs.iter().zip(POLLS_MAX) {
            let context = format!("seed {seed}: {costs:?}");
            assert_eq!(cost.messages, MESSAGES * RECORDS, "{context}");
            assert_eq!(cost.wal_syncs, 3 * RECORDS, "{context}");
            assert!(cost.polls <= polls_max * RECORDS, "{context}");
        }
    }
}
