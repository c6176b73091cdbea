//! Reads committed batches from the entry cache, from the page cache, or from disk on a separate
//! thread. A read that hits corruption waits briefly for a repair from another replica.

use std::ops::Range;
use std::sync::Arc;

use ottla_base::flaws::Flaw;
use ottla_base::ids::Offset;
use ottla_flush::blocking::{DiskStopped, on_bulk_lane};
use ottla_log::disk::BulkLane;
use ottla_log::object::ObjectTransaction;
use ottla_log::{AbortedTxn, FetchedBatches, Log, LogReadOutcome, ReadError};
use tokio::time::{Duration, Instant};

use crate::read_failure::ReadFailure;
use crate::state::Replica;
use crate::watermarks::Watermarks;

/// How many times a read tries to load a range into the page cache. If the pages are evicted every
/// time, the read copies the range instead.
const WARM_ATTEMPTS: usize = 4;
/// The maximum number of bytes that a read copies when it cannot use the page cache.
const COPY_BYTES_MAX: usize = 1 << 20;
/// How long a request waits for corruption to be repaired.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a waiting request checks whether the repair has finished.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most that pacing its reads from disk adds to a request.
const PAUSES_MAX: Duration = Duration::from_millis(500);

/// The limits on a single read.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimit {
    /// The maximum number of bytes to return, in whole batches.
    pub bytes: usize,
    /// Whether to return the first batch even if it exceeds `bytes`.
    pub whole_first: bool,
    /// Whether to return copies instead of views of the mapped files. Required if the caller
    /// accesses the bytes.
    pub is_copied: bool,
}

impl ReadLimit {
    /// Discards an oversized first batch, unless it must be returned.
    fn enforce(self, fetched: FetchedBatches) -> FetchedBatches {
        if self.whole_first || fetched.bytes <= self.bytes {
            fetched
        } else {
            FetchedBatches::default()
        }
    }
}

/// The limits on a request's waits for repairs and for paced reads, shared by all its partitions.
/// The timer for repairs starts when the request first hits corruption.
#[derive(Debug, Default)]
pub struct RepairWait {
    deadline: Option<Instant>,
    waits_for_store: bool,
    /// The sum of the request's pauses before reads from disk.
    paused: Duration,
}

impl RepairWait {
    /// Also waits briefly for the object store, instead of returning no batches. Reads are not
    /// paced, because a queue uses this for records that it has already acquired.
    #[must_use]
    pub const fn with_store() -> Self {
        Self {
            deadline: None,
            waits_for_store: true,
            paused: PAUSES_MAX,
        }
    }

    /// Returns whether it paused.
    async fn pause(&mut self, time: Duration) -> bool {
        let time = time.min(PAUSES_MAX - self.paused);
        if !time.is_zero() {
            self.paused += time;
            tokio::time::sleep(time).await;
        }
        !time.is_zero()
    }

    fn has_time_left(&mut self) -> bool {
        Instant::now()
            < *self
                .deadline
                .get_or_insert_with(|| Instant::now() + REPAIR_TIMEOUT)
    }
}

impl Replica {
    /// Reads whole batches, starting with the one that contains `offset` and stopping at the high
    /// watermark in `marks` (`read-past-hw`). Batches that must first be loaded from the object store
    /// are not returned; the subscribers of the watermarks are notified once they can be.
    ///
    /// # Errors
    /// Fails if the offset is not in the log or the log cannot be read.
    pub async fn read(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut RepairWait,
    ) -> Result<FetchedBatches, ReadFailure> {
        if offset >= marks.local_start {
            match self.read_local(marks, offset, limit, patience).await {
                Err(failure) if self.is_archived(offset, &failure) => {}
                read => return read,
            }
        }
        let read = self.read_remote(marks.high_watermark, offset, limit, patience);
        Ok(Box::pin(read).await?.0)
    }

    async fn read_remote(
        &self,
        end: Offset,
        offset: Offset,
        limit: ReadLimit,
        patience: &RepairWait,
    ) -> Result<(FetchedBatches, Vec<AbortedTxn>), ReadFailure> {
        if offset >= end || (limit.bytes == 0 && !limit.whole_first) {
            return Ok(Default::default());
        }
        let read = self.read_archived(offset, limit.bytes, end, patience.waits_for_store);
        let read = read.await?;
        let fetched = limit.enforce(read.fetched);
        let aborted = read.transactions.iter().filter(|_| fetched.bytes > 0);
        let aborted = aborted.filter_map(ObjectTransaction::aborted).collect();
        Ok((fetched, aborted))
    }

    async fn read_local(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut RepairWait,
    ) -> Result<FetchedBatches, ReadFailure> {
        let end = marks.high_watermark;
        if offset >= end || (limit.bytes == 0 && !limit.whole_first) {
            return Ok(FetchedBatches::default());
        }
        if let Some(fetched) = self.log().read_tail(offset, limit.bytes, end) {
            return Ok(limit.enforce(fetched));
        }

        loop {
            let swaps = self.log().cleaned().swaps;
            match self.read_once(end, offset, limit, patience).await {
                // Compaction swapped segments during the read and may have removed a file, so
                // retry.
                Err(_) if self.log().cleaned().swaps != swaps => {}
                read => return read,
            }
        }
    }

