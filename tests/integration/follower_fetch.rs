//! Follower fetching (KIP-392), with raw requests to three brokers in three racks.
//!
//! The expected responses hold within one leader epoch. A leader that stalls on a busy machine is
//! replaced, so a test starts again if a broker reports a later epoch. A failure is never retried.

use std::fmt::Debug;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use ottla_protocol::messages::metadata::MetadataRequestTopic;
use ottla_protocol::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, FetchRequest, FetchResponse, MetadataRequest,
};

use crate::support::client::{Client, api_versions, topic};
use crate::support::cluster::{Cluster, eventually};

const TOPIC: &str = "events";
const VERSION: i16 = 12;
const RECORDS: i64 = 5;
const ATTEMPTS: usize = 5;

/// The partition has had an election since the test found its leader.
#[derive(Debug)]
struct NewEpoch;

fn in_one_epoch(test: impl Fn(Racks) -> Result<(), NewEpoch>) {
    let has_finished = (0..ATTEMPTS).any(|_| Racks::start().and_then(&test).is_ok());
    assert!(
        has_finished,
        "the leader epoch changed in each of {ATTEMPTS} clusters"
    );
}

/// Like [`eventually`], but gives up when the epoch changes.
#[track_caller]
fn wait_until<T: Debug>(
    what: &str,
    ask: impl FnMut() -> Result<T, NewEpoch>,
    is_expected: impl Fn(&T) -> bool,
) -> Result<T, NewEpoch> {
    eventually(what, ask, |it| it.as_ref().map_or(true, &is_expected))
}

fn rack(broker: i32) -> String {
    format!("rack-{broker}")
}

/// Returns the partition's leader and epoch, if the broker knows them.
fn leadership(client: &mut Client) -> Option<(i32, i32)> {
    let metadata = client.ask(&MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    });
    let found = metadata.topics[0].partitions.first()?;
    (found.leader_id >= 0 && found.leader_epoch >= 0)
        .then_some((found.leader_id, found.leader_epoch))
}

fn partition(response: &FetchResponse) -> Result<Option<PartitionData>, NewEpoch> {
    assert_eq!(response.error_code, ErrorCode::NONE);
    match response.responses.first().map(|it| &it.partitions[0]) {
        Some(data) if data.error_code == ErrorCode::FENCED_LEADER_EPOCH => Err(NewEpoch),
        data => Ok(data.cloned()),
    }
}

fn has_records(data: &PartitionData) -> bool {
    data.records.as_ref().is_some_and(|it| !it.is_empty())
}

/// Three brokers with one partition, whose records have reached `follower`.
struct Racks {
    cluster: Cluster,
    leader: i32,
    epoch: i32,
    follower: i32,
}

impl Racks {
    fn start() -> Result<Self, NewEpoch> {
        let cluster = Cluster::start(|id| {
            vec![
                ("BROKER_RACK", rack(id)),
                ("TOPICS_RETENTION_MS", "-1".to_owned()),
            ]
        });
        let mut client = cluster.broker(1).connect();
        let mut create = CreateTopicsRequest {
            topics: vec![topic(TOPIC, 1)],
            timeout_ms: 10_000,
            ..Default::default()
        };
        create.topics[0].replication_factor = 3;
        let (_, found) = eventually(
            "the topic has a leader",
            || (client.ask(&create), leadership(&mut client)),
            |(_, found)| found.is_some(),
        );
        let (leader, epoch) = found.unwrap();
        let racks = Self {
            cluster,
            leader,
            epoch,
            follower: leader % 3 + 1,
        };
        let produce = || racks.ask(leader, |it| it.try_produce(TOPIC, 0, RECORDS, 10));
        let offset = wait_until("the leader accepts records", produce, Result::is_ok)?;
        wait_until(
            "the follower serves the records",
            || racks.fetch_at_follower(0),
            has_records,
        )?;
        assert_eq!(offset, Ok(0), "a rejected batch was appended");
        Ok(racks)
    }

    fn connect(&self, broker: i32) -> Client {
        self.cluster.broker(broker).connect()
    }

    /// Calls a broker, and then checks that it knows no later epoch.
    fn ask<T>(&self, broker: i32, call: impl FnOnce(&mut Client) -> T) -> Result<T, NewEpoch> {
        let mut client = self.connect(broker);
        let response = call(&mut client);
        match leadership(&mut client) {
            Some((_, epoch)) if epoch > self.epoch => Err(NewEpoch),
            _ => Ok(response),
        }
    }

