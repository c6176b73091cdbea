//! The exclusive right to commit a redrive's progress.
//!
//! Every run joins the progress group as the same static member. The coordinator replaces the
//! previous run at once, whether it is dead, paused or running, and refuses its commits.

use std::collections::BTreeMap;

use crate::AdminError;
use ottla_client::{Client, ClientError, Retry, static_member};
use ottla_notation::units::now_ms;
use ottla_notation::value::shell_quote;
use ottla_protocol::api::ApiKey;
use ottla_protocol::consumer_protocol::{CONSUMER, Subscription};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequestProtocol;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::{JoinGroupRequest, OffsetCommitRequest};
use ottla_protocol::value::Text;

use super::progress::Progress;
use super::requests::new_retry;
use crate::group_offsets::{Partition, commits};

pub(super) const GROUP_PREFIX: &str = "ottla-redrive-";
const INSTANCE_ID: &str = "ottla-redrive";
/// Each commit renews the session. The later values are for coordinators that refuse the first.
const SESSION_TIMEOUTS_MS: [i32; 5] = [45_000, 30_000, 10_000, 120_000, 1_800_000];
/// How long a join may take, including the initial rebalance delay of an empty group.
const REBALANCE_TIMEOUT_MS: i32 = 30_000;
/// The last version of OffsetCommit that has a retention time.
const RETENTION_UNTIL: i16 = 4;
const CENTURY_MS: i64 = 100 * 365 * 24 * 3_600_000;
const FENCED: [ErrorCode; 4] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::FENCED_INSTANCE_ID,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::REBALANCE_IN_PROGRESS,
];

#[derive(Default)]
pub(super) struct Lock {
    group: String,
    /// The dead-letter topic.
    topic: String,
    coordinator: i32,
    member_id: Text,
    generation: i32,
}

impl Lock {
    pub(super) async fn acquire(
        client: &mut Client,
        share_group: &str,
        topic: &str,
    ) -> Result<Self, AdminError> {
        let mut lock = Self {
            group: format!("{GROUP_PREFIX}{share_group}"),
            topic: topic.to_owned(),
            ..Self::default()
        };
        let mut retry = new_retry(client);
        lock.join(client, &mut retry).await?;
        Ok(lock)
    }

    async fn join(&mut self, client: &mut Client, retry: &mut Retry) -> Result<(), AdminError> {
        while let Err(error) = self.try_join(client).await {
            retry.pause(error).await.map_err(explain)?;
        }
        Ok(())
    }

    async fn try_join(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let subscription = Subscription {
            topics: vec![self.topic.as_str().into()],
            ..Default::default()
        };
        self.coordinator = client.coordinator(&self.group).await?;
        let request = JoinGroupRequest {
            group_id: self.group.as_str().into(),
            member_id: self.member_id.clone(),
            group_instance_id: Some(INSTANCE_ID.into()),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            // Kafka's tools describe and reset only groups of this type.
            protocol_type: CONSUMER.into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: INSTANCE_ID.into(),
                metadata: subscription.encode(0),
            }],
            ..Default::default()
        };
        let step = |_: &str| format!("joining group {}", self.group);
        let joined = static_member::join(
            client,
            self.coordinator,
            request,
            &SESSION_TIMEOUTS_MS,
            step,
        )
        .await?;
        (self.member_id, self.generation) = (joined.member_id, joined.generation);
        Ok(())
    }

    pub(super) async fn commits(
        &self,
        client: &mut Client,
    ) -> Result<BTreeMap<Partition, (i64, String)>, ClientError> {
        new_retry(client)
            .run(async || commits(client, &self.group).await)
            .await
    }

    /// Commits the progress permanently, which also proves that this run still holds the lock.
    pub(super) async fn commit(
        &mut self,
        client: &mut Client,
        progress: &Progress,
    ) -> Result<(), AdminError> {
        let mut retry = new_retry(client);
        loop {
            let started_ms = now_ms();
            match self.try_commit(client, progress).await {
                // A response that waited while the process was suspended proves nothing.
                Ok(()) if now_ms() - started_ms > i64::from(SESSION_TIMEOUTS_MS[0]) => continue,
                Ok(()) => return Ok(()),
                Err(error) => retry.pause(error).await.map_err(explain)?,
            }
            // A new generation keeps the failed commit from arriving late and undoing a newer one.
            self.join(client, &mut retry).await?;
        }
    }

    async fn try_commit(
        &self,
        client: &mut Client,
        progress: &Progress,
    ) -> Result<(), ClientError> {
        let request = OffsetCommitRequest {
            group_id: self.group.as_str().into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member_id.clone(),
            retention_time_ms: CENTURY_MS,
            topics: vec![OffsetCommitRequestTopic {
                name: self.topic.as_str().into(),
                partitions: vec![OffsetCommitRequestPartition {
                    partition_index: progress.partition,
                    committed_offset: progress.offset,
                    committed_metadata: Some(progress.encode().into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let timeout = client.timeout();
        let connection = client.broker(self.coordinator).await?;
        connection.limit_version(ApiKey::OffsetCommit, RETENTION_UNTIL);
        let response = connection.call(&request, timeout).await?;

        let what = format!("committing for group {}, topic {}", self.group, self.topic);
        let mut results = response.topics.iter().flat_map(|it| &it.partitions);
        results.try_for_each(|it| ClientError::check(&what, it.error_code, None))
    }

    /// Leaves the group, so that it can be reset or deleted.
    pub(super) async fn release(self, client: &mut Client) {
        // If this fails, the session expires.
        let _ = static_member::leave(client, self.coordinator, &self.group, self.member_id).await;
    }

    pub(super) fn reset_command(&self) -> String {
        format!("ottla group reset {}", shell_quote(&self.group))
    }
}

fn explain(error: ClientError) -> AdminError {
    if !error.code().is_some_and(|code| FENCED.contains(&code)) {
        return error.into();
    }
    let message = "another redrive of this group has taken over, or this one was paused for too \
                   long; if no other is running, redrive again to continue";
    AdminError::Rejected(message.to_owned())
}
