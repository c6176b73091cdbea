//! Follower fetching (KIP-392): the rules for a Fetch request that names the consumer's rack.
//!
//! A leader in another rack redirects the consumer to an in-sync follower in its rack. That follower
//! serves what it has applied, and sends the consumer back when it cannot. Only the leader declares
//! an offset too high or a log diverged, so a follower's lag never resets a consumer.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_base::ids::{BrokerId, Offset};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FetchRequest;
use ottla_protocol::messages::fetch::PartitionData;
use ottla_raft::node::FollowerVersion;
use ottla_replica::watermarks::Watermarks;
use ottla_replica::{FollowerState, Replica};
use ottla_state::metadata::names::is_internal;
use tokio::time::Instant;

use super::fetch_session::FetchPosition;
use crate::call::Call;
use crate::context::Context;
use crate::error;

/// How often a fetch that waits at a follower checks whether the follower may still serve it.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long an empty response that sends a consumer back is delayed. Clients follow redirects at
/// once, and the leader may still consider this follower in sync.
pub(super) const SEND_BACK_DELAY: Duration = Duration::from_millis(100);

/// The state of one Fetch request from a consumer with a rack.
pub(super) struct RackFetch {
    rack: String,
    /// Whether this broker is in the consumer's rack.
    pub(super) is_local: bool,
    /// Whether a follower serves a partition of the request or its session.
    pub(super) has_followed: bool,
    /// The versions from before the followers were last checked. Only set if `is_local`.
    pub(super) follower_version: Option<Arc<FollowerVersion>>,
    replicas_version: u64,
    /// The brokers in the consumer's rack.
    brokers: OnceLock<Vec<BrokerId>>,
}

impl RackFetch {
    /// Returns `None` if the request has no rack.
    pub(super) fn new(
        context: &Context,
        request: &FetchRequest,
        now: Instant,
    ) -> Option<Box<Self>> {
        let rack: &str = &request.rack_id;
        if rack.is_empty() {
            return None;
        }
        let mut fetch = Self {
            rack: rack.to_owned(),
            is_local: context.rack.as_deref() == Some(rack),
            has_followed: false,
            follower_version: None,
            replicas_version: 0,
            brokers: OnceLock::new(),
        };
        if fetch.is_local {
            fetch.refresh_versions(context, now);
        }
        Some(Box::new(fetch))
    }

    /// Returns whether a follower may have become unable to serve since the last call.
    pub(super) fn refresh_versions(&mut self, context: &Context, now: Instant) -> bool {
        let (followers, replicas) = (self.follower_version.take(), self.replicas_version);
        self.follower_version = context.node.follower_version(now).map(Arc::new);
        self.replicas_version = context.replicas.version();
        followers.is_none()
            || followers != self.follower_version
            || replicas != self.replicas_version
    }

    fn brokers(&self, context: &Context) -> &[BrokerId] {
        self.brokers.get_or_init(|| {
            context.controller.read(|controller| {
                let in_rack = controller.brokers().filter(|(_, broker)| {
                    let endpoints = broker.endpoints.as_ref();
                    endpoints.is_some_and(|it| it.rack == self.rack)
                });
                in_rack.map(|(id, _)| id).collect()
            })
        })
    }

    /// On the leader, returns the follower that the consumer should read from. `want` must be valid.
    pub(super) fn redirect(
        &self,
        call: &Call,
        replica: &Replica,
        marks: &Watermarks,
        want: &FetchPosition,
    ) -> Option<BrokerId> {
        let (context, id) = (&*call.context, replica.id());
        if self.is_local || want.offset > marks.high_watermark.0 {
            return None;
        }
        let mut followers = context.node.in_sync_followers(id, self.brokers(context));
        if followers.is_empty() || !may_use_followers(context, replica) {
            return None;
        }
        // The leader accepts more positions than a follower does. It serves those itself, or the
        // consumer would be sent back and forth.
        if want.last_fetched_epoch >= 0
            && previous_epoch(replica, want) != Some(want.last_fetched_epoch)
        {
            return None;
        }
        // A replica that has lost its data is still a voter until its replacement has caught up.
        context.controller.read(|controller| {
            followers.retain(|it| controller.replicas(id).is_some_and(|all| all.contains(it)));
        });
        followers.retain(|it| call.session.endpoint(context, it.broker).is_some());

        let spread = usize::try_from(id.partition.0).ok()?;
        let chosen = followers[spread.checked_rem(followers.len())?].broker;
        context.node.update_follower(id, chosen);
        Some(chosen)
    }

