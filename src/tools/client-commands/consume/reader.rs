//! Fetches partitions from their leaders and prints the records, either standalone or as a group
//! member.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_admin_client::group_offsets::committed;
use ottla_admin_client::record_filter::RecordFilter;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_cli_common::output::stream::ignore_closed;
use ottla_cli_common::position::Position;
use ottla_cli_common::value::shown;
use ottla_client::aborted::AbortedBatchFilter;
use ottla_client::{
    Batches, Client, ClientError, OffsetSpec, RETRY_PAUSE, fetch_request, group_by_leader,
};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::PartitionData;
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_protocol::record::read_records;
use ottla_protocol::value::Records;
use tokio::time::{Duration, Instant, sleep};

use super::args::Args;
use super::decoder::Decoder;
use super::member::{HEARTBEAT, Member};
use super::output::{CHUNK_BYTES, Output};
use super::template::{RecordContext, Template};
use super::topics::{PartitionKey, Topics, by_topic};

/// How long the broker may hold a fetch while no records are available.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The maximum size of a fetch response. A larger batch is still returned in full.
const FETCH_BYTES: i32 = 16 << 20;
/// The maximum number of bytes fetched from one partition. A larger batch is still returned in
/// full.
const PARTITION_BYTES: i32 = 1 << 20;
/// The maximum decompressed size of one batch.
const BATCH_MAX_BYTES: usize = 256 << 20;
/// How often patterns are matched against the topics of the cluster.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// The read position in one partition.
#[derive(Debug)]
struct Cursor {
    next: i64,
    at_end: bool,
}

pub(super) struct Reader<'a> {
    args: &'a Args,
    template: Template,
    client: Client,
    topics: Topics,
    /// When to look for new topics, if the selection has patterns.
    discover_at: Instant,
    /// The partitions that existed when the member last joined its group.
    subscribed: Vec<PartitionKey>,
    cursors: BTreeMap<PartitionKey, Cursor>,
    /// Whether a reader without a group has looked up its start offsets.
    has_started: bool,
    left: u64,
    decoder: Decoder,
    filter: RecordFilter,
    has_skipped: bool,
    out: Output,
    member: Option<Member>,
}

impl<'a> Reader<'a> {
    /// Creates a reader with no partitions assigned.
    pub(super) fn new(
        args: &'a Args,
        client: Client,
        topics: Topics,
        decoder: Decoder,
        filter: RecordFilter,
        out: Output,
    ) -> Self {
        Self {
            args,
            template: args.template(),
            client,
            topics,
            discover_at: Instant::now() + DISCOVERY_INTERVAL,
            subscribed: Vec::new(),
            cursors: BTreeMap::new(),
            has_started: false,
            left: args.num.unwrap_or(u64::MAX),
            decoder,
            filter,
            has_skipped: false,
            out,
            member: None,
        }
    }

    /// Makes the reader consume the partitions that the group assigns to `member`.
    pub(super) fn for_member(mut self, member: Member) -> Self {
        self.member = Some(member);
        self
    }

    /// Starts to consume the selected partitions that have no cursor yet, without a group.
    async fn add_new_partitions(&mut self) -> Result<(), ClientError> {
        let mut new = self.topics.partitions();
        new.retain(|key| !self.cursors.contains_key(key));
        let offsets = self.topics.start_offsets(&mut self.client, &new).await?;
        self.topics.forget_start_positions();
        self.add_cursors(offsets);
        Ok(())
    }

    fn add_cursors(&mut self, offsets: BTreeMap<PartitionKey, i64>) {
        let cursor = |(key, next)| {
            (
                key,
                Cursor {
                    next,
                    at_end: false,
                },
            )
        };
        self.cursors.extend(offsets.into_iter().map(cursor));
    }

    /// Reloads the metadata, and forgets the partitions of deleted topics.
    async fn refresh_topics(&mut self) -> Result<(), ClientError> {
        self.topics
            .refresh(&mut self.client, Position::Start)
            .await?;
        self.cursors
            .retain(|(topic, _), _| self.topics.contains(*topic));
        Ok(())
    }

