//! Restores that must not succeed, and what they report.

use std::time::Duration;

use ottla_bucket::names::{ObjectName, TOPICS};
use ottla_protocol::messages::admin::storage_action;
use ottla_protocol::messages::{OttlaStorageRequest, OttlaStorageResponse};
use tokio::time::sleep;

use super::clients::{ARCHIVED, Client};
use super::model::{COMPACTED, TIERED};
use super::operator::{back_up, operate, request, restore_everything};
use super::world::{Outcome, Plan, Script, World, ms, now};
use crate::cluster::schedule::BROKERS;
use crate::cluster::sim_cluster::host;

/// Times in the old cluster's run, after each of its two backups.
const FIRST_POINT_MS: i64 = 1_700_000_015_000;
const SECOND_POINT_MS: i64 = FIRST_POINT_MS + 10_000;
/// Longer than a take-over.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn sleep_past(time_ms: i64) {
    assert!(now() < time_ms, "the script is late");
    sleep(ms((time_ms - now()).unsigned_abs() + 100)).await;
}

async fn ask(world: &World, broker: usize, request: &OttlaStorageRequest) -> OttlaStorageResponse {
    let (history, host) = (&world.context.clients.history, host(broker));
    let client = crate::client::Client::connect_to(history, &host, TIMEOUT).await;
    let response = client.expect("the broker runs").call(1, request).await;
    let response = response.expect("there are no network faults");
    assert_eq!(response.error_message, None);
    response
}

async fn back_up_twice(world: World) {
    let mut client = Client::new(&world);
    client.create(TIERED, 3, ARCHIVED).await;
    let compacted = [("cleanup.policy", "compact")];
    client.create(COMPACTED, 3, &compacted).await;
    for point in [FIRST_POINT_MS, SECOND_POINT_MS] {
        client.write(TIERED, "plain", &[400]).await;
        client.write(COMPACTED, &point.to_string(), &[400]).await;
        back_up(&world).await;
        sleep_past(point).await;
    }
}

/// Runs `script` in a new cluster, on the store of one that has ended.
fn run_on_backup(script: Script) -> Outcome {
    let plan = |seed| Plan {
        keep_deleted: Duration::from_secs(3_600),
        ..Plan::new(seed, Vec::new())
    };
    let old = plan(1).run(|it| Box::pin(back_up_twice(it)));
    old.assert_clean(1);
    let new = Plan {
        store: old.snapshot.expect("the script has ended"),
        model: old.model,
        ..plan(2)
    };
    new.run(script)
}

async fn erase_abandoned_point(world: World) {
    // The clock starts again with each run.
    sleep_past(SECOND_POINT_MS + 1_000).await;
    let take_over = OttlaStorageRequest {
        as_of_ms: FIRST_POINT_MS,
        ..request(storage_action::TAKE_OVER)
    };
    ask(&world, 0, &take_over).await;
    let mut client = Client::new(&world);
    for topic in [TIERED, COMPACTED] {
        client.find(topic).await;
        client.offsets(topic).await;
    }
    sleep(ms(3_000)).await;
    back_up(&world).await;

    let is_complete = async |name: &str, as_of_ms| {
        let copy = OttlaStorageRequest {
            topic: TIERED.into(),
            new_topic: name.into(),
            as_of_ms,
            ..request(storage_action::COPY)
        };
        ask(&world, 0, &copy).await.problems.is_empty()
    };
    assert!(is_complete("before", SECOND_POINT_MS).await);
    sleep(ms(3_000)).await;
    let problems = operate(&world, request(storage_action::ERASE_UNKNOWN)).await;
    assert_eq!(problems, [""; 0]);
    assert!(is_complete("kept", FIRST_POINT_MS).await);
    assert!(!is_complete("erased", SECOND_POINT_MS).await);
}

#[test]
fn an_erased_restore_point_is_not_silently_replaced_by_an_older_one() {
    own_process!();
    run_on_backup(|it| Box::pin(erase_abandoned_point(it))).assert_clean(2);
}

/// Denies an object that only the replay of the compacted topic reads.
async fn deny_an_object(world: World) {
    let newest_with_key = |name: &String| {
        let is_row = name.rsplit('/').next().and_then(ObjectName::parse);
        let object = world.plan.store.object(name).expect("it is listed");
        let key = SECOND_POINT_MS.to_string();
        matches!(is_row, Some(ObjectName::Row(..)))
            && object.windows(key.len()).any(|it| it == key.as_bytes())
    };
    let names = world.plan.store.names(TOPICS);
    let name = names.into_iter().find(newest_with_key).expect("an upload");
    *world.gate.denied.lock() = Some(name.clone());
    world.await_brokers().await;
    ask(&world, 0, &request(storage_action::RESTORE)).await;

    sleep(ms(3_000)).await;
    let (describe, mut blocked) = (request(storage_action::DESCRIBE_RESTORES), Vec::new());
    for broker in 0..BROKERS {
        blocked.extend(ask(&world, broker, &describe).await.overdue);
    }
    assert_eq!(blocked.len(), 1, "{blocked:?}");
    assert!(blocked[0].topic == COMPACTED && blocked[0].reason.contains(&name));

    *world.gate.denied.lock() = None;
    restore_everything(world).await;
}

#[test]
fn a_denied_object_blocks_a_restore_visibly_and_loses_nothing() {
    own_process!();
    run_on_backup(|it| Box::pin(deny_an_object(it))).assert_clean(2);
}
