//! Sends the cases' requests to a broker in order and records the responses.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::decode_response;
use ottla_protocol::messages::*;
use ottla_protocol::wire::{Request, Response};

use crate::beside_kafka::answer;
use crate::beside_kafka::ids::{self, Topics};
use crate::beside_kafka::link::{Door, Link};
use crate::beside_kafka::mapping::Mapping;
use crate::beside_kafka::recording::{Fields, Recording};
use crate::support::connection::Reply;

/// How long a Kafka broker may return stale state after its controller has confirmed a change.
const KAFKA_CATCHES_UP: Duration = Duration::from_millis(250);

/// The APIs that Kafka's broker passes on to its controller.
const CHANGES: &[ApiKey] = &[
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteTopics,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterClientQuotas,
    ApiKey::AlterUserScramCredentials,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
];

/// How long a broker takes to park a request that it cannot answer yet.
const PARKS_WITHIN: Duration = Duration::from_millis(100);

/// The broker implementation under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Apache Kafka, the reference implementation.
    Kafka,
    /// The Ottla broker.
    Ottla,
}

#[derive(Clone)]
pub struct Peer {
    door: Door,
    kind: Kind,
}

impl Peer {
    pub fn new(address: SocketAddr, kind: Kind) -> Self {
        Self {
            door: Door::plain(address),
            kind,
        }
    }

    fn connect(&self) -> Link {
        // When a Kafka handler fails, Kafka neither responds nor closes the connection. Ottla may
        // be slow on a busy machine.
        let patience = match self.kind {
            Kind::Kafka => Duration::from_secs(10),
            Kind::Ottla => Duration::from_secs(60),
        };
        self.door.open(patience)
    }

    /// Asserts that the broker has no topics: the cases create theirs, and must not touch a broker
    /// in use.
    pub fn assert_fresh(&self) {
        let topics = Run::new(self.clone())
            .ask(&MetadataRequest::default())
            .topics;
        assert!(
            topics.is_empty(),
            "{} has topics: record from a Kafka that was just started",
            self.door.address
        );
    }
}

/// A run of the cases against one broker.
pub struct Run {
    peer: Peer,
    connection: Link,
    correlation_id: i32,
    mapping: Mapping,
    topics: Topics,
    recording: Recording,
    case: String,
    has_changed: bool,
    /// Whether a created topic's default configs are recorded.
    pub with_defaults: bool,
}

impl Run {
    pub fn new(peer: Peer) -> Self {
        let connection = peer.connect();
        let mapping = Mapping::new(peer.door.address.port());
        Self {
            peer,
            connection,
            correlation_id: 0,
            mapping,
            topics: Topics::default(),
            recording: Recording::default(),
            case: String::new(),
            has_changed: false,
            with_defaults: false,
        }
    }

    /// Takes the responses recorded so far, before the next group of cases starts.
    pub fn take_recording(&mut self) -> Recording {
        self.mapping.forget_members();
        std::mem::take(&mut self.recording)
    }

    /// Switches to a new connection with the settings in `door`.
    pub fn enter(&mut self, door: Door) {
        self.mapping.learn_port(door.address.port());
        self.peer.door = door;
        self.reconnect();
    }

    /// Begins the case of that name.
    pub fn case(&mut self, name: &str) {
        name.clone_into(&mut self.case);
    }

    /// Sends a request in every version of its API and records the responses.
    pub fn step<R: Request + 'static>(&mut self, name: &str, request: impl Fn(i16) -> R)
    where
        R::Response: 'static,
    {
        self.step_in(name, R::API.spec().versions.clone(), request);
    }

