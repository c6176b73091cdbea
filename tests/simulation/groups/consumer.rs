//! A member that speaks the consumer protocol (KIP-848): ConsumerGroupHeartbeat.
//!
//! The coordinator assigns partitions. To revoke a partition, a member stops reading it, commits,
//! and acknowledges the revocation. Only then may another member own the partition. A member of a
//! streams group does the same with the claims of [`super::streams`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::TopicPartitions;
use ottla_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use tokio::time::Instant;

use super::coordinator_client::{CoordinatorClient, REST};
use super::events::Joined;
use super::holds::Asked;
use super::member::{Identity, Kind, Me, Order, Reader, Spec, commit};
use super::streams::StreamThread;
use super::{GroupContext, HEARTBEAT, SESSION, TOPIC, partitions};
use crate::client::Lost;

const VERSION_HEARTBEAT: i16 = 1;
/// The special member epochs for joining, leaving, and leaving temporarily.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const AWAY: i32 = -2;
/// How long a coordinator waits for a member to revoke partitions. Longer than the session timeout.
const REVOCATION_MS: i32 = 3_000;
/// How long a static member retries joining while another member still holds its instance id.
const UNRELEASED_TIME_MAX: Duration = SESSION.saturating_mul(4);
/// The duration of a revocation, as a multiple of `Spec::thinks`. Long enough for a broker restart.
const GIVING_UP: u32 = 5;
/// The number of commits that a member still sends after leaving. `GHOST_REST` is the delay before
/// each.
const GHOST_COMMITS: usize = 8;
const GHOST_REST: Duration = Duration::from_millis(120);

struct Consumer {
    stage: GroupContext,
    spec: Spec,
    me: Me,
    line: CoordinatorClient,
    reader: Reader,
    /// Present in a streams group.
    thread: Option<StreamThread>,
    identity: Identity,
    /// The id of the topic, from the coordinator.
    topic: TopicId,
    /// The partitions that the member owns and reports in heartbeats.
    owned: BTreeSet<i32>,
    /// Whether the next heartbeat must include all fields, as required after a lost response.
    says_all: bool,
    /// Whether the next heartbeat is due at once, and reports the partitions.
    is_due: bool,
    before: Option<Before>,
}

/// The offsets of the partitions kept and revoked in the last revocation, at a possibly stale
/// epoch.
struct Before {
    identity: Identity,
    kept: BTreeMap<i32, i64>,
    given_up: BTreeMap<i32, i64>,
}

/// A member's next action after its membership ends.
enum Next {
    Join,
    End,
}

/// Runs a member until it is ordered to leave or is fenced by its replacement.
pub async fn live(stage: GroupContext, spec: Spec, me: Me) {
    let line = CoordinatorClient::new(&stage, &spec.name, spec.group);
    let reader = Reader::new(&stage, &spec.name, spec.group);
    let identity = Identity {
        member: spec.id.clone(),
        instance: spec.instance.clone(),
        generation: JOIN,
        life: 0,
        knows_epochs: true,
    };
    let mut member = Consumer {
        thread: (spec.kind == Kind::Streams).then(|| StreamThread::new(&stage, &spec)),
        stage,
        spec,
        me,
        line,
        reader,
        identity,
        topic: TopicId([0; 16]),
        owned: BTreeSet::new(),
        says_all: true,
        is_due: false,
        before: None,
    };
    let mut before = None;
    while let Next::Join = member.membership(before.take()).await {
        before = Some((member.identity.clone(), member.reader.positions()));
        member.abandon();
        member.identity.life += 1;
    }
    member.abandon();
    member.me.status().gone = true;
}

impl Consumer {
    /// Takes part until the membership is over. `before` has the identity and offsets of the
    /// previous one.
    async fn membership(&mut self, before: Option<(Identity, BTreeMap<i32, i64>)>) -> Next {
        self.reader.own(&BTreeSet::new());
        if let Some(next) = self.join().await {
            return next;
        }
        // Commits as the previous membership, as a late thread of the client may.
        if let Some((identity, positions)) = before.filter(|(_, positions)| !positions.is_empty()) {
            let _ = commit(
                &self.stage,
                &mut self.line,
                self.spec.group,
                &identity,
                &positions,
            )
            .await;
        }
        self.work().await
    }

    /// Records that the member has given up all partitions.
    fn abandon(&mut self) {
        self.stage
            .log
            .lock()
            .abandons(self.spec.group, &self.identity.member);
        self.owned.clear();
        self.before = None;
        self.me.status().owned = None;
    }

