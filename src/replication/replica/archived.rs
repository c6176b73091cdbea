//! Reads offsets that are in the object store, and looks up timestamps in both tiers.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, Timestamp};
use ottla_bucket::{ArchiveReader, ArchiveView, ArchivedBatches, StoreError};
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_log::object::{FoundRecord, find_record};
use ottla_log::{Log, ReadError, TimedOffset};
use ottla_protocol::batch::BatchHeader;
use ottla_state::archive::{ArchiveKind, ArchiveState};
use tokio::time::{Duration, timeout};

use crate::read_failure::ReadFailure;
use crate::state::Replica;

/// How long a read that cannot be repeated later waits for the store. The load goes on afterward.
const STORE_TIMEOUT: Duration = Duration::from_millis(500);

impl Replica {
    /// Sets the reader for the offsets below the local start offset. Only the first call counts.
    pub fn set_archive_reader(&self, reader: &Arc<ArchiveReader>) {
        self.archive_reader.get_or_init(|| Arc::clone(reader));
    }

    /// Returns whether the partition is being restored. Until that ends, it refuses clients.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.published.is_restoring()
    }

    /// Returns the local start offset, whether or not this replica is serving.
    #[must_use]
    pub fn local_start(&self) -> Offset {
        self.published.marks.get().local_start
    }

    /// Calls `read` with the archive's state, if the partition is tiered.
    fn if_tiered<T>(&self, read: impl FnOnce(&ArchiveState) -> T) -> Option<T> {
        let machine = self.machine.lock();
        let archive = machine.archive();
        archive
            .filter(|it| it.kind() == ArchiveKind::Tiered)
            .map(read)
    }

    /// Returns the offset after the last one in the store, if the partition is tiered.
    #[must_use]
    pub fn tiered_end(&self) -> Option<Offset> {
        self.if_tiered(|archive| Offset(archive.manifest.end))
    }

    /// Returns the partition's objects and their reader, if the partition is tiered.
    #[must_use]
    pub fn tiered_view(&self) -> Option<(&Arc<ArchiveReader>, ArchiveView)> {
        let (id, manifest) = (self.id, self.if_tiered(|it| it.manifest.clone())?);
        Some((self.archive_reader.get()?, ArchiveView { id, manifest }))
    }

    /// Returns whether a failed local read should be repeated in the store, because the file was
    /// deleted meanwhile or is corrupt.
    pub(super) fn is_archived(&self, offset: Offset, failure: &ReadFailure) -> bool {
        let is_below_files = match failure {
            ReadFailure::Log(ReadError::OutOfRange { first, .. }) => offset < *first,
            ReadFailure::Log(_) => false,
            ReadFailure::Stopped(_) | ReadFailure::Store(_) => return false,
        };
        // A new replica's files start above the end of its manifest until it has caught up.
        let may_be_unlisted = is_below_files && self.config().tiering.is_enabled;
        offset >= self.log_start() && (may_be_unlisted || self.tiered_end() > Some(offset))
    }

    /// Reads from the store. If the data is not in memory and `waits` is not set, returns no
    /// batches, and notifies the watermarks' subscribers once it has been loaded.
    pub(super) async fn read_archived(
        &self,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
        waits: bool,
    ) -> Result<ArchivedBatches, ReadFailure> {
        let view = self.tiered_view();
        let Some((reader, view)) = view.filter(|(_, it)| offset.0 < it.manifest.end) else {
            let why = format!("the manifest does not list offset {offset} yet");
            return match waits {
                true => Err(StoreError::Unavailable(why).into()),
                false => Ok(ArchivedBatches::default()),
            };
        };
        let mut read = pin!(async {
            let mut from = offset;
            loop {
                let read = reader.read(&view, from, max_bytes, visible_end).await?;
                let next = read.fetched.next_offset;
                // A repair may have left offsets without records.
                if read.fetched.bytes > 0
                    || next <= from
                    || next >= visible_end.min(Offset(view.manifest.end))
                {
                    return Ok::<_, StoreError>(read);
                }
                from = next;
            }
        });

        let outcome = if self.flaws.has(Flaw::FetchAwaitsStore) {
            read.await
        } else if waits {
            let why = || StoreError::Unavailable("the object store is slow to respond".to_owned());
            timeout(STORE_TIMEOUT, read)
                .await
                .unwrap_or_else(|_| Err(why()))
        } else {
            let waker = Waker::from(Arc::clone(&self.published));
            match read.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(outcome) => outcome,
                Poll::Pending if self.flaws.has(Flaw::MissIsOutOfRange) => {
                    return Err(self.out_of_range(offset, visible_end));
                }
                Poll::Pending => Ok(ArchivedBatches::default()),
            }
        };
        // Retention may have deleted the object.
        outcome.map_err(|error| match offset < self.log_start() {
            true => self.out_of_range(offset, visible_end),
            false => error.into(),
        })
    }

    fn out_of_range(&self, offset: Offset, end: Offset) -> ReadFailure {
        let first = self.log_start();
        ReadError::OutOfRange { offset, first, end }.into()
    }

    /// Searches the local log from `from`, or returns `None` if its start has moved meanwhile.
    async fn search_local(
        &self,
        from: Offset,
        search: impl FnOnce(&Log) -> Result<Option<TimedOffset>, ReadError> + Send + 'static,
    ) -> Result<Option<Option<FoundRecord>>, ReadFailure> {
        let log = Arc::clone(self.log());
        let found = on_bulk_lane(&log.disk(), BulkLane::Fetch, move || search(&log)).await?;
        if self.if_tiered(|it| it.local_start > from.0) == Some(true) {
            return Ok(None);
        }
        Ok(Some(found?.map(FoundRecord::from)))
    }

    /// Returns where the local tier starts for a lookup from `start`, and the highest timestamp that
    /// a record between the two may have.
    fn split_tiers(&self, start: Offset) -> (Offset, Option<Timestamp>) {
        match self.if_tiered(|it| (Offset(it.local_start), Timestamp(it.remote_max_timestamp))) {
            Some((local_start, max)) if local_start > start => (local_start, Some(max)),
            _ => (start, None),
        }
    }

    /// Finds the first record in `start..end` whose timestamp is at least `timestamp`. Waits for the
    /// store only if the record may be there.
    ///
    /// # Errors
    /// Fails if the log or the store cannot be read.
    pub async fn offset_for_time(
        &self,
        timestamp: Timestamp,
        start: Offset,
        end: Offset,
    ) -> Result<Option<FoundRecord>, ReadFailure> {
        loop {
            let (local_start, remote_max) = self.split_tiers(start);
            if remote_max >= Some(timestamp)
                && let Some(found) = self.find_archived(timestamp, start).await?
            {
                return Ok(Some(found).filter(|found| found.offset < end));
            }
            let search = move |log: &Log| log.offset_for_time(timestamp, local_start..end);
            if let Some(found) = self.search_local(local_start, search).await? {
                return Ok(found);
            }
        }
    }

    async fn find_archived(
        &self,
        timestamp: Timestamp,
        mut from: Offset,
    ) -> Result<Option<FoundRecord>, ReadFailure> {
        let Some((reader, view)) = self.tiered_view() else {
            return Ok(None);
        };
        loop {
            let batch = match reader.find_time(&view, timestamp, from).await {
                // Retention may have deleted the object.
                Err(_) if self.log_start() > from => {
                    from = self.log_start();
                    continue;
                }
                found => found?,
            };
            let Some((header, batch)) =
                batch.and_then(|it| Some((BatchHeader::parse(&it).ok()?, it)))
            else {
                return Ok(None);
            };
            let search = move || find_record(&batch, timestamp, from);
            if let Some(found) = on_bulk_lane(&self.log().disk(), BulkLane::Fetch, search).await? {
                return Ok(Some(found));
            }
            from = Offset(header.next_offset());
        }
    }

    /// Finds the archived record from `start` on with the highest timestamp. That is below `highest`
    /// if the log starts inside the newest batch, after its newest record.
    async fn newest_archived(
        &self,
        highest: Timestamp,
        start: Offset,
    ) -> Result<Option<FoundRecord>, ReadFailure> {
        let (mut newest, mut low, mut high, mut probe) = (None, -1, highest.0, highest.0);
        while low < high {
            match self.find_archived(Timestamp(probe), start).await? {
                Some(found) => (low, newest) = (found.timestamp.0.max(probe), Some(found)),
                None => high = probe - 1,
            }
            probe = low.saturating_add(1).midpoint(high);
        }
        Ok(newest)
    }

    /// Finds the first record in `start..end` with the highest timestamp (KIP-734).
    ///
    /// # Errors
    /// Fails if the log or the store cannot be read.
    pub async fn max_timestamp(
        &self,
        start: Offset,
        end: Offset,
    ) -> Result<Option<FoundRecord>, ReadFailure> {
        let (local, remote_max) = loop {
            let (local_start, remote_max) = self.split_tiers(start);
            let search = move |log: &Log| log.max_timestamp(local_start..end);
            if let Some(local) = self.search_local(local_start, search).await? {
                break (local, remote_max);
            }
        };
        let local_max = local.map(|found| found.timestamp);
        let may_be_remote = remote_max.is_some() && remote_max >= local_max;
        let Some((reader, view)) = self.tiered_view().filter(|_| may_be_remote) else {
            return Ok(local);
        };
        let highest = reader.max_timestamp(&view, start).await?;
        Ok(
            match highest.filter(|highest| Some(*highest) >= local_max) {
                Some(highest) => {
                    let found = self.newest_archived(highest, start).await?;
                    found
                        .filter(|it| it.offset < end && Some(it.timestamp) >= local_max)
                        .or(local)
                }
                None => local,
            },
        )
    }
}
