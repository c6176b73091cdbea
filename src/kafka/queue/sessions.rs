//! The share sessions of this broker. A member has one session on each broker that it fetches from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};
use ottla_base::namespace::namespace_of;
use ottla_base::sync::Mutex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use tokio::time::Instant;

use crate::error::QueueError;
use crate::mailbox::Mailbox;
use crate::span::MemberId;

/// The maximum number of partitions in one share session.
pub const SESSION_PARTITIONS_MAX: usize = 10_000;
/// The maximum number of partitions in all share sessions of a broker.
pub const BROKER_PARTITIONS_MAX: usize = 1_000_000;
/// A tenant may have this fraction of a broker's sessions and of their partitions.
const TENANT_SHARE: usize = 4;

const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;

/// The fields of a ShareFetch or ShareAcknowledge request that identify its session.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    /// The group ID.
    pub group: Text,
    /// The member ID.
    pub member: Text,
    /// The session epoch: 0 to open a session, or -1 to close it.
    pub epoch: i32,
    /// The connection's sequence number.
    pub connection: u64,
}

impl SessionRequest {
    /// Returns whether the request opens a session.
    #[must_use]
    pub const fn opens(&self) -> bool {
        self.epoch == OPEN_EPOCH
    }

    /// Returns whether the request closes its session.
    #[must_use]
    pub const fn closes(&self) -> bool {
        self.epoch == CLOSE_EPOCH
    }
}

/// A member's share session.
pub struct ShareSession {
    pub(crate) group: Text,
    pub(crate) member_name: Text,
    /// Stays the same if the member opens a new session, so that it keeps its locks.
    pub(crate) member: MemberId,
    /// The connection that opened the session. The session ends with it.
    connection: u64,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) state: Mutex<SessionState>,
    /// The number of partitions in all sessions of the broker.
    broker_partitions: Arc<AtomicUsize>,
    /// The limit on `broker_partitions`.
    partitions_max: usize,
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        let own = self.state.lock().partitions.len();
        self.broker_partitions.fetch_sub(own, Relaxed);
    }
}

#[derive(Default)]
pub(crate) struct SessionState {
    /// The partitions that the member fetches, each with the error that it last had.
    partitions: BTreeMap<PartitionId, ErrorCode>,
    /// The partitions on which the member may be registered or hold locks.
    pub(crate) joined: BTreeSet<PartitionId>,
    /// The partitions on which the member may hold locks, each with its latest acquisition.
    pub(crate) holding: BTreeMap<PartitionId, Instant>,
    /// Set when the session is closed or replaced.
    pub(crate) has_ended: bool,
    /// Set when the session is closed, which releases the member's locks.
    pub(crate) is_closed: bool,
    pub(crate) isolation: Option<Isolation>,
    /// Set if the member kept other records for a whole lock duration while a last delivery waited.
    /// Until this time, further ones do not wait for it.
    pub(crate) renews_others_until: Option<Instant>,
    pub(crate) last_acknowledgement: Option<Instant>,
    /// The other brokers with replicas of the group's partitions, as of this metadata version.
    pub(crate) other_brokers: Option<(RaftIndex, BTreeSet<BrokerId>)>,
}

/// A record's last delivery, which a member waits for or holds. It gets no other records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Isolation {
    pub(crate) partition: PartitionId,
    pub(crate) until: Instant,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Waiting,
    /// A fetch is reserving the member or reading the record, which may be locked already.
    Acquiring,
    Delivered,
}

impl ShareSession {
    /// Returns the group ID.
    #[must_use]
    pub const fn group(&self) -> &Text {
        &self.group
    }

    /// Returns whether the session was closed or replaced.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Returns whether the member fetches no partition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.lock().partitions.is_empty()
    }

    /// Returns whether the member fetches the partition.
    #[must_use]
    pub fn contains(&self, id: PartitionId) -> bool {
        self.state.lock().partitions.contains_key(&id)
    }

    /// Adds a partition. Returns `false` if the session or the broker has too many.
    #[must_use]
    pub fn add(&self, id: PartitionId) -> bool {
        let mut state = self.state.lock();
        if !state.partitions.contains_key(&id) {
            if state.partitions.len() >= SESSION_PARTITIONS_MAX
                || self.broker_partitions.load(Relaxed) >= self.partitions_max
            {
                return false;
            }
            self.broker_partitions.fetch_add(1, Relaxed);
            state.partitions.insert(id, ErrorCode::NONE);
            drop(state);
            self.mailbox.push(id);
        }
        true
    }

    pub(crate) fn remove(&self, id: PartitionId) {
        if self.state.lock().partitions.remove(&id).is_some() {
            self.broker_partitions.fetch_sub(1, Relaxed);
        }
    }

    /// Records the outcome of fetching a partition. Returns whether it differs from the last one.
    pub fn set_error(&self, id: PartitionId, code: ErrorCode) -> bool {
        let mut state = self.state.lock();
        let last = state.partitions.get_mut(&id);
        last.is_some_and(|last| std::mem::replace(last, code) != code)
    }
}

