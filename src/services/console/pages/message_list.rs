//! Renders the search form and the table of the messages page, and the details of one record.

use maud::{Markup, html};

use super::subjects::id_link;
use crate::page_request::{PageRequest, link};
use crate::record_data::{self, RecordData, VIEWS};
use crate::scan::{Message, Scan};
use crate::show::{checkbox, choice, count, input, time};

/// The number of headers that a collapsed row names.
const PREVIEW_HEADERS_MAX: usize = 3;

pub(super) fn search_form(visit: &PageRequest, topic: &str) -> Markup {
    let field = |label, name, hint| input(label, name, visit.field(name), hint);
    let has_options = ["key", "partition", "from", "uncommitted"]
        .iter()
        .any(|name| !visit.field(name).is_empty());
    html! {
        form.record-search role="search" action="/messages" {
            input type="hidden" name="topic" value=(topic);
            label.by-field {
                "Filter by field"
                input type="search" name="filter" value=(visit.field("filter"))
                    placeholder="e.g. customer.country=DE and total>100" spellcheck="false" autocapitalize="off"
                    title="Operators: = != > >= < <= and ~ (contains). Join conditions with \"and\" or \"or\".";
            }
            (field("Contains", "contains", "any text"))
            div.search-buttons {
                button.primary { "Show" }
                button name="tail" value="on" { "Follow live" }
            }
            details.search-options open data-unused[!has_options] {
                summary { "More options" }
                div {
                    (field("Key is", "key", "any key"))
                    (field("Partition", "partition", "all"))
                    (field("From offset or time (UTC)", "from", "start, 17, -1h, 2026-01-31 14:00"))
                    (choice("Show as", "view", &VIEWS, visit.field("view")))
                    (checkbox("Include aborted and open transactions", "uncommitted", visit.has("uncommitted")))
                }
            }
        }
    }
}

pub(super) fn message_table(visit: &PageRequest, topic: &str, scan: &Scan, skipped: i64) -> Markup {
    html! {
        div.records role="region" aria-label="Messages" {
            table {
                thead { tr {
                    @for column in ["Partition", "Offset", "Time (UTC)", "Key", "Value", "Headers", "Details"] { th scope="col" { (column) } }
                } }
                tbody {
                    @for message in &scan.messages { (row(topic, message, visit.field("view"))) }
                    @if skipped > 0 { tr { td.skipped colspan="7" { "Too fast to follow: " (count(skipped)) " offsets were skipped here." } } }
                }
            }
        }
    }
}

/// Renders a row. The style sheet shows its last cell below the others while the value is expanded.
fn row(topic: &str, message: &Message, view: &str) -> Markup {
    let is_cut = [&message.key, &message.value]
        .into_iter()
        .flatten()
        .any(|data| data.is_cut_in(view));
    let more_headers =
        message.headers_left_out + message.headers.len().saturating_sub(PREVIEW_HEADERS_MAX);
    html! {
        tr data-cut[is_cut] {
            td.partition { (message.partition) }
            td.offset { a href=(record_link("/message", topic, message, view)) { (message.offset) } }
            td.timestamp { (time(message.timestamp)) }
            td.key { (record_data::preview(message.key.as_ref(), view)) }
            td.value { details.expand { summary { (record_data::preview(message.value.as_ref(), view)) } } }
            td.headers {
                @for (at, (name, value)) in message.headers.iter().take(PREVIEW_HEADERS_MAX).enumerate() {
                    @if at > 0 { ", " }
                    (record_data::preview(Some(name), "auto")) "=" (record_data::preview(value.as_ref(), view))
                }
                @if more_headers > 0 { " and " (count(more_headers)) " more" }
            }
            td.expanded { (details(topic, message, view)) }
        }
    }
}

/// Renders a record's value, key and headers in full.
pub(super) fn details(topic: &str, message: &Message, view: &str) -> Markup {
    let schema = |data: Option<&RecordData>, part: &str| {
        let id = data.and_then(RecordData::schema_id);
        html! { @if let Some(id) = id { (id_link(id, &format!("{topic}-{part}"))) } }
    };
    let (key, value) = (message.key.as_ref(), message.value.as_ref());
    let value_links = html! {
        (schema(value, "value"))
        @if value.is_some() { a href=(record_link("/message/value", topic, message, "")) aria-label="Download the value" { "Download" } }
    };
    html! {
        div.record {
            (record_data::section("Value", value, view, &value_links))
            div {
                (record_data::section("Key", key, view, &schema(key, "key")))
                (headers(message, view))
            }
        }
    }
}

fn headers(message: &Message, view: &str) -> Markup {
    html! {
        section.part {
            div.part-head { h2 { "Headers" } @if message.headers.is_empty() { span.tag { "none" } } }
            @if !message.headers.is_empty() {
                dl.content {
                    @for (name, value) in &message.headers {
                        dt { (record_data::inline(Some(name), "auto")) }
                        dd { (record_data::inline(value.as_ref(), view)) }
                    }
                }
            }
            @if message.headers_left_out > 0 { p.quiet { "And " (count(message.headers_left_out)) " more." } }
        }
    }
}

/// Links to a page of one record. The link keeps a view that shows the stored bytes.
fn record_link(path: &str, topic: &str, message: &Message, view: &str) -> String {
    let (partition, offset) = (message.partition.to_string(), message.offset.to_string());
    let mut fields = vec![
        ("topic", topic),
        ("partition", &partition),
        ("offset", &offset),
    ];
    if record_data::is_raw(view) {
        fields.push(("view", view));
    }
    link(path, &fields)
}