    /// Checks that a follower in the consumer's rack can serve `want`, up to `marks`.
    pub(super) fn validate_at_follower(
        &mut self,
        context: &Context,
        replica: &Replica,
        marks: &mut Watermarks,
        want: &FetchPosition,
        read_committed: bool,
    ) -> Result<(), ErrorCode> {
        let state = may_use_followers(context, replica)
            .then(|| replica.begin_follower_read(marks, Instant::now()))
            .flatten()
            .ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        self.has_followed = true;
        validate_position(state, marks, want, read_committed)?;

        // A position beyond the applied log gets no records, and is checked again later.
        let may_diverge = want.last_fetched_epoch >= 0
            && want.offset <= marks.high_watermark.0
            && previous_epoch(replica, want).is_some_and(|it| it != want.last_fetched_epoch);
        match may_diverge {
            true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            false => Ok(()),
        }
    }

    /// Adds the leader as the preferred replica to a follower's error, and returns whether it did.
    /// After an error alone, franz-go stays with the follower unless the leader has changed.
    pub(super) fn send_back(
        &self,
        call: &Call,
        replica: Option<&Replica>,
        want: &FetchPosition,
        data: &mut PartitionData,
    ) -> bool {
        if !data.error_code.is_error() {
            return false;
        }
        let context = &*call.context;
        if call.session.is_librdkafka.load(Relaxed) {
            // After an error, librdkafka moves to the previous leader. If it learns meanwhile that
            // this broker leads, it stays there for good, unless it is redirected from any rack.
            if data.current_leader.leader_id == context.broker.0 {
                data.current_leader = Default::default();
                return false;
            }
        } else if !self.is_local {
            return false;
        }
        let current = &data.current_leader;
        let known = match current.leader_id >= 0 {
            true => Some((BrokerId(current.leader_id), current.leader_epoch)),
            false => replica
                .and_then(|replica| context.node.last_followed(replica.id()))
                .map(|(leader, term)| (leader, term.epoch())),
        };
        let leader = leader_to_name(context.broker, known, want.current_epoch);
        data.preferred_read_replica = leader.map_or(-1, |leader| leader.0);

        // kafka-python, which sends its last fetched epoch, stays with the follower after these
        // errors, and only follows a redirect that has no error.
        let is_ignored = matches!(
            data.error_code,
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::OFFSET_NOT_AVAILABLE
        );
        if is_ignored && leader.is_some() && want.last_fetched_epoch >= 0 {
            data.error_code = ErrorCode::NONE;
        }
        leader.is_some()
    }

    /// Adds the bytes of a response to the metrics.
    pub(super) fn count(&self, context: &Context, bytes: usize) {
        if bytes > 0 {
            let is_known = self.is_local || !self.brokers(context).is_empty();
            let rack = is_known.then_some(self.rack.as_str());
            let metrics = &context.metrics.racks;
            metrics.fetched(rack, self.is_local, bytes as u64);
        }
    }
}

/// Returns the leader epoch of the record before the fetch offset, if the log knows it. All
/// replicas that know it agree once that record is committed.
fn previous_epoch(replica: &Replica, want: &FetchPosition) -> Option<i32> {
    let term = replica.log().epoch_at(Offset(want.offset - 1))?;
    Some(term.epoch())
}

/// Returns whether the partition's followers may serve consumers.
fn may_use_followers(context: &Context, replica: &Replica) -> bool {
    !replica.is_restoring()
        && context.controller.read(|controller| {
            let topic = controller.topic_by_id(replica.id().topic);
            topic.is_some_and(|topic| !is_internal(&topic.name))
        })
}

