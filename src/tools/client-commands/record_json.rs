//! The JSON representation of a record. `consume --format json` and `topic export` write it, and
//! `produce --json` and `topic import` read it.
//!
//! Keys and values that are valid UTF-8 go in `key` and `value`. Other bytes are base64-encoded in
//! `key_base64` and `value_base64`. `key_decoded` and `value_decoded` show what a schema makes of
//! those bytes, and are ignored on input.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_protocol::record::{Header, Record};
use ottla_record_input::json::problem;
use serde::de::IgnoredAny;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// The topic, partition and leader epoch of a fetched record.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordOrigin<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) leader_epoch: i32,
}

/// A record's key and value as JSON, if they were decoded with a schema.
#[derive(Debug, Default)]
pub(super) struct DecodedParts {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
}

/// Prints a record as one line of JSON.
pub(super) fn print(
    out: &mut impl Write,
    place: RecordOrigin<'_>,
    record: &Record,
    decoded: &DecodedParts,
) -> io::Result<()> {
    let mut json = serde_json::Serializer::new(&mut *out);
    let mut object = json.serialize_map(None)?;
    object.serialize_entry(
        "headers",
        &record.headers.iter().map(PrintedHeader).collect::<Vec<_>>(),
    )?;
    put(&mut object, "key", record.key.as_ref())?;
    put_decoded(&mut object, "key_decoded", decoded.key.as_deref())?;
    object.serialize_entry("leader_epoch", &place.leader_epoch)?;
    object.serialize_entry("offset", &record.offset)?;
    object.serialize_entry("partition", &place.partition)?;
    object.serialize_entry("timestamp", &record.timestamp)?;
    object.serialize_entry("topic", place.topic)?;
    put(&mut object, "value", record.value.as_ref())?;
    put_decoded(&mut object, "value_decoded", decoded.value.as_deref())?;
    object.end()?;
    out.write_all(b"\n")
}

struct PrintedHeader<'a>(&'a Header);

impl Serialize for PrintedHeader<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        // Scripts rely on `name`, so a header name that is not UTF-8 gets both `name` and
        // `name_base64`.
        let name = String::from_utf8_lossy(&self.0.key);
        object.serialize_entry("name", &name)?;
        if matches!(name, Cow::Owned(_)) {
            put(&mut object, "name", Some(&self.0.key))?;
        }
        put(&mut object, "value", self.0.value.as_ref())?;
        object.end()
    }
}

fn put<M: SerializeMap>(object: &mut M, name: &str, bytes: Option<&Bytes>) -> Result<(), M::Error> {
    match bytes
        .map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes))
        .transpose()
    {
        Ok(text) => object.serialize_entry(name, &text),
        Err(bytes) => object.serialize_entry(&format!("{name}_base64"), &STANDARD.encode(bytes)),
    }
}

fn put_decoded<M: SerializeMap>(
    object: &mut M,
    name: &str,
    json: Option<&str>,
) -> Result<(), M::Error> {
    match json.and_then(|json| serde_json::from_str::<&RawValue>(json).ok()) {
        Some(json) => object.serialize_entry(name, json),
        None => Ok(()),
    }
}

/// A record parsed from JSON. The topic, partition, offset and timestamp are optional in the input.
#[derive(Debug, Default)]
pub(super) struct ParsedRecord {
    pub(super) topic: Option<String>,
    pub(super) partition: Option<i32>,
    pub(super) offset: Option<i64>,
    pub(super) timestamp: Option<i64>,
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    pub(super) headers: Vec<Header>,
    /// Whether the input had `key_decoded` or `value_decoded`.
    pub(super) has_decoded: bool,
}

/// The fields of a JSON record. Unknown fields are rejected, because their data would otherwise be
/// silently dropped.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordFields {
    #[serde(default, deserialize_with = "present")]
    key: Option<Option<String>>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    value_base64: Option<String>,
    headers: Option<Vec<HeaderFields>>,
    timestamp: Option<i64>,
    topic: Option<String>,
    partition: Option<i32>,
    offset: Option<i64>,
    #[serde(rename = "leader_epoch")]
    _leader_epoch: Option<i32>,
    key_decoded: Option<IgnoredAny>,
    value_decoded: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a header with `name` and `value`")]
