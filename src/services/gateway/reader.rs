//! Fetches the partitions of a topic from all of their leaders at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ottla_client::reader::{
    FetchOptions, Fetched, PartitionReader, UnreadableRecords, read_response,
};
use ottla_client::{ClientError, Connection, OffsetSpec, RETRY_PAUSE};
use ottla_http_server::body::{BodyLimits, Reservation};
use ottla_net::BoxFuture;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::Record;
use rand::seq::SliceRandom as _;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::error::{ApiError, ApiResult, INVALID, KAFKA_ERROR, OUT_OF_RANGE};
use crate::pool::{KAFKA_TIMEOUT, Lease};
use crate::request::Session;
use crate::topics;

/// The size of the records that one poll returns, unless a single record is larger.
const POLL_BYTES: i32 = 1 << 20;
/// The maximum size of one record.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// How long one fetch waits at its broker.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a reader looks for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(30);

/// The offset of the next record to read, by partition. 0 stands for the start of the log.
pub(crate) type Positions = BTreeMap<i32, i64>;

/// A position that is not in its partition's log.
pub(crate) struct Gap {
    pub(crate) partition: i32,
    pub(crate) requested: i64,
    /// The log start offset, at which the reader continues.
    pub(crate) start: i64,
}

#[derive(Default)]
pub(crate) struct Polled {
    /// The records, each with its partition.
    pub(crate) records: Vec<(i32, Record)>,
    pub(crate) gaps: Vec<Gap>,
    /// The last error of a partition that will be tried again.
    pub(crate) transient: Option<ClientError>,
    bytes: usize,
    memory: Reservation,
}

/// A finished fetch: the broker, the partitions that it was for, and its outcome.
type FinishedFetch = (i32, Vec<i32>, Result<(Connection, Fetched), ClientError>);

pub(crate) struct Reader {
    pub(crate) session: Lease<Session>,
    pub(crate) limits: Arc<BodyLimits>,
    pub(crate) name: String,
    pub(crate) positions: Positions,
    topic: MetadataResponseTopic,
    /// Whether partitions that are added to the topic are read too.
    reads_all: bool,
    next_metadata: Instant,
    /// The fetches in flight, which outlive a poll. Their brokers and partitions are in `busy`.
    fetches: FuturesUnordered<BoxFuture<'static, FinishedFetch>>,
    busy: (BTreeSet<i32>, BTreeSet<i32>),
    /// The brokers whose last fetch failed, which are left alone until the next metadata.
    failed: BTreeSet<i32>,
}

impl Reader {
    pub(crate) fn new(
        session: Lease<Session>,
        limits: Arc<BodyLimits>,
        topic: MetadataResponseTopic,
        positions: Positions,
        reads_all: bool,
    ) -> Self {
        Self {
            session,
            limits,
            name: topic.name.as_deref().unwrap_or_default().to_owned(),
            positions,
            topic,
            reads_all,
            next_metadata: Instant::now() + METADATA_INTERVAL,
            fetches: FuturesUnordered::new(),
            busy: Default::default(),
            failed: BTreeSet::new(),
        }
    }

    /// Returns a part of the topic's id, which distinguishes it from earlier topics with its name.
    pub(crate) fn tag(&self) -> String {
        self.topic.topic_id.0[..4]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect()
    }

    pub(crate) fn check_tag(&self, tag: &str) -> ApiResult<()> {
        if tag == self.tag() {
            return Ok(());
        }
        let why = format!(
            "The position belongs to another topic, or topic {} was deleted and created again.",
            self.name
        );
        Err(ApiError::new(OUT_OF_RANGE, why))
    }

