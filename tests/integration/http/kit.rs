//! A broker with both HTTP ports, and the schemas that the tests share.

use bytes::Bytes;
use ottla_protocol::record::{BatchBuilder, NewRecord, Record, read_records};

use super::client::Http;
use crate::security::requests::{FETCH, OK, TOPIC, fetch, set_config};
use crate::security::site::{Settings, Site};
use crate::support::client::Client;
use crate::support::process::Process;

pub const PORTS: [(&str, &str); 2] = [
    ("REGISTRY_LISTEN", "127.0.0.1:0"),
    ("GATEWAY_LISTEN", "127.0.0.1:0"),
];

/// The variables of every script. The Avro and JSON texts are canonical.
const SCHEMAS: [(&str, &str); 9] = [
    ("STRING", r#""string""#),
    ("INT", r#""int""#),
    (
        "V1",
        r#"{"type":"record","name":"User","namespace":"shop","fields":[{"name":"name","type":"string"}]}"#,
    ),
    (
        "V2",
        r#"{"type":"record","name":"User","namespace":"shop","fields":[{"name":"name","type":"string"},{"name":"age","type":"int","default":0}]}"#,
    ),
    (
        "NO_DEFAULT",
        r#"{"type":"record","name":"User","namespace":"shop","fields":[{"name":"name","type":"string"},{"name":"city","type":"string"}]}"#,
    ),
    (
        "ORDER",
        r#"{"type":"record","name":"Order","fields":[{"name":"buyer","type":"shop.User"}]}"#,
    ),
    (
        "JSON",
        r#"{"title":"Item","type":"object","properties":{"count":{"type":"integer"}},"required":["count"]}"#,
    ),
    (
        "PROTO",
        r#"syntax = "proto3"; package shop; message First { string name = 1; } message Second { int32 count = 1; }"#,
    ),
    ("BROKEN", r#"{"type":"record""#),
];

pub struct Broker {
    pub process: Process,
    pub registry: Http,
    pub gateway: Http,
}

impl Broker {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    pub fn start_with(settings: Settings<'_>) -> Self {
        Self::of(Process::start(
            &[&PORTS[..], &[("TOPICS_RETENTION_MS", "-1")], settings].concat(),
        ))
    }

    pub fn secured(site: &Site, settings: Settings<'_>) -> Self {
        Self::of(site.process(&[&PORTS[..], settings].concat()))
    }

    pub fn of(process: Process) -> Self {
        let http = |name| {
            let http = Http::new(process.port(name).unwrap());
            SCHEMAS
                .iter()
                .fold(http, |http, (name, text)| http.define(name, text))
        };
        Self {
            registry: http("registry"),
            gateway: http("gateway"),
            process,
        }
    }

    /// Creates a topic, and returns the client that did.
    pub fn topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Client {
        let mut client = self.process.connect();
        client.create_topic(name, partitions);
        for (config, value) in configs {
            assert_eq!(
                set_config(&mut client, TOPIC, name, config, value),
                OK,
                "{config}"
            );
        }
        client
    }

    /// Returns the records of the batch that has this offset, as a Kafka consumer gets them.
    pub fn batch_at(&self, topic: &str, offset: i64) -> Vec<Record> {
        let mut request = fetch(topic, offset);
        request.max_bytes = 1;
        let mut response = self.process.connect().ask_in(FETCH, &request);
        let batch = response.responses[0].partitions[0]
            .records
            .take()
            .unwrap()
            .into_bytes();
        read_records(&batch, 1 << 24)
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }

    /// Returns the values of the batch that has this offset.
    pub fn values_at(&self, topic: &str, offset: i64) -> Vec<Bytes> {
        self.batch_at(topic, offset)
            .into_iter()
            .map(|it| it.value.unwrap())
            .collect()
    }
}

/// Prefixes a payload with a schema id.
pub fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

pub fn batch_of(mut builder: BatchBuilder, records: &[NewRecord<'_>]) -> Bytes {
    records.iter().for_each(|record| builder.push(record));
    builder.build()
}