struct HeaderFields {
    name: String,
    #[serde(default, deserialize_with = "present")]
    value: Option<Option<String>>,
    name_base64: Option<String>,
    value_base64: Option<String>,
}

/// Distinguishes a null field from a missing one.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// Parses one JSON record. The error describes the problem, and the caller adds the position in the
/// input.
pub(super) fn parse(json: &[u8]) -> Result<ParsedRecord, String> {
    // serde would otherwise accept an array and treat its elements as the fields.
    if !json.starts_with(b"{") {
        return Err("a record must be a JSON object".to_owned());
    }

    let fields: RecordFields =
        serde_json::from_slice(json).map_err(|error| problem_with_field(json, &error))?;
    if let Some(partition) = fields.partition.filter(|partition| *partition < 0) {
        return Err(format!("invalid partition {partition}"));
    }

    Ok(ParsedRecord {
        has_decoded: fields.key_decoded.is_some() || fields.value_decoded.is_some(),
        topic: fields.topic,
        partition: fields.partition,
        offset: fields.offset,
        timestamp: fields.timestamp,
        key: text_or_base64("key", fields.key, fields.key_base64)?.flatten(),
        // A missing value must not become a tombstone, which deletes its key.
        value: text_or_base64("value", fields.value, fields.value_base64)?
            .ok_or("`value` is missing (null is a tombstone)")?,
        headers: fields
            .headers
            .unwrap_or_default()
            .into_iter()
            .enumerate()
            .map(in_header)
            .collect::<Result<_, _>>()?,
    })
}

/// Parses the record again to find the field that caused an error. Tracking the path on the first
/// pass would slow down every record.
fn problem_with_field(json: &[u8], error: &serde_json::Error) -> String {
    let tracked = serde_path_to_error::deserialize::<_, RecordFields>(
        &mut serde_json::Deserializer::from_slice(json),
    );
    let (path, why) = (
        tracked.err().map(|error| error.path().to_string()),
        problem(error),
    );
    match path.filter(|path| path != "." && !why.contains(&format!("field `{path}`"))) {
        Some(path) if path == "timestamp" => {
            format!("{why} (milliseconds since the Unix epoch), in `timestamp`")
        }
        Some(path) => format!(
            "{why}, in `{}`",
            ottla_notation::value::shown(&path.chars().take(100).collect::<String>())
        ),
        None => why,
    }
}

fn in_header((at, fields): (usize, HeaderFields)) -> Result<Header, String> {
    header(fields).map_err(|why| format!("{why}, in `headers[{at}]`"))
}

fn header(fields: HeaderFields) -> Result<Header, String> {
    let key = match fields.name_base64 {
        Some(text) => decode("name", &text)?,
        None => fields.name.into(),
    };
    let value = text_or_base64("value", fields.value, fields.value_base64)?
        .ok_or("a header's `value` is missing")?;
    Ok(Header { key, value })
}

/// Returns the bytes of a field given as either text or base64, or `None` if the field is missing.
fn text_or_base64(
    name: &str,
    text: Option<Option<String>>,
    base64: Option<String>,
) -> Result<Option<Option<Bytes>>, String> {
    match (text, base64) {
        (Some(Some(_)), Some(_)) => Err(format!("both `{name}` and `{name}_base64` are given")),
        (_, Some(base64)) => Ok(Some(Some(decode(name, &base64)?))),
        (text, None) => Ok(text.map(|text| text.map(Bytes::from))),
    }
}

fn decode(name: &str, base64: &str) -> Result<Bytes, String> {
    let wrong = |error: base64::DecodeError| format!("`{name}_base64` is not base64: {error}");
    STANDARD
        .decode(base64)
        .map(Bytes::from)
        .map_err(|error| wrong(error).trim_end_matches('.').to_owned())
}
