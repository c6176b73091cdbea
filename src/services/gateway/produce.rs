//! `POST /v1/topics/{topic}/records`: turns a body into records.

mod parameters;
mod record;

use std::borrow::Cow;

use std::collections::BTreeSet;

use axum::response::Response;
use bytes::Bytes;
use ottla_admin_client::serdes::Part;
use ottla_record_input::decoded::{find_line_end, strip_byte_order_mark, to_utf_8};
use ottla_record_input::json::syntax_error;
use ottla_record_input::table::Table;
use ottla_record_input::{Converter, preview};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::convert::{check_encoding, encode, refusal, take_turns, with_memory};
use crate::error::{ApiError, ApiResult, BAD_REQUEST};
use crate::producer::{self, OutgoingRecord, OutgoingRecords};
use crate::request::{
    Request, check_topic, json_response, parse_body, reply, reserved, with_warnings,
};
use parameters::{Format, copied_headers};

/// The maximum number of records that a dry run returns.
const PREVIEW_RECORDS_MAX: usize = 100;
/// The size at which a dry run's records end, and the limit of one decoded key or value.
const PREVIEW_BYTES_MAX: usize = 1 << 20;

/// Builds records according to the query parameters.
struct BodyReader<'a> {
    request: &'a Request,
    converter: Converter,
    /// The key, partition and headers that all records have unless they bring their own.
    template: OutgoingRecord,
    records: OutgoingRecords,
}

impl BodyReader<'_> {
    async fn read(&mut self, format: Format) -> ApiResult<()> {
        let request = self.request;
        if let Some(key) = request.target.get("key") {
            let convert = |it: &mut Converter| it.text_key(key.to_owned().into());
            self.template.key = Some(match self.converter.encoder(Part::Key) {
                Some(_) => {
                    with_memory(request, &mut self.converter, key.as_bytes(), convert).await?
                }
                None => key.to_owned().into(),
            });
        }
        match format {
            Format::Raw => self.push(None, request.body.clone()),
            Format::Csv => self.push_table().await,
            Format::Json => {
                let body = self.text()?;
                self.converter.notes.place = Some(("record", 0));
                self.push_json(body).await
            }
            Format::Ndjson | Format::Lines => self.push_lines(format == Format::Ndjson).await,
            Format::Records => self.push_records().await,
        }
    }

    /// Returns the body in UTF-8, without a byte-order mark.
    fn text(&self) -> ApiResult<Bytes> {
        let body = &self.request.body;
        match to_utf_8(body, self.converter.options()).map_err(ApiError::bad_request)? {
            Cow::Owned(text) => reserved(&self.request.limits, text),
            Cow::Borrowed(text) => Ok(body.slice_ref(text.as_bytes())),
        }
    }

    fn push(&mut self, field_key: Option<Bytes>, value: Bytes) -> ApiResult<()> {
        let mut record = self.template.clone();
        if self.converter.options().key_field.is_some() {
            record.key = field_key;
        }
        record.value = Some(value);
        self.records.push(record)
    }

    async fn push_json(&mut self, text: Bytes) -> ApiResult<()> {
        serde_json::from_slice::<&RawValue>(&text).map_err(|error| {
            let is_line = matches!(self.converter.notes.place, Some(("line", _)));
            let advice = match is_line && error.is_eof() {
                true => "; NDJSON needs one whole value on each line",
                false => "",
            };
            ApiError::bad_request(format!(
                "invalid JSON: {}{advice}",
                syntax_error(&text, &error)
            ))
        })?;
        let (request, converter) = (self.request, &mut self.converter);
        let key = match converter.options().key_field {
            Some(_) => with_memory(request, converter, &text, |it| it.field_key(&text)).await?,
            None => None,
        };
        let value = encode(request, converter, Part::Value, text).await?;
        self.push(key, value)
    }

    async fn push_lines(&mut self, is_json: bool) -> ApiResult<()> {
        let body = self.text()?;
        let mut rest = &body[..];
        for number in 1.. {
            let Some(line) = next_line(&mut rest) else {
                break;
            };
            self.converter.notes.place = Some(("line", number));
            match is_json {
                _ if line.trim_ascii().is_empty() => {}
                true => self.push_json(body.slice_ref(line)).await?,
                false => self.push(None, body.slice_ref(line))?,
            }
            take_turns(number).await;
        }
        Ok(())
    }

    async fn push_table(&mut self) -> ApiResult<()> {
        let (request, options) = (self.request, self.converter.options().clone());
        let opened = Table::open(&request.body[..], options, &mut self.converter.notes);
        if let Some(mut table) = opened.map_err(ApiError::bad_request)? {
            while let Some(row) = table
                .next_row(&mut self.converter.notes)
                .map_err(ApiError::bad_request)?
            {
                let memory = request
                    .pool
                    .budget()
                    .reserve(self.converter.row_bytes(&row))
                    .await?;
                let (key, value) = self.converter.row(row)?;
                drop(memory);
                self.push(key, value)?;
                take_turns(self.records.len() as u64).await;
            }
        }
        if self.records.len() == 0 {
            self.converter.notes.add("the table has no records; with curl, use --data-binary, because -d removes line breaks");
        }
        Ok(())
    }

    async fn push_records(&mut self) -> ApiResult<()> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Body<'a> {
            #[serde(borrow)]
            records: Vec<&'a RawValue>,
            next: Option<String>,
        }
        let body = self.text()?;
        let Body { records, next } = parse_body(&body, BAD_REQUEST)?;
        if next.is_some() {
            self.converter.notes.add("the field next has no effect");
        }
        for (index, text) in (0..).zip(records) {
            self.converter.notes.place = Some(("record", index));
            let record = record::convert(
                self.request,
                &mut self.converter,
                &self.template,
                (&body, text.get()),
            )
            .await?;
            self.records.push(record)?;
            take_turns(index).await;
        }
        Ok(())
    }

    /// Responds with the first records as they would be stored.
    async fn respond_to_dry_run(&self, warnings: Vec<String>) -> ApiResult<Response> {
        let mut records = String::new();
        for record in self.records.iter().take(PREVIEW_RECORDS_MAX) {
            if records.len() + record.size_bytes() > PREVIEW_BYTES_MAX {
                break;
            }
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let cost = |(part, data): (Part, Option<&[u8]>)| {
                Some(self.converter.encoder(part)?.decoding_bytes(data?))
            };
            let bytes = cost((Part::Key, key)).max(cost((Part::Value, value)));
            let _memory = self
                .request
                .pool
                .budget()
                .reserve(bytes.unwrap_or(0))
                .await?;
            records.extend((!records.is_empty()).then_some(','));
            records += &preview(&self.converter, key, value, PREVIEW_BYTES_MAX);
        }
        // The records stay text, which preserves the digits of their numbers.
        let head = json!({ "count": self.records.len(), "batches": [], "dry_run": true });
        let head = with_warnings(head, warnings).to_string();
        let body = format!(r#"{},"records":[{records}]}}"#, &head[..head.len() - 1]);
        Ok(json_response(reserved(&self.request.limits, body)?))
    }
}

