//! Classic consumer groups over power cuts, with deleted topics, and while a coordinator fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::ids::TopicId;
use ottla_config::Config;
use ottla_coordinator::CoordinatorFaultHook;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::delete_topics::DeleteTopicState;
use ottla_protocol::messages::join_group::JoinGroupRequestProtocol;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::sync_group::SyncGroupRequestAssignment;
use ottla_protocol::messages::*;
use ottla_protocol::value::Text;
use ottla_state::groups::record::Record;
use ottla_state::groups::shard::GroupShard;
use ottla_state::groups::{Effects, GroupResponse, Ticket};

use crate::apis::fetch::request;
use crate::apis::kit::{Client, Server, topic};
use crate::support::coordinator::await_all_groups;

const GROUP: &str = "readers";
const TOPIC: &str = "read";
/// A JoinGroup version in which a new member joins with one request.
const JOIN_VERSION: i16 = 3;
/// The last version of Fetch with topic names.
const FETCH_VERSION: i16 = 12;

fn join(member_id: &Text) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        member_id: member_id.clone(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: "m".into(),
        }],
        ..Default::default()
    }
}

fn sync(joined: &JoinGroupResponse) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            assignment: "all".into(),
        }],
        ..Default::default()
    }
}

/// Joins a member and completes the rebalance.
fn member(client: &mut Client) -> JoinGroupResponse {
    let joined = client.ask_in(JOIN_VERSION, &join(&Text::default()));
    assert_eq!(joined.error_code, ErrorCode::NONE);
    assert_eq!(client.ask(&sync(&joined)).assignment, "all");
    joined
}

fn commit(member: &JoinGroupResponse, offset: i64) -> OffsetCommitRequest {
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: offset,
        ..Default::default()
    }];
    OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: member.generation_id,
        member_id: member.member_id.clone(),
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn committed(response: &OffsetCommitResponse) -> ErrorCode {
    response.topics[0].partitions[0].error_code
}

/// The group's committed offset, -1 if there is none.
fn fetch(client: &mut Client) -> i64 {
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.into(),
        topics: None,
        ..Default::default()
    };
    let response = client.ask(&OffsetFetchRequest {
        groups: vec![group],
        ..Default::default()
    });
    let group = &response.groups[0];
    assert_eq!(group.error_code, ErrorCode::NONE);
    group
        .topics
        .first()
        .map_or(-1, |topic| topic.partitions[0].committed_offset)
}

fn heartbeat(client: &mut Client, member: &JoinGroupResponse) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: GROUP.into(),
        generation_id: member.generation_id,
        member_id: member.member_id.clone(),
        ..Default::default()
    };
    client.ask(&request).error_code
}

/// Starts a broker whose groups do not wait for more members.
fn start(disk: &MemDisk, boot_id: &str) -> Option<Server> {
    Server::start_page_cache_with(disk, boot_id, |config| {
        config.groups.initial_rebalance_delay_ms = 0
    })
}

#[test]
fn acknowledged_offsets_and_group_membership_survive_power_cuts() {
    let mut cuts = 0;
    for seed in 0..8u64 {
        let mut disk = MemDisk::inline().seeded(seed);
        let server = start(&disk, "first").unwrap();
        let mut client = server.connect();
        client.create_topic(TOPIC, 1);
        await_all_groups(&mut client);
        let reader = member(&mut client);
        let (mut acked, mut server) = (-1, Some(server));
        for life in 0..4u64 {
            if let Some(server) = &server {
                let mut client = server.connect();
                disk.cut_power_at(disk.ops() + 5 + (seed * 7 + life * 13) % 60);
                for offset in acked + 1.. {
                    match client.try_ask(&commit(&reader, offset)) {
                        Some(response) if committed(&response) == ErrorCode::NONE => acked = offset,
                        _ => break,
                    }
                }
                cuts += u64::from(disk.is_cut());
            }
            if let Some(server) = server.take() {
                server.kill();
            }
            disk = disk.after_power_cut();
            server = start(&disk, &format!("{seed}-{life}"));
        }
        let server = server.expect("nobody cuts its power");
        let mut client = server.connect();
        await_all_groups(&mut client);
        assert!(
            fetch(&mut client) >= acked,
            "group-offset-regress: {} after {acked}",
            fetch(&mut client)
        );
        assert_eq!(
            heartbeat(&mut client, &reader),
            ErrorCode::NONE,
            "nobody has to join again for a restart"
        );
        assert_eq!(
            committed(&client.ask(&commit(&reader, acked + 10))),
            ErrorCode::NONE
        );
        assert_eq!(fetch(&mut client), acked + 10);
    }
    assert!(cuts >= 8, "the power went in {cuts} lives only");
}

