//! Reads the query parameters of a produce request, and reports those without an effect.

use axum::http::header;
use bytes::Bytes;
use ottla_admin_client::serdes::{Encoder, Part, SchemaChoice};
use ottla_http_server::body::media_type;
use ottla_record_input::Converter;
use ottla_record_input::notes::Notes;
use ottla_record_input::options::{self, Frontend, Options};
use ottla_schema::text::TextOptions;

use crate::error::{ApiError, ApiResult};
use crate::producer::Headers;
use crate::request::Request;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Ndjson,
    Csv,
    Lines,
    Raw,
    Records,
}

impl Format {
    pub(super) fn of(request: &Request) -> ApiResult<Self> {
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
            "json" => Self::Json,
            "ndjson" => Self::Ndjson,
            "csv" => Self::Csv,
            "lines" => Self::Lines,
            "raw" => Self::Raw,
            "records" => Self::Records,
            _ => {
                return Err(ApiError::bad_request(
                    "The parameter format must be json, ndjson, csv, lines, raw or records.",
                ));
            }
        })
    }
}

/// What happens to a parameter that has no effect in a request.
#[derive(Clone, Copy)]
enum IfUnused {
    Refuse,
    /// Programs may have been sending it, so the request still succeeds.
    Warn,
}

/// Rejects unknown parameters, and reports each known one whose condition is not met.
fn check(request: &Request, format: Format) -> ApiResult<Notes> {
    use IfUnused::{Refuse, Warn};
    let has = |name| request.target.get(name).is_some();
    let (is_csv, is_records) = (format == Format::Csv, format == Format::Records);
    let has_values = is_csv || matches!(format, Format::Json | Format::Ndjson);
    let has_keys = has("key") || has("key_field");
    let encodes = has("schema") || has("key_schema");

    let always = (true, "");
    let csv = (is_csv, "CSV: set the Content-Type, or format=csv");
    let values = "JSON, NDJSON or CSV: set the Content-Type, or the parameter format";
    let cells = (
        is_csv && encodes,
        "CSV, and the parameter schema or key_schema",
    );
    let schema = (
        has("schema"),
        "the parameter schema; the values were not encoded",
    );
    let key_schema = (has("key_schema"), "the parameter key_schema");
    let parameters = [
        ("format", always, Refuse),
        (
            "key",
            (!has("key_field"), "a request without key_field"),
            Warn,
        ),
        ("key_field", (has_values, values), Refuse),
        ("partition", always, Refuse),
        ("header", always, Refuse),
        ("create", always, Refuse),
        ("dry_run", always, Refuse),
        ("rules", (is_csv || has_keys, "CSV, key or key_field"), Warn),
        (
            "encoding",
            (format != Format::Raw, "a format other than raw"),
            Refuse,
        ),
        ("separator", csv, Warn),
        ("columns", csv, Refuse),
        ("skip_lines", csv, Refuse),
        ("trim", csv, Refuse),
        ("null", csv, Refuse),
        ("decimal_comma", cells, Refuse),
        ("date_format", cells, Refuse),
        ("time_counts", cells, Refuse),
        (
            "json_encoding",
            (encodes, "the parameter schema or key_schema"),
            Refuse,
        ),
        ("schema", (has_values || is_records, values), Refuse),
        ("schema_version", schema, Warn),
        ("message", schema, Warn),
        (
            "key_schema",
            (has_keys || is_records, "key or key_field"),
            Warn,
        ),
        ("key_schema_version", key_schema, Refuse),
        ("key_message", key_schema, Warn),
    ];

    request.accept_parameters(&parameters.map(|it| it.0))?;
    let mut notes = request.note_repeated_parameters(&["header", "null", "columns"]);
    for (name, (applies, needed), if_unused) in parameters {
        match if_unused {
            _ if applies || !has(name) => {}
            Refuse => {
                return Err(ApiError::bad_request(format!(
                    "The parameter {name} needs {needed}."
                )));
            }
            Warn => notes.add(&format!(
                "the parameter {name} has no effect: it needs {needed}"
            )),
        }
    }
    Ok(notes)
}

