//! Writes a record as JSON.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_admin::serdes::{Decoded, Part, SchemaCache};
use ottla_client::Client;
use ottla_protocol::record::Record;
use ottla_schema::json::write_string;
use serde_json::value::RawValue;
use tokio::time::{Duration, Instant};

use crate::error::ApiResult;

/// The size of a response from which records are no longer decoded. A schema can make a few bytes
/// stand for megabytes of JSON.
const DECODED_BYTES_MAX: usize = 32 << 20;
/// The time after which the records of a response are no longer decoded.
const DECODE_TIME_MAX: Duration = Duration::from_secs(20);

/// The client and the schemas with which records are decoded.
pub(crate) struct Decoder<'a> {
    pub(crate) client: &'a mut Client,
    pub(crate) schemas: &'a SchemaCache,
    pub(crate) topic: &'a str,
    /// When the response's first record was decoded.
    pub(crate) began: Instant,
}

/// Appends the members of a record's JSON object, on one line and without the braces.
pub(crate) async fn members(
    out: &mut String,
    partition: i32,
    record: &Record,
    mut decoder: Option<Decoder<'_>>,
) -> ApiResult<()> {
    let _ = write!(
        out,
        r#""partition":{partition},"offset":{},"timestamp":{},"#,
        record.offset, record.timestamp
    );
    for (part, data) in [(Part::Key, &record.key), (Part::Value, &record.value)] {
        let decoded = match &mut decoder {
            Some(it) if out.len() > DECODED_BYTES_MAX || it.began.elapsed() > DECODE_TIME_MAX => {
                Some(Decoded::Invalid(
                    "the response takes too much space or time to decode: lower the limit"
                        .to_owned(),
                ))
            }
            Some(it) => {
                tokio::task::yield_now().await;
                Some(it.schemas.decode(it.client, it.topic, record, part).await?)
            }
            None => None,
        };
        match (decoded, data) {
            (Some(Decoded::Json(json)), _) => _ = write!(out, r#""{}":{json}"#, part.name()),
            (Some(Decoded::UnknownSchema(why) | Decoded::Invalid(why)), Some(data)) => {
                undecoded(out, part, data, &why)
            }
            (Some(Decoded::Plain), Some(data)) if part == Part::Value => {
                match serde_json::from_slice::<&RawValue>(data) {
                    // Valid JSON has line breaks only between its tokens.
                    Ok(json) => {
                        _ = write!(out, r#""value":{}"#, json.get().replace(['\r', '\n'], " "))
                    }
                    Err(_) => undecoded(out, part, data, "it names no schema and is not JSON"),
                }
            }
            _ => bytes(out, part.name(), data.as_ref()),
        }
        out.push(',');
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
        bytes(out, "value", header.value.as_ref());
        out.push('}');
    }
    out.push(']');
    Ok(())
}

/// Appends a member with text, or with base64 if the data is not UTF-8.
fn bytes(out: &mut String, name: &str, data: Option<&Bytes>) {
    match data.map(|data| (data, str::from_utf8(data))) {
        None => _ = write!(out, r#""{name}":null"#),
        Some((_, Ok(text))) => {
            let _ = write!(out, r#""{name}":"#);
            write_string(out, text);
        }
        Some((data, Err(_))) => _ = write!(out, r#""{name}_base64":"{}""#, STANDARD.encode(data)),
    }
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
