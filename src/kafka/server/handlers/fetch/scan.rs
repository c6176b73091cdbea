//! Reduces the batches that a fetch has read from a view's source to the records that match.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use ottla_archiver::final_fillers;
use ottla_base::ids::{Offset, Timestamp};
use ottla_base::namespace::namespace_of;
use ottla_log::FetchedBatches;
use ottla_protocol::batch::{BatchHeader, assemble};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::take_keyed;
use ottla_schema_budget::{Reservation, WAIT_MAX};
use tokio::time::Instant;

use crate::context::Context;
use crate::handlers::record_stream::for_each_record;
use crate::handlers::view_filter::{Matcher, Outcome, Registry};
use crate::views::ViewState;

/// The most bytes that one fetch scans of one partition, and of all. The last batch may exceed that.
const PARTITION_BYTES_MAX: usize = 4 << 20;
const FETCH_BYTES_MAX: usize = 16 << 20;
/// The highest limit on a decompressed batch that Produce can allow.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// Returns how much of a partition to scan in a fetch that has `used` bytes and may have `left` more.
pub(super) fn bytes_max(left: usize, used: usize) -> usize {
    left.min(FETCH_BYTES_MAX.saturating_sub(used))
        .min(PARTITION_BYTES_MAX)
}

#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) from: Offset,
    /// The limit on the scanned bytes, after decompression.
    pub(super) scanned_max: usize,
    /// The limit on the bytes of the response.
    pub(super) kept_max: usize,
}

#[derive(Default)]
struct Scanned {
    slices: Vec<Bytes>,
    kept_bytes: usize,
    /// The offset after the last batch in `slices`.
    kept_to: i64,
    bytes: usize,
    /// The last batch that was scanned.
    last: Option<BatchHeader>,
    hidden_records: u64,
    has_unknown_schema: bool,
}

