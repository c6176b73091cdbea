//! Gives a record's last delivery to a member that holds nothing else on any broker, so that only
//! the record's own failure makes it a dead letter (decision 28).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};
use ottla_protocol::value::Text;
use ottla_raft::transport::link::Link;
use ottla_rpc::queue_calls::{self, MemberActivity};
use tokio::time::{Duration, Instant};

use crate::delivery::Fetcher;
use crate::environment::GroupView;
use crate::mailbox::PendingFetch;
use crate::partition::GroupAccess;
use crate::queues::Queues;
use crate::sessions::{Isolation, ShareSession, Stage};
use crate::span::{LockKind, MemberId};

/// Added to the lock duration, so that the locks that a member does not renew expire first.
const LOCK_MARGIN: Duration = Duration::from_secs(1);
/// For how many more lock durations a member that seems to hang leaves a last delivery to others.
const HUNG_LOCK_DURATIONS: u64 = 10;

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

    /// Returns whether another broker's reservation keeps a member from getting records here.
    pub(crate) fn yields_to(&self, broker: BrokerId, is_isolating: bool) -> bool {
        !is_isolating || broker < self.environment.node.me()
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
        while let Some((broker, number)) = self.reservations.first(&session.group, session.member)
            && self.yields_to(broker, is_isolating)
        {
            // Even after the reservation, that broker probably has more last deliveries.
            fetch.is_held_back = true;
            if let Some(link) = self.link(broker)
                && let call =
                    queue_calls::reserves_member(&link, &session.group, &session.member_name)
                && Box::pin(call).await.unwrap_or(false)
            {
                return true;
            }
            self.reservations.remove(number);
        }
        false
    }

    /// A broker that does not respond delivers nothing either, so it counts as not using the member.
    fn link(&self, broker: BrokerId) -> Option<Arc<Link>> {
        let node = &self.environment.node;
        node.peers().link(broker).filter(|_| node.is_alive(broker))
    }

    /// Reserves a member for a partition's next record. Returns whether it may get the record now.
    pub(crate) async fn isolate(
        &self,
        session: &ShareSession,
        fetcher: Fetcher,
        view: &GroupView,
        id: PartitionId,
    ) -> bool {
        let until = {
            let mut state = session.state.lock();
            let waiting = state.isolation.filter(|it| it.stage != Stage::Delivered);
            let until = waiting.map_or_else(|| isolation_deadline(view), |it| it.until);
            state.isolation = Some(Isolation {
                partition: id,
                until,
                stage: Stage::Acquiring,
            });
            until
        };

        let (node, now) = (&self.environment.node, Instant::now());
        let mut activities = vec![self.activity(session.member, Some(session))];
        if fetcher.kind == LockKind::Local && !node.flaws().has(Flaw::QueueLastAttemptNotIsolated) {
            let calls = self
                .other_brokers(session, view)
                .into_iter()
                .map(|broker| async move {
                    let (link, member) = (self.link(broker)?, &session.member_name);
                    queue_calls::reserve_member(&link, &session.group, member, node.me())
                        .await
                        .ok()
                });
            activities.extend(join_all(calls).await.into_iter().flatten());
        }

        let acknowledged = session.state.lock().last_acknowledgement;
        let mut expiries = activities.iter().filter_map(|it| it.since_expiry);
        if expiries.any(|since| acknowledged.is_none_or(|at| at.elapsed() > since)) {
            // The member may only have lost a response, so the wait must end.
            return until <= now && self.has_no_other_taker(view, id, now - until);
        }

        let holds = activities.iter().any(|it| it.holds_records);
        let renews_until = &mut session.state.lock().renews_others_until;
        if !holds || until <= now {
            *renews_until = holds.then(|| isolation_deadline(view));
        }
        !holds || *renews_until > Some(now)
    }

    /// Returns whether a partition has only one member, or the others leave its records waiting.
    fn has_no_other_taker(&self, view: &GroupView, id: PartitionId, waited: Duration) -> bool {
        let wait_ms = u64::from(view.config.lock_ms.unsigned_abs()) * HUNG_LOCK_DURATIONS;
        let check = |GroupAccess { group, now, .. }: GroupAccess<'_>| {
            group.delivery.member_count() <= 1
                || (waited >= Duration::from_millis(wait_ms)
                    && group.delivery.last_acquisition().after(wait_ms) <= now.moment)
        };
        self.loaded(id)
            .and_then(|it| it.with_group(&view.name, check))
            == Some(true)
    }

    /// Returns the other brokers from which a member can get records, or got them before a leader
    /// change.
    fn other_brokers(&self, session: &ShareSession, view: &GroupView) -> BTreeSet<BrokerId> {
        if let Some((version, brokers)) = &session.state.lock().other_brokers
            && *version == view.version
        {
            return brokers.clone();
        }
        let mut brokers = BTreeSet::new();
        self.environment.controller.read(|metadata| {
            for topic in metadata.queues().topics_of(&session.group) {
                let replicas = (0..)
                    .map(PartitionIndex)
                    .map_while(|partition| metadata.replicas(PartitionId { topic, partition }));
                brokers.extend(replicas.flatten().map(|it| it.broker));
            }
        });
        brokers.remove(&self.environment.node.me());
        session.state.lock().other_brokers = Some((view.version, brokers.clone()));
        brokers
    }

    fn activity(&self, member: MemberId, session: Option<&ShareSession>) -> MemberActivity {
        // This comes first, because it also ends the locks that are due.
        let holds_records = session.is_some_and(|it| self.holding_since(it).is_some());
        let now = self.environment.now().moment;
        let mut suspects = self.environment.suspects.lock();
        MemberActivity {
            holds_records: holds_records
                || (session.is_none() && suspects.has_crashed(member, now)),
            since_expiry: suspects
                .expiry(member)
                .map(|at| Duration::from_millis(now.0.saturating_sub(at.0))),
        }
    }

    /// Records another broker's reservation, and returns what this broker knows of the member.
    pub(crate) fn add_reservation(
        &self,
        group: &Text,
        member: &Text,
        by: BrokerId,
    ) -> MemberActivity {
        let id = MemberId::of(member);
        self.reservations.add(group.clone(), id, by, || {
            self.activity(id, self.find_session(group, member).as_deref())
        })
    }

    pub(crate) fn is_isolating(&self, group: &Text, member: &Text) -> bool {
        self.find_session(group, member)
            .is_some_and(|it| self.isolation(&it).is_some())
    }
}
