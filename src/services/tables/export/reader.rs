//! Reads a partition as a `read_committed` consumer would, up to a fixed offset.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::Offset;
use ottla_bucket::StoreError;
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{ReadFailure, ReadLimit, RepairWait, Replica};
use tokio::time::{Instant, sleep};

use super::records::Chunk;
use crate::error::{Error, Result};

const LIMIT: ReadLimit = ReadLimit {
    bytes: 1 << 20,
    whole_first: true,
    is_copied: true,
};
/// A read waits only briefly for the store, so it is repeated for this long.
const STORE_PATIENCE: Duration = Duration::from_secs(20);
const STORE_PAUSE: Duration = Duration::from_millis(100);

pub(super) enum Read {
    Chunk(Chunk),
    /// This many offsets were deleted before they were read.
    Deleted(i64),
    End,
}

#[derive(Clone)]
pub(super) struct Reader {
    replica: Arc<Replica>,
    marks: Watermarks,
    pub(super) offset: i64,
}

impl Reader {
    /// Reads from `offset` to the present last stable offset. Committed records need no lease.
    pub(super) fn new(replica: &Arc<Replica>, offset: i64) -> Self {
        Self {
            replica: Arc::clone(replica),
            marks: replica.watermarks(),
            offset,
        }
    }

    pub(super) fn end(&self) -> i64 {
        self.marks.last_stable().0
    }

    pub(super) async fn next(&mut self) -> Result<Read> {
        let (replica, from, began) = (&self.replica, Offset(self.offset), Instant::now());
        if from.0 >= self.end() {
            replica.shrink_if_hibernating();
            return Ok(Read::End);
        }
        // The first read yields to the producers' writes. Only the others wait for the store.
        let mut waits = false;
        loop {
            let patience = &mut if waits {
                RepairWait::with_store()
            } else {
                RepairWait::default()
            };
            self.marks.local_start = replica.local_start();
            let read = replica
                .read_committed(self.marks, from, LIMIT, patience)
                .await;
            // The aborted transactions may be forgotten below the log start offset.
            if replica.log_start() > from {
                self.offset = replica.log_start().0.min(self.end());
                return Ok(Read::Deleted(self.offset - from.0));
            }
            let failed = |why: &dyn std::fmt::Display| {
                Error::failed(format!(
                    "cannot read offset {from} of partition {}: {why}",
                    replica.id().partition.0
                ))
            };
            let (fetched, aborted) = match read {
                Ok((fetched, _)) if fetched.bytes == 0 && !waits => {
                    waits = true;
                    continue;
                }
                Ok(read) => read,
                Err(ReadFailure::Store(StoreError::Unavailable(_)))
                    if began.elapsed() < STORE_PATIENCE =>
                {
                    sleep(STORE_PAUSE).await;
                    continue;
                }
                Err(failure) => return Err(failed(&failure)),
            };
            self.offset = match fetched.next_offset {
                next if next > from => next.0.min(self.end()),
                // A restore or a repair has left the last offsets without records.
                _ if from >= replica.local_start() => self.end(),
                _ => return Err(failed(&"the store has no such offset")),
            };
            return Ok(Read::Chunk(Chunk {
                slices: fetched.slices,
                aborted,
                offsets: from.0..self.offset,
            }));
        }
    }
}