    async fn read_once(
        &self,
        end: Offset,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut RepairWait,
    ) -> Result<FetchedBatches, ReadFailure> {
        let log = self.log();
        log.expire_verifications(self.flusher.uptime());
        let (mut attempts, mut has_paused) = (0, false);
        let fetched = loop {
            match log.read_as(offset, limit.bytes, end, limit.is_copied) {
                Err(ReadError::Corrupt(_))
                    if patience.has_time_left() && log.repairs_corruption() =>
                {
                    // This read is only done to report the corruption, which triggers the repair.
                    drop(copy(log, offset, 1, end).await?);
                    tokio::time::sleep(REPAIR_POLL_INTERVAL).await;
                    attempts = 0;
                    continue;
                }
                Ok(LogReadOutcome::Fetched(fetched)) => break fetched,
                Ok(LogReadOutcome::NeedsDevice(cold)) => {
                    let pause = || self.flusher.pause_before_read(cold.load_bytes());
                    has_paused = !has_paused && patience.pause(pause()).await;
                    if has_paused {
                        // Look again, because retention may have deleted the segment meanwhile.
                        continue;
                    }
                    if attempts >= WARM_ATTEMPTS {
                        break copy(log, offset, limit.bytes.min(COPY_BYTES_MAX), end).await??;
                    }
                    let warming = Arc::clone(log);
                    // `warm` reports any corruption itself, which triggers the repair.
                    drop(
                        on_bulk_lane(&log.disk(), BulkLane::Fetch, move || warming.warm(cold))
                            .await??,
                    );
                }
                Err(error) => return Err(error.into()),
            }
            attempts += 1;
        };
        Ok(limit.enforce(fetched))
    }

    /// Like [`Replica::read`], but stops at the last stable offset. Also returns the aborted
    /// transactions that the consumer must skip.
    ///
    /// # Errors
    /// Fails if the offset is not in the log or the log cannot be read.
    pub async fn read_committed(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut RepairWait,
    ) -> Result<(FetchedBatches, Vec<AbortedTxn>), ReadFailure> {
        if offset >= marks.local_start {
            match self
                .read_local_committed(marks, offset, limit, patience)
                .await
            {
                Err(failure) if self.is_archived(offset, &failure) => {}
                read => return read,
            }
        }
        Box::pin(self.read_remote(marks.last_stable(), offset, limit, patience)).await
    }

    async fn read_local_committed(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut RepairWait,
    ) -> Result<(FetchedBatches, Vec<AbortedTxn>), ReadFailure> {
        let stable = Watermarks {
            high_watermark: marks.last_stable(),
            ..marks
        };
        loop {
            let cleaned = self.log().cleaned();
            let fetched = self.read_local(stable, offset, limit, patience).await?;
            // Omit aborted transactions in the compacted range. Their markers may be gone, and
            // without the marker a consumer would also skip the producer's later committed records.
            let from = if self.flaws.has(Flaw::AbortsToldOfCleaned) {
                offset
            } else {
                offset.max(cleaned.end)
            };
            let aborted = self
                .aborted(marks, from..fetched.next_offset, patience)
                .await;
            // If compaction swapped segments in the meantime, the log may no longer list the
            // aborted transactions in the fetched range, so retry.
            if self.log().cleaned().swaps == cleaned.swaps {
                return Ok((fetched, aborted?));
            }
        }
    }

    async fn aborted(
        &self,
        marks: Watermarks,
        range: Range<Offset>,
        patience: &mut RepairWait,
    ) -> Result<Vec<AbortedTxn>, ReadFailure> {
        if range.is_empty() || marks.transactions.last_abort < Some(range.start) {
            return Ok(Vec::new());
        }
        let recent = self.machine().lock().transactions().aborted(&range);
        if let Some(aborted) = recent {
            return Ok(aborted);
        }
        loop {
            let (log, range) = (Arc::clone(self.log()), range.clone());
            match on_bulk_lane(&log.disk(), BulkLane::Fetch, move || {
                log.aborted(&range, marks.high_watermark)
            })
            .await?
            {
                Err(ReadError::Corrupt(_))
                    if patience.has_time_left() && self.log().repairs_corruption() =>
                {
                    tokio::time::sleep(REPAIR_POLL_INTERVAL).await
                }
                aborted => return Ok(aborted?),
            }
        }
    }
}

async fn copy(
    log: &Arc<Log>,
    offset: Offset,
    max_bytes: usize,
    end: Offset,
) -> Result<Result<FetchedBatches, ReadError>, DiskStopped> {
    let copied = Arc::clone(log);
    on_bulk_lane(&log.disk(), BulkLane::Fetch, move || {
        copied.read_copy(offset, max_bytes, end)
    })
    .await
}

#[cfg(test)]
mod tests;