/// The open sessions.
#[derive(Default)]
pub(crate) struct Sessions {
    /// Each session with its next epoch, by group ID and member ID.
    open: BTreeMap<(Text, Text), (Arc<ShareSession>, i32)>,
    by_connection: BTreeSet<(u64, Text, Text)>,
    partitions: Arc<AtomicUsize>,
    /// The same count for each tenant. Each of its sessions holds a reference.
    of_tenants: BTreeMap<String, Arc<AtomicUsize>>,
}

impl Sessions {
    /// Opens a session. Also returns the session that it replaces.
    pub(crate) fn open(
        &mut self,
        request: &SessionRequest,
        sessions_max: usize,
    ) -> Result<(Arc<ShareSession>, Option<Arc<ShareSession>>), QueueError> {
        let (group, member_name) = (request.group.detached(), request.member.detached());
        let replaced = self.remove(&group, &member_name);
        if self.open.len() >= sessions_max {
            let why = format!("The broker has {sessions_max} share sessions (queues.sessions).");
            return Err(QueueError::new(ErrorCode::SHARE_SESSION_LIMIT_REACHED, why));
        }

        let (partitions, partitions_max) = match namespace_of(&group) {
            "" => (&self.partitions, BROKER_PARTITIONS_MAX),
            namespace => {
                let own = self.of_tenants.entry(namespace.to_owned()).or_default();
                let most = sessions_max.div_ceil(TENANT_SHARE);
                if Arc::strong_count(own) > most {
                    let why = format!(
                        "A tenant has at most {most} share sessions on a broker (queues.sessions)."
                    );
                    return Err(QueueError::new(ErrorCode::SHARE_SESSION_LIMIT_REACHED, why));
                }
                (&*own, BROKER_PARTITIONS_MAX / TENANT_SHARE)
            }
        };
        let session = Arc::new(ShareSession {
            group: group.clone(),
            member_name: member_name.clone(),
            member: MemberId::of(&member_name),
            connection: request.connection,
            mailbox: Arc::default(),
            state: Mutex::default(),
            broker_partitions: Arc::clone(partitions),
            partitions_max,
        });
        self.by_connection
            .insert((request.connection, group.clone(), member_name.clone()));
        self.open
            .insert((group, member_name), (Arc::clone(&session), 1));
        Ok((session, replaced))
    }

    /// Returns the session that a request continues or closes.
    pub(crate) fn resume(
        &mut self,
        request: &SessionRequest,
    ) -> Result<Arc<ShareSession>, QueueError> {
        let key = (request.group.clone(), request.member.clone());
        let (session, next) = self
            .open
            .get_mut(&key)
            .ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        let session = Arc::clone(session);
        if request.closes() {
            self.remove(&session.group, &session.member_name);
        } else if request.epoch == *next {
            *next = next.checked_add(1).unwrap_or(1);
        } else {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH.into());
        }
        Ok(session)
    }

    /// Returns a member's session without advancing its epoch.
    pub(crate) fn find(&self, group: &Text, member: &Text) -> Option<Arc<ShareSession>> {
        let found = self.open.get(&(group.clone(), member.clone()));
        found.map(|(session, _)| Arc::clone(session))
    }

    /// Removes and returns the sessions that a connection opened.
    pub(crate) fn remove_connection(&mut self, connection: u64) -> Vec<Arc<ShareSession>> {
        let from = self
            .by_connection
            .range((connection, Text::default(), Text::default())..);
        let own: Vec<_> = from.take_while(|it| it.0 == connection).cloned().collect();
        own.iter()
            .filter_map(|(_, group, member)| self.remove(group, member))
            .collect()
    }

    fn remove(&mut self, group: &Text, member: &Text) -> Option<Arc<ShareSession>> {
        let ((group, member), (session, _)) =
            self.open.remove_entry(&(group.clone(), member.clone()))?;
        self.by_connection
            .remove(&(session.connection, group, member));
        Some(session)
    }
}
