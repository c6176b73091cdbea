//! The page for browsing a topic's records: from an offset or a time, the latest records, or a live
//! tail.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_client::Client;
use ottla_notation::position::Position;
use ottla_protocol::messages::metadata::MetadataResponseTopic;

use super::message_list::{message_table, search_form};
use super::tabs::{Tab, requested_topic, topic_page};
use crate::lag::{ClusterQuery, name_of};
use crate::page_request::{PageRequest, PageResult, page};
use crate::scan::{Filter, PAGE, Ranges, Scan, ScanOptions};
use crate::show::count;
use crate::{record_data, show};

/// The maximum number of bytes shown of each key and value in the list.
const SHOWN_BYTES_MAX: usize = 2 << 10;
/// The time and byte budgets for one page, and for each one-second poll of a live tail.
const BUDGET: (Duration, usize) = (Duration::from_millis(1500), 128 << 20);
const TAIL_BUDGET: (Duration, usize) = (Duration::from_millis(250), 8 << 20);
/// The number of most recent offsets per partition that a filtered tail searches on each poll.
const TAIL_SEARCHED: i64 = 10_000;

/// An offset for each partition.
type Cursor = BTreeMap<i32, i64>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Forwards,
    Backwards,
    Tail,
}

/// The offset ranges to read, and the number of offsets that a tail skips to keep up.
struct Plan {
    mode: Mode,
    ranges: Ranges,
    passed_over: i64,
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    let found = match render_results(visit, client, &topic).await {
        // Keep the search form on the page, so that the user can correct the input.
        Err(AdminError::Usage(why)) => html! { p #problem .problem role="alert" { (why) } },
        found => found?,
    };
    if visit.has("tail") && visit.has("after") {
        // This is a poll of a live tail, which needs only the new rows.
        return page(format!("Topic {name}"), found);
    }
    let body = html! { (search_form(visit, &name)) (found) };
    topic_page(visit, client, &topic, Tab::Messages, &body).await
}

async fn render_results(
    visit: &PageRequest,
    client: &mut Client,
    topic: &MetadataResponseTopic,
) -> Result<Markup, AdminError> {
    let name = name_of(topic);
    let filter = Filter::new(
        visit.field("key"),
        visit.field("contains"),
        visit.field("filter"),
    )?;
    client.set_reads_committed(!visit.has("uncommitted"));
    let (bounds, gaps) = bounds(visit, client, topic).await?;
    let is_filtered = filter.is_set();
    let Plan {
        mode,
        ranges,
        passed_over,
    } = plan(visit, client, topic, &bounds, is_filtered).await?;

    let is_newest_first =
        mode == Mode::Tail || (!is_filtered && visit.field("from").trim().is_empty());
    let starts: Cursor = ranges
        .iter()
        .map(|(partition, range)| (*partition, range.start))
        .collect();
    let (keeps_last, budget) = (
        mode != Mode::Forwards,
        if mode == Mode::Tail {
            TAIL_BUDGET
        } else {
            BUDGET
        },
    );
    let ends: Cursor = ranges
        .iter()
        .map(|(partition, range)| (*partition, range.end))
        .collect();
    let wanted = ScanOptions {
        filter,
        keeps_last,
        decodes: is_filtered || !record_data::is_raw(visit.field("view")),
        is_exact: visit.field("view") == "exact",
        memory: visit.site.budget.clone(),
        bytes_max: SHOWN_BYTES_MAX,
        budget,
    };
    let mut scan = Scan::new(wanted, ranges).run(client, topic).await?;
    if is_newest_first {
        scan.messages.reverse();
    }

    let from = |field, cursor: &Cursor| {
        visit.with(&[
            ("after", ""),
            ("before", ""),
            (field, &encode_cursor(visit, cursor)),
        ])
    };
    let (first, last) = if keeps_last {
        (&scan.edges, &ends)
    } else {
        (&starts, &scan.edges)
    };
    // A filtered search can only page forward.
    let has_earlier = !is_filtered
        && first
            .iter()
            .any(|(partition, edge)| *edge != bounds[partition].start);
    let has_later = last
        .iter()
        .any(|(partition, edge)| *edge != bounds[partition].end);
    let (earlier, later) = (
        has_earlier.then(|| from("before", first)),
        has_later.then(|| from("after", last)),
    );

    Ok(html! {
        (show::gaps(&gaps))
        @if mode == Mode::Tail {
            p.following {
                span { "New messages appear at the top, at most " (PAGE) " per second." noscript { " This requires JavaScript." } }
                a href=(visit.with(&[("tail", ""), ("after", "")])) { "Stop following" }
            }
            div #tail data-next=(from("after", &ends)) { (message_table(visit, name, &scan, passed_over + scan.left_out + scan.unread())) }
        } @else {
            @if scan.unread() > 0 {
                p.warning {
                    "Stopped after scanning " (count(scan.seen)) " records. "
                    @if keeps_last { "Some of the latest records are missing: select a single partition." } @else { "The next page continues from there." }
                }
            }
            @if let Some((skipped, why)) = &scan.undecoded { p.warning { "The search may have missed records: " (count(*skipped)) " could not be decoded. First reason: " bdi { (why) } } }
            @for field in scan.unseen_fields() { p.warning { "None of the scanned records has the field " code { bdi { (field) } } "." } }
            @for warning in scan.type_mismatches() { p.warning { "Check the filter: " bdi { (warning) } "." } }
            @if scan.messages.is_empty() { p.empty { "No messages found." } } @else { (message_table(visit, name, &scan, 0)) }
            (pager(if is_newest_first { [("Newer", later), ("Older", earlier)] } else { [("Previous", earlier), ("Next", later)] }))
        }
    })
}

/// Renders the labeled links to the two adjacent pages. A link is omitted if there is no such page.
fn pager(links: [(&str, Option<String>); 2]) -> Markup {
    html! {
        @if links.iter().any(|(_, to)| to.is_some()) {
            nav.pager aria-label="Pages" { @for (name, to) in links { @if let Some(to) = to { a href=(to) { (name) } } } }
        }
    }
}

/// Returns the offset ranges of the selected partitions, and warnings for the partitions that are
/// unavailable.
async fn bounds(
    visit: &PageRequest,
    client: &mut Client,
    topic: &MetadataResponseTopic,
) -> Result<(Ranges, Vec<String>), AdminError> {
    let (chosen, mut topic) = (visit.number::<i32>("partition")?, topic.clone());
    topic
        .partitions
        .retain(|it| chosen.is_none_or(|chosen| chosen == it.partition_index));
    if topic.partitions.is_empty() {
        return Err(AdminError::NotFound(format!(
            "Topic {} has no such partition.",
            name_of(&topic)
        )));
    }

    let mut survey = ClusterQuery::new(client);
    let (known, mut ranges) = (
        survey.bounds(std::slice::from_ref(&topic)).await,
        Ranges::new(),
    );
    for partition in topic.partitions.iter().map(|it| it.partition_index) {
        match known.of(name_of(&topic), partition) {
            Some((start, end)) => drop(ranges.insert(partition, start..end.max(start))),
            None => survey
                .gaps
                .push(format!("partition {partition} cannot be read now")),
        }
    }
    Ok((ranges, survey.gaps))
}

async fn plan(
    visit: &PageRequest,
    client: &mut Client,
    topic: &MetadataResponseTopic,
    bounds: &Ranges,
    is_filtered: bool,
) -> Result<Plan, AdminError> {
    let (after, before) = (visit.read("after", cursor)?, visit.read("before", cursor)?);
    let (mode, cursor) = match visit.field("from").trim() {
        _ if visit.has("tail") => (Mode::Tail, after),
        _ if !before.is_empty() => (Mode::Backwards, before),
        _ if !after.is_empty() => (Mode::Forwards, after),
        "" => (
            if is_filtered {
                Mode::Forwards
            } else {
                Mode::Backwards
            },
            Cursor::new(),
        ),
        _ => {
            let (position, partitions): (Position, Vec<i32>) = (
                visit.read("from", show::position)?,
                bounds.keys().copied().collect(),
            );
            (
                Mode::Forwards,
                position.resolve(client, topic, &partitions).await?,
            )
        }
    };

    let mut plan = Plan {
        mode,
        ranges: Ranges::new(),
        passed_over: 0,
    };
    let page = i64::try_from(PAGE).unwrap_or(i64::MAX);
    for (partition, all) in bounds {
        let at = cursor
            .get(partition)
            .map(|offset| (*offset).clamp(all.start, all.end));
        let range = match mode {
            Mode::Forwards => at.unwrap_or(all.start)..all.end,
            Mode::Backwards => (at.unwrap_or(all.end) - page).max(all.start)..at.unwrap_or(all.end),
            Mode::Tail => {
                // If a partition is missing from the cursor, it appeared after the tail began, so
                // all its records are new.
                let new = at.unwrap_or(if cursor.is_empty() {
                    all.end
                } else {
                    all.start
                });
                let read = new.max(all.end - if is_filtered { TAIL_SEARCHED } else { page });
                plan.passed_over += read - new;
                read..all.end
            }
        };
        plan.ranges.insert(*partition, range);
    }
    Ok(plan)
}

/// Parses a cursor such as `0_17.1_4`, a list of `partition_offset` pairs that needs no URL
/// encoding.
fn cursor(text: &str) -> Result<Cursor, String> {
    let pair = |pair: &str| {
        pair.split_once('_')
            .and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()))
    };
    text.split_terminator('.')
        .map(pair)
        .collect::<Option<_>>()
        .ok_or_else(|| "invalid pagination cursor".to_owned())
}

/// Encodes a cursor for a URL. An unavailable partition keeps its position from the previous
/// cursor.
fn encode_cursor(visit: &PageRequest, now: &Cursor) -> String {
    let mut all = cursor(visit.field("after"))
        .into_iter()
        .chain(cursor(visit.field("before")))
        .flatten()
        .collect::<Cursor>();
    all.extend(now);
    all.iter()
        .map(|(partition, offset)| format!("{partition}_{offset}"))
        .collect::<Vec<_>>()
        .join(".")
}