    /// Returns the records that the leaders have now, up to `limit`.
    pub(crate) async fn poll_now(&mut self, limit: usize) -> ApiResult<Polled> {
        let mut polled = Polled::default();
        self.start_fetches(Duration::ZERO, &mut polled).await?;
        let mut fetched: Vec<_> = self.fetches.by_ref().collect().await;
        // With a backlog, the limit would otherwise always be used up by the nearest broker.
        fetched.shuffle(&mut rand::rng());
        for fetched in fetched {
            self.accept(fetched, limit, &mut polled).await?;
        }
        Ok(polled)
    }

    /// Waits until a leader has records or the deadline has passed.
    pub(crate) async fn poll_until(
        &mut self,
        limit: usize,
        deadline: Instant,
    ) -> ApiResult<Polled> {
        let mut polled = Polled::default();
        while polled.records.is_empty() && polled.gaps.is_empty() && Instant::now() < deadline {
            self.start_fetches(FETCH_WAIT_MAX, &mut polled).await?;
            let until = deadline.min(self.next_metadata);
            match timeout_at(until, self.fetches.next()).await {
                Ok(Some(fetched)) => self.accept(fetched, limit, &mut polled).await?,
                Ok(None) | Err(_) => sleep_until(until).await,
            }
        }
        Ok(polled)
    }

    /// Starts a fetch at each leader that has none in flight.
    async fn start_fetches(&mut self, wait: Duration, polled: &mut Polled) -> ApiResult<()> {
        if self.next_metadata <= Instant::now() {
            let tag = self.tag();
            self.topic = topics::metadata(&mut self.session.client, &self.name).await?;
            self.check_tag(&tag)?;
            self.next_metadata = Instant::now() + METADATA_INTERVAL;
            self.failed.clear();
        }
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for it in &self.topic.partitions {
            let index = it.partition_index;
            if (self.reads_all || self.positions.contains_key(&index))
                && !self.busy.1.contains(&index)
            {
                self.positions.entry(index).or_insert(0);
                by_leader.entry(it.leader_id).or_default().push(index);
            }
        }

        for (leader, mut partitions) in by_leader {
            if self.busy.0.contains(&leader) || self.failed.contains(&leader) {
                continue;
            }
            let Some(address) = self.session.client.brokers().get(&leader).cloned() else {
                self.retry(
                    leader,
                    ClientError::NoLeader {
                        topic: self.name.clone(),
                        partition: partitions[0],
                    },
                    polled,
                )?;
                continue;
            };
            partitions.shuffle(&mut rand::rng());
            let offsets = partitions.iter().map(|it| (*it, self.positions[it]));
            let options = FetchOptions {
                max_bytes: POLL_BYTES,
                partition_bytes: POLL_BYTES,
                max_wait: wait,
                reads_committed: self.session.client.reads_committed(),
            };
            let request = options.request(&self.topic, offsets);

            let kept = self
                .session
                .fetchers
                .remove(&leader)
                .filter(|it| it.is_usable() && it.broker() == address);
            let opening = self.session.client.connect_to(&address);
            self.busy.0.insert(leader);
            self.busy.1.extend(&partitions);
            self.fetches.push(Box::pin(async move {
                let fetch = async {
                    let mut connection = match kept {
                        Some(connection) => connection,
                        None => opening.await?,
                    };
                    let response = connection.call(&request, wait + KAFKA_TIMEOUT).await?;
                    Ok((connection, read_response(&address, &request, response)))
                };
                (leader, partitions, fetch.await)
            }));
        }
        Ok(())
    }

    /// Arranges for a broker's partitions to be fetched again with new metadata.
    fn retry(&mut self, broker: i32, error: ClientError, polled: &mut Polled) -> ApiResult<()> {
        if !error.is_transient() {
            return Err(error.into());
        }
        self.failed.insert(broker);
        self.next_metadata = self.next_metadata.min(Instant::now() + RETRY_PAUSE);
        polled.transient = Some(error);
        Ok(())
    }