    async fn join(&mut self) -> Option<Next> {
        let (began, mut forces) = (Instant::now(), None);
        self.identity.generation = JOIN;
        self.says_all = true;
        loop {
            if let Some(order) = self.me.order()
                && let Some(next) = self.obey(order).await
            {
                return Some(next);
            }
            if let Some(instance) = &self.spec.instance
                && forces.is_none()
                && self.thread.is_none()
            {
                forces = Some(self.stage.log.lock().forces(
                    self.spec.group,
                    instance,
                    &self.identity.member,
                ));
            }
            let asked = self.stage.log.lock().ask();
            let Ok(response) = self.call(JOIN).await else {
                tokio::time::sleep(REST).await;
                continue;
            };
            let code = response.error_code;
            if matches!(code, ErrorCode::NONE | ErrorCode::UNRELEASED_INSTANCE_ID)
                && let Some(number) = forces.take()
            {
                self.stage.log.lock().has_forced(number, !code.is_error());
            }
            match code {
                ErrorCode::NONE => {
                    self.is_told(&response, asked).await;
                    return None;
                }
                ErrorCode::UNRELEASED_INSTANCE_ID if began.elapsed() > UNRELEASED_TIME_MAX => {
                    return Some(Next::End);
                }
                ErrorCode::UNRELEASED_INSTANCE_ID => {}
                ErrorCode::FENCED_MEMBER_EPOCH => {
                    let what = format!(
                        "stuck-group: {} joins anew, and is told that it has to",
                        self.spec.name
                    );
                    self.stage.log.lock().wrong(what);
                }
                code => {
                    if let Some(Next::End) = self.refused(code) {
                        return Some(Next::End);
                    }
                }
            }
            tokio::time::sleep(REST).await;
        }
    }

    async fn call(&mut self, epoch: i32) -> Result<ConsumerGroupHeartbeatResponse, Lost> {
        let request = self.request(epoch);
        match &mut self.thread {
            Some(thread) => thread.call(&mut self.line, request).await,
            None => self.line.call(VERSION_HEARTBEAT, request).await,
        }
    }

