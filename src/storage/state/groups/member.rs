//! A member of a classic group.

use bytes::Bytes;
use ottla_protocol::value::Text;

use super::record::MemberValue;
use super::{Moment, Ticket};

/// A member's request whose response is deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitingRequest {
    /// A JoinGroup request that is waiting for the other members to join.
    Join(Ticket),
    /// A SyncGroup request that is waiting for the leader's assignments.
    Sync(Ticket),
}

/// A member of a classic group.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) id: Text,
    pub(super) instance_id: Option<Text>,
    pub(super) client_id: Text,
    pub(super) client_host: Text,
    pub(super) rebalance_timeout_ms: u64,
    pub(super) session_timeout_ms: u64,
    /// The member's supported protocols in order of preference, each with its metadata.
    pub(super) protocols: Vec<(Text, Bytes)>,
    pub(super) assignment: Bytes,
    pub(super) waiting: Option<WaitingRequest>,
    /// Whether the member has not been part of any generation yet.
    pub(super) is_new: bool,
    /// Whether the member has sent SyncGroup in the current generation.
    pub(super) synced: bool,
    /// The time at which the member's session expires. `None` while the member has a waiting
    /// request, which shows that it is alive. The exception is a new member's first JoinGroup,
    /// which has its own timeout.
    pub(super) expires: Option<Moment>,
}

impl Member {
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found
            .map(|(_, metadata)| metadata.clone())
            .unwrap_or_default()
    }

    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| name == protocol)
    }

    /// Returns the member's preferred protocol among `candidates`.
    pub(super) fn vote<'a>(&'a self, candidates: &[Text]) -> Option<&'a Text> {
        self.protocols
            .iter()
            .map(|(name, _)| name)
            .find(|name| candidates.contains(name))
    }

    pub(super) fn is_joining(&self) -> bool {
        matches!(self.waiting, Some(WaitingRequest::Join(_)))
    }

    /// Returns the member's approximate size in the group record, in bytes.
    pub(super) fn bytes(&self, protocol: Option<&Text>) -> usize {
        let instance = self.instance_id.as_ref().map_or(0, |id| id.len());
        let says = protocol.map_or(0, |protocol| self.metadata(protocol).len());
        self.id.len()
            + instance
            + self.client_id.len()
            + self.client_host.len()
            + says
            + self.assignment.len()
    }

    pub(super) fn value(&self, protocol: Option<&Text>) -> MemberValue {
        MemberValue {
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout: i32::try_from(self.rebalance_timeout_ms).unwrap_or(i32::MAX),
            session_timeout: i32::try_from(self.session_timeout_ms).unwrap_or(i32::MAX),
            subscription: protocol
                .map(|protocol| self.metadata(protocol))
                .unwrap_or_default(),
            assignment: self.assignment.clone(),
        }
    }

    /// Restores a member from its persisted form and restarts its session timeout.
    pub(super) fn stored(value: MemberValue, protocol: Option<&Text>, now: Moment) -> Self {
        let session_timeout_ms = u64::try_from(value.session_timeout).unwrap_or(0);
        Self {
            id: value.member_id,
            instance_id: value.group_instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            rebalance_timeout_ms: u64::try_from(value.rebalance_timeout)
                .unwrap_or(session_timeout_ms),
            session_timeout_ms,
            protocols: protocol
                .map(|protocol| (protocol.clone(), value.subscription))
                .into_iter()
                .collect(),
            assignment: value.assignment,
            waiting: None,
            is_new: false,
            synced: true,
            expires: Some(now.after(session_timeout_ms)),
        }
    }
}
