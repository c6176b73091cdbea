//! What all tasks of the tables share.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};
use ottla_base::sync::Mutex;
use ottla_bucket::{Bucket, ObjectStore};
use ottla_controller::handle::ChangeError;
use ottla_net::BoxFuture;
use ottla_server::Context;
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tables::{Table, TableConfig};
use ottla_state::topic_config::Values;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::catalog::RestCatalog;
use crate::error::{Error, Result};
use crate::progress::Identity;
use crate::runtime::Runtime;
use crate::warehouse::Warehouse;

/// The number of exports and merges that a broker runs at once. They share the memory budget.
const SLOTS: usize = 2;
/// The number of tables whose metadata a broker works on at once.
const ROUNDS: usize = 16;

/// What a broker's tables need beside the broker.
pub struct Settings {
    /// The `[tables]` section.
    pub tables: ottla_config::Tables,
    /// The store of `tables.url`, or a local directory. Without one, tables use `storage.url`.
    pub store: Option<Arc<dyn ObjectStore>>,
    /// The URL by which query engines reach that store, if it is not the store's own.
    pub engine_url: Option<String>,
    /// The runtime whose blocking threads encode files. The simulation has none.
    pub threads: Option<Handle>,
}

pub(crate) struct Environment {
    pub(crate) context: Arc<Context>,
    pub(crate) warehouse: Warehouse,
    pub(crate) catalog: Option<RestCatalog>,
    pub(crate) namespace: String,
    pub(crate) runtimes: Mutex<BTreeMap<String, Arc<Runtime>>>,
    pub(crate) slots: Semaphore,
    /// Rewriting a compacted partition can take long, so it leaves a slot to the other tables.
    pub(crate) rewrites: Semaphore,
    pub(crate) rounds: Semaphore,
    /// The same for the rounds that wait for those rewrites.
    pub(crate) rewrite_rounds: Semaphore,
    /// A quarter of a slot's memory: the size of a file, of a merge's input and of a map of keys.
    pub(crate) file_bytes: usize,
    pub(crate) dispatch: Dispatch,
    threads: Option<Handle>,
}

/// Handles a request that this broker sends to itself.
type Dispatch = fn(Arc<Environment>, Bytes) -> BoxFuture<'static, Bytes>;

/// What the controller says about a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) name: String,
    pub(crate) table: Table,
    pub(crate) config: TableConfig,
    /// `None` if the table's topic is deleted.
    pub(crate) partitions: Option<i32>,
    pub(crate) is_compacted: bool,
    pub(crate) is_mirror: bool,
    /// Whether a later topic with this name wants a table.
    pub(crate) is_recreated: bool,
}

impl View {
    /// Returns whether new records are exported.
    pub(crate) const fn is_active(&self) -> bool {
        self.config.is_enabled && self.partitions.is_some() && !self.table.is_dropping
    }

    /// Returns whether a partition is older than the table.
    pub(crate) fn is_earlier(&self, partition: i32) -> bool {
        u64::from(partition.unsigned_abs()) < self.table.earlier_partitions
    }

    pub(crate) const fn id(&self, partition: i32) -> PartitionId {
        PartitionId {
            topic: self.table.topic,
            partition: PartitionIndex(partition),
        }
    }
}

impl Environment {
    pub(crate) fn new(
        context: &Arc<Context>,
        settings: Settings,
        dispatch: Dispatch,
    ) -> Result<Self, String> {
        let owner = context.archive.environment().bucket().ok().cloned();
        let (bucket, prefix) = match (settings.store, &owner) {
            (Some(store), _) => (Bucket::new(store, &context.cluster_id).retrying(), ""),
            (None, Some(owner)) => (owner.retrying(), "tables/"),
            (None, None) => return Err("tables need storage.url".to_owned()),
        };
        let url = settings.engine_url.as_deref().unwrap_or(bucket.location());
        let url = format!("{}/", url.trim_end_matches('/'));
        Ok(Self {
            context: Arc::clone(context),
            warehouse: Warehouse {
                bucket,
                prefix,
                url,
                owner,
            },
            catalog: RestCatalog::open(&settings.tables)?,
            namespace: settings.tables.namespace,
            runtimes: Mutex::default(),
            slots: Semaphore::new(SLOTS),
            rewrites: Semaphore::new(1),
            rounds: Semaphore::new(ROUNDS),
            rewrite_rounds: Semaphore::new(ROUNDS / 2),
            file_bytes: usize::try_from(settings.tables.memory_bytes).unwrap_or(usize::MAX)
                / SLOTS
                / 4,
            dispatch,
            threads: settings.threads,
        })
    }