    fn request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.spec.group.into(),
            member_id: self.identity.member.as_str().into(),
            member_epoch: epoch,
            instance_id: self.spec.instance.as_deref().map(Into::into),
            ..Default::default()
        };
        if epoch >= JOIN && self.says_all {
            request.rebalance_timeout_ms = REVOCATION_MS;
            request.subscribed_topic_names = Some(vec![TOPIC.name.into()]);
        }
        if epoch >= JOIN && (self.says_all || self.is_due) {
            // From now on the member has only the partitions that it reports.
            self.stage
                .log
                .lock()
                .keeps(self.spec.group, &self.identity.member, &self.owned);
            let partitions: Vec<i32> = self.owned.iter().copied().collect();
            let owned = (!partitions.is_empty()).then_some(TopicPartitions {
                topic_id: self.topic,
                partitions,
            });
            request.topic_partitions = Some(owned.into_iter().collect());
        }
        request
    }

    /// Reads, commits and sends heartbeats until the membership is over.
    async fn work(&mut self) -> Next {
        let (mut beat, mut committed) = (Instant::now(), Instant::now());
        loop {
            if let Some(order) = self.me.order()
                && let Some(next) = self.obey(order).await
            {
                return next;
            }
            if self.is_due || beat.elapsed() >= HEARTBEAT {
                beat = Instant::now();
                if let Some(next) = self.heartbeat().await {
                    return next;
                }
            }
            // A request that was lost is repeated in the next round.
            let _ = self.reader.read(&mut self.line).await;
            if committed.elapsed() >= self.spec.commits_every {
                committed = Instant::now();
                if let Some(next) = self.commit().await {
                    return next;
                }
            }
        }
    }

    async fn heartbeat(&mut self) -> Option<Next> {
        let asked = self.stage.log.lock().ask();
        let Ok(response) = self.call(self.identity.generation).await else {
            // The coordinator may have missed the request, or the member the reply.
            self.says_all = true;
            return None;
        };
        if response.error_code.is_error() {
            return self.refused(response.error_code);
        }
        self.is_told(&response, asked).await;
        self.commit_as_before().await
    }

    /// Applies a successful heartbeat response.
    async fn is_told(&mut self, response: &ConsumerGroupHeartbeatResponse, asked: Asked) {
        (self.says_all, self.is_due) = (false, false);
        let (group, epoch) = (self.spec.group, response.member_epoch);
        let before = std::mem::replace(&mut self.identity.generation, epoch);
        self.reader.identify(&self.identity);
        let Identity { member, life, .. } = self.identity.clone();
        {
            let mut events = self.stage.log.lock();
            events.is_alive(group, &member, asked);
            if before != epoch {
                let told = events.now();
                let joined = Joined {
                    group,
                    generation: epoch,
                    leader: None,
                    member,
                    life,
                    sent: asked.at,
                    told,
                };
                events.joined.push(joined);
            }
        }
        if let Some(assignment) = &response.assignment {
            let mut given = BTreeSet::new();
            for of_topic in &assignment.topic_partitions {
                self.topic = of_topic.topic_id;
                given.extend(of_topic.partitions.iter().copied());
            }
            self.reconcile(&given, asked).await;
        }
        let mut status = self.me.status();
        (status.member, status.generation) = (self.identity.member.clone(), epoch);
        status.owned = Some(&self.owned & &partitions());
        if let Some(thread) = &self.thread {
            status.tasks.clone_from(&thread.tasks);
        }
    }

    /// Adds newly assigned partitions and revokes unassigned ones. An immediate heartbeat then
    /// reports both changes.
    async fn reconcile(&mut self, given: &BTreeSet<i32>, asked: Asked) {
        self.stage.log.lock().holds(
            self.spec.group,
            &self.identity.member,
            self.identity.generation,
            given,
            asked,
        );
        let lost: BTreeSet<i32> = self.owned.difference(given).copied().collect();
        if !lost.is_empty() {
            self.stage.log.lock().revoked += 1;
            // Revocation takes some time and ends with a commit.
            tokio::time::sleep(self.spec.thinks * GIVING_UP).await;
            let _ = self.reader.commit(&mut self.line, &self.identity).await;
            let (given_up, kept) = self
                .reader
                .positions()
                .into_iter()
                .partition(|(it, _)| lost.contains(it));
            self.before = Some(Before {
                identity: self.identity.clone(),
                kept,
                given_up,
            });
        }
        self.reader.change(&(given & &partitions()));
        self.is_due = *given != self.owned;
        self.owned.clone_from(given);
    }

    /// Commits at the previous epoch, as a slow client thread might. Offsets of retained partitions
    /// may be accepted (KIP-1251), but offsets of revoked partitions must be rejected.
    async fn commit_as_before(&mut self) -> Option<Next> {
        let is_over = |before: &mut Before| before.identity.generation < self.identity.generation;
        let Before {
            identity,
            kept,
            given_up,
        } = self.before.take_if(is_over)?;
        for offsets in [given_up, kept] {
            if !offsets.is_empty() {
                let _ = commit(
                    &self.stage,
                    &mut self.line,
                    self.spec.group,
                    &identity,
                    &offsets,
                )
                .await;
            }
        }
        None
    }

    async fn commit(&mut self) -> Option<Next> {
        let code = self
            .reader
            .commit(&mut self.line, &self.identity)
            .await?
            .ok()?;
        // A commit is retried while the coordinator's metadata is behind (decision 8).
        if code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
            return None;
        }
        if !code.is_error() {
            self.me.status().acked += 1;
        }
        self.refused(code)
    }

    /// Handles an error code and returns the member's next action, if any.
    fn refused(&mut self, code: ErrorCode) -> Option<Next> {
        let identity = &self.identity;
        let mut events = self.stage.log.lock();
        events.refused(self.spec.group, identity, code);
        match code {
            ErrorCode::NONE => None,
            ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => {
                drop(events);
                self.line.hang_up();
                None
            }
            ErrorCode::STALE_MEMBER_EPOCH => {
                // The member has missed an epoch. The reply to its next heartbeat says what has
                // changed.
                (self.says_all, self.is_due) = (true, true);
                None
            }
            // The group may have become a classic group after its last consumer protocol member
            // left.
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::GROUP_ID_NOT_FOUND => {
                events.fenced += 1;
                Some(Next::Join)
            }
            ErrorCode::FENCED_INSTANCE_ID => {
                events.fenced += 1;
                Some(Next::End)
            }
            code => {
                events.wrong(format!("{} was told {code:?}", self.spec.name));
                None
            }
        }
    }

    async fn obey(&mut self, order: Order) -> Option<Next> {
        let next = match order {
            Order::Pause(time) => {
                tokio::time::sleep(time).await;
                self.commit().await
            }
            Order::Leave => {
                self.leave().await;
                Some(Next::End)
            }
            Order::Away => {
                self.go_away().await;
                Some(Next::End)
            }
            // As if the request to leave was lost.
            Order::Again => Some(Next::Join),
        };
        self.me.obeyed();
        next
    }

    async fn leave(&mut self) {
        self.me.status().gone = true;
        self.stage
            .log
            .lock()
            .keeps(self.spec.group, &self.identity.member, &BTreeSet::new());
        if let Ok(response) = self.call(LEAVE).await
            && !response.error_code.is_error()
        {
            self.stage.log.lock().is_out(
                self.spec.group,
                &self.identity.member,
                self.identity.life,
            );
        }
        for _ in 0..GHOST_COMMITS {
            tokio::time::sleep(GHOST_REST).await;
            let _ = self.reader.commit(&mut self.line, &self.identity).await;
        }
    }

    /// Leaves the group temporarily, and retries until the coordinator responds.
    async fn go_away(&mut self) {
        self.abandon();
        loop {
            if let Ok(response) = self.call(AWAY).await {
                match response.error_code {
                    ErrorCode::NONE => {
                        self.stage.log.lock().is_out(
                            self.spec.group,
                            &self.identity.member,
                            self.identity.life,
                        );
                        return;
                    }
                    ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => {
                        self.line.hang_up()
                    }
                    // The member was removed or replaced already.
                    _ => return,
                }
            }
            tokio::time::sleep(REST).await;
        }
    }
}
