//! Fetches the partitions of a topic from all of their leaders at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ottla_client::aborted::AbortedBatchFilter;
use ottla_client::{Batches, ClientError, Connection, OffsetSpec, RETRY_PAUSE, fetch_request};
use ottla_http_server::body::{BodyLimits, Reservation};
use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchResponse;
use ottla_protocol::messages::fetch::PartitionData;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::{Record, read_records};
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
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// How long one fetch waits at its broker.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a reader looks for new partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(30);

/// The offset of the next record to read, by partition. 0 stands for the start of the log.
pub(crate) type Positions = BTreeMap<i32, i64>;

/// A position that is not in its partition's log.
pub(crate) struct Gap {
    pub(crate) partition: i32,
    pub(crate) wanted: i64,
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
type Fetched = (
    i32,
    Vec<i32>,
    Result<(Connection, FetchResponse), ClientError>,
);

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
    fetches: FuturesUnordered<BoxFuture<'static, Fetched>>,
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
            let mut request = fetch_request(&self.topic, offsets, POLL_BYTES, POLL_BYTES);
            request.isolation_level = self.session.client.reads_committed().into();
            (request.min_bytes, request.max_wait_ms) =
                (1, wait.as_millis().try_into().unwrap_or(0));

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
                    Ok((connection, response))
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
        (broker, partitions, outcome): Fetched,
        limit: usize,
        polled: &mut Polled,
    ) -> ApiResult<()> {
        self.busy.0.remove(&broker);
        partitions.iter().for_each(|it| _ = self.busy.1.remove(it));
        let (connection, response) = match outcome {
            Ok(fetched) => fetched,
            Err(error) => return self.retry(broker, error, polled),
        };
        self.session.fetchers.insert(broker, connection);

        let what = format!("reading topic {}", self.name);
        ClientError::check(&what, response.error_code, None)?;
        let mut moved = Vec::new();
        for data in response.responses.into_iter().flat_map(|it| it.partitions) {
            match ClientError::check(&what, data.error_code, None) {
                Ok(()) => self.take_records(data, limit, polled)?,
                Err(_) if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                    moved.push(data.partition_index)
                }
                // Retrying a corrupt range would stall the reader without an explanation.
                Err(error) if data.error_code == ErrorCode::CORRUPT_MESSAGE => {
                    return Err(error.into());
                }
                Err(error) => self.retry(broker, error, polled)?,
            }
        }
        if !moved.is_empty() {
            for (partition, start) in topics::offsets(
                &mut self.session.client,
                &self.name,
                &moved,
                OffsetSpec::Start,
            )
            .await?
            {
                let wanted = self.positions.insert(partition, start).unwrap_or(0);
                if wanted > start {
                    return Err(ApiError::new(
                        OUT_OF_RANGE,
                        format!("Offset {wanted} is past the end of partition {partition}."),
                    ));
                }
                polled
                    .gaps
                    .extend((wanted > 0 && wanted < start).then_some(Gap {
                        partition,
                        wanted,
                        start,
                    }));
            }
        }
        Ok(())
    }

    fn take_records(
        &mut self,
        data: PartitionData,
        limit: usize,
        polled: &mut Polled,
    ) -> ApiResult<()> {
        let partition = data.partition_index;
        let Some(position) = self.positions.get_mut(&partition) else {
            return Ok(());
        };
        let unreadable = |error: &dyn std::fmt::Display| {
            ApiError::new(
                KAFKA_ERROR,
                format!("Partition {partition} cannot be read: {error}."),
            )
        };
        let is_full = |polled: &Polled| {
            polled.records.len() >= limit || polled.bytes >= POLL_BYTES.unsigned_abs() as usize
        };
        let mut aborted = AbortedBatchFilter::new(data.aborted_transactions.unwrap_or_default());
        for batch in Batches::new(data.records.unwrap_or_default().into_bytes(), *position) {
            let (header, bytes) = batch.map_err(|error| unreadable(&error))?;
            if is_full(polled) {
                return Ok(());
            }
            if !aborted.should_skip(&header) {
                for record in read_records(&bytes, DECOMPRESSED_BYTES_MAX)
                    .map_err(|error| unreadable(&error))?
                {
                    let mut record = record.map_err(|error| unreadable(&error))?;
                    if is_full(polled) {
                        return Ok(());
                    }
                    if record.offset >= *position {
                        let size = size_bytes(&record);
                        let admitted = if size > RECORD_BYTES_MAX {
                            let why = format!(
                                "The record at offset {} of partition {partition} is larger than the gateway's limit of {RECORD_BYTES_MAX} bytes.",
                                record.offset
                            );
                            Err(ApiError::new(INVALID, why))
                        } else {
                            let reserved =
                                self.limits.reserve(&mut polled.memory, polled.bytes + size);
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
                }
            }
            *position = header.next_offset();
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
