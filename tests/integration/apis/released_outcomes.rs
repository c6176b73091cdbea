//! Tests the share group state that cluster versions 12 and 13 store (see
//! `tests/golden/make --outcomes`).

use ottla_base::clock::Clock;
use ottla_base::ids::Timestamp;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaAcknowledgeRequest;
use ottla_protocol::messages::admin::Delivery;
use ottla_protocol::record::Record;

use crate::apis::configs::{self, SET, alter, config};
use crate::apis::kit::{Client, Server};
use crate::apis::released::{WITH_OUTCOMES, batches, golden, open};
use crate::apis::share_kit::{
    ACCEPT, Admin, GROUP, REJECT, TOPIC, Worker, acquired, now_ms, records,
};
use crate::apis::transactions_kit::until;
use crate::support::share;

const NEW_CONFIGS: [(i8, &str, &str); 4] = [
    (share::GROUP, "share.assignment.mode", "all"),
    (share::GROUP, "share.record.limit.strict", "true"),
    (share::GROUP, "share.retention.hold", "true"),
    (configs::TOPIC, "ottla.retention.queues", "declared"),
];

/// Returns a group's nonzero counts of outcomes, as `name=count`.
fn outcomes(admin: &mut Admin, group: &str) -> Vec<String> {
    let counts = admin.describe(group).outcomes.into_iter();
    counts
        .filter(|it| it.records != 0)
        .map(|it| format!("{}={}", it.outcome, it.records))
        .collect()
}

fn acknowledgement(
    worker: &Worker,
    (offset, delivery_count): (i64, i16),
    acknowledge_type: i8,
) -> OttlaAcknowledgeRequest {
    OttlaAcknowledgeRequest {
        group_id: worker.group.as_str().into(),
        member_id: worker.id.as_str().into(),
        topic_id: worker.topic_id,
        acknowledge_type,
        deliveries: vec![Delivery {
            offset,
            delivery_count,
        }],
        ..Default::default()
    }
}

fn first_record(client: &mut Client, topic: &str) -> Record {
    records(batches(client, topic, 0).remove(0)).remove(0)
}

#[test]
fn a_migrated_queue_takes_the_configs_of_safe_queues() {
    let server = open(&golden("data-level-12"));
    let mut client = server.connect();
    for (resource, name, value) in NEW_CONFIGS {
        let code = alter(&mut client, resource, TOPIC, &[(name, SET, Some(value))]);
        assert_eq!(code, ErrorCode::NONE, "{name}");
    }
}

#[test]
fn a_queue_of_cluster_version_12_counts_outcomes_from_its_migration_on() {
    let server = open(&golden("data-level-12"));
    let mut admin = Admin::connect(server.address());
    let mut worker = Worker::join(server.address(), GROUP, "one");
    let [rejected, accepted] = [(); 2].map(|()| acquired(&worker.acquire(1))[0]);
    let reject = OttlaAcknowledgeRequest {
        reason: Some("no such customer".into()),
        ..acknowledgement(&worker, rejected, REJECT)
    };

    assert_eq!(
        outcomes(&mut admin, GROUP),
        ["dead_lettered=1"],
        "earlier accepts are unknown"
    );
    worker.acknowledge(accepted.0..=accepted.0, ACCEPT);
    assert_eq!(admin.client.ask_in(1, &reject).error_code, ErrorCode::NONE);
    until(
        || outcomes(&mut admin, GROUP),
        |it| *it == ["accepted=1", "dead_lettered=2"],
    );
}

#[test]
fn configs_counts_and_reasons_are_read_from_a_checkpoint_and_from_the_log() {
    for released in WITH_OUTCOMES {
        let server = open(&golden(released));
        let mut admin = Admin::connect(server.address());
        for queue in ["checkpoint-tasks", "log-tasks"] {
            for (resource, name, value) in NEW_CONFIGS {
                assert_eq!(config(&mut admin.client, resource, queue, name).0, value);
            }
            assert_eq!(outcomes(&mut admin, queue), ["accepted=2", "rejected=1"]);

            let dead = format!("{queue}.dead");
            admin.client.create_topic(&dead, 1);
            admin.configure_topic(
                &dead,
                "retention.ms=-1 errors.deadletterqueue.group.enable=true",
            );
            until(|| admin.describe(queue), |it| it.dead_letters == 1);
            let headers = first_record(&mut admin.client, &dead).headers;
            let mut values = headers.iter().filter_map(|it| it.value.as_deref());
            assert!(
                values.any(|it| String::from_utf8_lossy(it).contains("no such customer")),
                "{headers:?}"
            );
        }
    }
}

struct EarlierClock {
    behind_ms: i64,
}

impl Clock for EarlierClock {
    fn now(&self) -> Timestamp {
        Timestamp(now_ms() - self.behind_ms)
    }
}

#[test]
fn a_stored_lock_still_belongs_to_its_receipt() {
    const QUEUE: &str = "checkpoint-tasks";
    for released in WITH_OUTCOMES {
        let record = first_record(&mut open(&golden(released)).connect(), "receipts");
        let receipt = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
        let holder = receipt.strip_prefix(&format!("{QUEUE}:0:4:1:")).unwrap();

        // The lock expires by the wall clock, so go back to when it was acquired.
        let clock = EarlierClock {
            behind_ms: now_ms() - record.timestamp,
        };
        let server = Server::builder()
            .copy_of(&golden(released))
            .clock(clock)
            .start();
        let mut admin = Admin::connect(server.address());
        let mut other = Worker::connect(server.address(), QUEUE, "other");
        other.subscribe(QUEUE);
        until(|| admin.describe(QUEUE), |it| it.in_flight == 1);
        other.expect_nothing();

        let accept = OttlaAcknowledgeRequest {
            member_id: holder.into(),
            ..acknowledgement(&other, (4, 1), ACCEPT)
        };
        assert_eq!(admin.client.ask_in(1, &accept).error_code, ErrorCode::NONE);
        assert_eq!(outcomes(&mut admin, QUEUE), ["accepted=3", "rejected=1"]);
    }
}
