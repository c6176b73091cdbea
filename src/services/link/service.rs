//! Starts and stops the tasks of each link as the metadata changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use ottla_base::ids::{PartitionId, RaftIndex};
use ottla_base::sync::end_broker_on_panic;
use ottla_net::{BoxFuture, Network};
use ottla_protocol::error_code::ErrorCode;
use ottla_server::{Context, LinkApi};
use ottla_state::links::{Link, MirrorPhase};
use tokio::task::JoinSet;

use crate::environment::Environment;
use crate::profiles::Profiles;
use crate::{driver, fetch, peers, report, requests, status};

/// A broker's cluster links, which stop when this is dropped.
pub struct Links {
    _task: JoinSet<()>,
}

impl Links {
    /// Starts the links of a running broker. They reach their sources through `network`.
    #[must_use]
    pub fn start(
        context: &Arc<Context>,
        network: Arc<dyn Network>,
        profiles: Box<dyn Profiles>,
    ) -> Self {
        let environment = Arc::new(Environment {
            context: Arc::clone(context),
            network,
            profiles,
            runtimes: Default::default(),
        });
        let weak = Arc::downgrade(&environment);
        context.links.get_or_init(|| weak.clone() as _);
        context
            .node
            .groups()
            .handle_forwarded(Box::new(move |json| {
                let environment = weak.upgrade()?;
                Some(Box::pin(
                    async move { peers::handle(&environment, json).await },
                ))
            }));
        Self {
            _task: JoinSet::from_iter([end_broker_on_panic("the cluster links", run(environment))]),
        }
    }
}

async fn run(environment: Arc<Environment>) {
    let context = &environment.context;
    let (mut decided, mut seen, mut running) =
        (context.controller.decided(), None, BTreeMap::new());
    decided.mark_changed();
    loop {
        let changed = tokio::select! {
            biased;
            Ok(()) = decided.changed() => {
                let changed = changed_partitions(&environment, &mut seen);
                reconcile(&environment, &mut running).await;
                changed
            }
            changed = context.replicas.changed_mirrors() => changed,
        };
        let runtimes = environment.runtimes.lock().clone();
        for runtime in runtimes.values().filter(|_| !changed.is_empty()) {
            runtime.changed.lock().extend(&changed);
            runtime.wake_fetcher.notify_one();
        }
    }
}

/// Returns the local partitions whose metadata has changed, and wakes the drivers of promotions.
fn changed_partitions(
    environment: &Environment,
    seen: &mut Option<RaftIndex>,
) -> BTreeSet<PartitionId> {
    let (scope, is_promoting) = environment.read(|it| {
        let scope = it.partitions_changed_since(seen.replace(it.version()));
        let is_promoting = scope.is_all()
            || scope
                .topics()
                .iter()
                .filter_map(|id| it.links().unpromoted(*id))
                .any(|it| it.phase() != MirrorPhase::Mirroring || !it.earlier_groups().is_empty());
        (scope, is_promoting)
    });
    let (runtimes, mut changed) = (environment.runtimes.lock().clone(), BTreeSet::new());
    for runtime in runtimes.values() {
        changed.extend(runtime.tracker.ids_in(&scope));
        if is_promoting {
            runtime.wake_driver.notify_one();
            runtime.wake_finisher.notify_one();
        }
    }
    changed
}

/// Restarts the tasks of the links that have changed.
async fn reconcile(
    environment: &Arc<Environment>,
    running: &mut BTreeMap<String, (Link, JoinSet<()>)>,
) {
    if environment.read(|it| it.links().iter().eq(running.values().map(|it| &it.0))) {
        return;
    }
    let links: Vec<Link> = environment.read(|it| it.links().iter().cloned().collect());
    for (_, tasks) in running.values_mut().filter(|it| !links.contains(&it.0)) {
        tasks.shutdown().await;
    }
    running.retain(|_, it| links.contains(&it.0));
    environment
        .runtimes
        .lock()
        .retain(|name, _| links.iter().any(|it| it.name == *name));

    for link in links {
        running.entry(link.name.clone()).or_insert_with(|| {
            let runtime = Arc::clone(
                environment
                    .runtimes
                    .lock()
                    .entry(link.name.clone())
                    .or_default(),
            );
            let tasks: [BoxFuture<'static, ()>; 3] = [
                Box::pin(fetch::watch(
                    Arc::clone(environment),
                    Arc::clone(&runtime),
                    link.clone(),
                )),
                Box::pin(fetch::run(
                    Arc::clone(environment),
                    Arc::clone(&runtime),
                    link.clone(),
                )),
                Box::pin(driver::run(Arc::clone(environment), runtime, link.clone())),
            ];
            (
                link,
                JoinSet::from_iter(tasks.map(|it| end_broker_on_panic("a cluster link", it))),
            )
        });
    }
}

impl LinkApi for Environment {
    fn describe<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Vec<u8>> {
        Box::pin(async move {
            self.context.controller.catch_up().await;
            let mut links: Vec<Link> = self.read(|it| it.links().iter().cloned().collect());
            links.retain(|it| namespace.is_empty() || it.namespace == namespace);
            let all = join_all(Vec::from_iter(links.iter().map(|it| status::of(self, it)))).await;
            serde_json::to_vec(&all).expect("all keys are strings")
        })
    }

    fn change<'a>(
        &'a self,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, (ErrorCode, String)>> {
        Box::pin(async {
            let request = serde_json::from_slice(request)
                .map_err(|it| (ErrorCode::INVALID_REQUEST, format!("invalid request: {it}")))?;
            let outcome = Box::pin(requests::handle(self, request))
                .await
                .map_err(|it| (it.code(), it.message.chars().take(4_000).collect()))?;
            Ok(serde_json::to_vec(&outcome).expect("it has no maps"))
        })
    }

    fn update_metrics(&self) {
        let names = Vec::from_iter(self.runtimes.lock().keys().cloned());
        self.context.metrics.links.set(
            names
                .iter()
                .map(|it| (it.clone(), report::stats(self, it)))
                .collect(),
        );
    }
}