/// Returns the matching records. The result's `bytes` are those that were scanned.
pub(super) async fn filter(
    context: &Arc<Context>,
    state: &Arc<ViewState>,
    read: &FetchedBatches,
    wanted: Wanted,
) -> Result<FetchedBatches, ErrorCode> {
    let mut scanned = run(context, state, read, wanted).await?;
    // A record is hidden for good, so a schema counts as unknown only in the current registry.
    if scanned.has_unknown_schema {
        if !context.controller.catch_up_soon().await {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        scanned = run(context, state, read, wanted).await?;
    }
    state
        .hidden_records
        .fetch_add(scanned.hidden_records, Relaxed);

    let last = scanned.last.ok_or(ErrorCode::CORRUPT_MESSAGE)?;
    let end = last.next_offset();
    if scanned.kept_to < end {
        // Some clients do not advance over an empty batch, but all do over a marker.
        let mut marker =
            Vec::from(final_fillers(end - 1..end, Timestamp(last.max_timestamp.max(0))).remove(0));
        // The CRC does not cover the leader epoch.
        marker[12..16].copy_from_slice(&last.leader_epoch.to_be_bytes());
        scanned.slices.push(marker.into());
    }
    Ok(FetchedBatches {
        slices: scanned.slices,
        bytes: scanned.bytes,
        next_offset: Offset(end),
    })
}

async fn run(
    context: &Arc<Context>,
    state: &Arc<ViewState>,
    read: &FetchedBatches,
    wanted: Wanted,
) -> Result<Scanned, ErrorCode> {
    let view = &state.view;
    let registry = context.controller.read(|it| {
        let configs = it.topic_by_id(view.source).map(|it| &it.configs);
        Registry::new(
            it.schemas_in(namespace_of(&view.source_name)),
            configs.unwrap_or(&BTreeMap::new()),
        )
    });
    let (shared, own, slices) = (Arc::clone(context), Arc::clone(state), read.slices.clone());
    let work = move |memory: &Reservation| {
        let filter = own
            .filter
            .as_ref()
            .expect("only a view with a filter is scanned");
        let mut matcher = Matcher::new(filter, &registry, &shared.schemas.parsed, memory);
        let mut scanned = scan(&slices, wanted, &mut matcher, memory);
        scanned.has_unknown_schema = matcher.has_unknown_schema();
        scanned
    };
    match context
        .schemas
        .budget()
        .run_for_topic(view.id, Some(Instant::now() + WAIT_MAX), work)
        .await
    {
        Ok(Some(scanned)) => Ok(scanned),
        Err(shortage) if shortage.is_retriable() => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        Err(_) => Err(ErrorCode::MESSAGE_TOO_LARGE),
        Ok(None) => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

fn scan(
    slices: &[Bytes],
    wanted: Wanted,
    matcher: &mut Matcher<'_>,
    memory: &Reservation,
) -> Scanned {
    let (mut scanned, mut kept) = (Scanned::default(), Vec::new());
    for mut rest in slices.iter().cloned() {
        while let Some(header) = BatchHeader::parse(&rest)
            .ok()
            .filter(|it| it.size_bytes() <= rest.len())
        {
            let is_full =
                scanned.bytes >= wanted.scanned_max || scanned.kept_bytes >= wanted.kept_max;
            if (is_full && scanned.last.is_some()) || memory.is_short() {
                return scanned;
            }
            let batch = rest.split_to(header.size_bytes());
            let shown = if header.is_control() {
                scanned.bytes += batch.len();
                // A link copies them, although it reads uncommitted records.
                Some((header, batch))
            } else {
                kept.clear();
                filter_batch(
                    (header, batch),
                    wanted.from,
                    matcher,
                    memory,
                    &mut kept,
                    &mut scanned,
                )
            };
            if let Some((shown, batch)) = shown {
                (scanned.kept_to, scanned.kept_bytes) =
                    (shown.next_offset(), scanned.kept_bytes + batch.len());
                scanned.slices.push(batch);
            }
            scanned.last = Some(header);
        }
    }
    scanned
}

/// Returns the batch with only its matching records, which `kept` collects, or `None` if none match.
fn filter_batch(
    (header, batch): (BatchHeader, Bytes),
    from: Offset,
    matcher: &mut Matcher<'_>,
    memory: &Reservation,
    kept: &mut Vec<u8>,
    scanned: &mut Scanned,
) -> Option<(BatchHeader, Bytes)> {
    let mut shown = BatchHeader {
        record_count: 0,
        max_timestamp: i64::MIN,
        ..header
    };
    let (mut unpacked_bytes, mut hidden) = (0, 0);
    let outcome = for_each_record(
        &header,
        &batch,
        UNPACKED_BYTES_MAX,
        memory,
        |_, record, bytes| {
            unpacked_bytes += bytes.len();
            let position = || take_keyed(&mut { bytes }).ok();
            let is_wanted = header.base_offset >= from.0
                || position()
                    .is_some_and(|it| header.base_offset + i64::from(it.offset_delta) >= from.0);
            match if is_wanted {
                matcher.test(&record)
            } else {
                Outcome::NoMatch
            } {
                Outcome::NoMatch => {}
                Outcome::Unknown => hidden += 1,
                Outcome::Match => {
                    let missing = (kept.len() + bytes.len()).saturating_sub(kept.capacity());
                    // The buffer doubles, and the finished batch is another copy.
                    let has_room =
                        missing == 0 || memory.keep(2 * missing.max(kept.capacity())).is_ok();
                    let Some(position) = position().filter(|_| has_room) else {
                        return ControlFlow::Break(());
                    };
                    kept.extend_from_slice(bytes);
                    (shown.record_count, shown.last_offset_delta) =
                        (shown.record_count + 1, position.offset_delta);
                    shown.max_timestamp = shown.max_timestamp.max(
                        header
                            .base_timestamp
                            .saturating_add(position.timestamp_delta),
                    );
                }
            }
            ControlFlow::Continue(())
        },
    );
    scanned.bytes += batch.len().max(unpacked_bytes);
    if outcome.is_err() {
        scanned.hidden_records += u64::from(header.record_count.unsigned_abs());
        return None;
    }
    scanned.hidden_records += hidden;
    match shown.record_count {
        0 => None,
        all if all == header.record_count => Some((header, batch)),
        _ => {
            if header.is_log_append_time() {
                shown.max_timestamp = header.max_timestamp;
            }
            Some((
                shown,
                assemble(&shown, &header.compression().ok()?.compress(kept))?,
            ))
        }
    }
}
