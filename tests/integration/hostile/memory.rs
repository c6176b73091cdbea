//! Tests peers that consume memory with announced or partial frames, requests that expand when
//! decoded, and unread responses.
//!
//! The broker's anonymous memory must stay within `[limits]`, plus some allocator overhead.

use std::io::Write;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_protocol::frame::encode_request;
use ottla_protocol::messages::create_topics::CreatableTopic;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::*;
use ottla_protocol::value::Records;
use ottla_protocol::wire::Request;

use crate::hostile::kit::{Broker, HonestClient, PATIENCE, frame, frame_start};
use crate::support::connection::{Connection, Reply};
use crate::support::coordinator::await_group;

const MIB: usize = 1 << 20;
/// The allowance for memory that the allocator retains beyond what is in use.
const ROOM: usize = 24 * MIB;
/// The allowance for connections and threads, if the allocator retains nothing.
const OVERHEAD: usize = 8 * MIB;
const PRODUCE: i16 = 0;
const METADATA: i16 = 3;

/// Raises this process's own limit of open files, for its many peers.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        },
    )
    .unwrap();
}

/// Starts and warms up a broker with these limits. Also returns its baseline memory usage.
fn start(in_flight: usize, request: usize) -> (Broker, HonestClient, usize) {
    start_with(Broker::start, in_flight, request)
}

/// For bounds near the limits: the freed pages that the allocator retains vary by more than a
/// request from run to run.
fn start_without_retained_memory(
    in_flight: usize,
    request: usize,
) -> (Broker, HonestClient, usize) {
    start_with(Broker::start_without_retained_memory, in_flight, request)
}

fn start_with(
    launch: fn(&[(&str, &str)]) -> Broker,
    in_flight: usize,
    request: usize,
) -> (Broker, HonestClient, usize) {
    let (in_flight, request) = (in_flight.to_string(), request.to_string());
    let broker = launch(&[
        ("LIMITS_IN_FLIGHT_BYTES", &in_flight),
        ("LIMITS_REQUEST_BYTES", &request),
    ]);
    let beside = broker.start_honest_client();
    beside.assert_progress(20);
    let before = broker.anonymous_bytes();
    (broker, beside, before)
}

#[track_caller]
fn assert_taken(broker: &Broker, before: usize, max: usize) {
    let taken = broker.anonymous_bytes().saturating_sub(before);
    assert!(
        taken <= max,
        "{} MiB more than before, {} MiB allowed",
        taken / MIB,
        max / MIB
    );
}

#[test]
fn announced_but_unsent_frames_use_little_memory_and_do_not_block_other_clients() {
    raise_descriptor_limit();
    let (broker, beside, before) = start(100 * MIB, 100 * MIB);
    let hundred = i32::try_from(100 * MIB).unwrap();
    let mut peers: Vec<Connection> = (0..3000).map(|_| broker.peer()).collect();
    // Send the frame in the same write as a complete request. Once that request is answered, the
    // broker has started reading the frame.
    let whole = encode_request(0, 1, None, &ApiVersionsRequest::default())
        .unwrap()
        .concat();
    let bytes = [whole, frame_start(hundred, PRODUCE, 9), vec![0; 3]].concat();
    for peer in &mut peers {
        assert!(
            matches!(peer.send(&bytes).receive(), Reply::Frame(_)),
            "answered"
        );
    }
    beside.assert_progress(20);
    // A connection costs its two tasks and the first bytes of its frame.
    assert_taken(&broker, before, 3000 * (16 << 10) + ROOM);
    beside.finish();
}

#[test]
fn partial_frames_stay_within_the_memory_limit_and_are_evicted_for_other_clients() {
    let (broker, beside, before) = start_without_retained_memory(16 * MIB, 8 * MIB);
    let mut peers: Vec<Connection> = (0..40).map(|_| broker.peer()).collect();
    let part = [
        frame_start(i32::try_from(8 * MIB).unwrap(), PRODUCE, 9),
        vec![0; 3 * MIB],
    ]
    .concat();
    for peer in &mut peers {
        // Data that exceeds the broker's memory budget stays in the socket buffers.
        peer.stream()
            .set_write_timeout(Some(Duration::from_millis(5)))
            .unwrap();
        peer.send(&part);
    }
    beside.assert_progress(20);
    assert_taken(&broker, before, (16 + 8) * MIB + OVERHEAD);
    broker.wait_for_line(&["closed a connection", "memory"]);
    beside.finish();
}

