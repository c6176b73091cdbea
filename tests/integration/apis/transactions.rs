//! Tests transactions that span many partitions, are abandoned, or lose their topic, records or
//! disk space. Also tests the transaction version that a broker advertises.

use bytes::Bytes;
use ottla_base::ids::{ProducerId, Timestamp};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::delete_topics::DeleteTopicState;
use ottla_protocol::messages::produce::PartitionProduceData;
use ottla_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, ListTransactionsRequest,
};
use ottla_replica::{AppendWaitResult, SubmitError};
use ottla_state::transaction_state::Admission;

use crate::apis::kit::{Client, Server, api_versions};
use crate::apis::levels::update;
use crate::apis::offsets::delete as delete_records;
use crate::apis::producers::{new_producer, send};
use crate::apis::released::first_release;
use crate::apis::transactions_kit::*;

fn delete_topic(client: &mut Client, name: &str) {
    let topics = vec![DeleteTopicState {
        name: Some(name.into()),
        ..Default::default()
    }];
    let deleted = client.ask(&DeleteTopicsRequest {
        topics,
        timeout_ms: 30_000,
        ..Default::default()
    });
    assert_eq!(deleted.responses[0].error_code, ErrorCode::NONE);
}

#[test]
fn a_transaction_over_2000_partitions_writes_a_marker_to_each() {
    // Use real files, because the in-memory disk is slow with thousands of files.
    let server = Server::start();
    let client = &mut server.connect();
    let (topics, all): (Vec<_>, Vec<i32>) = (
        (0..20).map(|number| format!("wide-{number}")).collect(),
        (0..100).collect(),
    );
    for topic in &topics {
        client.create_topic(topic, 100);
    }
    let [aborter, _] =
        [("aborts", V1, ABORT), ("commits", V2, COMMIT)].map(|(name, protocol, commits)| {
            let mut producer = Producer::start(&server, name, protocol);
            for topic in &topics {
                if protocol == V1 {
                    producer.add(topic, &all).unwrap();
                }
                let mut request = producer.identity.produce(topic, 0, name);
                let data = &mut request.topic_data[0].partition_data;
                *data = all
                    .iter()
                    .map(|&index| PartitionProduceData {
                        index,
                        ..data[0].clone()
                    })
                    .collect();
                let written = client
                    .ask_in(protocol.produce, &request)
                    .responses
                    .remove(0)
                    .partition_responses;
                assert_eq!(written.iter().find(|it| it.error_code.is_error()), None);
            }
            let held = client
                .ask(&producer.identity.describe())
                .transaction_states
                .remove(0)
                .topics;
            assert_eq!(
                held.iter()
                    .map(|topic| topic.partitions.len())
                    .sum::<usize>(),
                2000
            );
            producer.complete(commits);
            producer.identity.id
        });
    for topic in &topics {
        for partition in &all {
            let data = fetch(client, topic, *partition, 0);
            assert_eq!(
                (data.last_stable_offset, data.high_watermark),
                (4, 4),
                "{topic}-{partition}"
            );
            let aborted = data
                .aborted_transactions
                .iter()
                .flatten()
                .map(|it| (it.producer_id, it.first_offset));
            assert_eq!(
                aborted.collect::<Vec<_>>(),
                [(aborter, 0)],
                "{topic}-{partition}"
            );
        }
    }
}

#[test]
fn a_recreated_topic_gets_no_marker_or_offset_meant_for_the_deleted_topic() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        producer.send("t", "kept").unwrap();
        for topic in ["again", "gone"] {
            client.create_topic(topic, 1);
            producer.send(topic, "deleted").unwrap();
            producer.send_offset(topic, 7).unwrap();
            delete_topic(client, topic);
        }
        client.create_topic("again", 1);
        if protocol == V1 {
            assert_eq!(
                producer.produce("again", "never added"),
                Err(ErrorCode::TRANSACTION_ABORTABLE)
            );
        }
        producer.complete(COMMIT);
        assert_eq!(read(client, "t", 0), ["kept"]);
        assert_eq!(
            (ends(client, "again"), committed(client, "again", true)),
            ((0, 0), Ok(-1))
        );
        producer.send("again", "new").unwrap();
        producer.complete(COMMIT);
        assert_eq!(read(client, "again", 0), ["new"]);
    });
}

