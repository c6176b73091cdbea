//! The page for producing a single record.

use bytes::Bytes;
use maud::html;
use ottla_admin_client::AdminError;
use ottla_admin_client::impact;
use ottla_admin_client::serdes::{Part, SchemaCache, TopicSubjects};
use ottla_client::Client;
use ottla_client::partitioner::Partitioner;
use ottla_client::sender::Sender;
use ottla_notation::units::now_ms;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::NewRecord;

use super::produce_schemas::{SCHEMA_FORMAT, encode, offer_schema, requested_encoder};
use super::tabs::{Tab, requested_topic, topic_page_without_activity};
use crate::binary::from_hex;
use crate::confirmation::{Confirmation, PlanResult};
use crate::page_request::{PageRequest, PageResult, done, link};
use crate::show::{choice, input};

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    let key = offer_schema(client, &name, Part::Key).await;
    let value = offer_schema(client, &name, Part::Value).await;
    let controls = html! {
        (input("Key", "key", "", "none"))
        (choice("Key format", "key_as", &["text", SCHEMA_FORMAT], key.format))
        (input("Partition", "partition", "", "by key"))
        (choice("Value format", "as", &["text", "json", SCHEMA_FORMAT, "hex", "null"], value.format))
        label { "Value" textarea name="value" rows="8" spellcheck="false" autofocus {} }
        label { "Headers, one name=value per line" textarea name="headers" rows="2" spellcheck="false" {} }
        details { summary { "Schema options" } (key.fields) (value.fields) }
        button.primary { "Produce" }
    };
    let form = visit.form("/produce", &[("topic", &name)], &controls);
    let body = html! { div.produce { h2 { "Produce a record" } (key.note) (value.note) (form) } };
    topic_page_without_activity(visit, &topic, Tab::Produce, &body)
}

pub(crate) async fn send<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let (name, topic) = requested_topic(visit, client).await?;
    let value = visit.read("value", |_| value(visit.field("value"), visit.field("as")))?;
    let headers = visit.read("headers", |_| headers(visit.field("headers")))?;
    let key = Some(Bytes::from(visit.field("key").to_owned())).filter(|key| !key.is_empty());

    let cache = SchemaCache::new(&visit.site.budget);
    let key_encoder = requested_encoder(visit, client, &cache, &name, Part::Key).await?;
    let value_encoder = requested_encoder(visit, client, &cache, &name, Part::Value).await?;
    let mut schemas = String::new();
    for (part, is_present, encoder) in [
        ("key", key.is_some(), &key_encoder),
        ("value", value.is_some(), &value_encoder),
    ] {
        if let Some(encoder) = encoder.as_ref().filter(|_| is_present) {
            schemas += &format!(" Its {part} has schema {}.", encoder.id);
        }
    }
    let encoded = encode(
        visit,
        (key, key_encoder),
        (value.map(Bytes::from), value_encoder),
        &headers,
        TopicSubjects::find(client, &name).await,
    )
    .await?;

    // A record cannot be taken back, so its warnings come before it is written.
    let warnings = [&encoded.warnings[..], &encoded.schema_warnings].concat();
    let effect = (!warnings.is_empty())
        .then(|| format!("write a record to topic {name} that may differ from what you meant"));
    let mut impact = impact::of_effects(client, Vec::from_iter(effect)).await;
    impact.warnings = warnings;
    let confirmation = Confirmation::new(
        "Produce anyway",
        link("/produce", &[("topic", &name)]),
        impact,
    )
    .with_details(html! { p { (schemas) } });
    for warning in &encoded.schema_warnings {
        schemas += &format!(" Warning: {warning}.");
    }
    Ok(confirmation.plan(async move {
        let record = NewRecord {
            timestamp: now_ms(),
            key: encoded.key.as_deref(),
            value: encoded.value.as_deref(),
            headers: &headers,
        };
        let place = write_record(visit, client, topic, &record).await?;
        done(
            format!("The message was written to {place}.{schemas}"),
            link("/messages", &[("topic", &name)]),
        )
    }))
}

/// Returns the record's partition and offset as text.
async fn write_record(
    visit: &PageRequest,
    client: &Client,
    topic: MetadataResponseTopic,
    record: &NewRecord<'_>,
) -> Result<String, AdminError> {
    let mut partitioner = Partitioner::new(&topic, visit.number("partition")?)?;
    (0..rand::random_range(0..topic.partitions.len().max(1))).for_each(|_| partitioner.advance());
    let partition = partitioner.partition(record.key);

    let mut sender = Sender::new(
        visit
            .site
            .connect(visit.session.login.as_ref(), client.timeout())
            .await?,
        topic,
        -1,
    );
    // Use an idempotent producer so that a retry cannot duplicate the record.
    sender.become_idempotent().await?;
    let mut batch = sender.batch(partition, Compression::None);
    batch.push(record);
    sender.send([(partition, batch)].into()).await?;

    let offset = sender
        .written()
        .get(&partition)
        .and_then(|written| written.first_offset);
    let at = offset
        .map(|offset| format!(", at offset {offset}"))
        .unwrap_or_default();
    Ok(format!("partition {partition}{at}"))
}

fn value(typed: &str, form: &str) -> Result<Option<Vec<u8>>, String> {
    // Browsers submit every line ending as CR LF, regardless of what was typed.
    let text = typed.replace("\r\n", "\n");
    match form {
        "text" | "" | SCHEMA_FORMAT => Ok(Some(text.into())),
        "json" => match serde_json::from_str::<serde::de::IgnoredAny>(&text) {
            Ok(_) => Ok(Some(text.into())),
            Err(error) => Err(format!("invalid JSON: {error}")),
        },
        "hex" => from_hex(&text).map(Some),
        "null" if text.is_empty() => Ok(None),
        _ => Err("must be empty if the format is null".to_owned()),
    }
}

type Header<'a> = (&'a str, Option<&'a [u8]>);

fn headers(typed: &str) -> Result<Vec<Header<'_>>, String> {
    let lines = typed
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty());
    let pairs = lines.map(|(at, line)| {
        line.split_once('=')
            .ok_or(format!("line {} is not name=value", at + 1))
    });
    pairs
        .map(|pair| pair.map(|(name, value)| (name.trim(), Some(value.as_bytes()))))
        .collect()
}