/// Validates the client's leader epoch and fetch offset at an in-sync follower.
fn validate_position(
    state: FollowerState,
    marks: &Watermarks,
    want: &FetchPosition,
    read_committed: bool,
) -> Result<(), ErrorCode> {
    error::leader_epoch(Some(state.term), want.current_epoch)?;
    let offset = Offset(want.offset);
    let visible_end = match read_committed {
        true => marks.last_stable(),
        false => marks.high_watermark,
    };
    if offset < marks.log_start {
        // The log start offset is committed, so the leader agrees.
        Err(ErrorCode::OFFSET_OUT_OF_RANGE)
    } else if offset > state.log_end || (state.is_stalled && offset >= visible_end) {
        Err(ErrorCode::OFFSET_NOT_AVAILABLE)
    } else {
        Ok(())
    }
}

/// Returns the `known` leader if it is the one that the client knows. A client with another epoch
/// finds the leader in its metadata, and this broker's leader may have failed long ago.
fn leader_to_name(
    me: BrokerId,
    known: Option<(BrokerId, i32)>,
    client_epoch: i32,
) -> Option<BrokerId> {
    let (leader, epoch) = known?;
    (leader != me && epoch >= 0 && epoch == client_epoch).then_some(leader)
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::Term;

    use super::*;

    const NOT_AVAILABLE: Result<(), ErrorCode> = Err(ErrorCode::OFFSET_NOT_AVAILABLE);

    /// Validates a position in a log from 10 to 40 that is applied up to 30 and stable up to 20.
    fn validate(
        offset: i64,
        current_epoch: i32,
        is_stalled: bool,
        read_committed: bool,
    ) -> Result<(), ErrorCode> {
        let state = FollowerState {
            term: Term(3),
            log_end: Offset(40),
            is_stalled,
        };
        let mut marks = Watermarks {
            high_watermark: Offset(30),
            log_start: Offset(10),
            ..Default::default()
        };
        marks.transactions.first_open = Some(Offset(20));
        let want = FetchPosition {
            offset,
            max_bytes: 1,
            current_epoch,
            last_fetched_epoch: -1,
        };
        validate_position(state, &marks, &want, read_committed)
    }

    #[test]
    fn a_follower_only_declares_deleted_offsets_out_of_range() {
        let at = |offset| validate(offset, -1, false, false);
        assert_eq!(at(9), Err(ErrorCode::OFFSET_OUT_OF_RANGE));
        assert_eq!([10, 30, 31, 40].map(at), [Ok(()); 4]);
        assert_eq!([41, i64::MAX].map(at), [NOT_AVAILABLE; 2]);
    }

    #[test]
    fn a_stalled_follower_serves_its_records_but_lets_no_consumer_wait() {
        assert_eq!(validate(29, -1, true, false), Ok(()));
        assert_eq!(validate(30, -1, true, false), NOT_AVAILABLE);
        assert_eq!(validate(19, -1, true, true), Ok(()));
        assert_eq!(validate(20, -1, true, true), NOT_AVAILABLE);
    }

    #[test]
    fn a_follower_checks_the_leader_epoch() {
        let with = |epoch| validate(10, epoch, false, false);
        let epoch = Term(3).epoch();
        assert_eq!(with(epoch - 1), Err(ErrorCode::FENCED_LEADER_EPOCH));
        assert_eq!(with(epoch), Ok(()));
        assert_eq!(with(epoch + 1), Err(ErrorCode::UNKNOWN_LEADER_EPOCH));
    }

    #[test]
    fn a_consumer_is_only_sent_back_to_the_leader_that_it_knows() {
        let (me, leader) = (BrokerId(1), BrokerId(2));
        let named = [-1, 4, 5, 6].map(|epoch| leader_to_name(me, Some((leader, 5)), epoch));
        assert_eq!(named, [None, None, Some(leader), None]);
        assert_eq!(leader_to_name(me, Some((me, 5)), 5), None);
        assert_eq!(leader_to_name(me, None, 5), None);
    }
}
