//! `POST /v1/topics/{topic}/records`: turns a body into records.

use std::collections::BTreeSet;

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_admin::serdes::{Encoder, SchemaChoice};
use ottla_schema::Input;
use ottla_schema::json::Json;
use ottla_web::body::media_type;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::csv::Rows;
use crate::error::{ApiError, ApiResult, BAD_REQUEST, SCHEMA_MISMATCH, TOO_LARGE};
use crate::producer::{self, Headers, OutgoingRecord, OutgoingRecords};
use crate::request::{Request, reply};

const PARAMETERS: [&str; 12] = [
    "format",
    "key",
    "key_field",
    "partition",
    "header",
    "separator",
    "create",
    "schema",
    "schema_version",
    "message",
    "key_schema",
    "key_message",
];
/// The maximum size of a JSON value that is parsed into a tree, which takes many times as much.
const TREE_BYTES_MAX: usize = 2 << 20;
/// The number of records after which other requests get a turn.
pub(crate) const YIELD_EVERY: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    Ndjson,
    Csv,
    Lines,
    Raw,
    Records,
}

fn format_of(request: &Request) -> ApiResult<Format> {
    let by_type = match media_type(&request.headers).as_str() {
        "application/vnd.ottla.records+json" => "records",
        "application/x-ndjson"
        | "application/ndjson"
        | "application/jsonl"
        | "application/x-jsonlines" => "ndjson",
        "text/csv" => "csv",
        other if other == "application/json" || other.ends_with("+json") => "json",
        _ => "raw",
    };
    Ok(match request.target.get("format").unwrap_or(by_type) {
        "json" => Format::Json,
        "ndjson" => Format::Ndjson,
        "csv" => Format::Csv,
        "lines" => Format::Lines,
        "raw" => Format::Raw,
        "records" => Format::Records,
        _ => {
            return Err(ApiError::bad_request(
                "The parameter format must be json, ndjson, csv, lines, raw or records.",
            ));
        }
    })
}

/// Parses JSON that has to be encoded or searched.
pub(crate) fn parse_tree(text: &str) -> ApiResult<Json> {
    if text.len() > TREE_BYTES_MAX {
        let why = format!(
            "a value that is encoded by a schema or has a key_field may have {TREE_BYTES_MAX} bytes"
        );
        return Err(ApiError::new(TOO_LARGE, why));
    }
    Json::parse(text).map_err(|error| ApiError::bad_request(error.to_string()))
}

pub(crate) fn encode(
    encoder: &Encoder,
    part: &str,
    value: &Json,
    input: Input,
) -> ApiResult<Bytes> {
    let mismatch = |error| {
        ApiError::new(
            SCHEMA_MISMATCH,
            format!("the {part} does not match schema {}: {error}", encoder.id),
        )
    };
    Ok(encoder.encode(value, input).map_err(mismatch)?.into())
}

pub(crate) fn decode_base64(text: &str) -> ApiResult<Bytes> {
    let bytes = STANDARD
        .decode(text)
        .map_err(|error| ApiError::bad_request(format!("invalid base64: {error}")))?;
    Ok(bytes.into())
}

/// Adds the place in the body to an error.
pub(crate) fn at(place: &str, number: usize, error: &ApiError) -> ApiError {
    ApiError::new(
        error.code,
        format!(
            "{place} {number}: {}. Nothing was written.",
            error.message.trim_end_matches(". Nothing was written.")
        ),
    )
}

/// Builds records according to the query parameters.
struct Converter<'a> {
    body: &'a Bytes,
    /// The key, partition and headers that all records have unless they bring their own.
    template: OutgoingRecord,
    key_field: Option<&'a str>,
    key_encoder: Option<Encoder>,
    encoder: Option<Encoder>,
    records: OutgoingRecords,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordBody<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    headers: Option<Vec<HeaderBody>>,
    partition: Option<i32>,
    timestamp: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderBody {
    name: String,
    value: Option<String>,
    value_base64: Option<String>,
}

impl<'a> Converter<'a> {
    async fn new(request: &'a Request) -> ApiResult<Self> {
        let parameter = |name| request.target.get(name);
        let mut encoders = [None, None];
        let choices = [
            ("key_schema", "latest", "key_message"),
            (
                "schema",
                parameter("schema_version").unwrap_or("latest"),
                "message",
            ),
        ];
        for (encoder, (name, version, message)) in encoders.iter_mut().zip(choices) {
            if let Some(subject) = parameter(name) {
                let mut session = request.session().await?;
                let (schemas, choice) = (
                    session.schemas.clone(),
                    SchemaChoice::Version(subject, version),
                );
                *encoder = Some(
                    schemas
                        .encoder(&mut session.client, choice, parameter(message))
                        .await?,
                );
                session.give_back();
            }
        }
        let [key_encoder, encoder] = encoders;
        let mut converter = Self {
            body: &request.body,
            template: OutgoingRecord {
                partition: request.partition()?,
                headers: copied_headers(request)?,
                ..OutgoingRecord::default()
            },
            key_field: parameter("key_field"),
            key_encoder,
            encoder,
            records: OutgoingRecords::default(),
        };
        let key =
            parameter("key").map(|key| converter.key(&Json::String(key.to_owned()), Input::Text));
        converter.template.key = key.transpose()?.flatten();
        Ok(converter)
    }

