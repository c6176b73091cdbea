//! Reads an archive by offset, by time and by Raft index.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{Offset, PartitionId, RaftIndex, Timestamp};
use ottla_log::FetchedBatches;
use ottla_log::object::{Chunk, ChunkBatches, Footer, ObjectTransaction, entries_by_index};
use ottla_state::archive::{Manifest, Row};
use tokio::sync::{Mutex, mpsc};

use crate::bucket::Bucket;
use crate::cache::{Cache, CacheStats, Item, Part, PartKind};
use crate::names::row_path;
use crate::object_store::StoreError;

/// The number of chunks that are loaded ahead of a sequential reader.
const READ_AHEAD_CHUNKS: usize = 4;
const QUEUED_FAILURES_MAX: usize = 256;

/// An archive's manifest, and the partition whose directory has its objects.
#[derive(Clone, Debug)]
pub struct ArchiveView {
    /// The partition.
    pub id: PartitionId,
    /// The objects.
    pub manifest: Manifest,
}

impl ArchiveView {
    fn index_part(&self, row: &Row) -> Part {
        let (position, kind) = match row.is_page() {
            true => (0, PartKind::Page),
            false => (row.bytes, PartKind::Footer),
        };
        Part {
            name: row_path(self.id, row).into(),
            position,
            bytes: row.index_bytes,
            crc: row.index_crc,
            kind,
        }
    }

    fn chunk_part(&self, row: &Row, chunk: &Chunk) -> Part {
        let clears_epochs = self.manifest.edge_after(row).is_some();
        Part {
            name: row_path(self.id, row).into(),
            position: chunk.position,
            bytes: chunk.bytes.into(),
            crc: chunk.crc,
            kind: PartKind::Chunk { clears_epochs },
        }
    }

    /// Returns the rows that end after `offset`, last first.
    fn stack_from(&self, offset: Offset) -> Vec<Row> {
        let rows = self.manifest.rows.iter().rev();
        rows.take_while(|row| row.end > offset.0).copied().collect()
    }
}

/// The result of a read from an archive.
#[derive(Clone, Debug, Default)]
pub struct ArchivedBatches {
    /// Batches of one chunk, which the caller may access. If there are none, `next_offset` has
    /// skipped the offsets without records.
    pub fetched: FetchedBatches,
    /// The transactions that overlap the batches. Those that end beyond an edge count as aborted.
    pub transactions: Vec<ObjectTransaction>,
}

/// Reads the archives of all partitions through one cache.
///
/// Every method may be polled once and then dropped: the loads that it has started go on, and wake
/// that poller.
///
/// # Errors
/// The methods fail if an object is missing or corrupt, or the store stays unavailable.
pub struct ArchiveReader {
    bucket: Option<Arc<Bucket>>,
    cache: Cache,
    failed: mpsc::Sender<(PartitionId, Offset)>,
    failures: Mutex<mpsc::Receiver<(PartitionId, Offset)>>,
}

impl ArchiveReader {
    /// Creates a reader. Without a bucket, every read fails.
    #[must_use]
    pub fn new(bucket: Option<Arc<Bucket>>, cache_bytes: u64, flaws: Flaws) -> Arc<Self> {
        let cache = Cache::new(cache_bytes, flaws);
        let (failed, failures) = mpsc::channel(QUEUED_FAILURES_MAX);
        Arc::new(Self {
            bucket,
            cache,
            failed,
            failures: Mutex::new(failures),
        })
    }

    /// Waits until a read meets a missing or corrupt object, and returns the offset of that read.
    pub async fn next_failure(&self) -> (PartitionId, Offset) {
        let failure = self.failures.lock().await.recv().await;
        failure.expect("the reader has the sender")
    }

    /// Returns whether the broker has an object store.
    #[must_use]
    pub const fn has_bucket(&self) -> bool {
        self.bucket.is_some()
    }

    /// Returns the broker's bucket.
    pub fn bucket(&self) -> Result<&Arc<Bucket>, StoreError> {
        let why = "this broker has no object store: set storage.url as on the other brokers";
        let missing = || StoreError::Unavailable(why.to_owned());
        self.bucket.as_ref().ok_or_else(missing)
    }

    /// Runs the downloads. Returns only if there is no bucket.
    pub async fn run(&self) {
        if let Some(bucket) = &self.bucket {
            self.cache.run(bucket).await;
        }
    }

    /// Returns the cache's counters.
    #[must_use]
    pub fn stats(&self) -> CacheStats {
        self.cache.stats()
    }

