//! Downloads, verifies and caches pages, footers and chunks. A load outlives the request that
//! started it, and equal loads are shared.

mod pool;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::sync::Mutex;
use ottla_log::object::{ChunkBatches, Footer};
use ottla_net::rate_limit::RateLimit;
use ottla_protocol::batch::crc32c;
use ottla_state::archive::{Page, Row};
use pool::{Load, Pool};
use prost::Message;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use crate::bucket::Bucket;
use crate::names::page_copy;
use crate::object_store::StoreError;

/// Readers get an error once the store has been unavailable for this long.
const UNAVAILABLE_AFTER: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A missing, corrupt or denied object is requested this often, in case the failure was temporary.
const BAD_OBJECT_ATTEMPTS: u32 = 3;
/// Pages and footers get this fraction of the memory, so that chunks never displace them.
const INDEX_SHARE: u64 = 8;
/// Enough for the pages above one footer, which a read needs at the same time.
const PAGES_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PartKind {
    Page,
    Footer,
    Chunk { clears_epochs: bool },
}

/// A range of an object with its own checksum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    pub(crate) name: Arc<str>,
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    pub(crate) crc: u32,
    pub(crate) kind: PartKind,
}

impl Load for Part {
    fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// A decoded [`Part`].
#[derive(Clone)]
pub(crate) enum Item {
    Page(Arc<[Row]>),
    Footer(Arc<Footer>),
    Chunk(Arc<ChunkBatches>),
}

impl Item {
    /// Returns the item and its size in memory.
    fn decode(kind: PartKind, bytes: Bytes) -> Option<(Self, u64)> {
        // Decoded rows and transactions are less than twice as large as encoded ones.
        let index_bytes = 2 * bytes.len() as u64;
        Some(match kind {
            PartKind::Page => (
                Self::Page(Page::decode(bytes).ok()?.rows.into()),
                index_bytes,
            ),
            PartKind::Footer => (Self::Footer(Footer::decode(bytes)?.into()), index_bytes),
            PartKind::Chunk { clears_epochs } => {
                let batches = ChunkBatches::new(&bytes, clears_epochs)?;
                let size = batches.heap_bytes() as u64;
                (Self::Chunk(batches.into()), size)
            }
        })
    }
}

/// The cache's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// The memory in use or reserved, in bytes.
    pub bytes: u64,
    /// The number of reads that found their chunk in memory.
    pub hits: u64,
    /// The number of reads that had to wait for their chunk.
    pub misses: u64,
    /// The number of loads that failed.
    pub failures: u64,
}

struct State {
    indexes: Pool<Part, Item>,
    chunks: Pool<Part, Item>,
    stats: CacheStats,
}

impl State {
    fn pool(&mut self, part: &Part) -> &mut Pool<Part, Item> {
        match part.kind {
            PartKind::Chunk { .. } => &mut self.chunks,
            PartKind::Page | PartKind::Footer => &mut self.indexes,
        }
    }
}

pub(crate) struct Cache {
    state: Mutex<State>,
    queued: Notify,
    pub(crate) rate: RateLimit,
    flaws: Flaws,
}

impl Cache {
    pub(crate) fn new(bytes: u64, flaws: Flaws) -> Self {
        let state = State {
            indexes: Pool::new(bytes / INDEX_SHARE).with_floor(PAGES_BYTES),
            chunks: Pool::new(bytes - bytes / INDEX_SHARE),
            stats: CacheStats::default(),
        };
        Self {
            state: Mutex::new(state),
            queued: Notify::new(),
            rate: RateLimit::new(0),
            flaws,
        }
    }

    pub(crate) fn stats(&self) -> CacheStats {
        let state = self.state.lock();
        CacheStats {
            bytes: state.indexes.used() + state.chunks.used(),
            ..state.stats
        }
    }

    pub(crate) fn forget_failures(&self) {
        {
            let mut state = self.state.lock();
            state.indexes.forget_failures();
            state.chunks.forget_failures();
        }
        self.queued.notify_one();
    }

    fn poll(&self, part: &Part, waker: Option<&Waker>) -> Poll<Result<Item, StoreError>> {
        let mut state = self.state.lock();
        let queued = state.pool(part).queued();
        let polled = state.pool(part).poll(part, waker, Instant::now());
        if waker.is_some() && matches!(part.kind, PartKind::Chunk { .. }) {
            state.stats.hits += u64::from(matches!(polled, Poll::Ready(Ok(_))));
            state.stats.misses += u64::from(polled.is_pending());
        }
        // A hit may allow an earlier eviction than the loads are waiting for.
        let is_news = state.pool(part).queued() > queued || (queued > 0 && polled.is_ready());
        drop(state);
        if is_news {
            self.queued.notify_one();
        }
        polled
    }

