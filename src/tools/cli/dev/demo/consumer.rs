//! A member of one of the demo's consumer groups. It uses the consumer protocol (KIP-848).

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use ottla_admin_client::group_offsets::committed;
use ottla_cli_common::connect::Failure;
use ottla_client::reader::{FetchOptions, fetch};
use ottla_client::{Client, ClientError, OffsetSpec};
use ottla_protocol::messages::consumer_group_heartbeat::TopicPartitions;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest};
use tokio::time::{Instant, sleep};

use super::catalog::GroupMember;
use super::target::DemoTarget;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REBALANCE_TIMEOUT_MS: i32 = 30_000;
const FETCH: FetchOptions = FetchOptions {
    max_bytes: 1 << 20,
    partition_bytes: 1 << 20,
    max_wait: Duration::ZERO,
    reads_committed: false,
};

/// The next offset of each partition.
type Offsets = BTreeMap<i32, i64>;

struct Consumer<'a> {
    member: &'a GroupMember,
    client: Client,
    coordinator: i32,
    topic: MetadataResponseTopic,
    epoch: i32,
    positions: Offsets,
    /// Earlier positions, each with the time at which it is committed.
    uncommitted: VecDeque<(Instant, Offsets)>,
}

pub(super) async fn run(target: &DemoTarget, member: &GroupMember) -> Result<Infallible, Failure> {
    let mut client = target.client().await?;
    let mut consumer = Consumer {
        member,
        topic: client.topic(member.topic, false).await?,
        coordinator: client.coordinator(member.group).await?,
        client,
        epoch: 0,
        positions: Offsets::new(),
        uncommitted: VecDeque::new(),
    };
    loop {
        consumer.heartbeat().await?;
        consumer.fetch().await?;
        consumer.commit().await?;
        sleep(POLL_INTERVAL).await;
    }
}

impl Consumer<'_> {
    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let owned = TopicPartitions {
            topic_id: self.topic.topic_id,
            partitions: self.positions.keys().copied().collect(),
        };
        let owned = Some(owned).filter(|it| !it.partitions.is_empty());
        let GroupMember {
            group, id, topic, ..
        } = *self.member;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: id.into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(vec![topic.into()]),
            topic_partitions: Some(owned.into_iter().collect()),
            ..Default::default()
        };
        let response = self
            .client
            .call_coordinator(group, &mut self.coordinator, &request, |it| {
                Some(it.error_code)
            })
            .await?;
        let message = response.error_message.as_deref();
        ClientError::check("ConsumerGroupHeartbeat", response.error_code, message)?;

        self.epoch = response.member_epoch;
        let Some(assignment) = response.assignment else {
            return Ok(());
        };
        let topics = assignment.topic_partitions.into_iter();
        let mut assigned: Vec<i32> = topics.flat_map(|it| it.partitions).collect();
        assigned.sort_unstable();
        if !assigned.iter().eq(self.positions.keys()) {
            self.assign(&assigned).await?;
        }
        Ok(())
    }

    /// Starts to read the given partitions at their committed offsets.
    async fn assign(&mut self, partitions: &[i32]) -> Result<(), ClientError> {
        let committed = committed(&mut self.client, self.member.group).await?;
        let offset = |index| {
            committed
                .get(&(self.member.topic.to_owned(), index))
                .copied()
        };
        self.positions = partitions
            .iter()
            .map(|it| (*it, offset(*it).unwrap_or(0)))
            .collect();
        // Commit the start at once, so that the group has a lag before its delay has passed.
        self.uncommitted = VecDeque::from([(Instant::now(), self.positions.clone())]);
        Ok(())
    }

    async fn fetch(&mut self) -> Result<(), ClientError> {
        let (client, topic) = (&mut self.client, &self.topic);
        for fetched in fetch(client, vec![(topic, self.positions.clone())], FETCH).await? {
            let (index, next) = match fetched {
                Ok(mut batches) => {
                    batches.by_ref().for_each(drop);
                    (batches.position.partition, batches.next_offset())
                }
                Err(failed) => {
                    let index = failed.out_of_range().map(|it| it.partition);
                    let index = index.ok_or(failed.error)?;
                    let starts = client
                        .list_offsets(topic, &[index], OffsetSpec::Start)
                        .await?;
                    (index, starts[&index].offset)
                }
            };
            self.positions.insert(index, next);
        }
        let due = Instant::now() + self.member.delay;
        self.uncommitted.push_back((due, self.positions.clone()));
        Ok(())
    }

    /// Commits the newest positions that are due.
    async fn commit(&mut self) -> Result<(), ClientError> {
        let now = Instant::now();
        let due = self.uncommitted.partition_point(|(at, _)| *at <= now);
        let newest = self.uncommitted.drain(..due).next_back();
        let Some((_, offsets)) = newest.filter(|(_, offsets)| !offsets.is_empty()) else {
            return Ok(());
        };

        let partition = |(partition_index, committed_offset)| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.member.group.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.member.id.into(),
            topics: vec![OffsetCommitRequestTopic {
                name: self.member.topic.into(),
                topic_id: self.topic.topic_id,
                partitions: offsets.into_iter().map(partition).collect(),
            }],
            ..Default::default()
        };
        let response = self.client.call_broker(self.coordinator, &request).await?;
        let mut results = response.topics.iter().flat_map(|it| &it.partitions);
        results.try_for_each(|it| ClientError::check("OffsetCommit", it.error_code, None))
    }
}
