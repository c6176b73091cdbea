//! Reads one partition batch by batch, so that two clusters can be read in step.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use ottla_admin_client::links::topics::synced_configs;
use ottla_cli_common::connect::Failure;
use ottla_client::aborted::AbortedBatchFilter;
use ottla_client::{Batches, Client, ClientError, OffsetSpec, fetch_request, group_by_leader};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::marker::Marker;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::{Record, read_records};
use ottla_state::topic_config::Values;
use tokio::time::Instant;

const FETCH_BYTES: i32 = 4 << 20;
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// Why a mirror is not shown to equal its source.
pub(super) enum Verdict {
    Different(String),
    Behind(String),
    Unreadable(Failure),
}

impl From<ClientError> for Verdict {
    fn from(error: ClientError) -> Self {
        Self::Unreadable(error.into())
    }
}

fn unreadable(why: impl ToString) -> Verdict {
    Verdict::Unreadable(Failure::Rejected(why.to_string()))
}

pub(super) struct Batch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    /// Whether it is aborted, or a marker.
    pub(super) is_hidden: bool,
}

type Records = Box<dyn Iterator<Item = Result<Record, Verdict>>>;

impl Batch {
    pub(super) fn records(&self) -> Result<Records, Verdict> {
        let records = read_records(&self.bytes, UNPACKED_BYTES_MAX).map_err(unreadable)?;
        Ok(Box::new(records.map(|it| it.map_err(unreadable))))
    }
}

pub(super) struct Reader<'a> {
    client: &'a mut Client,
    topic: &'a MetadataResponseTopic,
    partition: i32,
    /// The offsets that have not been fetched.
    rest: Range<i64>,
    batches: VecDeque<Batch>,
    records: Records,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        client: &'a mut Client,
        topic: &'a MetadataResponseTopic,
        partition: i32,
        rest: Range<i64>,
    ) -> Self {
        Self {
            client,
            topic,
            partition,
            rest,
            batches: VecDeque::new(),
            records: Box::new(std::iter::empty()),
        }
    }

    pub(super) fn seek(&mut self, offset: i64) {
        self.batches.clear();
        (self.rest.start, self.records) = (offset, Box::new(std::iter::empty()));
    }

    /// Continues to the present last stable offset.
    pub(super) async fn extend(&mut self) -> Result<(), Verdict> {
        self.client.set_reads_committed(true);
        self.rest.end = self
            .client
            .list_offsets(self.topic, &[self.partition], OffsetSpec::End)
            .await?[&self.partition]
            .offset;
        Ok(())
    }

    /// Returns the next batch that has records, or a transaction's marker.
    pub(super) async fn next_batch(&mut self) -> Result<Option<Batch>, Verdict> {
        let mut deadline = Instant::now() + self.client.timeout();
        while self.batches.is_empty() && !self.rest.is_empty() {
            let before = self.rest.start;
            self.fetch().await?;
            if self.rest.start > before {
                deadline = Instant::now() + self.client.timeout();
            } else if Instant::now() >= deadline {
                return Err(unreadable(format!(
                    "partition {} returns no records at offset {before}",
                    self.partition
                )));
            }
        }
        Ok(self
            .batches
            .pop_front_if(|it| it.header.base_offset < self.rest.end))
    }

    /// Returns the next committed record.
    pub(super) async fn next_record(&mut self) -> Result<Option<Record>, Verdict> {
        loop {
            if let Some(record) = self.records.next() {
                return record.map(Some);
            }
            match self.next_batch().await? {
                None => return Ok(None),
                Some(batch) if batch.is_hidden => {}
                Some(batch) => self.records = batch.records()?,
            }
        }
    }

    async fn fetch(&mut self) -> Result<(), Verdict> {
        let position = [(self.partition, self.rest.start)].into_iter();
        let request = FetchRequest {
            isolation_level: 1,
            max_wait_ms: 500,
            min_bytes: 1,
            ..fetch_request(self.topic, position, FETCH_BYTES, FETCH_BYTES)
        };
        let leader = group_by_leader(self.topic, &[self.partition])?
            .into_keys()
            .next()
            .unwrap_or(-1);
        let response = self.client.call_broker(leader, &request).await?;
        let address = self.client.brokers().get(&leader).map_or("", |it| it);
        let what = format!(
            "partition {} at offset {} on broker {address}",
            self.partition, self.rest.start
        );
        ClientError::check(&what, response.error_code, None)?;

        for data in response.responses.into_iter().flat_map(|it| it.partitions) {
            ClientError::check(&what, data.error_code, None)?;
            let mut aborted =
                AbortedBatchFilter::new(data.aborted_transactions.unwrap_or_default());
            for batch in Batches::new(
                data.records.map(|it| it.into_bytes()).unwrap_or_default(),
                self.rest.start,
            ) {
                let (header, bytes) = batch.map_err(|why| unreadable(format!("{what}: {why}")))?;
                self.rest.start = header.next_offset();
                // Ottla ends a final gap with a marker of this producer.
                let is_marker = header.is_transactional()
                    && header.producer_id != i64::MAX
                    && Marker::decode(&bytes).is_some();
                if is_marker || (header.record_count > 0 && !header.is_control()) {
                    self.batches.push_back(Batch {
                        is_hidden: aborted.should_skip(&header),
                        header,
                        bytes,
                    });
                }
            }
        }
        Ok(())
    }
}

pub(super) async fn configs_of(client: &mut Client, topic: &str) -> Result<Values, Verdict> {
    let configs = synced_configs(client, &[topic])
        .await?
        .remove(topic)
        .expect("every topic has a result");
    configs.map_err(|why| Verdict::Unreadable(Failure::Rejected(why)))
}

pub(super) async fn offset(
    client: &mut Client,
    topic: &MetadataResponseTopic,
    partition: i32,
    what: OffsetSpec,
    is_stable: bool,
) -> Result<i64, Verdict> {
    client.set_reads_committed(is_stable);
    Ok(client.list_offsets(topic, &[partition], what).await?[&partition].offset)
}
