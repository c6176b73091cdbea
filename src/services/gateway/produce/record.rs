//! Converts one record of `format=records`, which may be as reading returned it.

use std::ops::Range;

use bytes::Bytes;
use ottla_admin_client::serdes::Part;
use ottla_record_input::Converter;
use ottla_record_input::json::problem;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::parameters::schema_parameters;
use crate::convert::{IMPLICIT_TOMBSTONE, decode_base64, encode};
use crate::error::{ApiError, ApiResult};
use crate::producer::OutgoingRecord;
use crate::request::Request;

/// The timestamp of a record that has none.
const NO_TIMESTAMP: i64 = -1;
/// The years 2001 to 2286 in seconds. As milliseconds, they are all in 1970.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a value")]
struct RecordBody<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    headers: Option<Vec<HeaderBody>>,
    partition: Option<i32>,
    timestamp: Option<i64>,

    // How reading decoded the key and the value.
    key_schema_id: Option<i32>,
    key_schema_guid: Option<IgnoredAny>,
    key_message: Option<String>,
    value_schema_id: Option<i32>,
    value_schema_guid: Option<IgnoredAny>,
    value_message: Option<String>,
    value_is_json: Option<bool>,

    // What reading reports besides the record.
    offset: Option<IgnoredAny>,
    receipt: Option<IgnoredAny>,
    deliveries: Option<IgnoredAny>,
    key_error: Option<IgnoredAny>,
    value_error: Option<IgnoredAny>,
    warnings: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderBody {
    name: String,
    value: Option<String>,
    value_base64: Option<String>,
}

/// Distinguishes a null field from a missing one.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(field).map(Some)
}

/// The fields that describe a key or a value.
struct PartBody<'a> {
    part: Part,
    json: Option<&'a str>,
    base64: Option<&'a str>,
    /// Whether the JSON stands for bytes that had a schema.
    had_schema: bool,
    schema_id: Option<i32>,
    message: Option<&'a str>,
    /// Whether a string keeps its quotes, and `null` is a value.
    is_json: bool,
}

impl RecordBody<'_> {
    fn parts(&self) -> [PartBody<'_>; 2] {
        let key = PartBody {
            part: Part::Key,
            json: self.key.map(RawValue::get),
            base64: self.key_base64.as_deref(),
            had_schema: self.key_schema_id.is_some() || self.key_schema_guid.is_some(),
            schema_id: self.key_schema_id,
            message: self.key_message.as_deref(),
            is_json: false,
        };
        let value = PartBody {
            part: Part::Value,
            json: self.value.map(RawValue::get),
            base64: self.value_base64.as_deref(),
            had_schema: self.value_schema_id.is_some() || self.value_schema_guid.is_some(),
            schema_id: self.value_schema_id,
            message: self.value_message.as_deref(),
            is_json: self.value_is_json == Some(true),
        };
        [key, value]
    }

    fn ignored_fields(&self) -> Vec<&'static str> {
        let fields = [
            ("offset", self.offset),
            ("receipt", self.receipt),
            ("deliveries", self.deliveries),
            ("key_error", self.key_error),
            ("value_error", self.value_error),
            ("warnings", self.warnings),
        ];
        fields
            .iter()
            .filter_map(|(name, field)| field.map(|_| *name))
            .collect()
    }
}

