//! A member of one of the demo's consumer groups. It uses the consumer protocol (KIP-848).

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use ottla_admin_client::group_offsets::committed;
use ottla_cli_common::connect::Failure;
use ottla_client::{Batches, Client, ClientError, OffsetSpec, fetch_request, group_by_leader};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::TopicPartitions;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest};
use ottla_protocol::value::Records;
use tokio::time::{Instant, sleep};

use super::catalog::GroupMember;
use super::target::DemoTarget;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REBALANCE_TIMEOUT_MS: i32 = 30_000;
const FETCH_BYTES: i32 = 1 << 20;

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
        let partitions: Vec<i32> = self.positions.keys().copied().collect();
        for (leader, partitions) in group_by_leader(&self.topic, &partitions)? {
            let offsets = partitions.iter().map(|it| (*it, self.positions[it]));
            let request = fetch_request(&self.topic, offsets, FETCH_BYTES, FETCH_BYTES);
            let response = self.client.call_broker(leader, &request).await?;
            ClientError::check("Fetch", response.error_code, None)?;

            for data in response.responses.into_iter().flat_map(|it| it.partitions) {
                let index = data.partition_index;
                if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
                    let starts =
                        self.client
                            .list_offsets(&self.topic, &partitions, OffsetSpec::Start);
                    let start = starts.await?.get(&index).map_or(0, |it| it.offset);
                    self.positions.insert(index, start);
                    continue;
                }
                ClientError::check("Fetch", data.error_code, None)?;
                if let Some(position) = self.positions.get_mut(&index) {
                    let records = data.records.map(Records::into_bytes).unwrap_or_default();
                    let last = Batches::new(records, *position).flatten().last();
                    *position = last.map_or(*position, |(header, _)| header.next_offset());
                }
            }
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
