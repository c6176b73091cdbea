//! Reading a topic: one page of records with long polling, or a stream of Server-Sent Events.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt as _;
use ottla_client::{OffsetSpec, RETRY_PAUSE};
use ottla_protocol::record::Record;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::error::{ApiError, ApiResult, OUT_OF_RANGE, PARTITION_NOT_FOUND};
use crate::pool::KAFKA_TIMEOUT;
use crate::reader::{Polled, Positions, Reader};
use crate::render::{self, Decoder, Decoding};
use crate::request::{BodyMemory, Request, json_response};
use crate::topics;

const START_PARAMETERS: [&str; 7] = [
    "from",
    "partition",
    "offset",
    "time",
    "isolation",
    "decode",
    "exact",
];
const LIMIT_MAX: i64 = 10_000;
/// The maximum number of partitions that one request reads. A position names all of them, and must
/// fit in a URL or a header.
const PARTITIONS_MAX: usize = 500;
/// How often an idle stream sends a comment, so that proxies keep it open.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The start of each stream, which tells a browser to reconnect after a second.
const RETRY: &str = "retry: 1000\n\n";

/// Formats positions as `partition:offset` pairs, followed by the topic's tag.
fn cursor(positions: &Positions, tag: &str) -> String {
    let mut text = String::new();
    for (partition, offset) in positions {
        let _ = write!(
            text,
            "{}{partition}:{offset}",
            if text.is_empty() { "" } else { "," }
        );
    }
    text + "@" + tag
}

/// Parses a cursor, whose tag is optional.
fn parse_cursor(text: &str) -> ApiResult<Start> {
    let (text, tag) = text
        .split_once('@')
        .map_or((text, None), |it| (it.0, Some(it.1.to_owned())));
    let pair = |text: &str| {
        let (partition, offset) = text.split_once(':')?;
        Some((
            partition.parse().ok()?,
            offset.parse().ok().filter(|it| *it >= 0)?,
        ))
    };
    let why = "A position must be earliest, latest, or pairs of a partition and an offset, such as 0:15,1:7.";
    let positions = text.split(',').map(pair).collect::<Option<_>>();
    Ok(Start::At(
        positions.ok_or_else(|| ApiError::bad_request(why))?,
        tag,
    ))
}

#[derive(Debug, PartialEq, Eq)]
enum Start {
    /// At these positions of the topic with this tag.
    At(Positions, Option<String>),
    End,
    Time(i64),
}

fn start_of(request: &Request, default: &str) -> ApiResult<Start> {
    let (offset, time) = (
        request.number("offset", 0..=i64::MAX)?,
        request.number("time", 0..=i64::MAX)?,
    );
    Ok(match (request.target.get("from"), offset, time) {
        (None, Some(offset), None) => {
            let partition = request.partition()?.ok_or_else(|| {
                ApiError::bad_request("The parameter offset needs the parameter partition.")
            })?;
            Start::At([(partition, offset)].into(), None)
        }
        (None, None, Some(time)) => Start::Time(time),
        (from, None, None) => match from.unwrap_or(default) {
            "earliest" => Start::At(Positions::new(), None),
            "latest" => Start::End,
            cursor => parse_cursor(cursor)?,
        },
        _ => {
            return Err(ApiError::bad_request(
                "Use only one of the parameters from, offset and time.",
            ));
        }
    })
}

async fn open(request: &Request, name: &str, start: Start) -> ApiResult<Reader> {
    let (only, mut session) = (request.partition()?, request.session().await?);
    let client = &mut session.client;
    client.set_reads_committed(match request.target.get("isolation") {
        None | Some("read_committed") => true,
        Some("read_uncommitted") => false,
        Some(_) => {
            return Err(ApiError::bad_request(
                "The parameter isolation must be read_committed or read_uncommitted.",
            ));
        }
    });
    let topic = topics::metadata(client, name).await?;
    let all: Vec<i32> = topic
        .partitions
        .iter()
        .map(|it| it.partition_index)
        .collect();
    let named = if let Start::At(positions, _) = &start {
        positions.keys().copied().collect()
    } else {
        Vec::new()
    };
    if let Some(missing) = named
        .into_iter()
        .chain(only)
        .find(|it| all.binary_search(it).is_err())
    {
        return Err(ApiError::new(
            PARTITION_NOT_FOUND,
            format!("Topic {name} has no partition {missing}."),
        ));
    }
    let partitions = only.map_or(all, |it| vec![it]);
    if partitions.len() > PARTITIONS_MAX {
        let why = format!(
            "Topic {name} has more than {PARTITIONS_MAX} partitions. Read them one at a time, with the parameter partition."
        );
        return Err(ApiError::bad_request(why));
    }

    let positions = match &start {
        Start::At(positions, _) => partitions
            .iter()
            .map(|it| (*it, positions.get(it).copied().unwrap_or(0)))
            .collect(),
        Start::End => topics::offsets(client, name, &partitions, OffsetSpec::End).await?,
        Start::Time(time) => {
            // The end is looked up first, so that a record that arrives in between is not skipped.
            let mut positions = topics::offsets(client, name, &partitions, OffsetSpec::End).await?;
            let found = topics::offsets(client, name, &partitions, OffsetSpec::Time(*time)).await?;
            positions.extend(found.into_iter().filter(|it| it.1 >= 0));
            positions
        }
    };
    let reader = Reader::new(
        session,
        Arc::clone(&request.limits),
        topic,
        positions,
        only.is_none(),
    );
    if let Start::At(_, Some(tag)) = start {
        reader.check_tag(&tag)?;
    }
    Ok(reader)
}