    /// Converts a key. A string is its text, so that it is partitioned like a Kafka client's key.
    fn key(&self, key: &Json, input: Input) -> ApiResult<Option<Bytes>> {
        Ok(match (key, &self.key_encoder) {
            (Json::Null, _) => None,
            (Json::String(text), Some(encoder)) if input == Input::Text => {
                let as_json = |error| {
                    parse_tree(text)
                        .map_or(Err(error), |it| encode(encoder, "key", &it, Input::Json))
                };
                Some(encode(encoder, "key", key, Input::Json).or_else(as_json)?)
            }
            (_, Some(encoder)) => Some(encode(encoder, "key", key, Input::Json)?),
            (Json::String(text), None) => Some(text.clone().into()),
            (_, None) => Some(key.to_string().into()),
        })
    }

    fn push(&mut self, value: Bytes) -> ApiResult<()> {
        self.records.push(OutgoingRecord {
            value: Some(value),
            ..self.template.clone()
        })
    }

    /// Adds a value that is needed as a tree. `text` is what is stored if there is no schema.
    fn push_tree(
        &mut self,
        value: &Json,
        input: Input,
        text: impl FnOnce() -> Bytes,
    ) -> ApiResult<()> {
        let mut record = self.template.clone();
        if let Some(path) = self.key_field {
            let field = value
                .get(path)
                .or_else(|| path.split('.').try_fold(value, Json::get));
            let field = field.ok_or_else(|| {
                ApiError::bad_request(format!("the value has no field {path:?} for the key"))
            })?;
            record.key = self.key(field, input)?;
        }
        record.value = Some(match &self.encoder {
            Some(encoder) => encode(encoder, "value", value, input)?,
            None => text(),
        });
        self.records.push(record)
    }

    fn push_json(&mut self, text: &'a [u8]) -> ApiResult<()> {
        let value: &RawValue = serde_json::from_slice(text)
            .map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?;
        let bytes = self.body.slice_ref(text);
        match self.encoder.is_some() || self.key_field.is_some() {
            true => self.push_tree(&parse_tree(value.get())?, Input::Json, || bytes),
            false => self.push(bytes),
        }
    }

