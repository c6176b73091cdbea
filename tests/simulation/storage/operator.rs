//! What an operator does and sees: backups, verifications, restores and the status.

use std::collections::BTreeMap;

use ottla_protocol::messages::OttlaStorageRequest;
use ottla_protocol::messages::admin::{storage_action, storage_scope};
use tokio::time::sleep;

use super::clients::Client;
use super::model::{COMPACTED, TIERED};
use super::world::{Outcome, Plan, World, ms};
use crate::cluster::sim_cluster::host;
use crate::sim_broker::BrokerAction;

pub fn request(action: i8) -> OttlaStorageRequest {
    OttlaStorageRequest {
        action,
        ..Default::default()
    }
}

/// Runs a polled action on both topics and the metadata, and returns its problems.
pub async fn operate(world: &World, mut request: OttlaStorageRequest) -> Vec<String> {
    let mut results = BTreeMap::new();
    for (scope, topics) in [
        (storage_scope::RECORDS, &[TIERED, COMPACTED][..]),
        (storage_scope::METADATA, &[""]),
    ] {
        (request.scope, request.request_id) = (scope, world.draw_between(0, i64::MAX));
        while topics.iter().any(|it| !results.contains_key(*it)) {
            world.context.history().waits_for =
                format!("action {} has only {results:?}", request.action);
            for broker in world.cluster().members() {
                let Ok(mut client) = world.context.clients.connect(&host(broker)).await else {
                    continue;
                };
                let Ok(response) = client.call(1, &request).await else {
                    continue;
                };
                if let Some(error) = response.error_message {
                    return vec![error.to_string()];
                }
                results.extend(
                    response
                        .results
                        .into_iter()
                        .map(|it| (it.topic.to_string(), it.problem)),
                );
            }
            sleep(ms(200)).await;
        }
    }
    results
        .into_values()
        .flatten()
        .map(|it| it.to_string())
        .collect()
}

/// Returns the problems in the brokers' status.
pub fn problems(world: &World) -> Vec<String> {
    let running = world
        .cluster()
        .members()
        .filter_map(|it| world.cluster().brokers[it].running());
    running
        .flat_map(|it| it.archive.status().problems)
        .map(|it| it.1)
        .collect()
}

/// Performs an action until it is accepted.
pub async fn perform(world: &World, action: BrokerAction) {
    world.await_brokers().await;
    let broker = &world.cluster().brokers[world.cluster().members().start];
    let before = broker.deeds_done();
    broker.order(action);
    let violation = format!("restore-stuck: {action:?} keeps failing");
    let is_done = || broker.deeds_done() > before;
    world.until(&violation, &is_done).await;
}

pub async fn take_over(world: &World) {
    perform(world, BrokerAction::RestoreCluster { take_over: true }).await;
}

/// Backs up, and keeps the store of that moment for [`check_restore`].
pub async fn back_up(world: &World) {
    let problems = operate(world, request(storage_action::BACK_UP)).await;
    world.check(problems.is_empty(), &format!("upload-stuck: {problems:?}"));
    world.snapshot.replace(Some(world.plan.store.copy(0)));
}

pub async fn restore_everything(world: World) {
    perform(&world, BrokerAction::RestoreCluster { take_over: false }).await;
    let mut client = Client::new(&world);
    for topic in [TIERED, COMPACTED] {
        client.find(topic).await;
        client.offsets(topic).await;
        let id = world.partition(topic).expect("it was found");
        let (leader, _) = world.leader(topic).expect("it has responded");
        let running = world.cluster().brokers[leader].running().expect("it leads");
        if let Some(loss) = running
            .controller
            .read(|it| it.storage().history().loss(id).cloned())
        {
            return world.violated(format!("false-good-status: {topic} lacks {loss:?}"));
        }
    }
    client.check_complete("false-good-status").await;
    let table = client.read_all(COMPACTED).await;
    world.model().check_table(&table, i64::MAX);
}

/// Checks that a new cluster gets every record from the store that a run has reported as good.
pub fn check_restore(seed: u64, old: Outcome) -> Outcome {
    if !old.model.violations.is_empty() {
        return old;
    }
    let new = Plan {
        store: old.snapshot.expect("the run has ended with a good status"),
        model: old.model,
        ..Plan::new(seed ^ 0x4e57, Vec::new())
    };
    new.run(|it| Box::pin(restore_everything(it)))
}