    fn request(&self, rack: &str, offset: i64) -> FetchRequest {
        FetchRequest {
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            rack_id: rack.into(),
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![FetchPartition {
                    current_leader_epoch: self.epoch,
                    fetch_offset: offset,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn send(&self, broker: i32, request: &FetchRequest) -> Result<PartitionData, NewEpoch> {
        let response = self.ask(broker, |it| it.ask_in(VERSION, request))?;
        Ok(partition(&response)?.unwrap())
    }

    /// Like [`Self::send`], but waits while a late heartbeat keeps the broker from serving.
    #[track_caller]
    fn served(&self, broker: i32, request: &FetchRequest) -> Result<PartitionData, NewEpoch> {
        wait_until(
            &format!("broker {broker} serves the partition"),
            || self.send(broker, request),
            |data| data.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER,
        )
    }

    fn fetch(&self, broker: i32, rack: &str, offset: i64) -> Result<PartitionData, NewEpoch> {
        self.send(broker, &self.request(rack, offset))
    }

    fn fetch_at_follower(&self, offset: i64) -> Result<PartitionData, NewEpoch> {
        self.fetch(self.follower, &rack(self.follower), offset)
    }

    /// Waits until the follower returns `code` and names the leader.
    fn sent_back_with(&self, code: ErrorCode, offset: i64) -> Result<(), NewEpoch> {
        wait_until(
            &format!("the follower returns {code:?}"),
            || self.fetch_at_follower(offset),
            |data| (data.error_code, data.preferred_read_replica) == (code, self.leader),
        )?;
        Ok(())
    }
}

#[test]
fn the_leader_redirects_only_to_a_live_follower_in_the_consumers_rack() {
    in_one_epoch(|mut racks| {
        let (leader, follower) = (racks.leader, racks.follower);
        for offset in [0, RECORDS] {
            let data = wait_until(
                "the leader redirects",
                || racks.fetch(leader, &rack(follower), offset),
                |data| data.preferred_read_replica == follower,
            )?;
            assert_eq!(data.error_code, ErrorCode::NONE);
            assert_eq!(data.high_watermark, RECORDS);
            assert!(!has_records(&data));
        }
        for other in ["", "unknown", &rack(leader)] {
            let data = racks.served(leader, &racks.request(other, 0))?;
            assert_eq!(data.error_code, ErrorCode::NONE);
            assert!(has_records(&data), "{other}");
            assert_eq!(data.preferred_read_replica, -1);
        }

        racks.cluster.kill(follower);
        wait_until(
            "the leader serves the dead follower's rack",
            || racks.fetch(leader, &rack(follower), 0),
            has_records,
        )?;
        Ok(())
    });
}

#[test]
fn a_follower_serves_only_its_rack_and_leaves_invalid_offsets_to_the_leader() {
    in_one_epoch(|racks| {
        for other in ["", "unknown", &rack(racks.leader)] {
            let data = racks.fetch(racks.follower, other, 0)?;
            assert_eq!(data.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            assert_eq!(data.preferred_read_replica, -1);
        }

        racks.sent_back_with(ErrorCode::OFFSET_NOT_AVAILABLE, RECORDS + 1)?;
        let too_high = racks.request(&rack(racks.follower), RECORDS + 1);
        let data = racks.served(racks.leader, &too_high)?;
        assert_eq!(data.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(data.preferred_read_replica, -1);

        let delete = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: TOPIC.into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset: 2,
                }],
            }],
            timeout_ms: 10_000,
        };
        let deleted = wait_until(
            "the leader handles the deletion",
            || racks.ask(racks.leader, |it| it.ask(&delete)),
            |it| it.topics[0].partitions[0].error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER,
        )?;
        assert_eq!(deleted.topics[0].partitions[0].error_code, ErrorCode::NONE);
        racks.sent_back_with(ErrorCode::OFFSET_OUT_OF_RANGE, 1)
    });
}

#[test]
fn a_follower_serves_a_matching_last_fetched_epoch_and_leaves_others_to_the_leader() {
    in_one_epoch(|racks| {
        let (leader, follower, epoch) = (racks.leader, racks.follower, racks.epoch);
        let fetch = |broker: i32, offset: i64, last_fetched_epoch: i32| {
            let mut request = racks.request(&rack(follower), offset);
            request.topics[0].partitions[0].last_fetched_epoch = last_fetched_epoch;
            racks.served(broker, &request)
        };
        wait_until(
            "the leader redirects",
            || fetch(leader, 1, epoch),
            |data| data.preferred_read_replica == follower,
        )?;
        wait_until(
            "the follower serves",
            || fetch(follower, 1, epoch),
            has_records,
        )?;

        for (offset, last_fetched_epoch) in [(1, epoch + 1), (RECORDS + 1, epoch)] {
            let data = fetch(follower, offset, last_fetched_epoch)?;
            assert_eq!(data.error_code, ErrorCode::NONE);
            assert_eq!(data.preferred_read_replica, leader);
            assert_eq!(data.diverging_epoch.end_offset, -1);
            assert!(!has_records(&data));

            let data = fetch(leader, offset, last_fetched_epoch)?;
            assert_eq!(data.preferred_read_replica, -1);
        }
        let diverging = fetch(leader, RECORDS + 1, epoch)?.diverging_epoch;
        assert_eq!((diverging.epoch, diverging.end_offset), (epoch, RECORDS));
        Ok(())
    });
}

#[test]
fn a_follower_that_loses_its_leader_ends_waiting_fetches_and_idle_sessions() {
    in_one_epoch(|mut racks| {
        let (leader, follower) = (racks.leader, racks.follower);
        let mut request = racks.request(&rack(follower), RECORDS);
        // The client gives up long before this.
        let waiting = FetchRequest {
            max_wait_ms: 600_000,
            ..request.clone()
        };
        let mut waiter = racks.connect(follower);
        waiter.send(VERSION, &waiting);

        let mut client = racks.connect(follower);
        request.session_epoch = 0;
        request.session_id = client.ask_in(VERSION, &request).session_id;
        request.topics.clear();
        let mut poll = || {
            request.session_epoch += 1;
            partition(&client.ask_in(VERSION, &request))
        };
        wait_until("the partition is idle", &mut poll, Option::is_none)?;

        // Without a majority, no election changes the follower's watermarks.
        racks.cluster.kill(follower % 3 + 1);
        racks.cluster.kill(leader);
        let idle = wait_until("the session reports the partition", poll, Option::is_some)?;
        let waited = partition(&waiter.receive(VERSION))?;
        for data in [idle, waited].map(Option::unwrap) {
            assert_eq!(data.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            assert_eq!(data.preferred_read_replica, leader);
        }
        Ok(())
    });
}

#[test]
fn librdkafka_is_not_left_at_a_former_leader() {
    in_one_epoch(|racks| {
        let fetch = |broker: i32, epoch: i32| {
            racks.ask(broker, |client| {
                client.ask(&api_versions("librdkafka", "2"));
                let metadata = client.ask(&MetadataRequest {
                    topics: None,
                    ..Default::default()
                });
                let mut request = racks.request(&rack(racks.leader), 0);
                request.topics[0].topic_id = metadata.topics[0].topic_id;
                request.topics[0].partitions[0].current_leader_epoch = epoch;
                client.ask(&request).responses[0].partitions[0].clone()
            })
        };
        let fenced = wait_until(
            "the leader rejects the previous epoch",
            || fetch(racks.leader, racks.epoch - 1),
            |data| data.error_code == ErrorCode::FENCED_LEADER_EPOCH,
        )?;
        assert_eq!(fenced.current_leader.leader_id, -1);
        wait_until(
            "a broker in another rack redirects to the leader",
            || fetch(racks.follower, racks.epoch),
            |data| data.preferred_read_replica == racks.leader,
        )?;
        Ok(())
    });
}

#[test]
fn librdkafka_that_ignores_the_leader_sees_the_partition_leaderless_once() {
    in_one_epoch(|racks| {
        for is_producer in [true, false] {
            let mut client = racks.connect(racks.follower);
            client.ask(&api_versions("librdkafka", "2"));
            let ask = || {
                if is_producer {
                    let _ = client.try_produce(TOPIC, 0, 1, 10);
                } else {
                    client.ask_in(VERSION, &racks.request("", 0));
                }
                let seen = [leadership(&mut client), leadership(&mut client)];
                racks.ask(racks.follower, |_| seen)
            };
            wait_until("the routing is reset", ask, |seen| {
                *seen == [None, Some((racks.leader, racks.epoch))]
            })?;
        }
        Ok(())
    });
}
