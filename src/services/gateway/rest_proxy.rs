//! The produce and metadata requests of Confluent's REST Proxy, version 2.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use ottla_admin_client::registry::{self, RegisteredSchema, escape};
use ottla_admin_client::serdes::{Encoder, Part, SchemaChoice};
use ottla_client::OffsetSpec;
use ottla_http_server::body::media_type;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponsePartition;
use ottla_record_input::Converter;
use ottla_record_input::json::{members, problem};
use ottla_record_input::notes::Notes;
use ottla_record_input::options::{Frontend, Options};
use ottla_schema::JsonEncoding;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::convert::{
    IMPLICIT_TOMBSTONE, check_encoding, decode_base64, encode, refusal, take_turns,
};
use crate::error::{ApiError, ApiResult, INVALID, INVALID_SCHEMA, PARTITION_NOT_FOUND};
use crate::producer::{self, OutgoingRecord, OutgoingRecords};
use crate::request::{Request, check_topic, with_warnings};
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

impl ProduceBody<'_> {
    /// Reports the fields and parameters that have no effect.
    fn unused(&self, request: &Request, format: Embedded) -> ApiResult<Notes> {
        const FIELDS: [&str; 5] = [
            "key_schema",
            "key_schema_id",
            "value_schema",
            "value_schema_id",
            "records",
        ];
        if request.flag("dry_run")? {
            return Err(ApiError::bad_request(
                "Only /v1/topics/TOPIC/records has the parameter dry_run. Nothing was written.",
            ));
        }
        let mut notes = Notes::default();
        for name in request.target.names() {
            notes.add(&format!("the parameter `{name}` has no effect"));
        }
        members(&request.body, |name, _| {
            if !FIELDS.contains(&name) {
                notes.add(&format!("the field `{name:.100}` has no effect"));
            }
        })
        .map_err(|why| ApiError::new(INVALID, format!("The request body is not valid: {why}.")))?;

        let schemas = [
            ("key", &self.key_schema, self.key_schema_id),
            ("value", &self.value_schema, self.value_schema_id),
        ];
        for (part, text, id) in schemas {
            match (format, text, id) {
                (Embedded::Schema(_), Some(_), Some(_)) => notes.add(&format!("{part}_schema_id overrides {part}_schema")),
                (Embedded::Schema(_), ..) | (_, None, None) => {}
                _ => notes.add(&format!(
                    "{part}_schema and {part}_schema_id have no effect unless the Content-Type names avro, jsonschema or protobuf"
                )),
            }
        }
        Ok(notes)
    }
}

/// A record, with its key and value as JSON text.
struct RecordBody<'a> {
    key: Option<&'a str>,
    value: Option<&'a str>,
    partition: Option<i32>,
}

impl<'a> RecordBody<'a> {
    fn parse(text: &'a str, notes: &mut Notes) -> Result<Self, String> {
        const FIELDS: [&str; 3] = ["key", "value", "partition"];
        let (mut known, mut unknown, mut repeated) = ([None; 3], None, None);
        members(text.as_bytes(), |name, json| {
            let Some(at) = FIELDS.iter().position(|it| *it == name) else {
                notes.add(&format!("the field `{name:.100}` is not stored: this API has only key, value and partition"));
                unknown = Some(name.to_owned());
                return;
            };
            repeated = known[at].replace(json).map(|_| FIELDS[at]).or(repeated);
        })?;
        let [key, value, partition] = known;
        match (repeated, value, unknown) {
            (Some(name), ..) => return Err(format!("duplicate field `{name}`")),
            // A misspelled value would delete its key from a compacted topic.
            (_, None, Some(name)) => {
                return Err(format!(
                    "it has the unknown field `{name:.100}`, but no `value` (null is a tombstone)"
                ));
            }
            (_, None, None) => notes.add(IMPLICIT_TOMBSTONE),
            _ => {}
        }
        Ok(Self {
            key: key.filter(|it| *it != "null"),
            value: value.filter(|it| *it != "null"),
            partition: serde_json::from_str(partition.unwrap_or("null"))
                .map_err(|error| format!("{}, in `partition`", problem(&error)))?,
        })
    }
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

async fn convert(
    request: &Request,
    format: Embedded,
    converter: &mut Converter,
    (part, json): (Part, Option<&str>),
) -> ApiResult<Option<Bytes>> {
    let Some(json) = json else {
        return Ok(None);
    };
    let (name, text) = (part.name(), request.body.slice_ref(json.as_bytes()));
    Ok(Some(match (format, converter.encoder(part)) {
        (Embedded::Schema(_), Some(_)) => encode(request, converter, part, text).await?,
        (Embedded::Schema(_), None) => {
            let code = if part == Part::Key {
                KEY_SCHEMA_MISSING
            } else {
                VALUE_SCHEMA_MISSING
            };
            return Err(ApiError::new(
                code,
                format!(
                    "it has a {name}, but the request has neither {name}_schema nor {name}_schema_id"
                ),
            ));
        }
        (Embedded::Json, _) => text,
        (Embedded::Unnamed, _) if !json.starts_with('"') => text,
        (Embedded::Binary | Embedded::Unnamed, _) => {
            let bytes = serde_json::from_str::<String>(json)
                .ok()
                .and_then(|it| decode_base64(&it).ok());
            bytes.ok_or_else(|| {
                ApiError::new(INVALID, format!("the {name} must be a base64 string"))
            })?
        }
    }))
}

async fn convert_all(
    request: &Request,
    format: Embedded,
    converter: &mut Converter,
    partition: Option<i32>,
    texts: &[&RawValue],
) -> ApiResult<OutgoingRecords> {
    let mut records = OutgoingRecords::new(request);
    for (index, text) in (0..).zip(texts) {
        converter.notes.place = Some(("record", index));
        let record = RecordBody::parse(text.get(), &mut converter.notes)
            .map_err(|why| ApiError::new(INVALID, why))?;
        if partition
            .zip(record.partition)
            .is_some_and(|(path, own)| path != own)
        {
            converter
                .notes
                .add("the partition in the path overrides its own");
        }
        records.push(OutgoingRecord {
            partition: partition.or(record.partition),
            key: convert(request, format, converter, (Part::Key, record.key)).await?,
            value: convert(request, format, converter, (Part::Value, record.value)).await?,
            ..OutgoingRecord::default()
        })?;
        take_turns(index).await;
    }
    Ok(records)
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
    let notes = body.unused(request, format)?;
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

    let [key_id, value_id] = [&keys, &values].map(|it| it.as_ref().map(|it| it.id));
    let options = Options {
        frontend: Frontend::RestProxy,
        json: JsonEncoding::Avro,
        ..Options::default()
    };
    let mut converter = Converter::new(options, keys, values);
    converter.notes = notes;
    let records = convert_all(request, format, &mut converter, partition, &body.records).await;
    let records = records.map_err(|error| refusal(&mut converter, &error))?;
    check_encoding(request, topic, &mut converter, &records).await;
    let warnings = converter.finish();
    // The schemas count against the budget that the broker needs to validate these records.
    drop(converter);

    let (written, outcome) = producer::write(request, topic, true, &records).await;
    let failure = outcome.as_ref().err();
    if let Some(error) = failure.filter(|_| written.is_empty()) {
        return Err(error.clone().with_warnings(warnings));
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
        Ok(()) => reply(&with_warnings(
            json!({ "offsets": offsets, "key_schema_id": key_id, "value_schema_id": value_id }),
            warnings,
        )),
        Err(error) => Err(error
            .with_warnings(warnings)
            .with("offsets", offsets.into())),
    }
}
