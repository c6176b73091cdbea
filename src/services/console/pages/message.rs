//! The page that shows a single record in full.

use std::time::Duration;

use maud::html;
use ottla_admin_client::AdminError;
use ottla_client::Client;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use super::message_list::details;
use super::tabs::{Tab, requested_topic, topic_page_without_activity};
use crate::lag::name_of;
use crate::page_request::{PageRequest, PageResponse, PageResult};
use crate::record_data;
use crate::record_data::VIEWS;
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
) -> Result<(MetadataResponseTopic, Message), AdminError> {
    let (name, topic) = requested_topic(visit, client).await?;
    let (partition, offset): (i32, i64) = (
        visit.required_number("partition")?,
        visit.required_number("offset")?,
    );
    let wanted = ScanOptions {
        filter: Filter::default(),
        keeps_last: false,
        decodes,
        is_exact: visit.field("view") == "exact",
        memory: visit.site.budget.clone(),
        bytes_max,
        budget: (Duration::from_secs(2), usize::MAX),
    };
    let scan = Scan::new(
        wanted,
        [(partition, offset.max(0)..offset.saturating_add(1).max(0))].into(),
    );
    let gone = || {
        AdminError::NotFound(format!(
            "Partition {partition} of topic {name} has no record at offset {offset}."
        ))
    };
    let message = match scan.run(client, &topic).await {
        Err(AdminError::Client(error)) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
            return Err(gone());
        }
        scan => scan?.messages.pop().ok_or_else(gone)?,
    };
    Ok((topic, message))
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let view = VIEWS
        .into_iter()
        .find(|view| *view == visit.field("view"))
        .unwrap_or("json");
    let decodes = !record_data::is_raw(view);
    let (topic, it) = fetch_record(visit, client, SHOWN_BYTES_MAX, decodes).await?;
    let body = html! {
        div.record-title {
            p { strong { "Partition " (it.partition) ", offset " (it.offset) } " " span.quiet { (time(it.timestamp)) " UTC" } }
            div.views role="group" aria-label="Show as" {
                @for other in &VIEWS[1..] { a href=(visit.with(&[("view", other)])) aria-current=[(*other == view).then_some("true")] { (other) } }
            }
        }
        div.single-record { (details(name_of(&topic), &it, view)) }
    };
    topic_page_without_activity(visit, &topic, Tab::Messages, &body)
}

pub(crate) async fn download(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (topic, it) = fetch_record(visit, client, usize::MAX, false).await?;
    let name = name_of(&topic);
    let value = it
        .value
        .ok_or_else(|| AdminError::NotFound("The value of this record is null.".to_owned()))?;
    // The topic exists, so its name is a valid topic name and is safe to put in an HTTP header.
    Ok(PageResponse::File {
        name: format!("{name}-{}-{}.bin", it.partition, it.offset),
        bytes: value.into_front().into(),
    })
}
