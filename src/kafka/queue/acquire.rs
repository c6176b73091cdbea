//! Acquires records for a member, and reads the batches that contain them.

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::Offset;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{ReadLimit, RepairWait};

use crate::batches::{decode, read_batch, split_batches};
use crate::delivery::{AcquireLimits, AcquiredRange, Acquisition, Fetcher};
use crate::error::QueueError;
use crate::mailbox::Mailbox;
use crate::partition::{GroupAccess, PartitionQueues};
use crate::scan::Scan;
use crate::span::{BatchRef, MemberId};

/// The number of scans after which a fetch acquires what is ready.
pub(crate) const SCANS_PER_FETCH: usize = 8;
/// A batch of at least this size is rebuilt if less than a quarter of it is acquired.
const REBUILD_BYTES_MIN: usize = 4 << 10;

/// A member's limits on what it fetches from one partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// The maximum number of records.
    pub records: i64,
    /// The maximum number of bytes. The first batch may exceed it.
    pub bytes: usize,
    /// Whether `records` is exact. Otherwise it is rounded up to the end of a batch.
    pub is_exact: bool,
    /// The preferred number of records in an acquired range.
    pub range_records: i64,
    /// Whether the batches must be copies instead of views of the mapped files.
    pub is_copied: bool,
}

/// The records that a member has acquired from one partition.
#[derive(Debug)]
pub struct AcquiredBatches {
    /// The acquired ranges, in offset order.
    pub ranges: Vec<AcquiredRange>,
    /// The batches that contain the ranges.
    pub slices: Vec<Bytes>,
    /// Whether this is a record's last delivery, which must be alone in its response.
    pub is_last_delivery: bool,
}

impl AcquiredBatches {
    /// Returns the number of acquired records.
    #[must_use]
    pub fn records(&self) -> i64 {
        self.ranges
            .iter()
            .map(|it| it.offsets.end - it.offsets.start)
            .sum()
    }
}

/// The result of an attempt to acquire records.
pub(crate) enum AcquireOutcome {
    Acquired(AcquiredBatches),
    /// The session is woken when there are records.
    Parked,
    /// The member holds its fair share.
    AtLimit,
    /// The next record has one delivery left.
    NeedsIsolation,
    /// More of the log must be scanned, or the group must be loaded again.
    Again,
}

/// Records that have yet to be read, and the state of their group at the time.
pub(crate) struct Acquired {
    acquisition: Acquisition,
    generation: u64,
    /// How often compaction had changed the log when they were scanned.
    scanned_at: u64,
    marks: Watermarks,
}

impl Acquired {
    pub(crate) const fn new(acquisition: Acquisition, access: &GroupAccess<'_>) -> Self {
        Self {
            acquisition,
            generation: access.group.generation,
            scanned_at: access.group.compactions,
            marks: access.marks,
        }
    }
}

/// The result of [`PartitionQueues::scan`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanOutcome {
    NotNeeded,
    Scanned,
    /// The next batch is being loaded from the object store, which then wakes the waiting fetches.
    Loading,
}

impl PartitionQueues {
    /// Scans more of the log if `is_needed` still holds once it is this caller's turn.
    pub(crate) async fn scan(
        &self,
        name: &Text,
        is_needed: impl Fn(&GroupAccess<'_>) -> bool,
    ) -> Result<ScanOutcome, QueueError> {
        let plan = |it: GroupAccess<'_>| {
            let (group, delivery) = (&it.group, &it.group.delivery);
            let scan = Scan::new(
                name,
                delivery.rules(),
                delivery.cursor(),
                it.now.wall,
                self.flaws(),
            );
            (it.can_scan() && is_needed(&it)).then(|| {
                (
                    Arc::clone(&group.scanning),
                    (group.generation, delivery.rescans()),
                    it.marks,
                    scan,
                )
            })
        };
        let Some((scanning, ..)) = self.with_group(name, plan).flatten() else {
            return Ok(ScanOutcome::NotNeeded);
        };
        let _turn = scanning.lock().await;
        let Some((_, (generation, rescans), marks, scan)) = self.with_group(name, plan).flatten()
        else {
            return Ok(ScanOutcome::NotNeeded);
        };

        // Box the scan so that a waiting fetch does not pay for the size of its future.
        let scanned = Box::pin(scan.run(&self.replica, marks, &self.cache)).await?;
        if scanned.is_empty() && self.replica.tiered_end().is_some() {
            return Ok(ScanOutcome::Loading);
        }
        if scanned.is_empty() {
            let why = "The log has no readable batch at the group's next offset.";
            return Err(QueueError::new(ErrorCode::KAFKA_STORAGE_ERROR, why));
        }
        self.with_generation(name, generation, |it| {
            if it.group.delivery.rescans() == rescans {
                self.with_stored(name, |stored| {
                    it.group.delivery.add_scanned(scanned, stored, it.now)
                });
            }
        });
        Ok(ScanOutcome::Scanned)
    }

