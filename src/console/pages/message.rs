//! The page that shows a single record in full.

use std::time::Duration;

use maud::{Markup, html};
use ottla_client::Client;
use ottla_command::connect::Failure;
use ottla_protocol::error_code::ErrorCode;

use super::subjects::id_link;
use super::tabs::{requested_topic, tabs};
use crate::page_request::{PageRequest, PageResponse, PageResult, link, page};
use crate::record_data;
use crate::record_data::{RecordData, VIEWS};
use crate::scan::{Filter, Message, Scan, ScanOptions};
use crate::show::time;

/// The maximum number of bytes shown of the key and of the value. The download contains the whole
/// value.
const SHOWN_BYTES_MAX: usize = 256 << 10;

async fn fetch_record(
    visit: &PageRequest,
    client: &mut Client,
    bytes_max: usize,
    decodes: bool,
) -> Result<(String, Message), Failure> {
    let (name, topic) = requested_topic(visit, client).await?;
    let (partition, offset): (i32, i64) = (
        visit.required_number("partition")?,
        visit.required_number("offset")?,
    );
    let wanted = ScanOptions {
        filter: Filter::default(),
        keeps_last: false,
        decodes,
        bytes_max,
        budget: (Duration::from_secs(2), usize::MAX),
    };
    let scan = Scan::new(
        wanted,
        [(partition, offset.max(0)..offset.saturating_add(1).max(0))].into(),
    );
    let gone = || {
        Failure::NotFound(format!(
            "Partition {partition} of topic {name} has no record at offset {offset}."
        ))
    };
    let message = match scan.run(client, &topic).await {
        Err(Failure::Client(error)) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
            return Err(gone());
        }
        scan => scan?.messages.pop().ok_or_else(gone)?,
    };
    Ok((name, message))
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let view = VIEWS
        .into_iter()
        .find(|view| *view == visit.field("view"))
        .unwrap_or("json");
    let decodes = !record_data::is_raw(view);
    let (name, it) = fetch_record(visit, client, SHOWN_BYTES_MAX, decodes).await?;
    let schema = |data: Option<&RecordData>, part: &str| {
        let id = data.and_then(RecordData::schema_id);
        html! { @if let Some(id) = id { p.quiet { "The " (part) " names " (id_link(id, &format!("{name}-{part}"))) "." } } }
    };
    let (partition, offset) = (it.partition.to_string(), it.offset.to_string());
    let body = html! {
        (tabs(visit, &name))
        p { "Partition " (partition) ", offset " (offset) ", " (time(it.timestamp)) " UTC" }
        nav aria-label="Show as" {
            @for other in &VIEWS[1..] { a href=(visit.with(&[("view", other)])) aria-current=[(*other == view).then_some("true")] { (other) } }
        }
        h2 { "Key" }
        (schema(it.key.as_ref(), "key"))
        (record_data::show(it.key.as_ref(), view))
        h2 { "Value" }
        (schema(it.value.as_ref(), "value"))
        (record_data::show(it.value.as_ref(), view))
        @if it.value.is_some() {
            p { a href=(link("/message/value", &[("topic", &name), ("partition", &partition), ("offset", &offset)])) { "Download the value" } }
        }
        h2 { "Headers" }
        @if it.headers.is_empty() { p.quiet { "No headers." } } @else { (headers(&it, view, usize::MAX)) }
    };
    page(format!("Topic {name}"), body)
}

pub(crate) async fn download(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, it) = fetch_record(visit, client, usize::MAX, false).await?;
    let value = it
        .value
        .ok_or_else(|| Failure::NotFound("The value of this record is null.".to_owned()))?;
    // The topic exists, so its name is a valid topic name and is safe to put in an HTTP header.
    Ok(PageResponse::File {
        name: format!("{name}-{}-{}.bin", it.partition, it.offset),
        bytes: value.into_front().into(),
    })
}

pub(super) fn headers(message: &Message, view: &str, shown_max: usize) -> Markup {
    let left_out = message.headers_left_out + message.headers.len().saturating_sub(shown_max);
    html! {
        @for (name, value) in message.headers.iter().take(shown_max) {
            div.header { (record_data::show(Some(name), "auto")) "=" (record_data::show(value.as_ref(), view)) }
        }
        @if left_out > 0 { span.quiet { "and " (left_out) " more" } }
    }
}
