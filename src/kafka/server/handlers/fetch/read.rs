//! Validates a client's position in one partition, and reads from there.

use std::sync::Arc;

use ottla_base::ids::{Offset, Term};
use ottla_log::{AbortedTxn, FetchedBatches, pooled};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{AbortedTransaction, EpochEndOffset, PartitionData};
use ottla_protocol::value::Records;
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{ReadFailure, ReadLimit, Replica};
use tokio::time::Instant;

use super::Fetch;
use super::partition::check_view;
use super::partition::{PartitionLocation, failed};
use super::scan;
use crate::call::Call;
use crate::error;
use crate::handlers::fetch_session::FetchPosition;

impl Fetch {
    /// Reads the partition at `index` from its fetch offset, replacing the result of any earlier
    /// read.
    pub(super) async fn read(&mut self, index: usize) {
        let part = &mut self.parts[index];
        let PartitionLocation::Here(replica) = &part.place else {
            self.has_failure |= matches!(part.place, PartitionLocation::Unserved);
            return;
        };
        replica.mark_in_use(self.now);
        self.bytes -= std::mem::take(&mut part.bytes);
        self.unfilled_bytes -= std::mem::take(&mut part.unfilled_bytes);

        let is_copied = self.call.session.listener.config.protocol.has_tls();
        if is_copied {
            // Check the copy limit on every read, because many waiting fetches can wake at the same
            // time.
            self.max_bytes = self.max_bytes.min(pooled::response_bytes_max());
            self.min_bytes = self.min_bytes.min(self.max_bytes);
        }
        let left = if self.is_throttled {
            0
        } else {
            self.max_bytes.saturating_sub(self.bytes)
        };
        // Always return the first batch in full, even if it exceeds the limit. Otherwise the client
        // could never get past that batch.
        let bytes = left.min(usize::try_from(part.want.max_bytes).unwrap_or(0));
        let mut limit = ReadLimit {
            bytes,
            whole_first: self.bytes == 0 && !self.is_throttled,
            is_copied,
        };
        let filtered = part.view.as_ref().filter(|it| it.filter.is_some());
        if filtered.is_some() {
            (limit.bytes, limit.is_copied) = (scan::bytes_max(left, self.bytes), false);
        }

        let subscriber = self.list.as_ref().map(|list| (list, part.token));
        let alias = part.view.as_ref().map_or(0, |it| Arc::as_ptr(it).addr());
        let mut marks = replica.watermarks_as(alias, self.now, subscriber);
        part.is_followed = marks.term.is_none() && self.rack.as_ref().is_some_and(|it| it.is_local);
        let mut position = match &mut self.rack {
            Some(rack) if part.is_followed => {
                let (context, committed) = (&self.call.context, self.read_committed);
                rack.validate_at_follower(context, replica, &mut marks, &part.want, committed)
                    .map(|()| None)
            }
            _ => validate_position(replica, marks, &part.want),
        };
        if let Some(state) = &part.view {
            // The view may have been revoked while this fetch waited.
            position = check_view(&self.call, &state.view).and(position);
        }
        let redirect = match (&self.rack, &position) {
            (Some(rack), Ok(None)) => rack.redirect(&self.call, replica, &marks, &part.want),
            _ => None,
        };
        let (offset, mut aborted) = (Offset(part.want.offset), Vec::new());
        let visible_end = if self.read_committed {
            marks.last_stable()
        } else {
            marks.high_watermark
        };
        part.is_idle = matches!(position, Ok(None)) && offset >= visible_end && redirect.is_none();
        let read = match position {
            Ok(None) if part.is_idle || redirect.is_some() => {
                Ok((FetchedBatches::default(), EpochEndOffset::default()))
            }
            Ok(None) => {
                // Box the reads so that a waiting fetch does not pay for the size of their futures.
                let patience = &mut self.patience;
                let read = if self.read_committed {
                    let read =
                        Box::pin(replica.read_committed(marks, offset, limit, patience)).await;
                    read.map(|(fetched, found)| {
                        aborted = found;
                        // kafkajs needs aborted transactions sorted by first offset, or it delivers
                        // aborted records.
                        aborted.sort_by_key(|transaction| transaction.first);
                        fetched
                    })
                } else {
                    Box::pin(replica.read(marks, offset, limit, patience)).await
                };
                // The read may have waited for the disk.
                let mut read = read.map_err(|failure| {
                    let code = read_error_code(&self.call, replica, &failure);
                    // The leader may be able to read what a follower cannot.
                    match part.is_followed && !matches!(failure, ReadFailure::Store(_)) {
                        true => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                        false => code,
                    }
                });
                if let (Some(view), Ok(fetched)) = (filtered, &read)
                    && fetched.bytes > 0
                {
                    let wanted = scan::Wanted {
                        from: offset,
                        scanned_max: limit.bytes,
                        kept_max: bytes,
                    };
                    read = Box::pin(scan::filter(&self.call.context, view, fetched, wanted)).await;
                    // Waiting for more would repeat the scan.
                    self.min_bytes = 0;
                }
                self.now = Instant::now();
                read.map(|fetched| (fetched, EpochEndOffset::default()))
            }
            Ok(Some(diverging)) => Ok((FetchedBatches::default(), diverging)),
            Err(code) => Err(code),
        };

        part.data = match read {
            Ok((fetched, diverging_epoch)) => {
                part.bytes = fetched.bytes;
                part.next_offset = fetched.next_offset;
                self.bytes += fetched.bytes;
                if self.bytes > 0 && offset.max(fetched.next_offset) < visible_end {
                    part.unfilled_bytes = limit.bytes.saturating_sub(fetched.bytes);
                    self.unfilled_bytes += part.unfilled_bytes;
                    // As in Kafka, a consumer that is a segment behind does not wait.
                    if self.bytes < self.min_bytes
                        && replica.log().is_in_earlier_segment(offset, visible_end)
                    {
                        self.min_bytes = 0;
                    }
                }
                PartitionData {
                    partition_index: part.key.partition,
                    high_watermark: marks.high_watermark.0,
                    last_stable_offset: marks.last_stable().0,
                    log_start_offset: marks.log_start.0,
                    diverging_epoch,
                    preferred_read_replica: redirect.map_or(-1, |broker| broker.0),
                    aborted_transactions: self
                        .read_committed
                        .then(|| aborted.into_iter().map(to_aborted_transaction).collect()),
                    records: Some(Records::from(fetched.slices)),
                    ..Default::default()
                }
            }
            Err(code) => failed(&self.call, replica.id(), code),
        };
        self.has_failure |= part.data.error_code != ErrorCode::NONE
            || part.data.diverging_epoch.epoch >= 0
            || redirect.is_some();
        // A read from the object store ends with its chunk, so waiting would not add to it.
        if part.bytes > 0 && offset < marks.local_start {
            self.min_bytes = 0;
        }
    }
}

