//! Joins a share group once for all of a caller's consumers on this broker.

use super::state::Member;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{ClientError, Retry};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{FindCoordinatorRequest, ShareGroupHeartbeatRequest};
use ottla_protocol::value::Text;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::Caller;
use crate::access::KAFKA_TIMEOUT;

/// How long a member outlasts its consumers. Some applications create one for each message.
const LINGER: Duration = Duration::from_secs(1);
const LEAVE_EPOCH: i32 = -1;

/// One consumer's use of a member.
pub(crate) struct Membership {
    caller: Arc<Caller>,
    member: Arc<Member>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut members = self.caller.members.lock();
        if let Some((_, users)) = members.get_mut(&self.member.key) {
            *users -= 1;
        }
        drop(members);
        self.member.unused.notify_one();
    }
}

impl Membership {
    pub(super) async fn wait_until_joined(&self) -> Result<(), ClientError> {
        self.caller
            .heartbeat(&self.member, |epoch| (epoch == 0).then_some(0))
            .await
    }

    /// Leaves the group at once, unless another consumer uses the member.
    pub(crate) async fn leave(self) {
        let (caller, member) = (Arc::clone(&self.caller), Arc::clone(&self.member));
        drop(self);
        caller.leave_if_unused(&member).await;
    }
}

impl Caller {
    /// Joins in the background.
    pub(crate) fn join(self: &Arc<Self>, group: &Text, topic: &str) -> Membership {
        let (key, id) = (
            (group.clone(), Text::from(topic)),
            Text::from(self.service.random_id()),
        );
        let mut members = self.members.lock();
        let is_new = !members.contains_key(&key);
        let (member, users) = members.entry(key.clone()).or_insert_with(|| {
            let (state, unused) = (tokio::sync::Mutex::default(), Notify::new());
            (
                Arc::new(Member {
                    key,
                    id,
                    state,
                    unused,
                }),
                0,
            )
        });
        *users += 1;
        let (caller, member) = (Arc::clone(self), Arc::clone(member));
        drop(members);
        if is_new {
            self.service
                .spawn(Arc::clone(self).keep_alive(Arc::clone(&member)));
        }
        Membership { caller, member }
    }

    pub(crate) fn is_member(&self, group: &Text, topic: &str) -> bool {
        self.members
            .lock()
            .contains_key(&(group.clone(), topic.into()))
    }

    async fn keep_alive(self: Arc<Self>, member: Arc<Member>) {
        loop {
            // Consumers do not depend on it, and the next heartbeat tries again.
            drop(Box::pin(self.heartbeat(&member, Some)).await);
            let interval = Duration::from_millis(self.group_config(&member.key.0).session_ms / 4);
            if timeout(interval, member.unused.notified()).await.is_ok() {
                sleep(LINGER).await;
            }
            if Box::pin(self.leave_if_unused(&member)).await {
                return;
            }
        }
    }

    /// Returns whether the member has left.
    async fn leave_if_unused(&self, member: &Arc<Member>) -> bool {
        {
            let mut members = self.members.lock();
            match members
                .get(&member.key)
                .filter(|it| Arc::ptr_eq(&it.0, member))
            {
                Some((_, 1..)) => return false,
                Some(_) => drop(members.remove(&member.key)),
                None => {}
            }
        }
        drop(self.heartbeat(member, |_| Some(LEAVE_EPOCH)).await);
        true
    }

    /// Sends a heartbeat with the epoch that `choose` makes of the current one, if any.
    async fn heartbeat(
        &self,
        member: &Member,
        choose: fn(i32) -> Option<i32>,
    ) -> Result<(), ClientError> {
        let (epoch, coordinator) = &mut *member.state.lock().await;
        let mut retry = Retry::new(KAFKA_TIMEOUT, ClientError::is_transient);
        while let Some(member_epoch) = choose(*epoch).filter(|_| *epoch != LEAVE_EPOCH) {
            let (group, topic) = &member.key;
            let request = ShareGroupHeartbeatRequest {
                group_id: group.clone(),
                member_id: member.id.clone(),
                member_epoch,
                rack_id: None,
                subscribed_topic_names: (member_epoch == 0).then(|| vec![topic.clone()]),
            };
            let attempt = async {
                let broker = match coordinator.take() {
                    Some(known) => known,
                    None => self.find_coordinator(group).await?,
                };
                let response = self.call(broker, &request).await?;
                let is_forgotten = matches!(
                    response.error_code,
                    ErrorCode::UNKNOWN_MEMBER_ID
                        | ErrorCode::FENCED_MEMBER_EPOCH
                        | ErrorCode::GROUP_ID_NOT_FOUND
                );
                if is_forgotten && member_epoch != 0 {
                    return Ok(0);
                }
                let what = format!("joining share group {group}");
                ClientError::check(
                    &what,
                    response.error_code,
                    response.error_message.as_deref(),
                )?;
                *coordinator = Some(broker);
                Ok(response.member_epoch)
            };
            match attempt.await {
                Ok(_) if member_epoch == LEAVE_EPOCH => *epoch = LEAVE_EPOCH,
                Ok(0) if member_epoch != 0 => *epoch = 0,
                Ok(new) => {
                    *epoch = new;
                    break;
                }
                Err(error) => retry.pause(error).await?,
            }
        }
        Ok(())
    }

    async fn find_coordinator(&self, group: &Text) -> Result<i32, ClientError> {
        self.metadata(None).await?;
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![group.clone()],
            ..Default::default()
        };
        let found = self
            .call(self.own_broker(), &request)
            .await?
            .coordinators
            .pop()
            .unwrap_or_default();
        ClientError::check(
            &format!("share group {group}"),
            found.error_code,
            found.error_message.as_deref(),
        )?;
        Ok(found.node_id)
    }
}