    /// Picks up the topics that have been created since the last check and match a pattern.
    async fn discover_topics(&mut self) -> Result<(), ClientError> {
        self.refresh_topics().await?;
        match &mut self.member {
            Some(member) if self.subscribed != self.topics.partitions() => {
                member.request_rebalance()
            }
            Some(_) => {}
            None => self.add_new_partitions().await?,
        }
        self.discover_at = Instant::now() + DISCOVERY_INTERVAL;
        Ok(())
    }

    /// Consumes until the `--num` or `--exit-at-end` condition is met. Retries retriable errors
    /// until the client's timeout expires.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let outcome = self.read().await;
        let is_open = !matches!(outcome, Err(Failure::Io { .. }));
        if is_open {
            self.out.submit_buffer();
            ignore_closed(self.out.written(0).await.map_err(Failure::stdout))?;
        }
        if outcome.is_ok() && self.has_skipped {
            for field in self.filter.unseen_fields() {
                notice!("ottla: no record had the field {}", shown(field));
            }
        }
        outcome
    }

    async fn read(&mut self) -> Result<(), Failure> {
        let mut in_trouble_since = None;
        loop {
            let trouble = match self.poll_once().await {
                Ok(trouble) => trouble,
                Err(Failure::Client(error)) if error.is_retriable() => Some(error),
                Err(failure) => return Err(failure),
            };
            let at_end = self.cursors.values().all(|cursor| cursor.at_end);
            if self.left == 0 || (self.args.exit_at_end && at_end && trouble.is_none()) {
                return Ok(());
            }

            let Some(trouble) = trouble else {
                in_trouble_since = None;
                continue;
            };
            if in_trouble_since.get_or_insert_with(Instant::now).elapsed() >= self.client.timeout()
            {
                return Err(trouble.into());
            }
            sleep(RETRY_PAUSE).await;
            match self.refresh_topics().await {
                // The refresh has already waited for a leader until the timeout.
                Err(error @ ClientError::NoLeader { .. }) => return Err(error.into()),
                Err(error) if error.is_unreachable() => {}
                refreshed => refreshed?,
            }
        }
    }

    /// Commits and sends a heartbeat if due, fetches once from each leader, and prints the records.
    /// Returns `Ok(Some(_))` for a retriable error.
    async fn poll_once(&mut self) -> Result<Option<ClientError>, Failure> {
        if self.out.is_closed() {
            return Err(Failure::stdout(std::io::ErrorKind::BrokenPipe.into()));
        }
        self.maintain_membership().await?;
        if self.member.is_none() && !self.has_started {
            Box::pin(self.add_new_partitions()).await?;
            self.has_started = true;
        }
        if self.topics.has_patterns()
            && !self.args.exit_at_end
            && Instant::now() >= self.discover_at
        {
            Box::pin(self.discover_topics()).await?;
        }
        if self
            .member
            .as_ref()
            .is_some_and(|member| !member.has_assignment())
        {
            Box::pin(self.join_group()).await?;
        }
        if self.cursors.is_empty() && !self.args.exit_at_end {
            // All partitions are assigned to other members, or no topic matches.
            sleep(MAX_WAIT).await;
        }

        let trouble = self.fetch_once().await?;
        self.print(0).await?;
        Ok(trouble)
    }

    /// Joins the group and seeks to the committed offsets of the assigned partitions.
    async fn join_group(&mut self) -> Result<(), Failure> {
        self.out.submit_buffer();
        self.out.written(0).await.map_err(Failure::stdout)?;
        let member = self
            .member
            .as_mut()
            .expect("only a group member joins a group");
        // Commit before rejoining: the member can commit offsets only while it still owns the
        // partitions.
        let printed = self.topics.named(self.out.printed());
        member.commit(&mut self.client, &printed).await?;
        self.out.begin(BTreeMap::new());
        self.cursors.clear();

        self.subscribed = self.topics.partitions();
        let mine = member.join(&mut self.client, &self.topics.names()).await?;
        // The leader may have assigned partitions that were added after the last refresh.
        self.topics
            .refresh(&mut self.client, Position::Start)
            .await?;
        let mine: Vec<_> = mine
            .iter()
            .filter_map(|it| self.topics.key_of(it))
            .collect();
        let mut offsets = self.topics.start_offsets(&mut self.client, &mine).await?;
        for (partition, offset) in committed(&mut self.client, member.group()).await? {
            if let Some(key) = self.topics.key_of(&partition) {
                offsets.entry(key).and_modify(|start| *start = offset);
            }
        }
        member.accept_assignment();
        self.out.begin(offsets.clone());
        self.add_cursors(offsets);
        Ok(())
    }

    async fn maintain_membership(&mut self) -> Result<(), Failure> {
        // This also releases the marks of the records that have been written.
        let printed = self.out.printed();
        match &mut self.member {
            Some(member) if member.is_heartbeat_due() => {
                let printed = self.topics.named(printed);
                member
                    .commit_and_heartbeat(&mut self.client, &printed)
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Commits the printed offsets and leaves the group. Retries retriable errors until the
    /// client's timeout expires.
    pub(super) async fn leave_group(&mut self) -> Result<(), Failure> {
        let Some(member) = &mut self.member else {
            return Ok(());
        };
        self.out.stop();
        let until = Instant::now() + self.client.timeout();
        loop {
            let had_share = member.has_assignment();
            let printed = self.topics.named(self.out.printed());
            let committed = member.commit(&mut self.client, &printed).await;
            if had_share && !member.has_assignment() {
                let group = member.group();
                let group = shown(group);
                notice!(
                    "ottla: group {group} rebalanced without this member: the last records \
                     printed will be consumed again"
                );
            }
            let parted = match committed {
                Ok(()) => member.leave(&mut self.client).await.map_err(Failure::from),
                Err(failure) => Err(failure),
            };
            match parted {
                Err(Failure::Client(error)) if error.is_retriable() && Instant::now() < until => {
                    sleep(RETRY_PAUSE).await
                }
                parted => return parted,
            }
        }
    }

    /// Passes the buffer to the writer thread and waits until at most `but` bytes remain to be
    /// written, sending heartbeats while waiting.
    async fn print(&mut self, but: usize) -> Result<(), Failure> {
        self.out.submit_buffer();
        loop {
            tokio::select! {
                biased;
                written = self.out.written(but) => return written.map_err(Failure::stdout),
                () = sleep(HEARTBEAT) => {}
            }
            self.maintain_membership().await?;
        }
    }

    /// Fetches once from each leader. Returns `Ok(Some(_))` for a retriable error.
    async fn fetch_once(&mut self) -> Result<Option<ClientError>, Failure> {
        let requests = self.requests()?.into_iter().collect();
        let patience = self.client.timeout() + MAX_WAIT;
        let mut trouble = None;
        for (leader, response) in self.client.call_each(requests, patience).await {
            let accepted = match response {
                Ok(response) => self.accept(leader, response).await,
                Err(error) => Err(error.into()),
            };
            match accepted {
                Err(Failure::Client(error)) if error.is_retriable() => trouble = Some(error),
                accepted => accepted?,
            }
        }
        Ok(trouble)
    }

    /// Returns one request for each leader.
    fn requests(&self) -> Result<BTreeMap<i32, FetchRequest>, ClientError> {
        let empty = || FetchRequest {
            max_wait_ms: i32::try_from(MAX_WAIT.as_millis()).expect("MAX_WAIT fits in an i32"),
            isolation_level: self.args.read_committed.into(),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            ..FetchRequest::default()
        };
        let mut requests = BTreeMap::new();
        for (topic, partitions) in by_topic(self.cursors.keys().copied()) {
            let metadata = &self.topics[topic].metadata;
            for (leader, partitions) in group_by_leader(metadata, &partitions)? {
                let offsets = partitions
                    .into_iter()
                    .map(|index| (index, self.cursors[&(topic, index)].next));
                let part = fetch_request(metadata, offsets, FETCH_BYTES, PARTITION_BYTES);
                requests
                    .entry(leader)
                    .or_insert_with(empty)
                    .topics
                    .extend(part.topics);
            }
        }
        Ok(requests)
    }

    async fn accept(&mut self, leader: i32, response: FetchResponse) -> Result<(), Failure> {
        if response.error_code.is_error() {
            return Err(self
                .client
                .broker(leader)
                .await?
                .refused("Fetch", response.error_code, None)
                .into());
        }
        let mut trouble = Ok(());
        for fetched in response.responses {
            let Some(topic) = self.topics.number_of(&fetched) else {
                continue;
            };
            for mut data in fetched.partitions {
                if data.error_code.is_error() {
                    trouble = Err(self.fetch_error(leader, topic, &data).await?);
                    continue;
                }
                let records = data
                    .records
                    .take()
                    .map(Records::into_bytes)
                    .unwrap_or_default();
                self.format(topic, &data, records).await?;
            }
        }
        trouble
    }

    async fn fetch_error(
        &mut self,
        leader: i32,
        topic: usize,
        data: &PartitionData,
    ) -> Result<Failure, Failure> {
        let index = data.partition_index;
        let key = (topic, index);
        let offset = self.cursors.get(&key).map_or(-1, |cursor| cursor.next);
        let what = format!(
            "Fetch of partition {index} of topic {} at offset {offset}",
            self.topics[topic].name
        );
        // Kafka clients retry CORRUPT_MESSAGE, but the corruption is on the broker's disk, so
        // retrying would never end.
        if data.error_code == ErrorCode::CORRUPT_MESSAGE {
            return Ok(Failure::Data {
                what,
                problem: "the broker's log is corrupt at this offset".to_owned(),
            });
        }

        let mut bounds = None;
        if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            let start = self
                .client
                .list_offsets(&self.topics[topic].metadata, &[index], OffsetSpec::Start)
                .await?[&index]
                .offset;
            let end = self
                .client
                .list_offsets(&self.topics[topic].metadata, &[index], OffsetSpec::End)
                .await?[&index]
                .offset;
            bounds = Some(format!(
                "the partition begins at offset {start} and ends before {end}"
            ));
        }
        Ok(self
            .client
            .broker(leader)
            .await?
            .refused(&what, data.error_code, bounds.as_deref())
            .into())
    }

    async fn format(
        &mut self,
        topic: usize,
        data: &PartitionData,
        records: Bytes,
    ) -> Result<(), Failure> {
        let key = (topic, data.partition_index);
        let Some(cursor) = self.cursors.get(&key) else {
            return Ok(());
        };
        let mut batches = Batches::new(records, cursor.next);
        let mut aborted =
            AbortedBatchFilter::new(data.aborted_transactions.clone().unwrap_or_default());
        for next in batches.by_ref() {
            let (header, batch) = next.map_err(|error| self.data_error(key, &error))?;
            if !aborted.should_skip(&header) {
                self.format_batch(topic, data, &header, &batch).await?;
            }
            if self.left == 0 {
                return Ok(());
            }
        }

        let cursor = self.cursors.get_mut(&key).expect("looked up above");
        cursor.next = batches.next_offset();
        let end = if self.args.read_committed {
            data.last_stable_offset
        } else {
            data.high_watermark
        };
        cursor.at_end = cursor.next >= end;
        self.out.mark(key, cursor.next);
        Ok(())
    }

    async fn format_batch(
        &mut self,
        topic: usize,
        data: &PartitionData,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<(), Failure> {
        let index = data.partition_index;
        let key = (topic, index);
        let wanted = self.cursors[&key].next;
        let records =
            read_records(batch, BATCH_MAX_BYTES).map_err(|error| self.data_error(key, &error))?;
        for record in records {
            let record = record.map_err(|error| self.data_error(key, &error))?;
            // The batch may start before the requested offset.
            if record.offset < wanted || self.left == 0 {
                continue;
            }
            let name = self.topics[topic].name.as_str();
            let decoded = self
                .decoder
                .decode_matching(&mut self.client, (name, index), &record, &self.filter)
                .await?;
            let Some(decoded) = decoded else {
                self.has_skipped = true;
                continue;
            };
            let printed = RecordContext {
                topic: name,
                partition: index,
                batch: header,
                record: &record,
                decoded: &decoded,
                log_start: data.log_start_offset,
                last_stable: data.last_stable_offset,
                high_watermark: data.high_watermark,
            };
            self.template
                .print(self.out.buffer(), &printed)
                .map_err(Failure::stdout)?;
            self.left -= 1;
            self.cursors.get_mut(&key).expect("looked up above").next = record.offset + 1;
            self.out.mark(key, record.offset + 1);
            if self.out.is_full() {
                self.print(CHUNK_BYTES).await?;
            }
        }
        Ok(())
    }

    fn data_error(&self, (topic, partition): PartitionKey, problem: &impl ToString) -> Failure {
        Failure::Data {
            what: format!("partition {partition} of topic {}", self.topics[topic].name),
            problem: problem.to_string(),
        }
    }
}
