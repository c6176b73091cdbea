//! Tracks which partitions of a fetch session have changed, so that a request reads only those.
//!
//! A partition is *idle* if its last read succeeded and found the client at the end of the log. That
//! read subscribed to the partition's watermarks. An idle partition is skipped until its watermarks
//! change, the client changes its fetch position, or the [`IdleConditions`] change.
//!
//! A partition is identified by its place in the session. Places are never reused, so a notification
//! for a partition that has moved or was removed is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_base::sync::Mutex;
use ottla_protocol::error_code::ErrorCode;
use ottla_raft::node::FollowerVersion;
use ottla_replica::watermarks::ReadyList;

use super::{FetchKind, FetchPosition, FetchSession, PartitionKey, PendingFetch, TopicKey};

/// Everything other than its watermarks and fetch position that a partition's result depends on.
/// Must be captured after the request arrives and before any partition is read (`stale-read`).
#[derive(Clone, Debug)]
pub struct IdleConditions {
    /// The broker's lease generation, or `None` if a lease may have expired.
    pub lease_generation: Option<u64>,
    /// The version of the broker's replica set.
    pub replicas_version: u64,
    /// Set if followers on this broker may serve the client. Only matters once one has.
    pub follower_version: Option<Arc<FollowerVersion>>,
    pub read_committed: bool,
    /// The result of authorizing and looking up each topic of the session.
    pub topics: BTreeMap<TopicKey, Result<TopicId, ErrorCode>>,
}

impl IdleConditions {
    /// Returns whether partitions that were idle under `before` are still idle.
    fn are_unchanged_since(&self, before: &Self) -> bool {
        // The partitions of a newly added topic are read in any case.
        let is_same = |(topic, id)| before.topics.get(topic).is_none_or(|before| before == id);
        self.lease_generation.is_some()
            && self.lease_generation == before.lease_generation
            && self.replicas_version == before.replicas_version
            && self.read_committed == before.read_committed
            && self.topics.iter().all(is_same)
    }
}

/// The state that lets a session's next request skip idle partitions.
#[derive(Debug)]
pub struct ChangeTracker {
    /// Receives the places of the partitions whose watermarks change.
    pub list: Arc<ReadyList>,
    conditions: IdleConditions,
    /// Whether a follower may have served one of the idle partitions.
    pub has_followed: bool,
    /// The places of the partitions that are not idle.
    unread: BTreeSet<usize>,
}

impl ChangeTracker {
    /// Returns whether the idle partitions are still idle under `conditions`.
    fn is_valid_under(&self, conditions: &IdleConditions) -> bool {
        let version = &conditions.follower_version;
        let still_follows = version.is_some() && *version == self.conditions.follower_version;
        conditions.are_unchanged_since(&self.conditions) && (still_follows || !self.has_followed)
    }

    /// Makes the session's next request read the partition at `place`.
    pub fn mark_unread(&mut self, place: usize) {
        self.unread.insert(place);
    }

    /// Returns the result of authorizing and looking up a topic for the current request.
    pub fn topic(&self, topic: &TopicKey) -> Result<TopicId, ErrorCode> {
        // A topic is only missing if a later request has added it, and then this request fails.
        let found = self.conditions.topics.get(topic).copied();
        found.unwrap_or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
    }
}

/// The partitions that an incremental request must read.
pub struct ChangedPartitions {
    pub tracker: ChangeTracker,
    /// The partitions and their places, in session order.
    pub partitions: Vec<(usize, PartitionKey, FetchPosition)>,
    /// Whether the session also has idle partitions.
    pub has_idle: bool,
}

impl PendingFetch {
    pub(super) fn session(&self) -> Option<&Mutex<FetchSession>> {
        match &self.0 {
            FetchKind::Incremental { session, .. } => Some(session),
            FetchKind::Sessionless | FetchKind::Open { .. } => None,
        }
    }

    /// Returns the partitions that may have changed since the session's last request, or `None` if
    /// the request is not incremental. `capture` receives the session's topics.
    pub(in crate::handlers) fn changed_partitions(
        &self,
        capture: impl FnOnce(Vec<TopicKey>) -> IdleConditions,
    ) -> Option<ChangedPartitions> {
        let session = self.session()?;
        let (topics, previous) = {
            let mut session = session.lock();
            let topics = session.topics.keys().cloned().collect();
            (topics, session.tracker.take())
        };
        let conditions = capture(topics);

        // Take the notifications after checking the leases, so that they include every write that
        // was acknowledged while the leases were valid.
        let (list, places, has_followed) = match previous {
            Some(mut previous) if previous.is_valid_under(&conditions) => {
                previous.unread.extend(previous.list.take());
                (previous.list, Some(previous.unread), previous.has_followed)
            }
            _ => (ReadyList::new(), None, false),
        };

        let session = session.lock();
        let partition = |place: &usize| {
            let cached = session.in_order.get(place)?;
            Some((*place, cached.key.clone(), cached.want))
        };
        let partitions: Vec<_> = match places {
            Some(places) => places.iter().filter_map(partition).collect(),
            None => session.in_order.keys().filter_map(partition).collect(),
        };
        Some(ChangedPartitions {
            tracker: ChangeTracker {
                list,
                conditions,
                has_followed,
                unread: BTreeSet::new(),
            },
            has_idle: partitions.len() < session.in_order.len(),
            partitions,
        })
    }

    /// Returns the session's partition at `place`, if there is one.
    pub(in crate::handlers) fn partition_at(
        &self,
        place: usize,
    ) -> Option<(PartitionKey, FetchPosition)> {
        let session = self.session()?.lock();
        let cached = session.in_order.get(&place)?;
        Some((cached.key.clone(), cached.want))
    }
}