    async fn push_lines(&mut self, is_json: bool) -> ApiResult<()> {
        let mut rest = self
            .body
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(self.body);
        for number in 1.. {
            let Some(line) = next_line(&mut rest) else {
                break;
            };
            let pushed = match is_json {
                _ if line.trim_ascii().is_empty() => Ok(()),
                true => self.push_json(line),
                false => self.push(self.body.slice_ref(line)),
            };
            pushed.map_err(|error| at("Line", number, &error))?;
            if number % YIELD_EVERY == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn push_csv(&mut self, separator: &str) -> ApiResult<()> {
        let separator = separator
            .parse()
            .ok()
            .filter(|it| !matches!(it, '"' | '\r' | '\n'));
        let separator = separator.ok_or_else(|| {
            ApiError::bad_request("The parameter separator must be one character.")
        })?;
        let text = str::from_utf8(self.body).map_err(|error| {
            ApiError::bad_request(format!("The CSV body is not UTF-8: {error}."))
        })?;
        let mut names: Option<Vec<String>> = None;
        for (line, row) in Rows::new(text, separator) {
            let mut convert = || {
                let cells = row.clone().map_err(ApiError::bad_request)?;
                let Some(names) = &names else {
                    if cells.iter().collect::<BTreeSet<_>>().len() < cells.len() {
                        return Err(ApiError::bad_request("the header has a column name twice"));
                    }
                    names = Some(cells);
                    return Ok(());
                };
                if cells.len() != names.len() {
                    return Err(ApiError::bad_request(format!(
                        "the row has {} cells, but the header has {}",
                        cells.len(),
                        names.len()
                    )));
                }
                let object = Json::Object(
                    names
                        .iter()
                        .cloned()
                        .zip(cells.into_iter().map(Json::String))
                        .collect(),
                );
                self.push_tree(&object, Input::Text, || object.to_string().into())
            };
            convert().map_err(|error| at("Line", line, &error))?;
            if self.records.len().is_multiple_of(YIELD_EVERY) {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    fn push_record(&mut self, text: &'a RawValue) -> ApiResult<()> {
        let body: RecordBody<'_> = serde_json::from_str(text.get())
            .map_err(|error| ApiError::bad_request(error.to_string()))?;
        let part =
            |name, json: Option<&RawValue>, base64: Option<String>, encoder: &Option<Encoder>| {
                Ok(match (json.map(RawValue::get), base64, encoder) {
                    (Some(_), Some(_), _) => {
                        return Err(ApiError::bad_request(format!(
                            "it has both {name} and {name}_base64"
                        )));
                    }
                    (None, base64, _) => base64.as_deref().map(decode_base64).transpose()?,
                    (Some(json), None, Some(encoder)) => {
                        Some(encode(encoder, name, &parse_tree(json)?, Input::Json)?)
                    }
                    (Some(json), None, None) => Some(
                        serde_json::from_str::<String>(json)
                            .map_or_else(|_| self.body.slice_ref(json.as_bytes()), Bytes::from),
                    ),
                })
            };
        let header = |it: HeaderBody| {
            let decoded = it.value_base64.as_deref().map(decode_base64).transpose()?;
            Ok((it.name, decoded.or(it.value.map(Bytes::from))))
        };
        let common = self
            .template
            .headers
            .iter()
            .flat_map(|it| it.iter())
            .cloned()
            .map(Ok);
        let headers = common.chain(body.headers.into_iter().flatten().map(header));
        let record = OutgoingRecord {
            partition: body.partition.or(self.template.partition),
            timestamp: body.timestamp.map(|it| it.try_into().unwrap_or(i64::MAX)),
            key: part("key", body.key, body.key_base64, &self.key_encoder)?
                .or(self.template.key.clone()),
            value: part("value", body.value, body.value_base64, &self.encoder)?,
            headers: Some(headers.collect::<ApiResult<_>>()?),
        };
        self.records.push(record)
    }
}

/// Takes the next line from `rest`, without its line ending.
fn next_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let whole = *rest;
    // `skip_until` searches a word at a time.
    let length = std::io::BufRead::skip_until(rest, b'\n')
        .ok()
        .filter(|it| *it > 0)?;
    let line = whole[..length]
        .strip_suffix(b"\n")
        .unwrap_or(&whole[..length]);
    Some(line.strip_suffix(b"\r").unwrap_or(line))
}

/// Returns the HTTP headers that the `header` parameters name, as record headers.
fn copied_headers(request: &Request) -> ApiResult<Option<Headers>> {
    let mut headers = Vec::new();
    for name in request.target.all("header") {
        if ["authorization", "proxy-authorization", "cookie"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name))
        {
            return Err(ApiError::bad_request(format!(
                "The header {name} holds credentials and cannot be copied to records."
            )));
        }
        let values = request.headers.get_all(name).into_iter();
        headers.extend(
            values.map(|it| (name.to_owned(), Some(Bytes::copy_from_slice(it.as_bytes())))),
        );
    }
    Ok((!headers.is_empty()).then(|| headers.into()))
}

pub(crate) async fn handle(request: &Request, topic: &str) -> ApiResult<Response> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body<'a> {
        #[serde(borrow)]
        records: Vec<&'a RawValue>,
    }
    request.accept_parameters(&PARAMETERS)?;
    let (format, may_create) = (format_of(request)?, request.flag("create")?);
    let mut converter = Converter::new(request).await?;
    let is_opaque = matches!(format, Format::Raw | Format::Lines);
    if is_opaque && converter.encoder.is_some()
        || (is_opaque || format == Format::Records) && converter.key_field.is_some()
    {
        let why = "The parameters schema and key_field need JSON, NDJSON or CSV. Set the Content-Type, or the parameter format.";
        return Err(ApiError::bad_request(why));
    }
    match format {
        Format::Raw => converter.push(request.body.clone())?,
        Format::Json => converter
            .push_json(&request.body)
            .map_err(|error| at("Record", 0, &error))?,
        Format::Ndjson | Format::Lines => converter.push_lines(format == Format::Ndjson).await?,
        Format::Csv => {
            converter
                .push_csv(request.target.get("separator").unwrap_or(","))
                .await?
        }
        Format::Records => {
            for (index, record) in request
                .json::<Body<'_>>(BAD_REQUEST)?
                .records
                .into_iter()
                .enumerate()
            {
                converter
                    .push_record(record)
                    .map_err(|error| at("Record", index, &error))?;
                if index % YIELD_EVERY == YIELD_EVERY - 1 {
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    let (written, outcome) = producer::write(request, topic, may_create, &converter.records).await;
    let batches: Value = written.iter().map(|it| json!({ "partition": it.partition, "offset": it.offset, "count": it.indexes.len() })).collect();
    match outcome {
        Ok(()) => reply(&json!({ "count": converter.records.len(), "batches": batches })),
        Err(error) if written.is_empty() => Err(error),
        Err(error) => {
            let durable: BTreeSet<usize> = written.into_iter().flat_map(|it| it.indexes).collect();
            let unconfirmed = (0..converter.records.len()).filter(|it| !durable.contains(it));
            Err(error
                .with("batches", batches)
                .with("unconfirmed", unconfirmed.collect()))
        }
    }
}
