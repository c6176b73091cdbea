//! Reads one partition batch by batch, so that two clusters can be read in step.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;

use ottla_admin_client::links::topics::synced_configs;
use ottla_cli_common::connect::Failure;
use ottla_client::reader::{FetchOptions, FetchedBatch, fetch};
use ottla_client::{Client, ClientError, OffsetSpec, RETRY_PAUSE};
use ottla_protocol::marker::Marker;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::{Record, read_records};
use ottla_state::topic_config::Values;
use tokio::time::{Duration, Instant, sleep};

const FETCH: FetchOptions = FetchOptions {
    max_bytes: 4 << 20,
    partition_bytes: 4 << 20,
    max_wait: Duration::from_millis(500),
    reads_committed: true,
};
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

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

type Records = Box<dyn Iterator<Item = Result<Record, Verdict>>>;

/// Returns all records of a batch, even of a hidden one.
pub(super) fn all_records(batch: &FetchedBatch) -> Result<Records, Verdict> {
    let records = read_records(&batch.bytes, DECOMPRESSED_BYTES_MAX).map_err(unreadable)?;
    Ok(Box::new(records.map(|it| it.map_err(unreadable))))
}

pub(super) struct Reader<'a> {
    client: &'a mut Client,
    topic: Cow<'a, MetadataResponseTopic>,
    partition: i32,
    /// The offsets that have not been fetched.
    unfetched: Range<i64>,
    batches: VecDeque<FetchedBatch>,
    records: Records,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        client: &'a mut Client,
        topic: &'a MetadataResponseTopic,
        partition: i32,
        unfetched: Range<i64>,
    ) -> Self {
        Self {
            client,
            topic: Cow::Borrowed(topic),
            partition,
            unfetched,
            batches: VecDeque::new(),
            records: Box::new(std::iter::empty()),
        }
    }

    pub(super) fn seek(&mut self, offset: i64) {
        self.batches.clear();
        (self.unfetched.start, self.records) = (offset, Box::new(std::iter::empty()));
    }

    /// Continues to the present last stable offset.
    pub(super) async fn extend(&mut self) -> Result<(), Verdict> {
        self.client.set_reads_committed(true);
        self.unfetched.end = self
            .client
            .list_offsets(&self.topic, &[self.partition], OffsetSpec::End)
            .await?[&self.partition]
            .offset;
        Ok(())
    }

    /// Returns the next batch that has records, or a transaction's marker.
    pub(super) async fn next_batch(&mut self) -> Result<Option<FetchedBatch>, Verdict> {
        let mut deadline = Instant::now() + self.client.timeout();
        while self.batches.is_empty() && !self.unfetched.is_empty() {
            let before = self.unfetched.start;
            match self.fetch().await {
                Err(Verdict::Unreadable(Failure::Client(error)))
                    if error.is_transient() && Instant::now() < deadline =>
                {
                    self.find_leader(error).await?;
                    continue;
                }
                fetched => fetched?,
            }
            if self.unfetched.start > before {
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
            .pop_front_if(|it| it.header.base_offset < self.unfetched.end))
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
                Some(batch) => self.records = all_records(&batch)?,
            }
        }
    }

    /// Reloads the metadata for a retry. Returns `error` if the topic has been created again.
    async fn find_leader(&mut self, error: ClientError) -> Result<(), ClientError> {
        sleep(RETRY_PAUSE).await;
        let name = self.topic.name.as_deref().unwrap_or_default();
        match self.client.topic(name, false).await {
            Ok(newer) if newer.topic_id == self.topic.topic_id => self.topic = Cow::Owned(newer),
            Err(lookup) if lookup.is_unreachable() => {}
            _ => return Err(error),
        }
        Ok(())
    }

    /// Names the broker, which shows whether the source or the mirror is corrupt.
    fn corrupt(&self, problem: &str) -> Verdict {
        let (index, mut partitions) = (self.partition, self.topic.partitions.iter());
        let partition = partitions.find(|it| it.partition_index == index);
        let leader = partition.and_then(|it| self.client.brokers().get(&it.leader_id));
        let leader = leader.map_or("", String::as_str);
        unreadable(format!("partition {index} on broker {leader}: {problem}"))
    }

    async fn fetch(&mut self) -> Result<(), Verdict> {
        let offsets = [(self.partition, self.unfetched.start)].into();
        for fetched in fetch(self.client, vec![(&self.topic, offsets)], FETCH).await? {
            for batch in fetched.map_err(|it| it.error)? {
                let batch = batch.map_err(|it| self.corrupt(&it.problem))?;
                let header = &batch.header;
                self.unfetched.start = header.next_offset();
                // Ottla ends a final gap with a marker of this producer.
                let is_marker = header.is_transactional()
                    && header.producer_id != i64::MAX
                    && Marker::decode(&batch.bytes).is_some();
                if is_marker || (header.record_count > 0 && !header.is_control()) {
                    self.batches.push_back(batch);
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
    configs
        .map(|it| it.values)
        .map_err(|why| Verdict::Unreadable(Failure::Rejected(why)))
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

#[cfg(test)]
mod tests;