#[test]
fn a_topic_recreated_and_added_again_within_a_transaction_gets_one_marker() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        producer.add("t", &[0]).unwrap();
        delete_topic(client, "t");
        client.create_topic("t", 1);
        producer.send("t", "new").unwrap();
        producer.complete(COMMIT);
        assert_eq!(read(client, "t", 0), ["new"]);
        assert_eq!(ends(client, "t"), (2, 2));
    });
}

#[test]
fn the_transaction_state_topic_cannot_be_deleted_or_given_more_partitions() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        producer.send("t", "kept").unwrap();
        let name = "__transaction_state";
        let topic_id = server.context().controller.topic_id(name).unwrap();
        for topic in [
            DeleteTopicState {
                name: Some(name.into()),
                ..Default::default()
            },
            DeleteTopicState {
                name: None,
                topic_id,
            },
        ] {
            let told = client.ask(&DeleteTopicsRequest {
                topics: vec![topic],
                timeout_ms: 30_000,
                ..Default::default()
            });
            assert_eq!(told.responses[0].error_code, ErrorCode::INVALID_REQUEST);
        }
        let topics = vec![CreatePartitionsTopic {
            name: name.into(),
            count: 50,
            assignments: None,
        }];
        let told = client.ask(&CreatePartitionsRequest {
            topics,
            timeout_ms: 30_000,
            validate_only: false,
        });
        assert_eq!(told.results[0].error_code, ErrorCode::INVALID_REQUEST);
        producer.complete(COMMIT);
        assert_eq!(read(client, "t", 0), ["kept"]);
    });
}

#[test]
fn abandoned_transactions_are_aborted_without_affecting_a_concurrent_one() {
    in_both_protocols(|server, client, protocol| {
        let mut stays = Producer::start(server, "stays", protocol);
        stays.send("t", "before").unwrap();
        for number in 0..40 {
            drop(about_to_time_out(
                server,
                &format!("leaves-{number}"),
                protocol,
                "t",
            ));
        }
        stays.send("t", "behind").unwrap();
        let open = ListTransactionsRequest {
            state_filters: vec!["Ongoing".into(), "PrepareAbort".into()],
            ..Default::default()
        };
        let left = until(
            || client.ask(&open).transaction_states,
            |open| open.len() == 1,
        );
        assert_eq!(left[0].transactional_id, "stays");
        assert_eq!(
            (ends(client, "t").0, committed(client, "t", true)),
            (0, Ok(-1))
        );
        stays.complete(COMMIT);
        assert_eq!(read(client, "t", 0), ["before", "behind"]);
        let (stable, end) = ends(client, "t");
        assert_eq!(stable, end);
    });
}

#[test]
fn a_short_producer_expiry_lets_no_delayed_batch_or_marker_into_another_transaction() {
    let server = Server::start_with(|config| {
        config.topics.retention_ms = None;
        config.limits.producer_idle_seconds = 1;
    });
    let client = &mut server.connect();
    client.create_topic("t", 1);
    let id = server.context().controller.partition("t", 0).unwrap();
    let replica = server.context().replicas.get(id).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let is_refused = |batch: Bytes, admission| {
        let header = BatchHeader::parse(&batch).unwrap();
        let outcome = runtime.block_on(async {
            let mut append = replica.append_as(batch, header, admission).await;
            append.outcome(None).await
        });
        matches!(
            outcome,
            AppendWaitResult::Outcome(Err(SubmitError::Refused(_)))
        )
    };

    let mut producer = Producer::start(&server, "p", V1);
    producer.send("t", "aborted").unwrap();
    producer.complete(ABORT);
    let state = replica.transactional_producer(ProducerId(producer.identity.id));
    let (_, marker) = state.unwrap().last_marker.unwrap();
    // Once a later producer has expired, the transactional one has been idle for long enough.
    let later = new_producer(client);
    send(client, later, 0).unwrap();
    until(|| send(client, later, 7), Result::is_ok).unwrap();

    let verified_before_marker = Admission::Verified {
        last_marker: None,
        starts_at_zero: false,
    };
    let refused = is_refused(producer.identity.batch(1, "late"), verified_before_marker);
    assert_eq!((refused, ends(client, "t")), (true, (4, 4)));
    let known = client.ask(&describe_producers("t", &[0])).topics.remove(0);
    let known = &known.partitions[0].active_producers;
    assert!(
        known
            .iter()
            .any(|it| it.producer_id == producer.identity.id)
    );
    producer.send("t", "next").unwrap();
    assert!(is_refused(
        marker.encode(Timestamp(1)),
        Admission::Marker(marker)
    ));
    producer.complete(COMMIT);
    assert_eq!(read(client, "t", 0), ["v", "v", "next"]);
}