    /// Acquires records from a loaded group, or parks the session.
    pub(crate) async fn acquire(
        &self,
        name: &Text,
        fetcher: Fetcher,
        mailbox: &Arc<Mailbox>,
        limits: FetchLimits,
    ) -> Result<AcquireOutcome, QueueError> {
        let is_short = |it: &GroupAccess<'_>| {
            let delivery = &it.group.delivery;
            delivery.counts().ready < delivery.lock_allowance(fetcher).min(limits.records)
        };
        let mut last_scan = ScanOutcome::NotNeeded;
        for _ in 0..SCANS_PER_FETCH {
            last_scan = self.scan(name, is_short).await?;
            if last_scan != ScanOutcome::Scanned {
                break;
            }
        }

        // The scans may have taken long, and only a leader with a lease may deliver.
        self.check_lease()?;
        mailbox.use_wakeup(self.id());
        let attempt = self.with_group(name, |access| {
            let FetchLimits {
                records,
                bytes,
                is_exact,
                range_records,
                ..
            } = limits;
            let limits = AcquireLimits {
                records,
                bytes,
                is_exact,
                range_records,
            };
            access.group.delivery.join(fetcher);
            let acquisition = match access.is_draining {
                true => Acquisition::default(),
                false => access.group.delivery.acquire(fetcher, limits, access.now),
            };
            if !acquisition.ranges.is_empty() {
                return Ok(Acquired::new(acquisition, &access));
            }
            let delivery = &access.group.delivery;
            let is_loading = last_scan == ScanOutcome::Loading && delivery.counts().ready == 0;
            if !access.has_work() || is_loading {
                mailbox.park(&mut access.group.waiters);
                Err(AcquireOutcome::Parked)
            } else if delivery.counts().ready == 0 && delivery.lock_allowance(fetcher) > 0 {
                Err(AcquireOutcome::Again)
            } else if !fetcher.is_isolated && delivery.needs_isolation() {
                Err(AcquireOutcome::NeedsIsolation)
            } else {
                Err(AcquireOutcome::AtLimit)
            }
        });
        self.deliver(name, fetcher.holder, attempt, limits).await
    }

    /// Reads the records of an attempt, or returns its other outcome. Wakes the next waiter.
    pub(crate) async fn deliver(
        &self,
        name: &Text,
        holder: MemberId,
        attempt: Option<Result<Acquired, AcquireOutcome>>,
        mut limits: FetchLimits,
    ) -> Result<AcquireOutcome, QueueError> {
        let Acquired {
            acquisition,
            generation,
            scanned_at,
            marks,
        } = match attempt.unwrap_or(Err(AcquireOutcome::Again)) {
            Ok(acquired) => acquired,
            Err(outcome) => {
                if matches!(outcome, AcquireOutcome::AtLimit) {
                    self.wake_waiter(name);
                }
                return Ok(outcome);
            }
        };
        self.wake_waiter(name);

        // Compaction may have removed records since the scan, and only a copy can be checked.
        let compactions = self.compactions();
        limits.is_copied |= compactions != scanned_at;
        let read = Box::pin(async {
            let slices = self.read_acquired(&acquisition, marks, limits).await?;
            let is_complete = self.compactions() == scanned_at
                || (limits.is_copied && self.contains(&slices, &acquisition.ranges).await?);
            Ok(is_complete.then_some(slices))
        });
        let failure = match read.await {
            Ok(Some(slices)) => {
                return Ok(AcquireOutcome::Acquired(AcquiredBatches {
                    ranges: acquisition.ranges,
                    slices,
                    is_last_delivery: acquisition.is_last_delivery,
                }));
            }
            incomplete => incomplete.err(),
        };
        self.with_generation(name, generation, |GroupAccess { group, now, .. }| {
            group.delivery.cancel(holder, &acquisition.ranges, now);
            if failure.is_none() && group.compactions == scanned_at {
                group.compactions = self.compactions();
                group.delivery.rescan();
            }
        });
        self.wake_waiter(name);
        failure.map_or(Ok(AcquireOutcome::Again), Err)
    }

    /// Returns whether copied batches have a record at every offset of `ranges`.
    async fn contains(
        &self,
        slices: &[Bytes],
        ranges: &[AcquiredRange],
    ) -> Result<bool, QueueError> {
        let wanted: Vec<i64> = ranges.iter().flat_map(|it| it.offsets.clone()).collect();
        let mut wanted = wanted.into_iter().peekable();
        for (header, bytes) in split_batches(slices.to_vec()) {
            let offsets = header.base_offset..header.next_offset();
            if i64::from(header.record_count) == offsets.end - offsets.start {
                while wanted.next_if(|it| offsets.contains(it)).is_some() {}
            } else if let Some(decoded) = decode(&self.replica, header, bytes).await? {
                while wanted.next_if(|it| decoded.contains(*it)).is_some() {}
            }
        }
        Ok(wanted.next().is_none())
    }

    async fn read_acquired(
        &self,
        acquisition: &Acquisition,
        marks: Watermarks,
        limits: FetchLimits,
    ) -> Result<Vec<Bytes>, QueueError> {
        let is_sparse = |(batch, acquired): &(BatchRef, i64)| {
            batch.bytes >= REBUILD_BYTES_MIN && 4 * acquired < batch.end - batch.first
        };
        let is_one_read = |a: &(BatchRef, i64), b: &(BatchRef, i64)| {
            a.0.end == b.0.first && !is_sparse(a) && !is_sparse(b)
        };

        let (mut slices, mut next) = (Vec::new(), 0);
        for batches in acquisition.batches.chunk_by(is_one_read) {
            let (first, end) = (batches[0].0.first, batches[batches.len() - 1].0.end);
            let ranges = &acquisition.ranges;
            let ranges = &ranges[ranges.partition_point(|it| it.offsets.end <= first)..];
            // The start of the batch may be below the log start offset.
            next = next.max(first).max(ranges[0].offsets.start);

            if is_sparse(&batches[0])
                && let Some(decoded) = self.cache.load(&self.replica, marks, next).await?
                && let own = ranges.iter().take_while(|it| it.offsets.start < end)
                && let Some(rebuilt) = decoded
                    .rebuild(own.map(|it| it.offsets.start.max(next)..it.offsets.end.min(end)))
                && rebuilt.len() < batches[0].0.bytes
            {
                slices.push(rebuilt);
                next = end;
            }
            while next < end {
                let upto = Watermarks {
                    high_watermark: Offset(end),
                    ..marks
                };
                let limit = ReadLimit {
                    bytes: limits.bytes,
                    whole_first: true,
                    is_copied: limits.is_copied,
                };
                let mut read = self
                    .replica
                    .read(upto, Offset(next), limit, &mut RepairWait::with_store())
                    .await?;
                if read.next_offset.0 <= next {
                    // Compaction has moved the end of the batch since it was scanned.
                    let (replica, patience) = (&self.replica, RepairWait::with_store());
                    read = read_batch(replica, marks, next, limits.is_copied, patience).await?;
                }
                slices.append(&mut read.slices);
                next = if read.next_offset.0 > next {
                    read.next_offset.0
                } else {
                    end
                };
            }
        }
        Ok(slices)
    }
}
