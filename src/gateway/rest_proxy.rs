//! The produce and metadata requests of Confluent's REST Proxy, version 2.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use ottla_admin::registry::{self, RegisteredSchema, escape};
use ottla_admin::serdes::{Encoder, SchemaChoice};
use ottla_client::OffsetSpec;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponsePartition;
use ottla_schema::Input;
use ottla_web::body::media_type;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::error::{ApiError, ApiResult, INVALID, INVALID_SCHEMA, PARTITION_NOT_FOUND};
use crate::produce::{YIELD_EVERY, at, decode_base64, encode, parse_tree};
use crate::producer::{self, OutgoingRecord, OutgoingRecords};
use crate::request::{Request, check_topic};
use crate::topics;

const KEY_SCHEMA_MISSING: u32 = 42201;
const VALUE_SCHEMA_MISSING: u32 = 42202;

fn reply(value: &Value) -> ApiResult<Response> {
    Ok((
        [(header::CONTENT_TYPE, "application/vnd.kafka.v2+json")],
        value.to_string(),
    )
        .into_response())
}

fn no_partition() -> ApiError {
    ApiError::new(PARTITION_NOT_FOUND, "Partition not found.")
}

pub(crate) async fn brokers(request: &Request) -> ApiResult<Response> {
    let mut session = request.session().await?;
    let brokers = session.client.metadata(Some(&[]), false).await?.brokers;
    session.give_back();
    reply(&json!({ "brokers": brokers.iter().map(|it| it.node_id).collect::<Vec<_>>() }))
}

pub(crate) async fn topics(request: &Request) -> ApiResult<Response> {
    reply(&topics::names(request).await?.into())
}

fn describe_partition(partition: &MetadataResponsePartition) -> Value {
    let replica = |id: &i32| json!({ "broker": id, "leader": *id == partition.leader_id, "in_sync": partition.isr_nodes.contains(id) });
    let replicas: Value = partition.replica_nodes.iter().map(replica).collect();
    json!({ "partition": partition.partition_index, "leader": partition.leader_id, "replicas": replicas })
}

pub(crate) async fn topic(request: &Request, name: &str) -> ApiResult<Response> {
    let mut session = request.session().await?;
    let topic = topics::metadata(&mut session.client, name).await?;
    let configs = match session.client.topic_configs(None, name).await {
        Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Vec::new(),
        other => other?,
    };
    session.give_back();
    let configs: Map<_, _> = configs
        .iter()
        .map(|it| (it.name.to_string(), it.value.as_deref().into()))
        .collect();
    let partitions: Value = topic.partitions.iter().map(describe_partition).collect();
    reply(&json!({ "name": name, "configs": configs, "partitions": partitions }))
}

pub(crate) async fn partitions(
    request: &Request,
    name: &str,
    only: Option<&str>,
) -> ApiResult<Response> {
    let mut session = request.session().await?;
    let topic = topics::metadata(&mut session.client, name).await?;
    session.give_back();
    match only {
        None => reply(&topic.partitions.iter().map(describe_partition).collect()),
        Some(index) => {
            let partition = index
                .parse()
                .ok()
                .and_then(|it: usize| topic.partitions.get(it));
            reply(&describe_partition(partition.ok_or_else(no_partition)?))
        }
    }
}

pub(crate) async fn offsets(request: &Request, name: &str, partition: &str) -> ApiResult<Response> {
    let partition = partition.parse().map_err(|_| no_partition())?;
    let mut session = request.session().await?;
    session.client.set_reads_committed(false);
    let start = topics::offsets(&mut session.client, name, &[partition], OffsetSpec::Start).await?;
    let end = topics::offsets(&mut session.client, name, &[partition], OffsetSpec::End).await?;
    session.give_back();
    reply(&json!({ "beginning_offset": start.get(&partition), "end_offset": end.get(&partition) }))
}