/// Appends each record between what `before` writes and `after`. If one but the first fails, as for
/// lack of memory, the output ends before it, and the reader goes back to the records that are left.
async fn write_records(
    out: &mut String,
    reader: &mut Reader,
    records: &[(i32, Record)],
    decoding: Option<Decoding>,
    mut before: impl FnMut(&mut String, &(i32, Record)),
    after: &str,
) -> ApiResult<BodyMemory> {
    let (mut memory, began) = (BodyMemory::new(&reader.limits), Instant::now());
    let schemas = reader.session.schemas.clone();
    for (index, record) in records.iter().enumerate() {
        let decoder = decoding.map(|decoding| Decoder {
            client: &mut reader.session.client,
            schemas: &schemas,
            topic: &reader.name,
            decoding,
            began,
        });
        let length = out.len();
        before(out, record);
        match render::members(out, &mut memory, record.0, &record.1, decoder).await {
            Ok(()) => out.push_str(after),
            Err(error) if index == 0 => return Err(error),
            Err(_) => {
                out.truncate(length);
                for (partition, record) in records[index..].iter().rev() {
                    reader.positions.insert(*partition, record.offset);
                }
                break;
            }
        }
    }
    Ok(memory)
}

/// Returns the records that exist now. An empty result means that the reader is at the end, so it
/// goes on past a change of leader, a deleted start of the log, and batches without visible records.
async fn poll_existing(reader: &mut Reader, limit: usize) -> ApiResult<Polled> {
    let deadline = Instant::now() + KAFKA_TIMEOUT;
    loop {
        let before = reader.positions.clone();
        let mut polled = reader.poll_now(limit).await?;
        if !polled.records.is_empty() || !polled.gaps.is_empty() {
            return Ok(polled);
        }
        match (polled.transient.take(), Instant::now() < deadline) {
            (Some(_), true) => sleep(RETRY_PAUSE).await,
            (Some(error), false) => return Err(error.into()),
            (None, true) if reader.positions != before => {}
            (None, _) => return Ok(polled),
        }
    }
}