/// Builds a Produce request of size `bytes` whose batches are all invalid.
fn large(bytes: usize) -> Vec<u8> {
    let data = |index| PartitionProduceData {
        index,
        records: Some(Records::from(Bytes::from(vec![0; bytes / 8]))),
    };
    let topic_data = vec![TopicProduceData {
        name: "nowhere".into(),
        partition_data: (0..8).map(data).collect(),
        ..Default::default()
    }];
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 1000,
        topic_data,
        ..Default::default()
    };
    encode_request(9, 1, None, &request).unwrap().concat()
}

#[test]
fn large_requests_that_compete_for_the_memory_budget_all_get_a_response() {
    let (broker, beside, before) = start_without_retained_memory(8 * MIB, 8 * MIB);
    let frame = large(8 * MIB - 1000);
    std::thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| {
                let mut peer = broker.peer();
                for _ in 0..3 {
                    assert!(
                        matches!(peer.send(&frame).receive(), Reply::Frame(_)),
                        "answered"
                    );
                    assert_taken(&broker, before, (8 + 8) * MIB + OVERHEAD);
                }
            });
        }
    });
    beside.assert_progress(5);
    beside.finish();
}

#[test]
fn a_previously_busy_connection_uses_little_memory_when_idle() {
    let (broker, beside, before) = start(32 * MIB, 8 * MIB);
    let frame = large(250 << 10);
    let mut peers: Vec<Connection> = (0..600).map(|_| broker.peer()).collect();
    for round in 0..1200 {
        assert!(
            matches!(peers[round % 600].send(&frame).receive(), Reply::Frame(_)),
            "answered"
        );
    }
    beside.assert_progress(5);
    // The broker frees the buffers of idle connections, and the allocator returns that memory a
    // while later.
    let until = Instant::now() + PATIENCE;
    while broker.anonymous_bytes().saturating_sub(before) > ROOM {
        if Instant::now() >= until {
            assert_taken(&broker, before, ROOM);
        }
        beside.assert_progress(5);
    }
    beside.finish();
}

/// Sends requests over several connections, reads no reply, and returns the most memory that the
/// broker takes meanwhile.
fn peak_memory(broker: &Broker, frames: &[u8], connections: usize) -> usize {
    let peers: Vec<Connection> = (0..connections).map(|_| broker.peer()).collect();
    let mut highest = 0;
    let mut sample = || highest = broker.anonymous_bytes().max(highest);
    for peer in &peers {
        peer.stream().set_nonblocking(true).unwrap();
    }
    let mut sent = vec![0; connections];
    // Continue until no peer has made progress for a while: either everything is sent or the broker
    // has stopped reading.
    let mut quiet = Instant::now();
    let began = Instant::now();
    while quiet.elapsed() < Duration::from_secs(2) && began.elapsed() < PATIENCE {
        for (peer, sent) in peers.iter().zip(&mut sent) {
            if let Ok(more) = peer.stream().write(&frames[*sent..])
                && more > 0
            {
                (*sent, quiet) = (*sent + more, Instant::now());
            }
        }
        sample();
    }
    highest
}

fn encoded<R: Request>(version: i16, request: &R) -> Vec<u8> {
    encode_request(version, 1, None, request).unwrap().concat()
}

fn offsets(topic_id: TopicId) -> OffsetFetchRequest {
    let topic = |_| offset_fetch::OffsetFetchRequestTopics {
        topic_id,
        partition_indexes: vec![0],
        ..Default::default()
    };
    let topics = Some((0..100_000).map(topic).collect());
    let group = offset_fetch::OffsetFetchRequestGroup {
        group_id: "g".into(),
        topics,
        ..Default::default()
    };
    OffsetFetchRequest {
        groups: vec![group],
        ..Default::default()
    }
}

