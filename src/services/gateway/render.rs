//! Writes a record as JSON.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_admin_client::serdes::{Decoded, Part, SchemaCache};
use ottla_client::Client;
use ottla_protocol::record::Record;
use ottla_schema::Warnings;
use ottla_schema::framing::SchemaRef;
use ottla_schema::json::write_string;
use ottla_state::schemas::Guid;
use serde_json::value::RawValue;
use tokio::time::{Duration, Instant};

use crate::error::{ApiError, ApiResult};
use crate::request::{BodyMemory, Request};

/// The size of a response from which records are no longer decoded. A schema can make a few bytes
/// stand for megabytes of JSON.
const DECODED_BYTES_MAX: usize = 32 << 20;
/// The time after which the records of a response are no longer decoded.
const DECODE_TIME_MAX: Duration = Duration::from_secs(20);

/// How a request wants its records decoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decoding {
    Plain,
    /// A union's value names its branch wherever it could select another one.
    Exact,
}

impl Decoding {
    /// Returns `None` if the request wants the stored bytes.
    pub(crate) fn of(request: &Request) -> ApiResult<Option<Self>> {
        match (request.flag("decode")?, request.flag("exact")?) {
            (true, true) => Ok(Some(Self::Exact)),
            (true, false) => Ok(Some(Self::Plain)),
            (false, true) => Err(ApiError::bad_request(
                "The parameter exact needs decode=true.",
            )),
            (false, false) => Ok(None),
        }
    }
}

/// The client and the schemas with which records are decoded.
pub(crate) struct Decoder<'a> {
    pub(crate) client: &'a mut Client,
    pub(crate) schemas: &'a SchemaCache,
    pub(crate) topic: &'a str,
    pub(crate) decoding: Decoding,
    /// When the response's first record was decoded.
    pub(crate) began: Instant,
}

/// Appends the members of a record's JSON object, on one line and without the braces.
pub(crate) async fn members(
    out: &mut String,
    memory: &mut BodyMemory,
    partition: i32,
    record: &Record,
    mut decoder: Option<Decoder<'_>>,
) -> ApiResult<()> {
    let _ = write!(
        out,
        r#""partition":{partition},"offset":{},"timestamp":{},"#,
        record.offset, record.timestamp
    );
    let mut notes = Vec::new();
    for (part, data) in [(Part::Key, &record.key), (Part::Value, &record.value)] {
        let decoded = match &mut decoder {
            Some(it) if out.len() > DECODED_BYTES_MAX || it.began.elapsed() > DECODE_TIME_MAX => {
                Some(Decoded::TooLarge(
                    "the response takes too much space or time to decode: lower the limit"
                        .to_owned(),
                ))
            }
            Some(it) => {
                tokio::task::yield_now().await;
                let (is_exact, mut warnings) =
                    (it.decoding == Decoding::Exact, Warnings::default());
                let decoded = it
                    .schemas
                    .decode(it.client, it.topic, record, part, is_exact, &mut warnings)
                    .await?;
                notes.extend(warnings.iter().map(|it| {
                    format!(
                        "{}: {it}{}",
                        part.name(),
                        it.setting.map_or("", |_| " (exact=true)")
                    )
                }));
                Some(decoded)
            }
            None => None,
        };
        match (decoded, data) {
            (
                Some(Decoded::Json {
                    json,
                    schema,
                    message,
                }),
                _,
            ) => {
                let _ = write!(out, r#""{}":{json}"#, part.name());
                schema_members(out, part.name(), schema, message.as_deref());
            }
            (
                Some(Decoded::UnknownSchema(why) | Decoded::Invalid(why) | Decoded::TooLarge(why)),
                Some(data),
            ) => undecoded(out, part, data, &why),
            (Some(Decoded::Plain), Some(data)) if part == Part::Value => {
                match serde_json::from_slice::<&RawValue>(data) {
                    // Valid JSON has line breaks only between its tokens.
                    Ok(json) => {
                        _ = write!(out, r#""value":{}"#, json.get().replace(['\r', '\n'], " "));
                        // A write would otherwise take a string for text, and null for a tombstone.
                        if json.get().starts_with(['"', 'n']) {
                            out.push_str(r#","value_is_json":true"#);
                        }
                    }
                    Err(_) => undecoded(out, part, data, "it names no schema and is not JSON"),
                }
            }
            _ => bytes(out, memory, part.name(), data.as_ref())?,
        }
        out.push(',');
        memory.grow_to(out.len())?;
    }

    out.push_str(r#""headers":["#);
    for (index, header) in record.headers.iter().enumerate() {
        out.push_str(if index == 0 {
            r#"{"name":"#
        } else {
            r#",{"name":"#
        });
        write_string(out, &String::from_utf8_lossy(&header.key));
        out.push(',');
        bytes(out, memory, "value", header.value.as_ref())?;
        out.push('}');
    }
    out.push(']');
    if !notes.is_empty() {
        let _ = write!(out, r#","warnings":{}"#, serde_json::Value::from(notes));
    }
    memory.grow_to(out.len())
}

/// Appends the members that name a decoded part's schema, so that a write cannot take it for plain JSON.
fn schema_members(out: &mut String, part: &str, schema: SchemaRef, message: Option<&str>) {
    let _ = match schema {
        SchemaRef::Id(id) => write!(out, r#","{part}_schema_id":{id}"#),
        SchemaRef::Guid(guid) => write!(out, r#","{part}_schema_guid":"{}""#, Guid(guid)),
    };
    if let Some(message) = message {
        let _ = write!(out, r#","{part}_message":"#);
        write_string(out, message);
    }
}

/// Appends a member with text, or with base64 if the data is not UTF-8.
fn bytes(
    out: &mut String,
    memory: &mut BodyMemory,
    name: &str,
    data: Option<&Bytes>,
) -> ApiResult<()> {
    // A refusal comes before the work, which would hold up the responses that free the memory.
    let length = out.len() + data.map_or(0, Bytes::len);
    memory.grow_to(length)?;
    match data.map(|data| (data, str::from_utf8(data))) {
        None => _ = write!(out, r#""{name}":null"#),
        Some((_, Ok(text))) => {
            // Each of these is written as six bytes.
            let escapes = text
                .bytes()
                .filter(|it| matches!(*it, 0..=7 | 11 | 14..=31));
            memory.grow_to(length + 5 * escapes.count())?;
            let _ = write!(out, r#""{name}":"#);
            write_string(out, text);
        }
        Some((data, Err(_))) => _ = write!(out, r#""{name}_base64":"{}""#, STANDARD.encode(data)),
    }
    Ok(())
}

fn undecoded(out: &mut String, part: Part, data: &[u8], why: &str) {
    let _ = write!(
        out,
        r#""{0}_base64":"{1}","{0}_error":"#,
        part.name(),
        STANDARD.encode(data)
    );
    write_string(out, why);
}
