//! The cluster with its store, and the checks of the table in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_admin_client::tables::{TableAction, TableState, TableStatus, request};
use ottla_base::ids::BrokerId;
use ottla_base::sync::Mutex;
use ottla_bucket::memory::MemoryStore;
use ottla_net::BoxFuture;
use ottla_server::Context;
use ottla_server::table_feature::report_feature;
use ottla_tables::{Settings, Tables, test_kit};
use tokio::time::{Duration, Instant};

use super::pause::{Pause, PausingStore};
use crate::cluster::fleet::{Fleet, FleetPlan, until};
use crate::links::client::Client;
use crate::links::world::{SOURCE, TOPIC, World};
use crate::transactions::connections::Connections;

const CATCH_UP_MAX: Duration = Duration::from_secs(90);

pub struct Lake {
    pub world: World,
    pub store: MemoryStore,
    pub pause: Arc<Mutex<Pause>>,
}

pub fn broker_id(broker: usize) -> BrokerId {
    BrokerId(i32::try_from(broker).expect("few brokers") + 1)
}

fn run_tables(context: &Arc<Context>) -> BoxFuture<'_, ()> {
    let settings = Settings {
        tables: Default::default(),
        store: None,
        engine_url: None,
        threads: None,
    };
    Box::pin(async move {
        let _tables = Tables::start(context, settings).expect("the broker has a store");
        report_feature(context).await;
        std::future::pending().await
    })
}

impl Lake {
    pub async fn start(fleet: Fleet, plan: FleetPlan) -> Self {
        let (store, pause) = (MemoryStore::new(plan.seed), Arc::default());
        for (broker, process) in fleet.cluster.brokers.iter().enumerate() {
            let (store, pause) = (store.handle(broker_id(broker)), Arc::clone(&pause));
            process.set_store(Arc::new(PausingStore {
                store,
                broker,
                pause,
            }));
            process.set_service(run_tables);
        }
        Self {
            world: World::of_clusters(fleet, plan, SOURCE).await,
            store,
            pause,
        }
    }

    pub async fn enable_table(&self) {
        let is_possible = |it: Arc<Context>| {
            (it.controller).read(|it| {
                it.storage().is_configured()
                    && SOURCE.map(broker_id).all(|id| it.tables().has_feature(id))
            })
        };
        until("tables can be enabled", || {
            SOURCE
                .into_iter()
                .all(|it| self.world.fleet.running(it).is_some_and(is_possible))
        })
        .await;
        let configs = [
            ("ottla.table.enable", "true"),
            ("ottla.table.commit.ms", "5000"),
            ("ottla.table.snapshot.retention.ms", "10000"),
            // Retention must wait for the table.
            ("retention.ms", "1"),
        ];
        Client::new(&self.world.source).set_configs(&configs).await;
    }

    pub async fn status(&self) -> Option<TableStatus> {
        let request = request(TableAction::Describe, TOPIC);
        let reply = Connections::new(&self.world.source)
            .ask_any(0, &request)
            .await?;
        serde_json::from_slice(&reply.result).ok()
    }

    /// Returns the names of the table's objects below `directory`.
    pub fn files(&self, directory: &str) -> Vec<String> {
        self.store.names(&format!("tables/{TOPIC}/{directory}"))
    }

    /// Checks the table as it is now. Returns whether it has all committed records.
    pub fn check(&self) -> bool {
        let rows = test_kit::read(&self.store.objects(), &format!("tables/{TOPIC}"));
        let rows = rows.unwrap_or_else(|why| panic!("table-file-missing: {why}"));
        let (model, mut seen) = (self.world.model(), BTreeSet::new());
        for (partition, offset, value) in rows {
            let (at, text) = (
                (partition, offset),
                String::from_utf8(value.expect("a value")),
            );
            let value: usize = text.expect("digits").parse().expect("a number");
            assert!(seen.insert(at), "table-duplicate: at {at:?}");
            assert!(model.is_committed[value], "aborted-read: at {at:?}");
            assert!(
                model.acked.get(&at).is_none_or(|it| *it == value),
                "inconsistent-offset: at {at:?}"
            );
        }
        let committed = model.acked.iter().filter(|it| model.is_committed[*it.1]);
        let missing = Vec::from_iter(committed.map(|it| *it.0).filter(|it| !seen.contains(it)));
        let is_passed = |at: &&(i32, i64)| seen.range(**at..(at.0 + 1, 0)).next().is_some();
        assert_eq!(
            missing.iter().find(is_passed),
            None,
            "table-skip: a later offset is in the table"
        );
        missing.is_empty()
    }

    /// Waits until the table is complete, and its status says so.
    pub async fn catch_up(&self) -> TableStatus {
        let began = Instant::now();
        loop {
            let (status, is_complete) = (self.status().await, self.check());
            let is_current = |it: &TableStatus| {
                (it.state, it.lag_offsets, it.unavailable_partitions) == (TableState::Running, 0, 0)
            };
            assert!(began.elapsed() < CATCH_UP_MAX, "table-stuck: {status:?}");
            if let Some(status) = status.filter(is_current) {
                assert!(
                    is_complete && status.lost_offsets == 0,
                    "table-skip: {status:?}"
                );
                return status;
            }
            self.world.sleep(500..1_000).await;
        }
    }
}
