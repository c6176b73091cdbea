//! Keeps one request for records waiting at each leader of a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::ClientError;
use ottla_protocol::error_code::ErrorCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::fault::Result;
use crate::kafka::{Poll, Topic};

const WAIT: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a drain waits for leaders that fail.
const DRAIN_PATIENCE: Duration = Duration::from_secs(5);
/// How long an error that is not an outage is retried. A leader may learn of a change late.
const ERROR_PATIENCE: Duration = Duration::from_secs(10);

struct Pending {
    partitions: Arc<[i32]>,
    /// Dropping it cancels the request.
    cancel: Option<oneshot::Sender<()>>,
    waits: bool,
    /// Whether it began during the current drain.
    is_probe: bool,
}

struct Pause {
    until: Instant,
    length: Duration,
    failing_since: Option<Instant>,
}

pub(super) struct Polls {
    topic: Arc<Topic>,
    pending: BTreeMap<i32, Pending>,
    pauses: BTreeMap<i32, Pause>,
    /// When the drain began, and the partitions that have had nothing since.
    drain: Option<(Instant, BTreeSet<i32>)>,
}

impl Polls {
    pub(super) const fn new(topic: Arc<Topic>) -> Self {
        Self {
            topic,
            pending: BTreeMap::new(),
            pauses: BTreeMap::new(),
            drain: None,
        }
    }

    pub(super) fn note_flow(&mut self, is_draining: bool) {
        self.drain = is_draining.then(|| (Instant::now(), BTreeSet::new()));
        self.pending.values_mut().for_each(|it| it.is_probe = false);
        if is_draining {
            self.cancel();
        }
    }

    pub(super) fn cancel(&mut self) {
        self.pending.values_mut().for_each(|it| it.cancel = None);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns whether a leader has a request that does not wait.
    pub(super) fn is_probing(&self, leader: i32) -> bool {
        self.pending.get(&leader).is_some_and(|it| !it.waits) && !self.pauses.contains_key(&leader)
    }

    pub(super) fn leader_count(&self) -> usize {
        self.topic.route().by_leader.len()
    }

    /// Returns the leaders that can be asked now.
    pub(super) fn askable(&mut self, now: Instant) -> Vec<(i32, Arc<[i32]>)> {
        let route = self.topic.route();
        self.pauses
            .retain(|leader, _| route.by_leader.contains_key(leader));
        // Responses of two leaders for one partition could overtake each other.
        let mut busy = BTreeSet::new();
        for (leader, pending) in &mut self.pending {
            if route.by_leader.get(leader) != Some(&pending.partitions) {
                pending.cancel = None;
                busy.extend(pending.partitions.iter().copied());
            }
        }
        let is_askable = |leader, partitions: &[i32]| {
            !self.pending.contains_key(leader)
                && self.pauses.get(leader).is_none_or(|it| it.until <= now)
                && (busy.is_empty() || !partitions.iter().any(|it| busy.contains(it)))
                && !self.has_drained(partitions)
        };
        let askable = route.by_leader.iter().filter(|it| is_askable(it.0, it.1));
        askable
            .map(|(leader, partitions)| (*leader, Arc::clone(partitions)))
            .collect()
    }

    fn has_drained(&self, partitions: &[i32]) -> bool {
        self.drain
            .as_ref()
            .is_some_and(|(_, empty)| partitions.iter().all(|it| empty.contains(it)))
    }

    /// Begins a request. The caller must pass its result to [`Polls::finish`].
    pub(super) fn begin(&mut self, leader: i32, partitions: &Arc<[i32]>, may_wait: bool) -> Poll {
        let ((cancel, canceled), is_probe) = (oneshot::channel(), self.drain.is_some());
        let waits = may_wait && !is_probe;
        self.pending.insert(
            leader,
            Pending {
                waits,
                partitions: Arc::clone(partitions),
                cancel: Some(cancel),
                is_probe,
            },
        );
        Poll {
            topic: Arc::clone(&self.topic),
            leader,
            wait: if waits { WAIT } else { Duration::ZERO },
            canceled,
        }
    }

    /// Fails if the error lasts.
    pub(super) fn finish(
        &mut self,
        leader: i32,
        result: Result<Found, &ClientError>,
    ) -> Result<()> {
        let (pending, now) = (self.pending.remove(&leader), Instant::now());
        let earlier = self.pauses.remove(&leader);
        let mut failing_since = None;
        match result {
            Ok(Found::Nothing | Found::Withheld) => {
                if let Some(((_, empty), probe)) =
                    self.drain.as_mut().zip(pending.filter(|it| it.is_probe))
                {
                    empty.extend(probe.partitions.iter());
                }
            }
            Ok(Found::More | Found::Later) => {}
            Err(error) => {
                let is_doubtful = matches!(
                    error.code(),
                    Some(
                        ErrorCode::FENCED_MEMBER_EPOCH
                            | ErrorCode::GROUP_ID_NOT_FOUND
                            | ErrorCode::BROKER_NOT_AVAILABLE
                            | ErrorCode::CORRUPT_MESSAGE
                    )
                );
                failing_since = is_doubtful.then(|| {
                    earlier
                        .as_ref()
                        .and_then(|it| it.failing_since)
                        .unwrap_or(now)
                });
                if failing_since.map_or(!error.is_transient(), |it| now >= it + ERROR_PATIENCE) {
                    return Err(error.into());
                }
            }
        }
        if !matches!(result, Ok(Found::Nothing | Found::More)) {
            let length = earlier.map_or(PAUSE_MIN, |it| (it.length * 2).min(PAUSE_MAX));
            self.pauses.insert(
                leader,
                Pause {
                    until: now + length,
                    length,
                    failing_since,
                },
            );
        }
        Ok(())
    }

    /// Returns whether a drain is over. Leaders that keep failing count as empty.
    pub(super) fn finish_drain(&mut self, now: Instant) -> bool {
        let Some((began, _)) = self.drain else {
            return false;
        };
        let has_given_up =
            |leader| now >= began + DRAIN_PATIENCE && self.pauses.contains_key(leader);
        let is_over = self
            .topic
            .route()
            .by_leader
            .iter()
            .all(|it| self.has_drained(it.1) || has_given_up(it.0));
        self.drain.take_if(|_| is_over).is_some()
    }

    /// Returns when the next pause ends.
    pub(super) fn next_time(&self, now: Instant) -> Option<Instant> {
        self.pauses
            .values()
            .map(|it| it.until)
            .filter(|it| *it > now)
            .min()
    }
}

/// What a leader has left after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    More,
    Nothing,
    /// It cannot tell yet.
    Later,
    /// It has records that the consumer cannot get now.
    Withheld,
}