/// Takes the next line from `rest`, without its line ending.
fn next_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    if rest.is_empty() {
        return None;
    }
    let (line, after) = rest.split_at(find_line_end(rest).unwrap_or(rest.len()));
    *rest = (after.strip_prefix(b"\r\n").or(after.get(1..))).unwrap_or_default();
    Some(strip_byte_order_mark(line))
}

pub(crate) async fn handle(request: &Request, topic: &str) -> ApiResult<Response> {
    let (format, may_create) = (Format::of(request)?, request.flag("create")?);
    let is_dry_run = request.flag("dry_run")?;
    let mut converter = parameters::converter(request, topic, format).await?;
    let mut reader = BodyReader {
        request,
        template: OutgoingRecord {
            partition: request.partition()?,
            headers: copied_headers(request, &mut converter.notes)?,
            ..OutgoingRecord::default()
        },
        converter,
        records: OutgoingRecords::new(request),
    };
    let read = reader.read(format).await;
    read.map_err(|error| refusal(&mut reader.converter, &error))?;
    check_encoding(request, topic, &mut reader.converter, &reader.records).await;
    let mut warnings = reader.converter.finish();
    if is_dry_run {
        check_topic(topic)?;
        return reader.respond_to_dry_run(warnings).await;
    }

    // The schemas count against the budget that the broker needs to validate these records.
    drop(reader.converter);
    let records = reader.records;
    let (written, outcome) = producer::write(request, topic, may_create, &records).await;
    if written.iter().any(|it| it.has_append_time)
        && records.iter().any(|it| it.timestamp.is_some())
    {
        let warning =
            "the field timestamp has no effect: the topic has message.timestamp.type=LogAppendTime";
        warnings.insert(0, warning.to_owned());
    }
    let batches: Value = written.iter().map(|it| json!({ "partition": it.partition, "offset": it.offset, "count": it.indexes.len() })).collect();
    match outcome {
        Ok(()) => reply(&with_warnings(
            json!({ "count": records.len(), "batches": batches }),
            warnings,
        )),
        Err(error) if written.is_empty() => Err(error.with_warnings(warnings)),
        Err(error) => {
            let durable: BTreeSet<usize> = written.into_iter().flat_map(|it| it.indexes).collect();
            let unconfirmed = (0..records.len()).filter(|it| !durable.contains(it));
            Err(error
                .with_warnings(warnings)
                .with("batches", batches)
                .with("unconfirmed", unconfirmed.collect()))
        }
    }
}