#[test]
fn a_group_recovers_from_power_cuts_after_the_offsets_log_start_advances() {
    let mut disk = MemDisk::inline();
    let server = start(&disk, "first").unwrap();
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    // One partition of small segments. Unlike the broker's own topic, it inherits the broker's
    // durability.
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "1048576")];
    let configs = configs.map(|(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    });
    let topics = vec![CreatableTopic {
        configs: configs.into(),
        ..topic("__consumer_offsets", 1)
    }];
    let created = client.ask(&CreateTopicsRequest {
        topics,
        timeout_ms: 30_000,
        ..Default::default()
    });
    assert_eq!(
        created.topics[0].error_code,
        ErrorCode::NONE,
        "{:?}",
        created.topics[0].error_message
    );
    await_all_groups(&mut client);
    let reader = member(&mut client);
    let mut other = server.connect();
    let first_kept = |client: &mut Client| {
        let topics = super::offsets::partition_at("__consumer_offsets", 0, -2);
        let response = client.ask(&ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        });
        response.topics[0].partitions[0].offset
    };
    let mut last = 0;
    while first_kept(&mut other) < 300 {
        last += 1;
        let mut request = commit(&reader, last);
        request.topics[0].partitions[0].committed_metadata = Some("m".repeat(4000).as_str().into());
        assert_eq!(committed(&client.ask(&request)), ErrorCode::NONE);
    }
    for life in 0..3 {
        disk.cut_power_now();
        disk = disk.after_power_cut();
        let server = start(&disk, &format!("life {life}")).unwrap();
        let mut client = server.connect();
        assert_eq!(fetch(&mut client), last + life);
        assert_eq!(heartbeat(&mut client, &reader), ErrorCode::NONE);
        assert_eq!(
            committed(&client.ask(&commit(&reader, last + life + 1))),
            ErrorCode::NONE
        );
        server.kill();
    }
    server.kill();
}

