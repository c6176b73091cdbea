//! A client connection on our own codec, and the requests that tests send.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::create_topics::CreatableTopic;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{ApiVersionsRequest, CreateTopicsRequest, ProduceRequest};
use ottla_protocol::record::{BatchBuilder, NewRecord};
use ottla_protocol::value::Records;
use ottla_protocol::wire::{Message, Request, Response};

use super::connection::{Connection, Reply};

/// The response timeout.
const PATIENCE: Duration = Duration::from_secs(30);

pub struct Client {
    /// The underlying connection, for sending raw bytes.
    pub connection: Connection,
    correlation_id: i32,
    client_id: String,
}

impl Client {
    pub fn connect(address: SocketAddr) -> Self {
        Self {
            connection: Connection::open(address, PATIENCE),
            correlation_id: 0,
            client_id: "test".to_owned(),
        }
    }

    /// Sets the client id of the requests that follow.
    pub fn set_client_id(&mut self, client_id: &str) -> &mut Self {
        client_id.clone_into(&mut self.client_id);
        self
    }

    /// Sends a request in the newest version in which topics have names, and returns the response.
    pub fn ask<R: Request>(&mut self, request: &R) -> R::Response {
        self.ask_in(newest_with_names::<R>(), request)
    }

    /// Sends a request in that version and returns the response.
    pub fn ask_in<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request);
        self.receive::<R::Response>(version)
    }

    /// Like [`Client::ask`], but returns `None` if the broker closes the connection or times out.
    pub fn try_ask<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        self.try_ask_in(newest_with_names::<R>(), request)
    }

    /// Like [`Client::ask_in`], but returns `None` if the broker closes the connection or times
    /// out.
    pub fn try_ask_in<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.send(version, request);
        self.try_receive(version).ok()
    }

    pub fn send<R: Request>(&mut self, version: i16, request: &R) {
        self.correlation_id += 1;
        let frame = encode_request(
            version,
            self.correlation_id,
            Some(self.client_id.as_str()),
            request,
        )
        .unwrap();
        self.connection.send(&frame.concat());
    }

    pub fn receive<R: Response>(&mut self, version: i16) -> R {
        self.try_receive(version)
            .unwrap_or_else(|reply| panic!("no {}: {reply:?}", R::NAME))
    }

    /// Returns the response to the last request, or the outcome that occurred instead.
    fn try_receive<R: Response>(&mut self, version: i16) -> Result<R, Reply> {
        match self.connection.receive() {
            Reply::Frame(frame) => {
                let (correlation_id, response) = decode_response(frame, version).unwrap();
                assert_eq!(
                    correlation_id, self.correlation_id,
                    "answers come in the order of requests"
                );
                Ok(response)
            }
            nothing => Err(nothing),
        }
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32) -> TopicId {
        let topics = vec![topic(name, partitions)];
        let response = self.ask(&CreateTopicsRequest {
            topics,
            ..Default::default()
        });
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::NONE,
            "{:?}",
            response.topics[0].error_message
        );
        response.topics[0].topic_id
    }

    /// Appends a batch of `records` records with values of `bytes` bytes, and returns its first
    /// offset.
    pub fn produce(&mut self, topic: &str, partition: i32, records: i64, bytes: usize) -> i64 {
        self.try_produce(topic, partition, records, bytes).unwrap()
    }

    /// Like [`Client::produce`], but returns the error if the broker rejects the batch.
    pub fn try_produce(
        &mut self,
        topic: &str,
        partition: i32,
        records: i64,
        bytes: usize,
    ) -> Result<i64, ErrorCode> {
        let response = self.ask(&produce(topic, partition, -1, batch(1000, records, bytes)));
        let answer = &response.responses[0].partition_responses[0];
        if answer.error_code.is_error() {
            Err(answer.error_code)
        } else {
            Ok(answer.base_offset)
        }
    }
}

/// Returns the newest version with topic names. Later versions of four APIs use only ids and are
/// tested separately.
fn newest_with_names<R: Request>() -> i16 {
    match R::API {
        ApiKey::Produce => 12,
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => 9,
        ApiKey::TxnOffsetCommit => 5,
        api => *api.spec().versions.end(),
    }
}

/// The ApiVersions request of a client with this software.
pub fn api_versions(name: &str, version: &str) -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: name.into(),
        client_software_version: version.into(),
        ..Default::default()
    }
}

/// A topic to create.
pub fn topic(name: &str, partitions: i32) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: 1,
        ..Default::default()
    }
}

/// A request to append these bytes to a partition.
pub fn produce(topic: &str, partition: i32, acks: i16, batch: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData {
        index: partition,
        records: Some(Records::from(batch)),
    }];
    let topic_data = vec![TopicProduceData {
        name: topic.into(),
        partition_data,
        ..Default::default()
    }];
    ProduceRequest {
        acks,
        timeout_ms: 30_000,
        topic_data,
        ..Default::default()
    }
}

/// A batch whose records' timestamps go up by 1 from `timestamp`.
pub fn batch(timestamp: i64, records: i64, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    let value = vec![b'v'; bytes];
    for number in 0..records {
        builder.push(&NewRecord {
            timestamp: timestamp + number,
            value: Some(&value),
            ..Default::default()
        });
    }
    builder.build()
}

pub fn versions<M: Message>() -> impl Iterator<Item = i16> {
    M::API.spec().versions.clone()
}