    /// Limits the rate at which the cache loads, or removes the limit.
    pub fn limit_downloads(&self, bytes_per_second: Option<u64>) {
        self.cache.rate.bound(bytes_per_second);
    }

    /// Makes the next reads request the objects again that have just failed.
    pub fn forget_failures(&self) {
        self.cache.forget_failures();
    }

    async fn get(&self, part: &Part) -> Result<Item, StoreError> {
        self.bucket()?;
        self.cache.get(part).await
    }

    /// Returns the rows of a page.
    pub async fn page(&self, view: &ArchiveView, row: &Row) -> Result<Arc<[Row]>, StoreError> {
        match self.get(&view.index_part(row)).await? {
            Item::Page(rows) => Ok(rows),
            _ => Err(StoreError::Corrupt(row_path(view.id, row))),
        }
    }

    async fn footer(&self, view: &ArchiveView, row: &Row) -> Result<Arc<Footer>, StoreError> {
        match self.get(&view.index_part(row)).await? {
            Item::Footer(footer) => Ok(footer),
            _ => Err(StoreError::Corrupt(row_path(view.id, row))),
        }
    }

    async fn chunk(&self, part: &Part) -> Result<Arc<ChunkBatches>, StoreError> {
        match self.get(part).await? {
            Item::Chunk(batches) => Ok(batches),
            _ => Err(StoreError::Corrupt(part.name.to_string())),
        }
    }

    /// Pops the next object with records that `is_wanted`, descending into the pages that are.
    async fn next_object(
        &self,
        view: &ArchiveView,
        stack: &mut Vec<Row>,
        is_wanted: impl Fn(&Row) -> bool,
    ) -> Result<Option<Row>, StoreError> {
        while let Some(row) = stack.pop() {
            match (is_wanted(&row), row.is_page()) {
                (true, true) => stack.extend(self.page(view, &row).await?.iter().rev()),
                (true, false) => return Ok(Some(row)),
                (false, _) => {}
            }
        }
        Ok(None)
    }

    async fn object_at(
        &self,
        view: &ArchiveView,
        stack: &mut Vec<Row>,
        offset: Offset,
    ) -> Result<Row, StoreError> {
        let row = self
            .next_object(view, stack, |row| row.end > offset.0)
            .await?;
        row.filter(|row| row.first <= offset.0).ok_or_else(|| {
            StoreError::Unavailable(format!("the manifest does not list offset {offset} yet"))
        })
    }

    /// Reads like [`ottla_log::Log::read`], from the chunk that contains `offset`.
    pub async fn read(
        &self,
        view: &ArchiveView,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
    ) -> Result<ArchivedBatches, StoreError> {
        let outcome = self.read_chunk(view, offset, max_bytes, visible_end).await;
        if outcome.as_ref().is_err_and(StoreError::is_bad_object) {
            // If the queue is full, the reader's next attempt reports it.
            _ = self.failed.try_send((view.id, offset));
        }
        outcome
    }

    async fn read_chunk(
        &self,
        view: &ArchiveView,
        offset: Offset,
        max_bytes: usize,
        visible_end: Offset,
    ) -> Result<ArchivedBatches, StoreError> {
        let mut stack = view.stack_from(offset);
        let row = self.object_at(view, &mut stack, offset).await?;
        let footer = self.footer(view, &row).await?;
        let skip_to = |end: Offset| ArchivedBatches {
            fetched: FetchedBatches {
                next_offset: end.min(Offset(row.end)).min(visible_end),
                ..FetchedBatches::default()
            },
            transactions: Vec::new(),
        };
        let Some((chunk, later)) = footer.chunks_from(offset).split_first() else {
            return Ok(skip_to(Offset(row.end)));
        };
        let part = view.chunk_part(&row, chunk);
        let batches = self.chunk(&part).await?;
        if batches.batch_end(offset).is_none_or(|end| end.0 > row.end) {
            return Ok(skip_to(chunk.end));
        }

        let fetched = batches.read(offset, max_bytes, visible_end.min(Offset(row.end)));
        // A reader that finishes a chunk is sequential. Single lookups rarely do.
        if batches.batch_end(fetched.next_offset).is_none() {
            self.cache.release(&part);
            self.read_ahead(view, &row, later, stack);
        }
        let (range, edge) = (offset..fetched.next_offset, view.manifest.edge_after(&row));
        let started = footer
            .transactions
            .iter()
            .take_while(|it| it.first < range.end);
        let transactions = started.filter(|it| it.overlaps(&range));
        let transactions = transactions.map(|it| ObjectTransaction {
            commits: it.commits && edge.is_none_or(|edge| it.marker < edge),
            ..*it
        });
        Ok(ArchivedBatches {
            transactions: transactions.collect(),
            fetched,
        })
    }

