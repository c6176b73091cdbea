//! Produces the records of one topic of the demo.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use ottla_admin_client::serdes::Encoder;
use ottla_cli_common::connect::Failure;
use ottla_client::OffsetSpec;
use ottla_client::partitioner::Partitioner;
use ottla_client::sender::Sender;
use ottla_notation::units::now_ms;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::NewRecord;
use ottla_schema::Input;
use ottla_schema::json::Json;
use tokio::time::{MissedTickBehavior, interval};

use super::catalog::{Feed, PAYMENTS};
use super::target::DemoTarget;

/// The interval between batches. The brokers' CPU use depends on batches, not on records.
const TICK: Duration = Duration::from_secs(1);
const TRANSACTIONAL_ID: &str = "shop-payments";
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);
const ACKS_ALL: i16 = -1;

pub(super) async fn run(
    target: &DemoTarget,
    feed: &Feed,
    payments: &Encoder,
) -> Result<Infallible, Failure> {
    let mut client = target.client().await?;
    let topic = client.topic(feed.topic, false).await?;
    let mut partitioner = Partitioner::new(&topic, None)?;
    // Continue after the existing records, so that order ids are not reused.
    let partitions: Vec<i32> = topic
        .partitions
        .iter()
        .map(|it| it.partition_index)
        .collect();
    let ends = client
        .list_offsets(&topic, &partitions, OffsetSpec::End)
        .await?;
    let mut number: i64 = ends.values().map(|end| end.offset).sum();

    let encoder = (feed.topic == PAYMENTS).then_some(payments);
    let mut sender = Sender::new(client, topic, ACKS_ALL);
    if encoder.is_some() {
        sender
            .become_transactional(TRANSACTIONAL_ID, TRANSACTION_TIMEOUT, true)
            .await?;
    } else {
        sender.become_idempotent().await?;
    }

    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut due = 1.0;
    loop {
        ticks.tick().await;
        let timestamp = now_ms();
        due += feed.rate * load_factor(timestamp, feed.rate);

        let mut batches = BTreeMap::new();
        while due >= 1.0 {
            let record = (feed.record)(number, timestamp);
            due -= 1.0;
            number += 1;

            let value = record.value.map(|it| encode(it, encoder)).transpose()?;
            let key = record.key.as_deref().map(str::as_bytes);
            let headers = record.headers.iter();
            let headers: Vec<_> = headers
                .map(|(name, it)| (*name, Some(it.as_bytes())))
                .collect();
            let partition = partitioner.partition(key);
            let batch = batches
                .entry(partition)
                .or_insert_with(|| sender.batch(partition, Compression::None));
            batch.push(&NewRecord {
                timestamp,
                key,
                value: value.as_deref(),
                headers: &headers,
            });
        }
        if !batches.is_empty() {
            partitioner.advance();
            sender.send(batches).await?;
            sender.commit().await?;
        }
    }
}

/// Returns a factor around 1 that gives the charts a shape: a slow wave, plus some noise.
fn load_factor(time_ms: i64, phase: f64) -> f64 {
    let wave = (time_ms as f64 / 30_000.0 + phase).sin();
    1.0 + 0.35 * wave + rand::random_range(-0.15..0.15)
}

fn encode(value: String, encoder: Option<&Encoder>) -> Result<Vec<u8>, Failure> {
    let Some(encoder) = encoder else {
        return Ok(value.into_bytes());
    };
    let invalid = |problem: String| Failure::Data {
        what: "a payment".to_owned(),
        problem,
    };
    let json = Json::parse(&value).map_err(|error| invalid(error.to_string()))?;
    let encoded = encoder.encode(&json, Input::Json);
    encoded.map_err(|error| invalid(error.to_string()))
}