#[test]
fn a_transaction_whose_first_records_are_deleted_stays_open_and_keeps_its_outcome() {
    in_both_protocols(|server, client, protocol| {
        let mut producer = Producer::start(server, "p", protocol);
        for (commits, seen) in [(ABORT, &[][..]), (COMMIT, &["left"])] {
            producer.send("t", "deleted").unwrap();
            let start = producer.send("t", "left").unwrap();
            assert_eq!(delete_records(client, 0, start), (start, ErrorCode::NONE));
            assert_eq!(
                ends(client, "t"),
                (start, start + 1),
                "the last stable offset is one that can be fetched"
            );
            assert!(read(client, "t", start).is_empty());
            producer.complete(commits);
            assert_eq!(read(client, "t", start), seen);
            assert_eq!(ends(client, "t"), (start + 2, start + 2));
        }
    });
}

#[test]
fn a_transaction_can_commit_or_abort_on_a_full_disk() {
    for (protocol, commits) in [(V1, ABORT), (V2, COMMIT)] {
        let disk = MemDisk::inline();
        let server = Server::start_in_memory(&disk);
        let client = &mut server.connect();
        crate::apis::full_disk::create(client, "t");
        client.create_topic("beside", 1);
        let mut producer = Producer::start(&server, "p", protocol);
        producer.send("beside", "one").unwrap();
        disk.set_capacity(Some(12 << 20));
        let mut written = 0;
        // Write ever smaller records, until the broker rejects one that is smaller than a
        // transaction marker.
        for bytes in [100_000, 5000, 200, 1] {
            let value = "v".repeat(bytes);
            let refusal =
                (0..1000).find_map(|_| producer.send("t", &value).inspect(|_| written += 1).err());
            assert_eq!(refusal, Some(ErrorCode::KAFKA_STORAGE_ERROR));
        }
        assert!(written > 10, "{written} records");
        assert!(read(client, "t", 0).is_empty());
        producer.complete(commits);
        let seen = (read(client, "t", 0).len(), read(client, "beside", 0).len());
        assert_eq!(seen, if commits { (written, 1) } else { (0, 0) });
        let end = i64::try_from(written).unwrap() + 1;
        assert_eq!(ends(client, "t"), (end, end));
    }
}

/// Returns the transaction protocol version that the broker advertises.
fn transaction_version(client: &mut Client) -> Option<i16> {
    let features = client.ask(&api_versions("test", "1")).finalized_features;
    features
        .iter()
        .find(|it| it.name == "transaction.version")
        .map(|it| it.max_version_level)
}

#[test]
fn the_broker_config_can_pin_the_advertised_transaction_version_to_1() {
    let server = Server::start_with(|config| config.cluster.transaction_version = 1);
    let client = &mut server.connect();
    assert_eq!(
        update(client, "transaction.version", 2, false),
        ErrorCode::INVALID_UPDATE_VERSION
    );
    assert_eq!(transaction_version(client), Some(1));
}

#[test]
fn a_migrated_cluster_supports_transactions() {
    let server = first_release();
    let client = &mut server.connect();
    let mut wanted = read(client, "codecs", 0);
    assert_eq!(transaction_version(client), Some(2));
    for protocol in [V1, V2] {
        let mut producer = Producer::start(&server, "p", protocol);
        let offset = producer.send("codecs", "kept").unwrap();
        producer.send_offset("codecs", offset).unwrap();
        producer.end(COMMIT).unwrap();
        producer.send("codecs", "aborted").unwrap();
        producer.complete(ABORT);
        wanted.push("kept".to_owned());
        assert_eq!(read(client, "codecs", 0), wanted);
        assert_eq!(committed(client, "codecs", true), Ok(offset));
    }
}
