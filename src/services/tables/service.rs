//! Starts and stops the tasks of each table as the metadata changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::ids::RaftIndex;
use ottla_base::sync::end_broker_on_panic;
use ottla_server::Context;
use ottla_state::metadata::PartitionScope;
use tokio::task::JoinSet;

use crate::environment::{Environment, Settings};
use crate::requests::Api;
use crate::runtime::Runtime;
use crate::{committer, dispatch, leaders, status};

/// A broker's Iceberg tables, which stop when this is dropped.
pub struct Tables {
    api: Arc<Api>,
    _task: JoinSet<()>,
}

impl Tables {
    /// Starts the tables of a running broker.
    ///
    /// # Errors
    /// Fails if a file of the configuration cannot be read. The message starts with its key.
    pub fn start(context: &Arc<Context>, settings: Settings) -> Result<Self, String> {
        let environment = Arc::new(Environment::new(context, settings, dispatch::handle)?);
        let (for_peers, for_metrics) = (Arc::downgrade(&environment), Arc::downgrade(&environment));
        let api = Arc::new(Api(Arc::clone(&environment)));
        context.tables.get_or_init(|| Arc::downgrade(&api) as _);
        context
            .node
            .groups()
            .handle_forwarded_to_tables(Box::new(move |json| {
                Some(Box::pin(dispatch::handle(for_peers.upgrade()?, json)))
            }));
        (context.metrics.tables).collect_from(Box::new(move || {
            (for_metrics.upgrade().map(|it| status::metrics(&it))).unwrap_or_default()
        }));
        let task = end_broker_on_panic("the tables", run(environment));
        Ok(Self {
            api,
            _task: JoinSet::from_iter([task]),
        })
    }
}

impl Drop for Tables {
    fn drop(&mut self) {
        let runtimes = std::mem::take(&mut *self.api.0.runtimes.lock());
        runtimes.values().for_each(|it| it.stop_export());
    }
}

async fn run(environment: Arc<Environment>) {
    let context = &environment.context;
    let (mut decided, mut seen, mut running) =
        (context.controller.decided(), None, BTreeMap::new());
    decided.mark_changed();
    loop {
        tokio::select! {
            biased;
            Ok(()) = decided.changed() => reconcile(&environment, &mut seen, &mut running).await,
            changed = context.replicas.changed_tables().take() => {
                for id in changed {
                    let name = context.controller.read(|it| it.tables().name_of(id.topic).cloned());
                    if let Some(runtime) = name.and_then(|it| environment.runtime(&it)) {
                        runtime.look_at([id.partition.0]);
                        runtime.wake_committer.notify_one();
                    }
                }
            }
        }
    }
}

/// Looks only at the tables whose topics have changed.
async fn reconcile(
    environment: &Arc<Environment>,
    seen: &mut Option<RaftIndex>,
    running: &mut BTreeMap<String, (u64, JoinSet<()>)>,
) {
    let controller = &environment.context.controller;
    let (version, names) = controller.read(|metadata| {
        let (scope, tables) = (
            metadata.partitions_changed_since(seen.replace(metadata.version())),
            metadata.tables(),
        );
        let mut names = BTreeSet::new();
        if scope.is_all() {
            names.extend(tables.names().chain(running.keys()).cloned());
        } else if tables.names().next().is_some() || !running.is_empty() {
            for id in scope.topics() {
                let namesake = metadata.topic_by_id(id).map(|it| &it.name);
                let name = tables
                    .name_of(id)
                    .or(namesake.filter(|it| tables.get(it).is_some()));
                names.extend(name.cloned());
            }
        }
        // Every table has its tasks, so there are more of those only if one was dropped.
        if running.len() + names.iter().filter(|it| !running.contains_key(*it)).count()
            > tables.names().len()
        {
            names.extend(
                running
                    .keys()
                    .filter(|it| tables.get(it).is_none())
                    .cloned(),
            );
        }
        (metadata.version(), names)
    });
    for name in &names {
        let since = environment.view(name).map(|it| it.table.since);
        if running.get(name).map(|it| it.0) == since {
            continue;
        }
        running.remove(name);
        let ended = environment.runtimes.lock().remove(name);
        // The export of a dropped table ends by itself, once it has deleted its last upload.
        if let Some(since) = since {
            ended.iter().for_each(|it| it.stop_export());
            running.insert(name.clone(), (since, start(environment, name, since)));
        }
    }
    if !names.is_empty() {
        // From then on, the replicas have their configs, and report changes of their leaders.
        controller.wait_reconciled(version).await;
    }
    for (view, runtime) in names
        .iter()
        .filter_map(|it| environment.view(it).zip(environment.runtime(it)))
    {
        let ids = (environment.context.replicas).ids_in(&PartitionScope::topic(view.table.topic));
        let led = Vec::from_iter(runtime.led.lock().keys().copied());
        runtime.look_at(ids.iter().map(|it| it.partition.0).chain(led));
        runtime.wake_committer.notify_one();
    }
}

fn start(environment: &Arc<Environment>, name: &str, since: u64) -> JoinSet<()> {
    let runtime = Arc::new(Runtime {
        since,
        ..Runtime::default()
    });
    (environment.runtimes.lock()).insert(name.to_owned(), Arc::clone(&runtime));
    let (environment, name) = (Arc::clone(environment), name.to_owned());
    JoinSet::from_iter([end_broker_on_panic("a table", async move {
        tokio::join!(
            Box::pin(leaders::watch(&environment, &name, &runtime)),
            Box::pin(committer::run(&environment, &name, &runtime))
        );
    })])
}