    /// Starts loading the chunks in `later`, and then those of the rows in `stack`.
    fn read_ahead(&self, view: &ArchiveView, row: &Row, later: &[Chunk], mut stack: Vec<Row>) {
        let prefetch = |row: &Row, chunks: &[Chunk], left: usize| {
            let chunks = &chunks[..chunks.len().min(left)];
            for chunk in chunks {
                self.cache.prefetch(&view.chunk_part(row, chunk));
            }
            left - chunks.len()
        };
        let mut left = prefetch(row, later, READ_AHEAD_CHUNKS);
        while left > 0
            && let Some(row) = stack.pop()
        {
            match self.cache.prefetch(&view.index_part(&row)) {
                Some(Item::Page(rows)) => stack.extend(rows.iter().rev()),
                Some(Item::Footer(footer)) => left = prefetch(&row, &footer.chunks, left),
                Some(Item::Chunk(_)) | None => left -= 1,
            }
        }
    }

    /// Returns the first batch with offsets from `from` on whose highest timestamp is at least
    /// `timestamp`.
    pub async fn find_time(
        &self,
        view: &ArchiveView,
        timestamp: Timestamp,
        from: Offset,
    ) -> Result<Option<Bytes>, StoreError> {
        let mut stack = view.stack_from(from);
        let is_wanted = |row: &Row| row.end > from.0 && row.max_timestamp >= timestamp.0;
        while let Some(row) = self.next_object(view, &mut stack, is_wanted).await? {
            let footer = self.footer(view, &row).await?;
            for chunk in footer.chunks_from(from) {
                if chunk.max_timestamp < timestamp {
                    continue;
                }
                let batches = self.chunk(&view.chunk_part(&row, chunk)).await?;
                if let Some(batch) = batches.find_time(timestamp, &(from..Offset(row.end))) {
                    return Ok(Some(batch));
                }
            }
        }
        Ok(None)
    }

    /// Returns the highest timestamp of the batches from `from` on.
    pub async fn max_timestamp(
        &self,
        view: &ArchiveView,
        from: Offset,
    ) -> Result<Option<Timestamp>, StoreError> {
        let mut stack = view.stack_from(from);
        let mut highest = None;
        // Only the first row can have records below `from`.
        if stack.last().is_some_and(|row| row.first < from.0) {
            let row = self.object_at(view, &mut stack, from).await?;
            let footer = self.footer(view, &row).await?;
            if let Some((first, later)) = footer.chunks_from(from).split_first() {
                let batches = self.chunk(&view.chunk_part(&row, first)).await?;
                let later = later.iter().map(|chunk| chunk.max_timestamp).max();
                highest = later.max(batches.max_timestamp(&(from..Offset(row.end))));
            }
        }
        let rest = stack.iter().map(|row| Timestamp(row.max_timestamp)).max();
        Ok(highest.max(rest).filter(|highest| highest.0 >= 0))
    }

    /// Returns entries from the start of `indexes`, as they were on disk, for a repair. `from` is an
    /// offset at or before the first of them. The result is empty if the archive lacks that entry.
    pub async fn entries(
        &self,
        view: &ArchiveView,
        from: Offset,
        indexes: Range<RaftIndex>,
    ) -> Result<Bytes, StoreError> {
        // Entries without records may end the object that ends at `from`.
        let mut stack = view.stack_from(Offset(from.0 - 1));
        let is_wanted = |row: &Row| row.end >= from.0 && view.manifest.edge_after(row).is_none();
        let mut holding = None;
        while let Some(row) = self.next_object(view, &mut stack, is_wanted).await? {
            let footer = self.footer(view, &row).await?;
            let after = footer
                .chunks
                .partition_point(|it| it.first_index <= indexes.start);
            holding = after
                .checked_sub(1)
                .map(|at| (row, footer.chunks[at]))
                .or(holding);
            if after < footer.chunks.len() {
                break;
            }
        }
        let Some((row, chunk)) = holding else {
            return Ok(Bytes::new());
        };
        let part = view.chunk_part(&row, &chunk);
        let bytes = self.cache.download(self.bucket()?, &part, Some).await?;
        Ok(entries_by_index(&bytes, chunk.first_index, indexes))
    }
}

#[cfg(test)]
mod tests;
