//! A member of a share group that reads one topic (KIP-932).
//!
//! It fetches from one broker at a time, so it never keeps records that it has not returned. The
//! caller must poll or call [`ShareConsumer::keep_alive`] regularly, which sends the heartbeats.

mod locks;
mod poll;
mod record;
mod session;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ShareGroupHeartbeatRequest;
pub use record::{Acknowledge, AcquiredRecord};
use session::{ShareSession, Subscription};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::cluster::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::retry::RETRY_PAUSE;

/// How long one broker may hold up the consumer's work with the others.
const SKIP_AFTER: Duration = Duration::from_secs(2);
/// The delay of the next heartbeat after the coordinator has not responded.
const HEARTBEAT_BACKOFF: Duration = Duration::from_secs(5);

/// A connection attempt or a fetch that continues in the background, and then yields its session.
type LateRequest = JoinSet<Result<ShareSession, ClientError>>;

/// A member of a share group.
#[derive(Debug)]
pub struct ShareConsumer {
    client: Client,
    subscription: Subscription,
    /// On Ottla, a member ignores its assignment, so that it gets any record that is ready.
    is_ottla: bool,
    epoch: i32,
    is_member: bool,
    coordinator: Option<i32>,
    next_heartbeat: Instant,
    assigned: Vec<i32>,
    /// The available leaders with their partitions, in the order of the next fetches.
    leaders: VecDeque<(i32, Vec<i32>)>,
    next_lookup: Instant,
    /// Why a partition was skipped since the leaders were last looked up.
    skipped: Option<ClientError>,
    sessions: BTreeMap<i32, ShareSession>,
    late: BTreeMap<i32, LateRequest>,
    /// The connections to brokers that have taken over locks.
    new_leaders: BTreeMap<i32, Connection>,
    new_holder: Option<fn() -> String>,
    read_bytes_max: usize,
    lock_duration: Duration,
    locked_until: Instant,
    /// When to renew the locks, or `None` if they cannot be renewed.
    next_renewal: Option<Instant>,
}

impl ShareConsumer {
    /// Joins a share group. `member` must be a unique ID of at most 36 characters.
    ///
    /// # Errors
    /// Fails if the topic does not exist or the coordinator rejects the member.
    pub async fn join(
        mut client: Client,
        group: &str,
        topic: &str,
        member: String,
    ) -> Result<Self, ClientError> {
        let now = Instant::now();
        let mut consumer = Self {
            is_ottla: client
                .any()
                .await?
                .version(ApiKey::OttlaAcknowledge)
                .is_ok(),
            client,
            subscription: Subscription {
                group: group.into(),
                member: member.into(),
                topic: topic.into(),
                topic_id: TopicId::default(),
            },
            epoch: 0,
            is_member: true,
            coordinator: None,
            next_heartbeat: now,
            assigned: Vec::new(),
            leaders: VecDeque::new(),
            next_lookup: now,
            skipped: None,
            sessions: BTreeMap::new(),
            late: BTreeMap::new(),
            new_leaders: BTreeMap::new(),
            new_holder: None,
            read_bytes_max: usize::MAX,
            lock_duration: Duration::ZERO,
            locked_until: now,
            next_renewal: None,
        };
        consumer.look_up_leaders().await?;
        consumer.heartbeat(0).await?;
        Ok(consumer)
    }

    /// Leaves the group, and from now on fetches from all partitions. Brokers do not enforce
    /// assignments, and a consumer that polls rarely must not take partitions from other members.
    ///
    /// # Errors
    /// Fails if the coordinator is unreachable.
    pub async fn detach(&mut self) -> Result<(), ClientError> {
        self.heartbeat(-1).await?;
        (self.is_member, self.next_lookup) = (false, Instant::now());
        Ok(())
    }

    /// Gives each fetch a lock holder from `new_holder`, whose locks outlast this consumer. See
    /// [`AcquiredRecord::lock_holder`].
    pub fn set_lock_holders(&mut self, new_holder: fn() -> String) {
        self.new_holder = Some(new_holder);
    }