    async fn accept(
        &mut self,
        (broker, partitions, outcome): FinishedFetch,
        limit: usize,
        polled: &mut Polled,
    ) -> ApiResult<()> {
        self.busy.0.remove(&broker);
        partitions.iter().for_each(|it| _ = self.busy.1.remove(it));
        let (connection, fetched) = match outcome {
            Ok(fetched) => fetched,
            Err(error) => return self.retry(broker, error, polled),
        };
        self.session.fetchers.insert(broker, connection);

        let mut out_of_range = Vec::new();
        for partition in fetched {
            match partition {
                Ok(batches) => self.take_records(batches, limit, polled)?,
                Err(failed) => match failed.out_of_range() {
                    Some(position) => out_of_range.push(position.partition),
                    None if failed.position.is_none() || failed.corruption().is_some() => {
                        return Err(failed.error.into());
                    }
                    None => self.retry(broker, failed.error, polled)?,
                },
            }
        }
        if !out_of_range.is_empty() {
            for (partition, start) in topics::offsets(
                &mut self.session.client,
                &self.name,
                &out_of_range,
                OffsetSpec::Start,
            )
            .await?
            {
                let requested = self.positions.insert(partition, start).unwrap_or(0);
                if requested > start {
                    return Err(ApiError::new(
                        OUT_OF_RANGE,
                        format!("Offset {requested} is past the end of partition {partition}."),
                    ));
                }
                polled
                    .gaps
                    .extend((requested > 0 && requested < start).then_some(Gap {
                        partition,
                        requested,
                        start,
                    }));
            }
        }
        Ok(())
    }

    fn take_records(
        &mut self,
        batches: PartitionReader,
        limit: usize,
        polled: &mut Polled,
    ) -> ApiResult<()> {
        let partition = batches.position.partition;
        let Some(position) = self.positions.get_mut(&partition) else {
            return Ok(());
        };
        let unreadable = |UnreadableRecords { problem, .. }| {
            let why = format!("Partition {partition} cannot be read: {problem}.");
            ApiError::new(KAFKA_ERROR, why)
        };
        let is_full = |polled: &Polled| {
            polled.records.len() >= limit || polled.bytes >= POLL_BYTES.unsigned_abs() as usize
        };
        for batch in batches {
            let batch = batch.map_err(unreadable)?;
            if is_full(polled) {
                return Ok(());
            }
            for record in batch.records().map_err(unreadable)? {
                let mut record = record.map_err(unreadable)?;
                if is_full(polled) {
                    return Ok(());
                }
                let size = size_bytes(&record);
                let admitted = if size > RECORD_BYTES_MAX {
                    let why = format!(
                        "The record at offset {} of partition {partition} is larger than the \
                         gateway's limit of {RECORD_BYTES_MAX} bytes.",
                        record.offset
                    );
                    Err(ApiError::new(INVALID, why))
                } else {
                    let reserved = self.limits.reserve(&mut polled.memory, polled.bytes + size);
                    reserved.map_err(ApiError::from)
                };
                match admitted {
                    // The records before it are returned first.
                    Err(_) if !polled.records.is_empty() => return Ok(()),
                    other => other?,
                }
                *position = record.offset + 1;
                polled.bytes += size;
                detach(&mut record);
                polled.records.push((partition, record));
            }
            *position = batch.header.next_offset();
        }
        Ok(())
    }
}

pub(crate) fn size_bytes(record: &Record) -> usize {
    let headers = record
        .headers
        .iter()
        .flat_map(|it| it.value.iter().chain([&it.key]));
    let parts = record.key.iter().chain(&record.value).chain(headers);
    parts.map(|it| 8 + it.len()).sum::<usize>() + size_of_val(record.headers.as_slice())
}

/// Copies a record, so that it does not keep its whole decompressed batch in memory.
pub(crate) fn detach(record: &mut Record) {
    let headers = record
        .headers
        .iter_mut()
        .flat_map(|it| it.value.iter_mut().chain([&mut it.key]));
    for bytes in record
        .key
        .iter_mut()
        .chain(&mut record.value)
        .chain(headers)
    {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}