/// The embedded format that the media type names.
#[derive(Clone, Copy)]
enum Embedded {
    Json,
    Binary,
    /// No format is named. Strings are base64, as in Confluent's proxy, and other values are JSON,
    /// as rsyslog sends them.
    Unnamed,
    Schema(&'static str),
}

fn embedded_format(request: &Request) -> ApiResult<Embedded> {
    let given = media_type(&request.headers);
    let name = given
        .strip_prefix("application/vnd.kafka")
        .and_then(|it| it.strip_suffix("+json"));
    Ok(
        match name.map(|it| it.trim_end_matches(".v2").trim_end_matches(".v1")) {
            Some(".json") => Embedded::Json,
            Some(".binary") => Embedded::Binary,
            Some(".avro") => Embedded::Schema("AVRO"),
            Some(".jsonschema") => Embedded::Schema("JSON"),
            Some(".protobuf") => Embedded::Schema("PROTOBUF"),
            Some("") => Embedded::Unnamed,
            _ if matches!(&*given, "application/json" | "application/octet-stream") => {
                Embedded::Unnamed
            }
            _ => {
                let why = "The Content-Type must be application/vnd.kafka.FORMAT.v2+json, where FORMAT is json, binary, avro, jsonschema or protobuf.";
                return Err(ApiError::new(415, why));
            }
        },
    )
}

#[derive(Deserialize)]
struct ProduceBody<'a> {
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
    #[serde(borrow)]
    records: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
struct RecordBody<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

/// Returns the encoder for a request's keys or values. A schema that comes as text is registered.
async fn encoder(
    request: &Request,
    subject: &str,
    format: Embedded,
    (text, id): (Option<&str>, Option<i32>),
) -> ApiResult<Option<Encoder>> {
    let (Embedded::Schema(schema_type), true) = (format, text.is_some() || id.is_some()) else {
        return Ok(None);
    };
    let mut session = request.session().await?;
    let id = match id {
        Some(id) => id,
        None => {
            let (target, body) = (
                format!("/subjects/{}/versions", escape(subject)),
                json!({ "schema": text, "schemaType": schema_type }),
            );
            registry::call::<RegisteredSchema>(&mut session.client, "POST", &target, Some(&body))
                .await?
                .id
        }
    };
    let schemas = session.schemas.clone();
    let encoder = schemas
        .encoder(&mut session.client, SchemaChoice::Id(id, subject), None)
        .await?;
    session.give_back();
    if encoder.schema_type() != schema_type {
        let why = format!(
            "Schema {id} has the type {}, but the Content-Type needs {schema_type}.",
            encoder.schema_type()
        );
        return Err(ApiError::new(INVALID_SCHEMA, why));
    }
    Ok(Some(encoder))
}

fn convert(
    request: &Request,
    format: Embedded,
    (part, encoder): (&str, Option<&Encoder>),
    json: Option<&RawValue>,
) -> ApiResult<Option<Bytes>> {
    let Some(json) = json.map(RawValue::get) else {
        return Ok(None);
    };
    Ok(Some(match (format, encoder) {
        (Embedded::Schema(_), Some(encoder)) => {
            encode(encoder, part, &parse_tree(json)?, Input::Json)?
        }
        (Embedded::Schema(_), None) => {
            let code = if part == "key" {
                KEY_SCHEMA_MISSING
            } else {
                VALUE_SCHEMA_MISSING
            };
            return Err(ApiError::new(
                code,
                format!(
                    "it has a {part}, but the request has neither {part}_schema nor {part}_schema_id"
                ),
            ));
        }
        (Embedded::Json, _) => request.body.slice_ref(json.as_bytes()),
        (Embedded::Unnamed, _) if !json.starts_with('"') => request.body.slice_ref(json.as_bytes()),
        (Embedded::Binary | Embedded::Unnamed, _) => {
            let bytes = serde_json::from_str::<String>(json)
                .ok()
                .and_then(|it| decode_base64(&it).ok());
            bytes.ok_or_else(|| {
                ApiError::new(INVALID, format!("the {part} must be a base64 string"))
            })?
        }
    }))
}

pub(crate) async fn produce(
    request: &Request,
    topic: &str,
    partition: Option<&str>,
) -> ApiResult<Response> {
    let partition = partition
        .map(|it| it.parse().map_err(|_| no_partition()))
        .transpose()?;
    let (format, body) = (
        embedded_format(request)?,
        request.json::<ProduceBody<'_>>(INVALID)?,
    );
    if body.records.is_empty() {
        return Err(ApiError::new(INVALID, "The request has no records."));
    }
    check_topic(topic)?;
    let keys = encoder(
        request,
        &format!("{topic}-key"),
        format,
        (body.key_schema.as_deref(), body.key_schema_id),
    )
    .await?;
    let values = encoder(
        request,
        &format!("{topic}-value"),
        format,
        (body.value_schema.as_deref(), body.value_schema_id),
    )
    .await?;

    let mut records = OutgoingRecords::default();
    for (index, text) in body.records.iter().enumerate() {
        let mut push = || {
            let record: RecordBody<'_> = serde_json::from_str(text.get())
                .map_err(|error| ApiError::new(INVALID, error.to_string()))?;
            records.push(OutgoingRecord {
                partition: partition.or(record.partition),
                key: convert(request, format, ("key", keys.as_ref()), record.key)?,
                value: convert(request, format, ("value", values.as_ref()), record.value)?,
                ..OutgoingRecord::default()
            })
        };
        push().map_err(|error| at("Record", index, &error))?;
        if index % YIELD_EVERY == YIELD_EVERY - 1 {
            tokio::task::yield_now().await;
        }
    }

    let (written, outcome) = producer::write(request, topic, true, &records).await;
    let failure = outcome.as_ref().err();
    if let Some(error) = failure.filter(|_| written.is_empty()) {
        return Err(error.clone());
    }
    // Each record repeats the code, but only the response's own message gives the reason.
    let code = failure.map(|it| {
        if it.status().is_server_error() {
            50003
        } else {
            50002
        }
    });
    let mut offsets = vec![
        json!({ "partition": null, "offset": null, "error_code": code, "error": "Not confirmed." });
        records.len()
    ];
    for batch in written {
        for (delta, index) in (0..).zip(batch.indexes) {
            let offset = batch.offset.map(|first| first + delta);
            offsets[index] = json!({ "partition": batch.partition, "offset": offset, "error_code": null, "error": null });
        }
    }
    // Shippers look only at the status, so it is 200 only if every record is durable.
    match outcome {
        Ok(()) => reply(
            &json!({ "offsets": offsets, "key_schema_id": keys.map(|it| it.id), "value_schema_id": values.map(|it| it.id) }),
        ),
        Err(error) => Err(error.with("offsets", offsets.into())),
    }
}