#[test]
fn deleting_a_topic_deletes_its_committed_offsets() {
    let disk = MemDisk::inline();
    let server = start(&disk, "first").unwrap();
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    let nobody = JoinGroupResponse {
        generation_id: -1,
        ..Default::default()
    };
    assert_eq!(committed(&client.ask(&commit(&nobody, 7))), ErrorCode::NONE);
    assert_eq!(fetch(&mut client), 7);
    client.ask(&DeleteTopicsRequest {
        topics: vec![delete_topics::DeleteTopicState {
            name: Some(TOPIC.into()),
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    });
    assert_eq!(
        committed(&client.ask(&commit(&nobody, 8))),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    client.create_topic(TOPIC, 1);
    assert_eq!(fetch(&mut client), -1, "it is another topic");
}

#[test]
fn offsets_stored_without_a_topic_id_are_eventually_deleted_with_their_topic() {
    let disk = MemDisk::inline();
    let server = start(&disk, "first").unwrap();
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    let nobody = JoinGroupResponse {
        generation_id: -1,
        ..Default::default()
    };
    // A commit with a client-supplied retention time stores the offset without its topic id.
    let kept = OffsetCommitRequest {
        retention_time_ms: 3_600_000,
        ..commit(&nobody, 7)
    };
    assert_eq!(committed(&client.ask_in(4, &kept)), ErrorCode::NONE);
    assert_eq!(fetch(&mut client), 7);
    client.ask(&DeleteTopicsRequest {
        topics: vec![delete_topics::DeleteTopicState {
            name: Some(TOPIC.into()),
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    });
    while fetch(&mut client) != -1 {}
}

#[test]
fn shutdown_completes_pending_join_group_and_fetch_requests() {
    let disk = MemDisk::inline();
    let server = start(&disk, "first").unwrap();
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    let first = member(&mut client);
    let mut other = server.connect();
    other.send(JOIN_VERSION, &join(&Text::default()));
    while heartbeat(&mut client, &first) != ErrorCode::REBALANCE_IN_PROGRESS {}
    let mut reader = server.connect();
    let poll = FetchRequest {
        max_wait_ms: 600_000,
        ..request(FETCH_VERSION, TOPIC, TopicId::ZERO, 0, 0)
    };
    let before = received(&server);
    reader.send(FETCH_VERSION, &poll);
    // Wait until the broker has read the requests, because unread requests get no response.
    while received(&server) < before + 60 {}
    // Dropping the server asserts a clean shutdown.
    drop(server);
    assert_ne!(
        other.receive::<JoinGroupResponse>(JOIN_VERSION).error_code,
        ErrorCode::NONE,
        "it is to look for another coordinator"
    );
    assert_eq!(
        reader.receive::<FetchResponse>(FETCH_VERSION).error_code,
        ErrorCode::NONE,
        "there was nothing"
    );
}

fn received(server: &Server) -> u64 {
    let metrics = server.metrics();
    let line = metrics
        .lines()
        .find(|line| line.starts_with("ottla_kafka_received_bytes_total "))
        .expect("it is counted");
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

/// Starts a broker with the fault hook `tamper` on its coordinators' commits.
fn start_tampered(tamper: Arc<dyn CoordinatorFaultHook<GroupShard>>) -> Server {
    let adjust = |config: &mut Config| config.topics.retention_ms = None;
    Server::builder()
        .disk(&MemDisk::inline())
        .tamper(tamper)
        .config(adjust)
        .start()
}

/// A fault hook that panics in the coordinator's first round.
#[derive(Default)]
struct Bug(AtomicBool);

impl CoordinatorFaultHook<GroupShard> for Bug {
    fn decided(&self, _out: &mut Effects) -> Vec<(Ticket, GroupResponse)> {
        assert!(self.0.swap(true, Ordering::Relaxed), "a planted bug");
        Vec::new()
    }
}

#[test]
fn the_coordinator_recovers_from_a_panic_in_one_request() {
    let server = start_tampered(Arc::new(Bug::default()));
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    let first = client.ask_in(JOIN_VERSION, &join(&Text::default()));
    assert_ne!(
        first.error_code,
        ErrorCode::NONE,
        "what was decided is forgotten"
    );
    let joined = member(&mut client);
    assert_eq!(committed(&client.ask(&commit(&joined, 7))), ErrorCode::NONE);
    assert_eq!(fetch(&mut client), 7);
}

#[test]
fn clients_cannot_produce_to_the_offsets_topic() {
    let disk = MemDisk::inline();
    let server = start(&disk, "first").unwrap();
    let mut client = server.connect();
    await_all_groups(&mut client);
    let refused = client.try_produce("__consumer_offsets", 0, 1, 10);
    assert_eq!(refused, Err(ErrorCode::INVALID_TOPIC_EXCEPTION));
}

#[test]
fn join_group_rejects_oversized_instance_ids_and_protocol_lists_and_caps_member_ids() {
    let disk = MemDisk::inline();
    let server = start(&disk, "first").unwrap();
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    let long: Text = "i".repeat(32_760).as_str().into();
    let instance = JoinGroupRequest {
        group_instance_id: Some(long.clone()),
        ..join(&Text::default())
    };
    assert_eq!(client.ask(&instance).error_code, ErrorCode::INVALID_REQUEST);
    let protocols = (0..1000).map(|n| JoinGroupRequestProtocol {
        name: format!("{n}").into(),
        metadata: "m".into(),
    });
    let many = JoinGroupRequest {
        protocols: protocols.collect(),
        ..join(&Text::default())
    };
    assert_eq!(
        client.ask(&many).error_code,
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL
    );
    let joined = client
        .set_client_id(&long)
        .ask_in(JOIN_VERSION, &join(&Text::default()));
    assert_eq!(joined.error_code, ErrorCode::NONE);
    assert!(joined.member_id.len() < 300, "{}", joined.member_id.len());
    assert_eq!(client.ask(&sync(&joined)).assignment, "all");
    assert_eq!(committed(&client.ask(&commit(&joined, 5))), ErrorCode::NONE);
    assert_eq!(fetch(&mut client), 5);
}

#[test]
fn offsets_are_committed_and_fetched_by_topic_id() {
    let server = start(&MemDisk::inline(), "boot").unwrap();
    let mut client = server.connect();
    let id = client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    let none = TopicId([9; 16]);
    let mut committer = server.connect();
    let mut commit = |id| {
        let partitions = vec![OffsetCommitRequestPartition {
            committed_offset: 7,
            ..Default::default()
        }];
        let topics = vec![OffsetCommitRequestTopic {
            topic_id: id,
            partitions,
            ..Default::default()
        }];
        let response = committer.ask_in(
            10,
            &OffsetCommitRequest {
                group_id: GROUP.into(),
                topics,
                ..Default::default()
            },
        );
        assert_eq!(response.topics[0].topic_id, id);
        committed(&response)
    };
    assert_eq!(
        (commit(none), commit(id)),
        (ErrorCode::UNKNOWN_TOPIC_ID, ErrorCode::NONE)
    );
    let mut reader = server.connect();
    let mut fetched = |ids: Option<&[TopicId]>| -> Vec<_> {
        let topic = |id: &TopicId| OffsetFetchRequestTopics {
            topic_id: *id,
            partition_indexes: vec![0],
            ..Default::default()
        };
        let topics = ids.map(|ids| ids.iter().map(topic).collect());
        let group = OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            topics,
            ..Default::default()
        };
        let response = reader.ask_in(
            10,
            &OffsetFetchRequest {
                groups: vec![group],
                ..Default::default()
            },
        );
        let topics = response.groups[0].topics.iter();
        topics
            .map(|it| {
                (
                    it.topic_id,
                    it.partitions[0].committed_offset,
                    it.partitions[0].error_code,
                )
            })
            .collect()
    };
    assert_eq!(fetched(None), [(id, 7, ErrorCode::NONE)]);
    let both = [
        (id, 7, ErrorCode::NONE),
        (none, -1, ErrorCode::UNKNOWN_TOPIC_ID),
    ];
    assert_eq!(fetched(Some(&[none, id])), both);

    let gone = DeleteTopicState {
        name: Some(TOPIC.into()),
        ..Default::default()
    };
    client.ask(&DeleteTopicsRequest {
        topics: vec![gone],
        timeout_ms: 10_000,
        ..Default::default()
    });
    let again = client.create_topic(TOPIC, 1);
    assert_eq!(
        fetched(Some(&[again, id])),
        [
            (again, -1, ErrorCode::NONE),
            (id, -1, ErrorCode::UNKNOWN_TOPIC_ID)
        ]
    );
    assert_eq!(fetched(None), [], "it was the other topic's");
}

/// A fault hook that adds a failing commit to every coordinator round.
#[derive(Default)]
struct CannotCommit(AtomicBool);

impl CoordinatorFaultHook<GroupShard> for CannotCommit {
    fn decided(&self, out: &mut Effects) -> Vec<(Ticket, GroupResponse)> {
        if self.refuses() {
            out.records.push(Record {
                key: "k".into(),
                value: None,
            });
        }
        Vec::new()
    }

    fn refuses(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Java consumers up to 3.8 fail on `COORDINATOR_NOT_AVAILABLE` here, while Java admin clients
/// retry ListGroups only on that code.
#[test]
fn a_coordinator_that_cannot_commit_returns_retriable_errors() {
    let tamper = Arc::new(CannotCommit::default());
    let server = start_tampered(tamper.clone());
    let mut client = server.connect();
    client.create_topic(TOPIC, 1);
    await_all_groups(&mut client);
    tamper.0.store(true, Ordering::Relaxed);
    for version in crate::apis::kit::versions::<OffsetFetchRequest>() {
        let groups = vec![OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            ..Default::default()
        }];
        let request = match version {
            ..8 => {
                let topic = OffsetFetchRequestTopic {
                    name: TOPIC.into(),
                    partition_indexes: vec![0],
                };
                OffsetFetchRequest {
                    group_id: GROUP.into(),
                    topics: Some(vec![topic]),
                    ..Default::default()
                }
            }
            _ => OffsetFetchRequest {
                groups,
                ..Default::default()
            },
        };
        let response = client.ask_in(version, &request);
        let of_group = response.groups.first().map(|group| group.error_code);
        let code = of_group.unwrap_or_else(|| response.topics[0].partitions[0].error_code);
        assert_eq!(code, ErrorCode::NOT_COORDINATOR, "version {version}");
    }
    assert_eq!(
        client.ask(&ListGroupsRequest::default()).error_code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE
    );
    tamper.0.store(false, Ordering::Relaxed);
    assert_eq!(
        client.ask(&ListGroupsRequest::default()).error_code,
        ErrorCode::NONE
    );
}