    /// Returns a part. If the future is dropped, the load goes on and still wakes its last poller.
    pub(crate) async fn get(&self, part: &Part) -> Result<Item, StoreError> {
        poll_fn(|context| self.poll(part, Some(context.waker()))).await
    }

    /// Returns a part if it is in memory, and otherwise loads it if there is spare memory.
    pub(crate) fn prefetch(&self, part: &Part) -> Option<Item> {
        match self.poll(part, None) {
            Poll::Ready(item) => item.ok(),
            Poll::Pending => None,
        }
    }

    /// Allows the eviction of a part that its reader has finished.
    pub(crate) fn release(&self, part: &Part) {
        let mut state = self.state.lock();
        state.pool(part).release(part);
        let has_queue = state.pool(part).queued() > 0;
        drop(state);
        if has_queue {
            self.queued.notify_one();
        }
    }

    /// Runs the loads. Never returns.
    pub(crate) async fn run(&self, bucket: &Bucket) {
        let mut loads = FuturesUnordered::new();
        loop {
            let (now, mut started) = (Instant::now(), Vec::new());
            let wake_at = {
                let State {
                    indexes, chunks, ..
                } = &mut *self.state.lock();
                started.extend(std::iter::from_fn(|| indexes.start_next(now)));
                started.extend(std::iter::from_fn(|| chunks.start_next(now)));
                let times = [indexes.next_eviction(now), chunks.next_eviction(now)];
                times.into_iter().flatten().min()
            };
            for (part, requested) in started {
                loads.push(async move {
                    let waiting = Instant::now();
                    self.rate
                        .take(part.bytes.try_into().unwrap_or(usize::MAX))
                        .await;
                    let requested = requested + waiting.elapsed();
                    let outcome = self.load(bucket, &part, requested).await;
                    self.finish(&part, outcome);
                });
            }
            tokio::select! {
                biased;
                Some(()) = loads.next() => {}
                () = self.queued.notified() => {}
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            }
        }
    }

    fn finish(&self, part: &Part, outcome: Result<(Item, u64), StoreError>) {
        let mut state = self.state.lock();
        state.stats.failures += u64::from(outcome.is_err());
        let wakers = state.pool(part).finish(part, outcome, Instant::now());
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    async fn load(
        &self,
        bucket: &Bucket,
        part: &Part,
        requested: Instant,
    ) -> Result<(Item, u64), StoreError> {
        let (mut backoff, mut bad_attempts) = (BACKOFF_MIN, 0);
        loop {
            let kind = part.kind;
            let decode = move |bytes| Item::decode(kind, bytes);
            let mut error = match self.download(bucket, part, decode).await {
                Ok(item) => return Ok(item),
                Err(error) => error,
            };
            if kind == PartKind::Page && error.is_bad_object() {
                let copy = Part {
                    name: page_copy(&part.name).into(),
                    ..part.clone()
                };
                match self.download(bucket, &copy, decode).await {
                    Ok(item) => return Ok(item),
                    Err(denied @ StoreError::Denied(_)) => error = denied,
                    Err(_) => {}
                }
            }
            bad_attempts += u32::from(!matches!(error, StoreError::Unavailable(_)));
            if bad_attempts == BAD_OBJECT_ATTEMPTS || requested.elapsed() >= UNAVAILABLE_AFTER {
                return Err(error);
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }

    /// Downloads, verifies and decodes a part, without caching it.
    pub(crate) async fn download<T: Send + 'static>(
        &self,
        bucket: &Bucket,
        part: &Part,
        decode: impl FnOnce(Bytes) -> Option<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let range = part.position..part.position + part.bytes;
        let bytes = bucket.get(&part.name, Some(range)).await?;
        let is_chunk = matches!(part.kind, PartKind::Chunk { .. });
        let skips_crc = is_chunk && self.flaws.has(Flaw::ChunkCrcUnchecked);
        let (name, crc) = (Arc::clone(&part.name), part.crc);
        let verify = move || {
            let intact = Some(bytes).filter(|it| skips_crc || crc32c(&[it]) == crc);
            let decoded = intact.and_then(decode);
            decoded.ok_or_else(|| StoreError::Corrupt(name.to_string()))
        };
        bucket.compute(verify).await
    }
}
