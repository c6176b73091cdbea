//! Reads committed batches: from memory if they are there, else from the device, off the runtime. Waits a while for
//! another replica to mend what is damaged.

use std::ops::Range;
use std::sync::Arc;

use tokio::time::{Duration, Instant};

use super::state::Replica;
use super::watermarks::Watermarks;
use crate::flaws::Flaw;
use crate::ids::Offset;
use crate::log::disk::Lane;
use crate::log::{Aborted, Fetched, Log, ReadError, Reading};
use crate::raft::blocking::{DiskStopped, on_disk};

/// How often a read loads a range into the page cache. If the pages are evicted each time, it copies the range.
const WARM_ATTEMPTS: usize = 4;
/// The most that one read copies.
const COPY_BYTES_MAX: usize = 1 << 20;
/// How long a request waits until damage is mended, and how often it looks.
const MEND_PATIENCE: Duration = Duration::from_secs(1);
const MEND_LOOK: Duration = Duration::from_millis(10);

/// How much a read may return.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimit {
    /// Bytes of whole batches.
    pub bytes: usize,
    /// Whether the first batch is returned even if it is larger.
    pub whole_first: bool,
    /// Whether the caller looks at the bytes, and so gets copies and no views of the files.
    pub is_copied: bool,
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    /// The log has no such offset, or cannot read it.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The broker is stopping.
    #[error(transparent)]
    Stopped(#[from] DiskStopped),
}

/// How long a request waits for damage to be mended: from the first damage on, over all partitions that it reads.
#[derive(Debug, Default)]
pub struct MendPatience(Option<Instant>);

impl MendPatience {
    fn lasts(&mut self) -> bool {
        Instant::now() < *self.0.get_or_insert_with(|| Instant::now() + MEND_PATIENCE)
    }
}

impl Replica {
    /// Reads whole batches from the one that holds `offset` on, as far as `marks` shows them (`read-past-hw`).
    ///
    /// # Errors
    /// If the log has no such offset, or cannot read it.
    pub async fn read(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut MendPatience,
    ) -> Result<Fetched, ReadFailure> {
        loop {
            let swaps = self.log().cleaned().swaps;
            match self.read_once(marks, offset, limit, patience).await {
                // A file may have gone meanwhile.
                Err(_) if self.log().cleaned().swaps != swaps => {}
                read => return read,
            }
        }
    }

    async fn read_once(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut MendPatience,
    ) -> Result<Fetched, ReadFailure> {
        let end = marks.high_watermark;
        if offset >= end || (limit.bytes == 0 && !limit.whole_first) {
            return Ok(Fetched::default());
        }
        let log = self.log();
        let mut attempts = 0;
        let fetched = loop {
            match log.read_as(offset, limit.bytes, end, limit.is_copied) {
                Err(ReadError::Corrupt(_)) if patience.lasts() && log.mends_damage() => {
                    // This read reports the damage, so that it is mended.
                    drop(copy(log, offset, 1, end).await?);
                    tokio::time::sleep(MEND_LOOK).await;
                    attempts = 0;
                    continue;
                }
                Ok(Reading::Fetched(fetched)) => break fetched,
                Ok(Reading::NeedsDevice(cold)) if attempts < WARM_ATTEMPTS => {
                    let warming = Arc::clone(log);
                    // `warm` itself reports damage, so that it is mended.
                    drop(on_disk(&log.disk(), Lane::Read, move || warming.warm(cold)).await??);
                }
                Ok(Reading::NeedsDevice(_)) => {
                    break copy(log, offset, limit.bytes.min(COPY_BYTES_MAX), end).await??;
                }
                Err(error) => return Err(error.into()),
            }
            attempts += 1;
        };
        let fits = limit.whole_first || fetched.bytes <= limit.bytes;
        Ok(if fits { fetched } else { Fetched::default() })
    }

    /// As [`Replica::read`], but only below the last stable offset. Also returns the aborted transactions that the reader
    /// has to pass over.
    ///
    /// # Errors
    /// As there.
    pub async fn read_committed(
        &self,
        marks: Watermarks,
        offset: Offset,
        limit: ReadLimit,
        patience: &mut MendPatience,
    ) -> Result<(Fetched, Vec<Aborted>), ReadFailure> {
        let stable = Watermarks { high_watermark: marks.last_stable(), ..marks };
        loop {
            let cleaned = self.log().cleaned();
            let fetched = self.read(stable, offset, limit, patience).await?;
            // Told of an abort whose marker is gone, a reader would pass over what its producer has committed later.
            let from = if self.flaws.has(Flaw::AbortsToldOfCleaned) { offset } else { offset.max(cleaned.end) };
            let aborted = self.aborted(marks, from..fetched.next_offset, patience).await;
            // After a swap, the log may not know of aborted records that were read before it.
            if self.log().cleaned().swaps == cleaned.swaps {
                return Ok((fetched, aborted?));
            }
        }
    }

    async fn aborted(
        &self,
        marks: Watermarks,
        range: Range<Offset>,
        patience: &mut MendPatience,
    ) -> Result<Vec<Aborted>, ReadFailure> {
        if range.is_empty() || marks.transactions.last_abort < Some(range.start) {
            return Ok(Vec::new());
        }
        let recent = self.machine().lock().transactions().aborted(&range);
        if let Some(aborted) = recent {
            return Ok(aborted);
        }
        loop {
            let (log, range) = (Arc::clone(self.log()), range.clone());
            match on_disk(&log.disk(), Lane::Read, move || log.aborted(&range, marks.high_watermark)).await? {
                Err(ReadError::Corrupt(_)) if patience.lasts() && self.log().mends_damage() => {
                    tokio::time::sleep(MEND_LOOK).await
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
) -> Result<Result<Fetched, ReadError>, DiskStopped> {
    let copied = Arc::clone(log);
    on_disk(&log.disk(), Lane::Read, move || copied.read_copy(offset, max_bytes, end)).await
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
