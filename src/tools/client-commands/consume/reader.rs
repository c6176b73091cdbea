//! Fetches partitions from their leaders and prints the records, either standalone or as a group
//! member.

use std::collections::BTreeMap;

use ottla_admin_client::group_offsets::committed;
use ottla_admin_client::record_filter::RecordFilter;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_cli_common::output::stream::ignore_closed;
use ottla_client::reader::{FetchError, FetchOptions, FetchedBatch, PartitionReader, fetch};
use ottla_client::{Client, ClientError, OffsetSpec, RETRY_PAUSE, Retry};
use ottla_notation::position::Position;
use ottla_notation::value::shown;
use tokio::time::{Duration, Instant, sleep};

use super::args::Args;
use super::decoder::Decoder;
use super::member::{HEARTBEAT, Member};
use super::output::{CHUNK_BYTES, Output};
use super::template::{RecordContext, Template};
use super::topics::{PartitionKey, Topics, by_topic};

/// How long the broker may hold a fetch while no records are available.
const MAX_WAIT: Duration = Duration::from_millis(500);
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
    remaining: u64,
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
            remaining: args.num.unwrap_or(u64::MAX),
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
        if outcome.is_ok() {
            for warning in self.filter.type_mismatches() {
                notice!("ottla: {warning}");
            }
        }
        if outcome.is_ok() && self.has_skipped {
            for field in self.filter.unseen_fields() {
                notice!("ottla: no record had the field {}", shown(field));
            }
        }
        outcome
    }

    async fn read(&mut self) -> Result<(), Failure> {
        let mut failing_since = None;
        loop {
            let retriable = match self.poll_once().await {
                Ok(retriable) => retriable,
                Err(Failure::Client(error)) if error.is_retriable() => Some(error),
                Err(failure) => return Err(failure),
            };
            let at_end = self.cursors.values().all(|cursor| cursor.at_end);
            if self.remaining == 0 || (self.args.exit_at_end && at_end && retriable.is_none()) {
                return Ok(());
            }

            let Some(retriable) = retriable else {
                failing_since = None;
                continue;
            };
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= self.client.timeout() {
                return Err(retriable.into());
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

        if self.member.is_some() && !self.client.await_quotas(MAX_WAIT).await {
            return Ok(None);
        }
        let retriable = self.fetch_once().await?;
        self.print(0).await?;
        Ok(retriable)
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
        let assigned = member.join(&mut self.client, &self.topics.names()).await?;
        // The leader may have assigned partitions that were added after the last refresh.
        self.topics
            .refresh(&mut self.client, Position::Start)
            .await?;
        let assigned: Vec<_> = assigned
            .iter()
            .filter_map(|it| self.topics.key_of(it))
            .collect();
        let mut offsets = self
            .topics
            .start_offsets(&mut self.client, &assigned)
            .await?;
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
        let mut retry = Retry::new(self.client.timeout(), ClientError::is_retriable);
        loop {
            let had_assignment = member.has_assignment();
            let printed = self.topics.named(self.out.printed());
            let committed = member.commit(&mut self.client, &printed).await;
            if had_assignment && !member.has_assignment() {
                let group = member.group();
                let group = shown(group);
                notice!(
                    "ottla: group {group} rebalanced without this member: the last records \
                     printed will be consumed again"
                );
            }
            let outcome = match committed {
                Ok(()) => member.leave(&mut self.client).await.map_err(Failure::from),
                Err(failure) => Err(failure),
            };
            match outcome {
                Err(Failure::Client(error)) => retry.pause(error).await?,
                outcome => return outcome,
            }
        }
    }

    /// Passes the buffer to the writer thread and waits until at most `pending_max` bytes remain to be
    /// written, sending heartbeats while waiting.
    async fn print(&mut self, pending_max: usize) -> Result<(), Failure> {
        self.out.submit_buffer();
        loop {
            tokio::select! {
                biased;
                written = self.out.written(pending_max) => return written.map_err(Failure::stdout),
                () = sleep(HEARTBEAT) => {}
            }
            self.maintain_membership().await?;
        }
    }

    /// Fetches once from each leader. Returns `Ok(Some(_))` for a retriable error.
    async fn fetch_once(&mut self) -> Result<Option<ClientError>, Failure> {
        let options = FetchOptions {
            max_bytes: 16 << 20,
            partition_bytes: 1 << 20,
            max_wait: MAX_WAIT,
            reads_committed: self.args.read_committed,
        };
        let cursors = self.cursors.iter();
        let topics = by_topic(cursors.map(|((topic, index), it)| (*topic, (*index, it.next))))
            .into_iter()
            .map(|(topic, offsets)| (&self.topics[topic].metadata, BTreeMap::from_iter(offsets)));
        let mut fetched = fetch(&mut self.client, topics.collect(), options).await?;
        // The readable partitions are printed before an error ends the command.
        fetched.sort_by_key(Result::is_err);
        let mut retriable = None;
        for fetched in fetched {
            let printed = match fetched {
                Ok(partition) => self.format(partition).await,
                Err(failed) => Err(self.with_log_bounds(failed).await?.into()),
            };
            match printed {
                Err(Failure::Client(error)) if error.is_retriable() => retriable = Some(error),
                printed => printed?,
            }
        }
        Ok(retriable)
    }

    /// Adds the valid offsets to the error for an offset that is out of range.
    async fn with_log_bounds(
        &mut self,
        mut failed: Box<FetchError>,
    ) -> Result<Box<FetchError>, ClientError> {
        if let Some((topic, index)) = failed.out_of_range().map(|it| self.topics.key_at(it))
            && let ClientError::Refused { message, .. } = &mut failed.error
        {
            let (client, topic) = (&mut self.client, &self.topics[topic].metadata);
            let start = client
                .list_offsets(topic, &[index], OffsetSpec::Start)
                .await?;
            let end = client
                .list_offsets(topic, &[index], OffsetSpec::End)
                .await?;
            let [start, end] = [start, end].map(|it| it[&index].offset);
            *message = Some(format!(
                "the partition begins at offset {start} and ends before {end}"
            ));
        }
        Ok(failed)
    }

    async fn format(&mut self, mut partition: PartitionReader) -> Result<(), Failure> {
        let key = self.topics.key_at(&partition.position);
        while let Some(batch) = partition.next() {
            self.format_batch(key, &partition, &batch?).await?;
            if self.remaining == 0 {
                return Ok(());
            }
        }

        let cursor = self.cursors.get_mut(&key).expect("it was fetched");
        cursor.next = partition.next_offset();
        let end = if self.args.read_committed {
            partition.last_stable
        } else {
            partition.high_watermark
        };
        cursor.at_end = cursor.next >= end;
        self.out.mark(key, cursor.next);
        Ok(())
    }

    async fn format_batch(
        &mut self,
        key: PartitionKey,
        partition: &PartitionReader,
        batch: &FetchedBatch,
    ) -> Result<(), Failure> {
        let (topic, index) = key;
        for record in batch.records()? {
            if self.remaining == 0 {
                break;
            }
            let record = record?;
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
                batch: &batch.header,
                record: &record,
                decoded: &decoded,
                log_start: partition.log_start,
                last_stable: partition.last_stable,
                high_watermark: partition.high_watermark,
            };
            self.template
                .print(self.out.buffer(), &printed)
                .map_err(Failure::stdout)?;
            self.remaining -= 1;
            self.cursors.get_mut(&key).expect("it was fetched").next = record.offset + 1;
            self.out.mark(key, record.offset + 1);
            if self.out.is_full() {
                self.print(CHUNK_BYTES).await?;
            }
        }
        Ok(())
    }
}
