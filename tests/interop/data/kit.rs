//! A broker with librdkafka's clients, and commands whose input is a file or a pipe.

use std::collections::BTreeMap;
use std::io::{Seek, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Output;
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use serde_json::Value;

use crate::support::cli;
use crate::support::process::Process;

pub const PATIENCE: Duration = Duration::from_secs(60);
/// The compression codecs, ordered by id.
pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// The parts of a record that must be preserved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub timestamp: i64,
}

/// The records of each partition, in order.
pub type Records = BTreeMap<i32, Vec<Record>>;

impl Record {
    pub fn text(key: &str, value: &str) -> Self {
        Self {
            key: Some(key.into()),
            value: Some(value.into()),
            ..Self::varied(0)
        }
    }

    /// Builds records that cover all combinations of null, empty, text and binary data, repeated
    /// headers, and non-monotonic timestamps.
    pub fn varied(number: usize) -> Self {
        let bytes = |kind: usize| match kind % 5 {
            0 => None,
            1 => Some(Vec::new()),
            2 => Some(
                format!("{number} \"ü\"\\\r\n\0\u{feff}😀 {}", "again ".repeat(40)).into_bytes(),
            ),
            3 => Some((0..=255).cycle().skip(number).take(300).collect()),
            _ => Some(br#"{"ottla":"end"}"#.to_vec()),
        };
        Self {
            key: bytes(number),
            value: bytes(number / 5),
            headers: (0..number % 4)
                .map(|at| (["h", "h", "ü"][at].to_owned(), bytes(number + at)))
                .collect(),
            timestamp: 1_700_000_000_000 + i64::try_from(number * 7919 % 1000).unwrap(),
        }
    }
}

pub struct Broker(pub Process);

impl Broker {
    /// A broker whose topics keep records for ever, since those of the tests are old.
    pub fn start() -> Self {
        Self::with_retention("-1")
    }

    pub fn with_retention(ms: &str) -> Self {
        Self(Process::start(&[
            ("GROUPS_INITIAL_REBALANCE_DELAY_MS", "0"),
            ("TOPICS_RETENTION_MS", ms),
        ]))
    }

    /// Runs a command that must succeed, and returns its output. The arguments have no spaces in
    /// them.
    pub fn run(&self, arguments: &str, input: &[u8]) -> String {
        stdout(self.attempt(arguments, input))
    }

    pub fn attempt(&self, arguments: &str, input: &[u8]) -> Output {
        with_file(self.0.address(), arguments, input)
    }

    pub fn json(&self, arguments: &str, input: &[u8]) -> Value {
        serde_json::from_str(&self.run(&format!("{arguments} --format json"), input)).unwrap()
    }

    pub fn export(&self, arguments: &str) -> Vec<u8> {
        self.run(&format!("topic export {arguments}"), b"")
            .into_bytes()
    }

    pub fn has_topic(&self, name: &str) -> bool {
        self.attempt(&format!("topic describe {name}"), b"")
            .status
            .success()
    }

    /// The configs that are set on a topic, as `KEY=VALUE`.
    pub fn own_configs(&self, topic: &str) -> Vec<String> {
        let described = self.json(&format!("topic describe {topic}"), b"");
        let own = described["topics"][0]["configs"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["source"] == "topic");
        own.map(|it| {
            format!(
                "{}={}",
                it["name"].as_str().unwrap(),
                it["value"].as_str().unwrap()
            )
        })
        .collect()
    }

    fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", self.0.address().to_string())
            .set("broker.address.family", "v4");
        config.set("message.max.bytes", "10000000");
        config
    }

    pub fn producer(&self, settings: &[(&str, &str)]) -> BaseProducer {
        let mut config = self.config();
        config.extend(
            settings
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
        );
        config.set("enable.idempotence", "true").create().unwrap()
    }

    fn consumer(&self, group: &str) -> BaseConsumer {
        let mut config = self.config();
        config
            .set("group.id", group)
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true");
        config
            .set("fetch.wait.max.ms", "10")
            .set("check.crcs", "true")
            .create()
            .unwrap()
    }

    /// Reads the committed records of a topic.
    pub fn read(&self, topic: &str) -> Records {
        self.read_from(topic, "reader", Offset::Beginning)
    }

    /// Reads what a group has not read yet.
    pub fn unread(&self, topic: &str, group: &str) -> Records {
        self.read_from(topic, group, Offset::Stored)
    }