fn parsed<T>(
    request: &Request,
    name: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> ApiResult<Option<T>> {
    let value = request.target.get(name).map(parse).transpose();
    value.map_err(|why| ApiError::bad_request(format!("The parameter {name} is invalid: {why}.")))
}

/// Returns the charset of the Content-Type. HTTP libraries add one that is often wrong, so it counts
/// only for a table that is not UTF-8.
fn charset(request: &Request, format: Format) -> Option<&str> {
    let content_type = request.headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    let mut pairs = content_type
        .split(';')
        .filter_map(|it| it.trim().split_once('='));
    let (_, name) = pairs.find(|it| it.0.eq_ignore_ascii_case("charset"))?;
    let is_utf_8 = || str::from_utf8(&request.body).is_ok_and(|it| !it.contains('\0'));
    (format == Format::Csv && !is_utf_8()).then(|| name.trim_matches('"'))
}

fn input_options(request: &Request, format: Format) -> ApiResult<Options> {
    let separator = |text: &str| match text.parse() {
        _ if format != Format::Csv => Ok(','),
        Ok(one) if !matches!(one, '"' | '\r' | '\n') => Ok(one),
        _ => options::separator(text),
    };
    let is_gateway = |text: &str| match text {
        "gateway" | "cli" => Ok(text == "gateway"),
        _ => Err("expected gateway or cli".to_owned()),
    };
    let columns = request.target.all("columns").flat_map(|it| it.split(','));
    let columns: Result<_, _> = columns.map(ottla_notation::value::name).collect();
    let declared = || options::encoding(charset(request, format)?).ok();
    Ok(Options {
        frontend: Frontend::Gateway,
        has_gateway_rules: parsed(request, "rules", is_gateway)?.unwrap_or(true),
        encoding: parsed(request, "encoding", options::encoding)?.or_else(declared),
        key_field: request.target.get("key_field").map(str::to_owned),
        separator: parsed(request, "separator", separator)?,
        columns: columns
            .map_err(|_| ApiError::bad_request("The parameter columns has an empty name."))?,
        skip_lines: request
            .number("skip_lines", 0..=u32::MAX.into())?
            .unwrap_or(0),
        trims: request.flag("trim")?,
        text: TextOptions {
            has_decimal_comma: request.flag("decimal_comma")?,
            date_format: parsed(request, "date_format", str::parse)?,
            null_markers: request.target.all("null").map(str::to_owned).collect(),
            has_time_counts: request.flag("time_counts")?,
        },
        json: parsed(request, "json_encoding", options::json_encoding)?.unwrap_or_default(),
    })
}

/// Returns the names of the parameters for a part's subject, version and Protobuf message.
pub(super) const fn schema_parameters(part: Part) -> [&'static str; 3] {
    match part {
        Part::Key => ["key_schema", "key_schema_version", "key_message"],
        Part::Value => ["schema", "schema_version", "message"],
    }
}

async fn encoder(request: &Request, topic: &str, part: Part) -> ApiResult<Option<Encoder>> {
    let [Some(subject), version, message] =
        schema_parameters(part).map(|it| request.target.get(it))
    else {
        return Ok(None);
    };
    let mut session = request.session().await?;
    let choice = SchemaChoice::Version(subject, version.unwrap_or("latest"), (topic, part));
    let schemas = session.schemas.clone();
    let encoder = schemas
        .encoder(&mut session.client, choice, message)
        .await?;
    session.give_back();
    Ok(Some(encoder))
}

/// Returns the converter that the parameters describe, with the warnings about them.
pub(super) async fn converter(
    request: &Request,
    topic: &str,
    format: Format,
) -> ApiResult<Converter> {
    let (notes, options) = (check(request, format)?, input_options(request, format)?);
    let key = encoder(request, topic, Part::Key).await?;
    let value = encoder(request, topic, Part::Value).await?;
    let mut converter = Converter::new(options, key, value);
    for warning in std::mem::replace(&mut converter.notes, notes).take() {
        converter.notes.add(&warning);
    }
    Ok(converter)
}

/// Returns the HTTP headers that the `header` parameters name, as record headers.
pub(super) fn copied_headers(request: &Request, notes: &mut Notes) -> ApiResult<Option<Headers>> {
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
        if !request.headers.contains_key(name) {
            notes.add(&format!("the request has no HTTP header `{name}` to copy"));
        }
        let values = request.headers.get_all(name).into_iter();
        headers.extend(
            values.map(|it| (name.to_owned(), Some(Bytes::copy_from_slice(it.as_bytes())))),
        );
    }
    Ok((!headers.is_empty()).then(|| headers.into()))
}
