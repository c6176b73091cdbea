//! A broker, hostile peers, and an honest client that works beside them.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_base::ids::TopicId;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};

use crate::support::client::{Client, batch, produce};
use crate::support::connection::Connection;
use crate::support::process::Process;

/// The timeout for conditions that a test waits for.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The honest client's response timeout. It is far longer than a loaded machine needs, and far
/// shorter than a hostile frame may take.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Settings that enable connection logging and retain records dated 1970.
const SETTINGS: [(&str, &str); 2] = [
    ("LOG_LEVEL", "info,ottla::server=debug,openraft=error"),
    ("TOPICS_RETENTION_MS", "-1"),
];

/// A broker that logs why it closes a connection.
pub struct Broker(Process);

impl Broker {
    /// Starts a broker with these settings, like `LIMITS_CONNECTIONS`.
    pub fn start(settings: &[(&str, &str)]) -> Self {
        Self(Process::start(&[&SETTINGS[..], settings].concat()))
    }

    /// Starts a broker whose anonymous memory is only what it uses.
    pub fn start_without_retained_memory(settings: &[(&str, &str)]) -> Self {
        Self(Process::start_without_retained_memory(
            &[&SETTINGS[..], settings].concat(),
        ))
    }

    /// Starts a broker with a hard limit of `limit` open files.
    pub fn start_with_descriptors(limit: u32, settings: &[(&str, &str)]) -> Self {
        Self(Process::start_with_descriptors(
            limit,
            &[&SETTINGS[..], settings].concat(),
        ))
    }

    pub fn peer(&self) -> Connection {
        Connection::open(self.address(), PATIENCE)
    }

    /// Returns the broker's anonymous memory: all but mapped files.
    pub fn anonymous_bytes(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id())).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"))
            .unwrap();
        line.trim()
            .strip_suffix(" kB")
            .unwrap()
            .parse::<usize>()
            .unwrap()
            << 10
    }

    /// Starts an honest client, which works from now on.
    pub fn start_honest_client(&self) -> HonestClient {
        HonestClient::start(self.connect())
    }
}

impl Deref for Broker {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.0
    }
}

const TOPIC: &str = "honest";

/// An honest client: produces a record and reads it back, until it is told to stop.
pub struct HonestClient {
    stop: Arc<AtomicBool>,
    turns: Arc<(Mutex<i64>, Condvar)>,
    thread: Option<JoinHandle<Client>>,
    topic: TopicId,
}

impl HonestClient {
    fn start(mut client: Client) -> Self {
        let topic = client.create_topic(TOPIC, 1);
        let (stop, turns) = (
            Arc::<AtomicBool>::default(),
            Arc::<(Mutex<i64>, Condvar)>::default(),
        );
        let (stopping, turned) = (Arc::clone(&stop), Arc::clone(&turns));
        let thread = std::thread::spawn(move || {
            while !stopping.load(Ordering::Relaxed) {
                let turn = *turned.0.lock().unwrap();
                let began = Instant::now();
                assert_eq!(
                    client.produce(TOPIC, 0, 1, 100),
                    turn,
                    "every record acknowledged so far is there"
                );
                assert_eq!(first_offset(&mut client, topic, turn), Some(turn));
                assert!(
                    began.elapsed() < ANSWER_MAX,
                    "the honest client had to wait {:?}",
                    began.elapsed()
                );
                *turned.0.lock().unwrap() += 1;
                turned.1.notify_all();
            }
            client
        });
        Self {
            stop,
            turns,
            thread: Some(thread),
            topic,
        }
    }

    /// Waits until the client has produced and read `records` more records.
    pub fn assert_progress(&self, records: i64) {
        let mut turn = self.turns.0.lock().unwrap();
        // The current record may have been started before this call.
        let wanted = *turn + 1 + records;
        let until = Instant::now() + PATIENCE;
        while *turn < wanted {
            assert!(
                !self.thread.as_ref().unwrap().is_finished(),
                "the honest client has failed"
            );
            assert!(Instant::now() < until, "the honest client goes on");
            turn = self
                .turns
                .1
                .wait_timeout(turn, Duration::from_millis(100))
                .unwrap()
                .0;
        }
    }

    /// Stops the client; every acknowledged record must be there.
    pub fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let mut client = self.thread.take().unwrap().join().unwrap();
        let records = *self.turns.0.lock().unwrap();
        for offset in 0..records {
            assert_eq!(
                first_offset(&mut client, self.topic, offset),
                Some(offset),
                "lost-write: {offset} of {records}"
            );
        }
    }
}

/// The base offset of the first batch that a fetch from `offset` returns.
fn first_offset(client: &mut Client, topic_id: TopicId, offset: i64) -> Option<i64> {
    let partition = FetchPartition {
        fetch_offset: offset,
        partition_max_bytes: 1,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic_id,
        partitions: vec![partition],
        ..Default::default()
    };
    let request = FetchRequest {
        max_bytes: 1,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let response = client.ask(&request);
    let records = response.responses[0].partitions[0]
        .records
        .clone()?
        .into_bytes();
    records.first_chunk().map(|base| i64::from_be_bytes(*base))
}

/// A whole frame: size, API key, version, correlation id 1, no client id, and a body. The tags of a
/// flexible header belong to the body.
pub fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut frame = frame_start(i32::try_from(body.len() + 10).unwrap(), key, version);
    frame.extend_from_slice(body);
    frame
}

/// The beginning of a frame that announces this size.
pub fn frame_start(size: i32, key: i16, version: i16) -> Vec<u8> {
    let mut front = size.to_be_bytes().to_vec();
    front.extend_from_slice(&key.to_be_bytes());
    front.extend_from_slice(&version.to_be_bytes());
    front.extend_from_slice(&[0, 0, 0, 1, 0xff, 0xff]);
    front
}

/// A valid Produce request of one record, as a frame.
pub fn produce_frame(topic: &str, acks: i16) -> Vec<u8> {
    let request = produce(topic, 0, acks, batch(1000, 1, 100));
    ottla_protocol::frame::encode_request(11, 1, None, &request)
        .unwrap()
        .concat()
}