pub(crate) async fn records(request: &Request, name: &str) -> ApiResult<Response> {
    request.accept_parameters(&[&START_PARAMETERS[..], &["limit", "wait_ms"]].concat())?;
    let (limit, decoding) = (
        request.number("limit", 1..=LIMIT_MAX)?.unwrap_or(100),
        Decoding::of(request)?,
    );
    let deadline = Instant::now() + request.wait()?;
    let mut reader = open(request, name, start_of(request, "earliest")?).await?;

    let mut polled = poll_existing(&mut reader, limit).await?;
    let mut next = cursor(&reader.positions, &reader.tag());
    if polled.records.is_empty() && polled.gaps.is_empty() && Instant::now() < deadline {
        let (mut stopping, _long_use) =
            (request.stopping.clone(), reader.session.begin_long_use()?);
        tokio::select! {
            biased;
            _ = async { stopping.wait_for(|stop| *stop).await.is_ok() } => {}
            waited = reader.poll_until(limit, deadline) => (polled, next) = (waited?, cursor(&reader.positions, &reader.tag())),
        }
    }
    if let Some(gap) = polled.gaps.first() {
        let why = format!(
            "Partition {} has no offset {}. Its log starts at offset {}.",
            gap.partition, gap.requested, gap.start
        );
        return Err(ApiError::new(OUT_OF_RANGE, why));
    }

    let mut out = String::new();
    let before =
        |out: &mut String, _: &(i32, Record)| out.push_str(if out.is_empty() { "{" } else { ",{" });
    let memory = write_records(
        &mut out,
        &mut reader,
        &polled.records,
        decoding,
        before,
        "}",
    )
    .await?;
    if !polled.records.is_empty() {
        next = cursor(&reader.positions, &reader.tag());
    }
    reader.session.give_back();
    out.insert_str(0, &format!(r#"{{"next":"{next}","records":["#));
    Ok(json_response(memory.attach(out + "]}")))
}

/// Formats the events for a poll that began at the positions `sent`, after those in `out`.
async fn format_events(
    mut out: String,
    reader: &mut Reader,
    mut sent: Positions,
    polled: &Polled,
    decoding: Option<Decoding>,
) -> ApiResult<Bytes> {
    for gap in &polled.gaps {
        sent.insert(gap.partition, gap.start);
        let data =
            json!({ "partition": gap.partition, "wanted": gap.requested, "start": gap.start });
        let _ = write!(
            out,
            "event: gap\nid: {}\ndata: {data}\n\n",
            cursor(&sent, &reader.tag())
        );
    }
    let tag = reader.tag();
    let before = |out: &mut String, (partition, record): &(i32, Record)| {
        sent.insert(*partition, record.offset + 1);
        let _ = write!(out, "id: {}\ndata: {{", cursor(&sent, &tag));
    };
    let memory =
        write_records(&mut out, reader, &polled.records, decoding, before, "}\n\n").await?;
    if polled.gaps.is_empty() && polled.records.is_empty() {
        out.push_str(":\n\n");
    }
    Ok(memory.attach(out))
}

fn event_stream(body: Body) -> Response {
    (
        [
            (header::CONTENT_TYPE.as_str(), "text/event-stream"),
            ("x-accel-buffering", "no"),
        ],
        body,
    )
        .into_response()
}

pub(crate) async fn events(request: &Request, name: &str) -> ApiResult<Response> {
    request.accept_parameters(&START_PARAMETERS)?;
    let decoding = Decoding::of(request)?;
    let start = match request
        .headers
        .get("last-event-id")
        .filter(|it| !it.is_empty())
    {
        Some(id) => parse_cursor(id.to_str().unwrap_or_default())?,
        None => start_of(request, "latest")?,
    };
    let opened = async {
        let mut reader = open(request, name, start).await?;
        reader.session.pin = Some(reader.session.begin_long_use()?);
        let sent = reader.positions.clone();
        // Each event's id names every partition, so there are fewer events per poll if there are many.
        let limit = (20_000 / sent.len().max(1)).min(5_000);
        // The first poll reports a missing permission while a status can still be returned.
        let polled = reader.poll_now(limit).await?;
        let first = format!(
            "{RETRY}event: start\nid: {}\ndata: {{}}\n\n",
            cursor(&sent, &reader.tag())
        );
        let first = format_events(first, &mut reader, sent, &polled, decoding).await?;
        ApiResult::Ok((reader, limit, first))
    };
    let (reader, limit, first) = match opened.await {
        // A browser gives up for good on any status but 200, and reconnects if the stream ends.
        Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {
            return Ok(event_stream(
                format!("{RETRY}event: failure\ndata: {}\n\n", error.json()).into(),
            ));
        }
        other => other?,
    };

    // The stream fetches only when the client has read the previous events.
    let rest = futures::stream::unfold(Some(reader), move |state| async move {
        let mut reader = state?;
        let sent = reader.positions.clone();
        let events = async {
            let polled = reader
                .poll_until(limit, Instant::now() + KEEP_ALIVE_INTERVAL)
                .await?;
            format_events(String::new(), &mut reader, sent, &polled, decoding).await
        };
        Some(match events.await {
            Ok(events) => (events, Some(reader)),
            Err(error) => (
                format!("event: failure\ndata: {}\n\n", error.json()).into(),
                None,
            ),
        })
    });
    let mut stopping = request.stopping.clone();
    let stopped = async move { drop(stopping.wait_for(|stop| *stop).await) };
    let all = futures::stream::iter([first])
        .chain(rest)
        .take_until(stopped);
    Ok(event_stream(Body::from_stream(
        all.map(Ok::<_, Infallible>),
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips_and_malformed_ones_are_rejected() {
        let positions = Positions::from([(0, 15), (7, i64::MAX)]);
        assert_eq!(
            parse_cursor(&cursor(&positions, "ab")).unwrap(),
            Start::At(positions, Some("ab".to_owned()))
        );
        for text in ["", "0", "0:", "0:-1", "0:1,", "a:1", "0:1:2"] {
            assert!(parse_cursor(text).is_err(), "{text}");
        }
    }
}