    fn read_from(&self, topic: &str, group: &str, offset: Offset) -> Records {
        let consumer = self.consumer(group);
        let mut left = consumer
            .fetch_metadata(Some(topic), PATIENCE)
            .unwrap()
            .topics()[0]
            .partitions()
            .len();
        let mut partitions = TopicPartitionList::new();
        for partition in 0..left {
            partitions
                .add_partition_offset(topic, i32::try_from(partition).unwrap(), offset)
                .unwrap();
        }
        consumer.assign(&partitions).unwrap();
        let (mut records, until) = (Records::new(), Instant::now() + PATIENCE);
        while left > 0 {
            match consumer
                .poll(until.saturating_duration_since(Instant::now()))
                .expect("a record or the end")
            {
                Err(KafkaError::PartitionEOF(_)) => left -= 1,
                message => {
                    let message = message.unwrap();
                    records
                        .entry(message.partition())
                        .or_default()
                        .push(record(&message));
                }
            }
        }
        records
    }

    /// Commits an offset for each partition, in their order, with the group's name as metadata.
    pub fn commit(&self, group: &str, topic: &str, offsets: &[i64]) {
        let mut list = TopicPartitionList::new();
        for (partition, offset) in (0..).zip(offsets) {
            let mut element = list.add_partition(topic, partition);
            element.set_offset(Offset::Offset(*offset)).unwrap();
            element.set_metadata(group);
        }
        self.consumer(group)
            .commit(&list, CommitMode::Sync)
            .unwrap();
    }

    /// A group's offset in the first partition, and its metadata.
    pub fn committed(&self, group: &str, topic: &str) -> (Offset, String) {
        let mut list = TopicPartitionList::new();
        list.add_partition(topic, 0);
        let list = self
            .consumer(group)
            .committed_offsets(list, PATIENCE)
            .unwrap();
        (
            list.elements()[0].offset(),
            list.elements()[0].metadata().to_owned(),
        )
    }
}

fn record(message: &impl Message) -> Record {
    let headers = message
        .headers()
        .into_iter()
        .flat_map(|headers| (0..headers.count()).map(|at| headers.get(at)));
    Record {
        key: message.key().map(Vec::from),
        value: message.payload().map(Vec::from),
        headers: headers
            .map(|header| (header.key.to_owned(), header.value.map(Vec::from)))
            .collect(),
        timestamp: message.timestamp().to_millis().unwrap_or(-1),
    }
}

/// Produces records and waits for the broker's responses. The caller reads them back.
pub fn send(producer: &BaseProducer, topic: &str, records: &Records) {
    for (partition, record) in records
        .iter()
        .flat_map(|(partition, all)| all.iter().map(move |it| (partition, it)))
    {
        let header = |headers: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            headers.insert(Header {
                key,
                value: value.as_ref(),
            })
        };
        let mut sent = BaseRecord::<[u8], [u8]>::to(topic)
            .partition(*partition)
            .timestamp(record.timestamp);
        (sent.key, sent.payload) = (record.key.as_deref(), record.value.as_deref());
        sent.headers = Some(record.headers.iter().fold(OwnedHeaders::new(), header));
        producer.send(sent).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
}

/// Generates `count` records for each of `partitions`.
pub fn varied(partitions: &[i32], count: usize) -> Records {
    let of = |(at, partition): (usize, &i32)| {
        (
            *partition,
            (at * count..(at + 1) * count).map(Record::varied).collect(),
        )
    };
    partitions.iter().enumerate().map(of).collect()
}

/// Runs a command whose standard input is a file.
pub fn with_file(broker: SocketAddr, arguments: &str, input: &[u8]) -> Output {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input).unwrap();
    file.rewind().unwrap();
    cli::command(broker, &arguments.split_whitespace().collect::<Vec<_>>())
        .stdin(file)
        .output()
        .unwrap()
}

/// Runs a command that must not need a broker, against a test-owned port that never responds.
pub fn alone(arguments: &str, input: &[u8]) -> Output {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    with_file(silent.local_addr().unwrap(), arguments, input)
}

/// The keys and values that `produce` would make.
pub fn preview(flags: &str, input: &[u8]) -> Vec<(Option<String>, String)> {
    let printed = stdout(alone(&format!("produce t --dry-run {flags}"), input));
    let pair = |it: Value| {
        (
            it["key"].as_str().map(str::to_owned),
            it["value"].as_str().unwrap().to_owned(),
        )
    };
    printed
        .lines()
        .map(|line| pair(serde_json::from_str(line).unwrap()))
        .collect()
}

#[track_caller]
pub fn stdout(output: Output) -> String {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts the exit code, and that standard error has these words.
#[track_caller]
pub fn assert_told(output: &Output, code: i32, words: &str) {
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && told.contains(words),
        "{words:?}, {}: {told}",
        output.status
    );
}

pub fn utf_16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}