fn to_aborted_transaction(aborted: AbortedTxn) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: aborted.producer.0,
        first_offset: aborted.first.0,
    }
}

/// Validates the client's epochs and fetch offset (KIP-320). Returns the diverging epoch and its
/// end offset if the client's log diverges from this one.
fn validate_position(
    replica: &Replica,
    marks: Watermarks,
    want: &FetchPosition,
) -> Result<Option<EpochEndOffset>, ErrorCode> {
    error::leader_epoch(marks.term, want.current_epoch)?;
    if want.last_fetched_epoch >= 0 {
        let epoch = u64::try_from(want.last_fetched_epoch).expect("not negative");
        let (found, end) = replica
            .end_offset_for_epoch(Term(epoch))
            .ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
        if want.offset < marks.log_start.0 {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        if found < Term(epoch) || end.0 < want.offset {
            return Ok(Some(EpochEndOffset {
                epoch: found.epoch(),
                end_offset: end.0,
            }));
        }
    }
    if want.offset < marks.log_start.0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    // Between the high watermark and the log end offset, an offset is valid, but there is nothing
    // to read yet.
    if want.offset > marks.high_watermark.0 && want.offset > replica.log().state().log_end_offset.0
    {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok(None)
}

/// Returns the error code for a failed read. Logs the failure unless the offset was out of range or
/// the replica has stopped.
fn read_error_code(call: &Call, replica: &Replica, failure: &ReadFailure) -> ErrorCode {
    let code = error::replica_read(failure);
    if !matches!(
        code,
        ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::NOT_LEADER_OR_FOLLOWER
    ) {
        tracing::warn!(partition = %replica.id(), peer = %call.peer, error = %failure, "a fetch failed");
    }
    code
}