impl PartBody<'_> {
    /// Refuses to store decoded JSON in place of the bytes that it stands for.
    fn check_schema(&self, request: &Request, converter: &mut Converter) -> ApiResult<()> {
        let (name, [subject, version, message]) = (self.part.name(), schema_parameters(self.part));
        let chosen = request.target.get(message).unwrap_or_default();
        let is_chosen = |own: &&str| {
            format!(".{own}").ends_with(&format!(".{}", chosen.trim_start_matches('.')))
        };
        let needed = match (
            converter.encoder(self.part),
            self.message.filter(|it| !is_chosen(it)),
        ) {
            (None, _) if self.had_schema => subject.to_owned(),
            (_, Some(own)) => format!("{message}={own}"),
            (encoder, None) => {
                if let Some((own, id)) = self.schema_id.zip(encoder.map(|it| it.id))
                    && own != id
                {
                    converter.notes.add(&format!(
                        "the {name} had schema {own} and is encoded with schema {id}; the parameter {version} selects another"
                    ));
                }
                return Ok(());
            }
        };
        Err(ApiError::bad_request(format!(
            "the {name} was decoded with a schema: pass the parameter {needed}, or read it without decode=true"
        )))
    }

    async fn bytes(
        &self,
        request: &Request,
        converter: &mut Converter,
        body: &Bytes,
    ) -> ApiResult<Option<Bytes>> {
        let (name, encodes) = (self.part.name(), converter.encoder(self.part).is_some());
        let json = self
            .json
            .filter(|it| *it != "null" || self.had_schema || self.is_json);
        match (json, self.base64) {
            (Some(_), Some(_)) => Err(ApiError::bad_request(format!(
                "it has both {name} and {name}_base64"
            ))),
            (None, None) => Ok(None),
            (None, Some(base64)) => {
                if encodes || self.had_schema {
                    converter.notes.add(&format!(
                        "{name}_base64 is stored as it is, and not encoded with a schema"
                    ));
                }
                decode_base64(base64).map(Some)
            }
            (Some(json), None) => {
                self.check_schema(request, converter)?;
                if json.starts_with('"') && !encodes && !self.is_json {
                    match serde_json::from_str::<String>(json) {
                        Ok(text) => return Ok(Some(text.into())),
                        Err(error) => converter
                            .notes
                            .add(&format!("the {name} keeps its quotes: {}", problem(&error))),
                    }
                }
                let json = body.slice_ref(json.as_bytes());
                encode(request, converter, self.part, json).await.map(Some)
            }
        }
    }
}

/// Converts `text`, which is a part of `body`. `template` has what the record does not bring.
pub(super) async fn convert(
    request: &Request,
    converter: &mut Converter,
    template: &OutgoingRecord,
    (body, text): (&Bytes, &str),
) -> ApiResult<OutgoingRecord> {
    let mut record: RecordBody<'_> =
        serde_json::from_str(text).map_err(|error| ApiError::bad_request(problem(&error)))?;
    if record.timestamp.is_some_and(|it| it < NO_TIMESTAMP) {
        return Err(ApiError::bad_request("the timestamp is negative"));
    }
    if record
        .timestamp
        .is_some_and(|it| LIKELY_SECONDS.contains(&it))
    {
        converter.notes.add(
            "the timestamp looks like seconds, but counts milliseconds: the record is dated 1970, \
             so retention may delete it immediately",
        );
    }
    let ignored = record.ignored_fields().join(", ");
    if !ignored.is_empty() {
        converter
            .notes
            .add(&format!("fields that are not stored: {ignored}"));
    }
    if record.value.is_none() && record.value_base64.is_none() {
        if !ignored.is_empty() || record.parts()[1].had_schema {
            return Err(ApiError::bad_request(
                "it has no value (null is a tombstone)",
            ));
        }
        converter.notes.add(IMPLICIT_TOMBSTONE);
    }

    let mut headers = template.headers.as_deref().unwrap_or_default().to_vec();
    for header in record.headers.take().into_iter().flatten() {
        let decoded = header
            .value_base64
            .as_deref()
            .map(decode_base64)
            .transpose()?;
        if decoded.is_some() && header.value.is_some() {
            converter
                .notes
                .add("a header's value_base64 overrides its value");
        }
        headers.push((header.name, decoded.or(header.value.map(Bytes::from))));
    }
    let [key, value] = record.parts();
    for part in [&key, &value] {
        if let (Some(name), None) = (converter.outdated_header(part.part), part.base64)
            && headers.iter().any(|it| it.0 == name)
        {
            headers.retain(|it| it.0 != name);
            converter.notes.add(&format!(
                "the header {name} is removed, because it would override the new schema"
            ));
        }
    }

    let key = key.bytes(request, converter, body).await?;
    let value = value.bytes(request, converter, body).await?;
    if matches!((&key, &template.key), (Some(own), Some(common)) if own != common) {
        converter.notes.add("its key overrides the parameter key");
    }
    if matches!((record.partition, template.partition), (Some(own), Some(common)) if own != common)
    {
        converter
            .notes
            .add("its partition overrides the parameter partition");
    }
    Ok(OutgoingRecord {
        partition: record.partition.or(template.partition),
        timestamp: record.timestamp,
        key: key.or_else(|| template.key.clone()),
        value,
        headers: Some(headers.into()),
    })
}