    /// Makes a poll read no further batch once it holds `bytes`, decompressed. The caller must undo
    /// the [unread](AcquiredRecord::is_unread) records. It has no effect if the broker cannot undo.
    pub const fn limit_read_bytes(&mut self, bytes: usize) {
        self.read_bytes_max = bytes;
    }

    /// Returns whether the member holds records, which others may have acknowledged or renewed.
    /// Only Ottla supports this.
    pub async fn holds_records(&mut self) -> bool {
        // Every broker is asked, which also keeps the connections from being closed as idle.
        let calls = self.sessions.values_mut().map(ShareSession::holds_records);
        join_all(calls).await.contains(&true)
    }

    /// Returns the member ID.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.subscription.member
    }

    /// Returns the time for which the records of the last poll are locked.
    #[must_use]
    pub const fn lock_duration(&self) -> Duration {
        self.lock_duration
    }

    /// Returns the consumer's client, for other requests.
    pub const fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    async fn heartbeat(&mut self, epoch: i32) -> Result<(), ClientError> {
        let Subscription {
            group,
            member,
            topic,
            ..
        } = &self.subscription;
        let request = ShareGroupHeartbeatRequest {
            group_id: group.clone(),
            member_id: member.clone(),
            member_epoch: epoch,
            rack_id: None,
            subscribed_topic_names: (epoch == 0).then(|| vec![topic.clone()]),
        };
        let mut coordinator = match self.coordinator.take() {
            Some(known) => known,
            None => self.client.coordinator(group).await?,
        };
        let call = self
            .client
            .call_coordinator(group, &mut coordinator, &request, |it| Some(it.error_code));
        let response = call.await?;
        self.coordinator = Some(coordinator);

        let is_forgotten = matches!(
            response.error_code,
            ErrorCode::UNKNOWN_MEMBER_ID
                | ErrorCode::FENCED_MEMBER_EPOCH
                | ErrorCode::GROUP_ID_NOT_FOUND
        );
        if is_forgotten && epoch != 0 {
            self.epoch = 0;
            return Ok(());
        }
        let what = format!("joining share group {group}");
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;

        self.epoch = response.member_epoch;
        self.next_heartbeat = Instant::now()
            + Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        if let Some(assignment) = response.assignment {
            self.assigned = assignment
                .topic_partitions
                .into_iter()
                .flat_map(|it| it.partitions)
                .collect();
            self.next_lookup = Instant::now();
        }
        Ok(())
    }

    /// Sends a heartbeat if one is due.
    ///
    /// # Errors
    /// Fails only on errors that a retry cannot fix.
    pub async fn keep_alive(&mut self) -> Result<(), ClientError> {
        if !self.is_member || Instant::now() < self.next_heartbeat {
            return Ok(());
        }
        // Without need for an assignment, fetches and renewals do not wait for the coordinator.
        let patience = if self.is_ottla {
            SKIP_AFTER
        } else {
            Duration::MAX
        };
        let pause = match timeout(patience, self.heartbeat(self.epoch)).await {
            Ok(Err(error)) if error.is_transient() => RETRY_PAUSE,
            Ok(outcome) => return outcome,
            Err(_) => HEARTBEAT_BACKOFF,
        };
        // The lookup also replaces a hung bootstrap broker.
        self.next_lookup = Instant::now();
        self.next_heartbeat = self.next_lookup + pause;
        Ok(())
    }

    /// Releases all records and leaves the group.
    ///
    /// # Errors
    /// Fails if the coordinator is unreachable. The member then expires with its session.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        let sessions = std::mem::take(&mut self.sessions).into_values();
        join_all(sessions.map(ShareSession::close)).await;
        match self.heartbeat(-1).await {
            // The coordinator may have restarted since the last heartbeat.
            Err(error) if error.is_transient() => {
                self.client.metadata_with_failover(&[]).await?;
                self.heartbeat(-1).await
            }
            outcome => outcome,
        }
    }
}

#[cfg(test)]
mod tests;
