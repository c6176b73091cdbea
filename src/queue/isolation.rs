//! Gives a record's last delivery to a member that holds nothing else on any broker, so that only
//! the record's own failure makes it a dead letter (decision 36).

use std::collections::BTreeSet;

use futures::future::join_all;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};
use ottla_protocol::value::Text;
use ottla_rpc::queue_calls;
use tokio::time::{Duration, Instant};

use crate::delivery::Fetcher;
use crate::environment::GroupView;
use crate::mailbox::PendingFetch;
use crate::queues::Queues;
use crate::sessions::{Isolation, ShareSession, Stage};
use crate::span::{LockKind, MemberId};

/// Added to the lock duration, so that the locks that a member does not renew expire first.
const LOCK_MARGIN: Duration = Duration::from_secs(1);
/// For how many more lock durations a member that seems to hang leaves a last delivery to others.
const HUNG_LOCK_DURATIONS: u32 = 10;

pub(crate) fn isolation_deadline(view: &GroupView) -> Instant {
    Instant::now() + Duration::from_millis(view.config.lock_ms.unsigned_abs().into()) + LOCK_MARGIN
}

impl Queues {
    /// Returns the last delivery that a member waits for or holds on this broker.
    fn isolation(&self, session: &ShareSession) -> Option<Isolation> {
        let isolation = session.state.lock().isolation?;
        let is_fetched = session.contains(isolation.partition);
        let is_needed = self.loaded(isolation.partition).and_then(|partition| {
            partition.with_group(&session.group, |it| match isolation.stage {
                Stage::Acquiring => true,
                Stage::Delivered => it.group.delivery.held_by(session.member) > 0,
                Stage::Waiting => {
                    is_fetched && it.has_work() && it.group.delivery.needs_isolation()
                }
            })
        });
        if is_needed != Some(true) {
            session
                .state
                .lock()
                .isolation
                .take_if(|it| *it == isolation);
            return None;
        }
        (Instant::now() < isolation.until).then_some(isolation)
    }

    /// Returns another broker's reservation that keeps a member from getting records here.
    pub(crate) fn blocking_reservation(
        &self,
        session: &ShareSession,
        is_isolating: bool,
    ) -> Option<(BrokerId, u64)> {
        let first = self
            .reservations
            .lock()
            .first(&session.group, session.member);
        first.filter(|(broker, _)| !is_isolating || *broker < self.environment.node.me())
    }

    /// Returns whether a last delivery on this broker keeps a member from a partition's records.
    pub(crate) fn is_isolated_from(&self, session: &ShareSession, id: PartitionId) -> bool {
        self.isolation(session)
            .is_some_and(|it| it.stage == Stage::Delivered || it.partition != id)
    }

    /// Returns whether another broker still reserves a member, which then gets no records here.
    pub async fn is_reserved_elsewhere(
        &self,
        session: &ShareSession,
        fetch: &mut PendingFetch,
    ) -> bool {
        let is_isolating = self.isolation(session).is_some();
        while let Some((broker, number)) = self.blocking_reservation(session, is_isolating) {
            // Even after the reservation, that broker probably has more last deliveries.
            fetch.is_held_back = true;
            if Box::pin(self.ask(broker, session, None)).await {
                return true;
            }
            self.reservations.lock().remove(number);
        }
        false
    }

    /// A broker that does not respond delivers nothing either, so it counts as not using the member.
    async fn ask(&self, broker: BrokerId, session: &ShareSession, by: Option<BrokerId>) -> bool {
        let node = &self.environment.node;
        let Some(link) = node.peers().link(broker).filter(|_| node.is_alive(broker)) else {
            return false;
        };
        let call = queue_calls::reservation(&link, &session.group, &session.member_name, by);
        call.await.unwrap_or(false)
    }

    /// Reserves a member for a partition's next record. Returns whether it may get the record now.
    pub(crate) async fn isolate(
        &self,
        session: &ShareSession,
        fetcher: Fetcher,
        view: &GroupView,
        id: PartitionId,
    ) -> bool {
        let lock = Duration::from_millis(view.config.lock_ms.unsigned_abs().into());
        let extra = lock * HUNG_LOCK_DURATIONS * u32::from(self.hangs_beside_others(session, id));
        let is_overdue = {
            let mut state = session.state.lock();
            let waiting = state.isolation.filter(|it| it.stage != Stage::Delivered);
            let until = waiting.map_or_else(|| isolation_deadline(view), |it| it.until);
            state.isolation = Some(Isolation {
                partition: id,
                until,
                stage: Stage::Acquiring,
            });
            until + extra <= Instant::now()
        };

        let node = &self.environment.node;
        let mut holds = self.is_busy(session);
        if fetcher.kind == LockKind::Local
            && view.counts_outcomes
            && !node.flaws().has(Flaw::QueueLastAttemptNotIsolated)
        {
            let others = self.other_leaders(&session.group).into_iter();
            let calls = others.map(|broker| self.ask(broker, session, Some(node.me())));
            holds |= join_all(calls).await.contains(&true);
        }
        let renews_until = &mut session.state.lock().renews_others_until;
        if !holds || is_overdue {
            *renews_until = holds.then(|| isolation_deadline(view));
        }
        !holds || is_overdue || (extra.is_zero() && *renews_until > Some(Instant::now()))
    }

    /// Returns whether a member has let its locks expire, and others fetch the partition.
    fn hangs_beside_others(&self, session: &ShareSession, id: PartitionId) -> bool {
        let members = self
            .loaded(id)
            .and_then(|it| it.with_group(&session.group, |it| it.group.delivery.member_count()));
        members > Some(1) && self.holding_since(session).is_none() && self.is_busy(session)
    }

    /// Returns the other brokers from which a group's members can get records.
    fn other_leaders(&self, group: &Text) -> BTreeSet<BrokerId> {
        let node = &self.environment.node;
        let (topics, brokers): (Vec<_>, _) = self.environment.controller.read(|metadata| {
            let topics = metadata
                .queues()
                .topics_of(group)
                .filter_map(|id| metadata.topic_by_id(id));
            (
                topics.map(|it| (it.id, it.partitions.len())).collect(),
                metadata.brokers().count(),
            )
        });
        let mut partitions = topics.into_iter().flat_map(|(topic, count)| {
            (0..).take(count).map(move |index| PartitionId {
                topic,
                partition: PartitionIndex(index),
            })
        });
        let mut leaders = BTreeSet::from([node.me()]);
        while leaders.len() < brokers
            && let Some(id) = partitions.next()
        {
            leaders.extend(node.leader(id).map(|it| it.0));
        }
        leaders.remove(&node.me());
        leaders
    }

    /// Records another broker's reservation, and returns whether the member holds records here. A
    /// concurrent fetch takes the same two steps in the opposite order, so one sees the other.
    pub(crate) fn add_reservation(&self, group: &Text, member: &Text, by: BrokerId) -> bool {
        let (id, now) = (MemberId::of(member), self.environment.now().moment);
        self.reservations.lock().add(group.clone(), id, by);
        self.find_session(group, member)
            .is_some_and(|it| self.is_busy(&it))
            || self.reservations.lock().has_crashed(id, now)
    }

    pub(crate) fn is_isolating(&self, group: &Text, member: &Text) -> bool {
        self.find_session(group, member)
            .is_some_and(|it| self.isolation(&it).is_some())
    }
}