    /// Sends a request in every version from `first` on and records the responses.
    pub fn step_from<R: Request + 'static>(
        &mut self,
        name: &str,
        first: i16,
        request: impl Fn(i16) -> R,
    ) where
        R::Response: 'static,
    {
        self.step_in(name, first..=*R::API.spec().versions.end(), request);
    }

    /// Sends a request in the given versions and records the responses.
    pub fn step_in<R: Request + 'static>(
        &mut self,
        name: &str,
        versions: impl IntoIterator<Item = i16>,
        request: impl Fn(i16) -> R,
    ) where
        R::Response: 'static,
    {
        for version in versions {
            self.step_once(name, version, &request(version));
        }
    }

    /// Sends a request in one version, then records and returns the response, if any.
    pub fn step_once<R: Request + 'static>(
        &mut self,
        name: &str,
        version: i16,
        request: &R,
    ) -> Option<R::Response>
    where
        R::Response: 'static,
    {
        let exchanged = self.exchange(version, request);
        let fields = match &exchanged {
            Ok(response) => {
                answer::fields(response, version, &mut self.mapping, self.with_defaults)
            }
            Err(what) => said(what),
        };
        self.write_down(name, R::API.key(), version, fields);
        exchanged.ok()
    }

    /// Records a response that was received without recording, such as the last one of a wait.
    pub fn record<R: Response + 'static>(&mut self, name: &str, version: i16, response: &R) {
        let fields = answer::fields(response, version, &mut self.mapping, self.with_defaults);
        self.write_down(name, R::API.key(), version, fields);
    }

    /// Sends a request that gets a response only on failure, and records the state of the
    /// connection.
    pub fn one_way<R: Request + 'static>(&mut self, name: &str, version: i16, request: &R) {
        self.send(version, request);
        let sent = self.correlation_id;
        self.send(0, &ApiVersionsRequest::default());
        let fields = match self.receive() {
            Ok(frame) if frame[..4] == (sent + 1).to_be_bytes() => said("nothing"),
            Ok(_) => {
                self.reconnect();
                said("an answer")
            }
            Err(what) => said(what),
        };
        self.write_down(name, R::API.key(), version, fields);
    }

    /// Sends a frame as it is, and records the frame that comes back.
    pub fn raw(&mut self, name: &str, api: i16, version: i16, frame: &[u8]) {
        self.connection.send(frame);
        let fields = match self.receive() {
            Ok(frame) => said(&hex(&frame)),
            Err(what) => said(what),
        };
        self.write_down(name, api, version, fields);
    }

    /// Sends a SASL message with only a length prefix, then records and returns the response.
    pub fn bare(&mut self, name: &str, message: &str) -> Option<Bytes> {
        let size = u32::try_from(message.len()).unwrap().to_be_bytes();
        self.connection.send(&[&size, message.as_bytes()].concat());
        let received = self.receive();
        let fields = match &received {
            Ok(frame) => said(
                &self
                    .mapping
                    .value("", "auth_bytes", &format!("{frame:?}"), 0),
            ),
            Err(what) => said(what),
        };
        self.write_down(name, ApiKey::SaslHandshake.key(), 0, fields);
        received.ok()
    }

    /// Records whether the connection is still usable, as a step of this API and version.
    pub fn is_open(&mut self, name: &str, api: ApiKey, version: i16) {
        let outcome = self.exchange(0, &ApiVersionsRequest::default());
        self.write_down(
            name,
            api.key(),
            version,
            said(outcome.err().unwrap_or("open")),
        );
    }

    /// Sends a pre-encoded request frame and records the response.
    pub fn as_bytes<R: Request + 'static>(&mut self, name: &str, version: i16, frame: &[u8])
    where
        R::Response: 'static,
    {
        self.connection.send(frame);
        let fields = match self.receive() {
            Ok(frame) => {
                let (_, response) = decode_response::<R::Response>(frame, version).unwrap();
                answer::fields(&response, version, &mut self.mapping, self.with_defaults)
            }
            Err(what) => said(what),
        };
        self.write_down(name, R::API.key(), version, fields);
    }

    /// Sends all requests before reading the first response, and records the responses.
    pub fn pipelined<R: Request + 'static>(&mut self, version: i16, requests: &[(&str, R)])
    where
        R::Response: 'static,
    {
        let before = self.correlation_id;
        requests
            .iter()
            .for_each(|(_, request)| self.send(version, request));
        self.correlation_id = before;
        for (name, _) in requests {
            self.correlation_id += 1;
            let frame = self
                .receive()
                .unwrap_or_else(|what| panic!("{what}: {name}"));
            let response = self.decode::<R::Response>(frame, version);
            let fields = answer::fields(&response, version, &mut self.mapping, self.with_defaults);
            self.write_down(name, R::API.key(), version, fields);
        }
    }

    /// Sends a request that blocks, performs an action on another connection, and records the
    /// response.
    pub fn parked<R: Request + 'static>(
        &mut self,
        name: &str,
        version: i16,
        request: &R,
        meanwhile: impl FnOnce(&mut Self),
    ) where
        R::Response: 'static,
    {
        self.send(version, request);
        let asked = self.correlation_id;
        let other = self.peer.connect();
        let waiting = std::mem::replace(&mut self.connection, other);
        // Give the broker time to park the request. Otherwise its response would reflect the later
        // state.
        std::thread::sleep(PARKS_WITHIN);
        meanwhile(self);
        self.connection = waiting;
        let fields = match self.receive() {
            Ok(frame) => {
                let (correlation_id, response) =
                    decode_response::<R::Response>(frame, version).unwrap();
                assert_eq!(correlation_id, asked, "the answer to what was asked");
                answer::fields(&response, version, &mut self.mapping, self.with_defaults)
            }
            Err(what) => said(what),
        };
        self.write_down(name, R::API.key(), version, fields);
    }

    /// Sends a request in its newest version, and records nothing.
    ///
    /// # Panics
    /// If there is no answer.
    pub fn ask<R: Request + 'static>(&mut self, request: &R) -> R::Response {
        self.ask_in(*R::API.spec().versions.end(), request)
    }

    /// Sends a request in `version` without recording it.
    pub fn ask_in<R: Request + 'static>(&mut self, version: i16, request: &R) -> R::Response {
        let response = self.exchange(version, request);
        response.unwrap_or_else(|what| panic!("{what}: {request:?}"))
    }

    /// Repeats a request until the expected response arrives, without recording. Used to wait for
    /// background work.
    pub fn await_answer<R: Request + 'static>(
        &mut self,
        request: &R,
        is_wanted: impl Fn(&R::Response) -> bool,
    ) -> R::Response {
        let mut response = self.ask(request);
        for pause_ms in 1..250 {
            if is_wanted(&response) {
                return response;
            }
            std::thread::sleep(Duration::from_millis(pause_ms));
            response = self.ask(request);
        }
        panic!("the answer to {request:?} never became what it must: {response:?}");
    }

    /// Returns the leader epoch of every partition that has kept its first leader.
    pub fn epoch(&mut self) -> i32 {
        self.mapping
            .epoch
            .expect("a group begins with `Run::learn_epoch`")
    }

    /// Learns the first leader epoch, which is 0 in Kafka and a Raft term in Ottla.
    pub fn learn_epoch(&mut self, topic: &str) {
        let topics = vec![metadata::MetadataRequestTopic {
            name: Some(topic.into()),
            ..Default::default()
        }];
        let request = MetadataRequest {
            topics: Some(topics),
            ..Default::default()
        };
        let has_leader = |response: &MetadataResponse| {
            response.topics[0].error_code == ErrorCode::NONE
                && response.topics[0].partitions[0].leader_id >= 0
        };
        let response = self.await_answer(&request, has_leader);
        self.mapping.epoch = Some(response.topics[0].partitions[0].leader_epoch);
    }

    /// Learns which topic has the id.
    pub fn know_topic(&mut self, name: &str, id: TopicId) {
        self.mapping.learn_topic(&id.to_string(), name);
        self.topics.insert(name.to_owned(), id);
    }

    /// Renumbers producers starting with `id`, so that a step's recording is the same in all
    /// versions.
    pub fn know_producer(&mut self, id: i64) {
        self.mapping.count_producers_from(id);
    }

    fn exchange<R: Request + 'static>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, &'static str> {
        self.send(version, request);
        let frame = self.receive()?;
        Ok(self.decode(frame, version))
    }

    /// Returns the next frame. If none arrives, reconnects and returns the reason.
    fn receive(&mut self) -> Result<Bytes, &'static str> {
        let what = match self.connection.receive() {
            Reply::Frame(frame) => return Ok(frame),
            Reply::Closed => "closed",
            Reply::Silence => "no answer",
        };
        self.reconnect();
        Err(what)
    }

    fn send<R: Request + 'static>(&mut self, version: i16, request: &R) {
        self.settle(R::API);
        self.correlation_id += 1;
        let frame = ids::encode(version, self.correlation_id, request, &self.topics);
        let frame = frame
            .unwrap_or_else(|error| panic!("{} version {version}: {error}: {request:?}", R::NAME));
        self.connection.send(&frame.concat());
    }

    fn decode<R: Response>(&self, frame: Bytes, version: i16) -> R {
        let (correlation_id, response) = decode_response(frame, version).unwrap();
        assert_eq!(
            correlation_id, self.correlation_id,
            "answers come in the order of requests"
        );
        response
    }

    /// Closes the connection and opens a new one.
    pub fn reconnect(&mut self) {
        self.connection = self.peer.connect();
    }

    fn write_down(&mut self, step: &str, api: i16, version: i16, fields: Fields) {
        let name = format!("{}: {step}", self.case);
        self.recording.add(&name, api, version, fields);
    }

    /// Waits until a change confirmed by Kafka's controller has reached the broker.
    fn settle(&mut self, next: ApiKey) {
        let is_change = CHANGES.contains(&next);
        if self.has_changed && !is_change && self.peer.kind == Kind::Kafka {
            std::thread::sleep(KAFKA_CATCHES_UP);
        }
        self.has_changed = is_change;
    }
}

fn said(what: &str) -> Fields {
    Fields::from([("(connection)".to_owned(), what.to_owned())])
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string takes everything");
    }
    text
}