    pub(crate) fn now(&self) -> i64 {
        self.context.clock.now().0
    }

    pub(crate) fn random(&self) -> u64 {
        self.context.archive.environment().random_u64()
    }

    pub(crate) fn has_flaw(&self, flaw: Flaw) -> bool {
        self.context.node.flaws().has(flaw)
    }

    pub(crate) fn runtime(&self, name: &str) -> Option<Arc<Runtime>> {
        self.runtimes.lock().get(name).cloned()
    }

    /// Runs work that would delay the partitions if it ran on the broker's own threads.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match &self.threads {
            Some(threads) => threads.spawn_blocking(work).await.map_err(Error::failed)?,
            None => work(),
        }
    }

    pub(crate) fn view(&self, name: &str) -> Option<View> {
        let controller = &self.context.controller;
        controller.read(|metadata| {
            let table = metadata.tables().get(name)?.clone();
            let (topic, namesake) = (metadata.topic_by_id(table.topic), metadata.topic(name));
            let mut config = TableConfig::of(topic.map_or(&Values::new(), |it| &it.configs));
            if topic.is_none() {
                config.is_maintained = table.last_retention_ms.is_some();
                config.snapshot_retention_ms = table.last_retention_ms.unwrap_or(u64::MAX);
            }
            Some(View {
                name: name.to_owned(),
                config,
                partitions: topic.map(|it| {
                    it.partitions
                        .len()
                        .try_into()
                        .expect("partitions are numbered in 32 bits")
                }),
                is_compacted: topic
                    .is_some_and(|it| controller.topic_config(metadata, &it.configs).compact),
                is_mirror: metadata.links().unpromoted(table.topic).is_some(),
                is_recreated: namesake.is_some_and(|it| {
                    it.id != table.topic && TableConfig::of(&it.configs).is_enabled
                }),
                table,
            })
        })
    }

    pub(crate) fn identity(&self, view: &View) -> Identity {
        Identity {
            owner: self.warehouse.owner_url(),
            cluster_id: self.context.cluster_id.clone(),
            topic_id: view.table.topic.to_string(),
            since: view.table.since,
            is_append: !view.is_compacted,
        }
    }

    pub(crate) fn leader(&self, id: PartitionId) -> Option<BrokerId> {
        let node = &self.context.node;
        let leader = node
            .leader(id)
            .map(|it| it.0)
            .filter(|it| node.is_reported_alive(*it));
        node.serving(id).map(|_| self.context.broker).or(leader)
    }

    /// Returns the leader of the first partition that has one, or else the controller's. Brokers
    /// that disagree only waste work, because one commit of each round succeeds.
    pub(crate) fn committer(&self, view: &View) -> Option<BrokerId> {
        let partitions = view.partitions.filter(|_| view.is_active()).unwrap_or(0);
        (0..partitions)
            .find_map(|it| self.leader(view.id(it)))
            .or_else(|| self.context.controller.leader())
    }

    /// Applies the metadata that any broker has acted on.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        let is_current = self.context.controller.catch_up().await;
        is_current
            .then_some(())
            .ok_or_else(|| Error::failed("the controller has no leader"))
    }

    pub(crate) async fn change(
        &self,
        decide: &(dyn Fn(&ClusterMetadata) -> Vec<Record> + Sync),
    ) -> Result<()> {
        let changed = self.context.controller.change(|it| Ok((decide(it), ())));
        Box::pin(changed)
            .await
            .map_err(|it: ChangeError<Error>| Error::failed(it))
    }
}