#[test]
fn requests_that_expand_when_processed_use_bounded_memory() {
    let (broker, beside, before) = start(32 * MIB, 16 * MIB);
    let mut client = broker.connect();
    client.create_topic("t", 1);
    let long = client.create_topic(&"l".repeat(249), 1);
    await_group(&mut client, "g");
    let fetched = |partition| fetch::FetchPartition {
        partition,
        ..Default::default()
    };
    let fetched = vec![fetch::FetchTopic {
        topic: "t".into(),
        partitions: (0..100_000).map(fetched).collect(),
        ..Default::default()
    }];
    let names = |count: usize| (0..count).map(|number| format!("{number:04x}").as_str().into());
    let empty_names = [&1_000_000i32.to_be_bytes()[..], &[0; 2_000_000]].concat();
    let configs = |_| DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: None,
    };
    let partition = |_| PartitionProduceData {
        index: 0,
        records: None,
    };
    let partitions = vec![TopicProduceData {
        name: "t".into(),
        partition_data: (0..200_000).map(partition).collect(),
        ..Default::default()
    }];
    let topic = |name| CreatableTopic {
        name,
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let many: [(&str, Vec<u8>); 7] = [
        ("a million empty names", frame(METADATA, 1, &empty_names)),
        (
            "unknown topics",
            encoded(
                12,
                &MetadataRequest {
                    topics: Some(
                        names(60_000)
                            .map(|name| metadata::MetadataRequestTopic {
                                name: Some(name),
                                ..Default::default()
                            })
                            .collect(),
                    ),
                    allow_auto_topic_creation: false,
                    ..Default::default()
                },
            ),
        ),
        (
            "one topic's configs again and again",
            encoded(
                4,
                &DescribeConfigsRequest {
                    resources: (0..50_000).map(configs).collect(),
                    include_synonyms: true,
                    include_documentation: true,
                },
            ),
        ),
        (
            "partitions without records",
            encoded(
                9,
                &ProduceRequest {
                    acks: -1,
                    topic_data: partitions,
                    ..Default::default()
                },
            ),
        ),
        (
            "topics to check",
            encoded(
                7,
                &CreateTopicsRequest {
                    topics: names(50_000).map(topic).collect(),
                    validate_only: true,
                    timeout_ms: 1,
                },
            ),
        ),
        (
            "offsets of one topic with a long name, by its id",
            encoded(10, &offsets(long)),
        ),
        (
            "partitions to wait for",
            encoded(
                12,
                &FetchRequest {
                    max_wait_ms: 100,
                    min_bytes: 1,
                    max_bytes: 1,
                    session_epoch: -1,
                    topics: fetched,
                    ..Default::default()
                },
            ),
        ),
    ];
    for (what, request) in many {
        let highest = peak_memory(&broker, &request.repeat(20), 8);
        let taken = highest.saturating_sub(before);
        // Allow for the budget, one extra request, and the working memory of a few request-handling
        // threads.
        assert!(
            taken < (32 + 16) * MIB + 200 * MIB,
            "{what}: {} MiB for requests of {} KiB",
            taken / MIB,
            request.len() >> 10
        );
        beside.assert_progress(2);
    }
    beside.finish();
}

#[test]
fn unread_responses_use_bounded_memory_and_time_out() {
    let keys = [("LIMITS_IDLE_SECONDS", "2"), ("LIMITS_CONNECTIONS", "60")];
    let broker = Broker::start(&keys);
    let beside = broker.start_honest_client();
    beside.assert_progress(20);
    let before = broker.anonymous_bytes();
    let topics = (0..20_000).map(|number| format!("{number:0100}").as_str().into());
    let topics = topics
        .map(|name| metadata::MetadataRequestTopic {
            name: Some(name),
            ..Default::default()
        })
        .collect();
    let request = encoded(
        12,
        &MetadataRequest {
            topics: Some(topics),
            allow_auto_topic_creation: false,
            ..Default::default()
        },
    );
    let mut peers: Vec<Connection> = (0..50).map(|_| broker.peer()).collect();
    let names: Vec<String> = peers.iter().map(Connection::name).collect();
    for peer in &mut peers {
        peer.stream()
            .set_write_timeout(Some(Duration::from_millis(100)))
            .unwrap();
        for _ in 0..20 {
            peer.send(&request);
        }
    }
    // Requests take 2 MiB, replies more. A connection holds two requests and a reply.
    assert_taken(&broker, before, 50 * 8 * MIB + ROOM);
    beside.assert_progress(5);
    for name in &names {
        broker.wait_for_line(&["connection", name]);
    }
    assert!(
        !broker
            .lines_with("the client did not read a response within 2 s")
            .is_empty(),
        "where replies filled the sockets"
    );
    // Closed connections make room for others.
    let again = (0..50)
        .filter(|_| {
            broker
                .connect()
                .try_ask(&MetadataRequest::default())
                .is_some()
        })
        .count();
    assert_eq!(again, 50);
    beside.assert_progress(5);
    beside.finish();
}
