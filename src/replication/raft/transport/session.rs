//! The leader's side of a session, which pipelines openraft's requests and returns the responses in
//! order.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use ottla_base::flaws::Flaw;
use ottla_base::ids::Term;
use tokio::time::{Instant, Sleep};

use super::append_stream::{Session, matched_index};
use super::commits::{NOTICE_DELAY, NoticePolicy};
use super::link::{Budget, Link};
use super::proto::append_reply::Outcome;
use super::proto::refusal::Reason;
use super::proto::{self, AppendFrame};
use super::read_budget::reading_for;
use super::route::Route;
use super::wire::{self, Target};
use super::{FRAME_BYTES, MESSAGE_BYTES_MAX};
use crate::shard;
use crate::types::TypeConfig;

/// The maximum number of in-flight requests per session. This is as many as the follower's core
/// processes in one batch.
const REQUESTS_MAX: usize = 64;
/// The follower's throttle exempts smaller requests that bring a learner up to date.
const UNTHROTTLED_BYTES_MAX: usize = 64 << 10;
/// A session with more bytes than this in flight is considered to be catching up.
const LIVE_BYTES_MAX: usize = 1 << 20;
/// The response to a larger request is always handled immediately.
const ROUTINE_BYTES_MAX: usize = 16 << 10;
/// The limit on in-flight bytes per session.
const BYTES_MAX: usize = 8 << 20;
/// A peer is considered unreachable if it does not respond to a request within this time, which is
/// far longer than a slow disk sync.
const PATIENCE: Duration = Duration::from_secs(10);

/// A response, or the error that ended the session.
pub(super) type Answer = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

type Waiting = Pin<Box<dyn Future<Output = Budget> + Send>>;

struct Sent {
    /// The commit index that the request carried.
    committed: u64,
    bytes: usize,
    is_routine: bool,
    at: Instant,
    _budget: Arc<Budget>,
}

struct State<S> {
    /// Reopened when the previous session can no longer carry requests, so that a peer that has
    /// recovered is retried on a new connection.
    session: Option<Session>,
    /// The link that `session` uses.
    link: Option<Arc<Link>>,
    requests: Option<S>,
    route: Arc<Route>,
    /// The target, which is sent only in the first frame of a session.
    target: Option<Target>,
    /// The next request, while it waits for the throttle and the in-flight budget.
    next: Option<(Box<AppendFrame>, usize, Waiting)>,
    /// Whether the session can continue without the response to that request.
    is_next_routine: bool,
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// The timer for response timeouts. It is reset when it fires rather than for every request.
    watch: Pin<Box<Sleep>>,
    notices: NoticePolicy,
    /// A delayed commit notice (a request without entries) and its deadline. openraft matches
    /// responses by log id, so it does not need a response to a notice that is superseded.
    notice: Option<AppendEntriesRequest<TypeConfig>>,
    notice_due: Pin<Box<Sleep>>,
    over: bool,
}

enum Event {
    Reply(Option<super::proto::AppendReply>),
    Allowed(Budget),
    Request(Option<AppendEntriesRequest<TypeConfig>>),
    NoticeDue,
    Silence,
}

/// Sends `requests` to the target of `route` and yields the responses.
pub(super) fn run<'s, S>(route: Route, requests: S) -> BoxStream<'s, Answer>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    let state = State {
        session: None,
        link: None,
        requests: Some(requests),
        target: None,
        route: Arc::new(route),
        next: None,
        is_next_routine: false,
        sent: VecDeque::new(),
        sent_bytes: 0,
        watch: Box::pin(tokio::time::sleep(PATIENCE)),
        notices: NoticePolicy::default(),
        notice: None,
        notice_due: Box::pin(tokio::time::sleep(NOTICE_DELAY)),
        over: false,
    };
    // The state moves with every response, so it is boxed.
    futures::stream::unfold(Box::new(state), |mut state| async move {
        let answer = state.answer().await?;
        Some((answer, state))
    })
    .boxed()
}

impl<S> State<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    async fn answer(&mut self) -> Option<Answer> {
        if self.over {
            return None;
        }
        loop {
            if self.requests.is_none()
                && self.notice.is_none()
                && self.next.is_none()
                && self.sent.is_empty()
            {
                return None;
            }
            let event = poll_fn(|context| self.poll_event(context)).await;
            shard::note_event(self.can_core_wait(&event));
            if let Event::Request(Some(request)) = &event
                && let Some(committed) = &request.leader_commit
            {
                self.route.commits.issued(committed.index());
            }
            match event {
                Event::Reply(Some(reply)) => {
                    let sent = self.sent.pop_front();
                    self.sent_bytes -= sent.as_ref().map_or(0, |sent| sent.bytes);
                    self.notices.is_prompt = reply.wants_prompt_commits;
                    if self.notices.is_prompt && self.notice.is_some() {
                        self.notice_due.as_mut().reset(Instant::now());
                    }
                    if matches!(&reply.outcome, Some(Outcome::Refusal(it)) if it.reason() == Reason::Full)
                    {
                        let Target { group, replica } = self.route.target;
                        self.route.votes.refused_as_full(group, replica.broker);
                    }
                    return Some(match wire::result(reply) {
                        Ok(result) => {
                            self.route.is_refused.store(false, Ordering::Relaxed);
                            self.over = result.is_err();
                            if let Some(sent) = sent.filter(|_| result.is_ok()) {
                                self.route.commits.acknowledged(sent.committed);
                            }
                            Ok(result)
                        }
                        Err(refused) => self.end(&refused),
                    });
                }
                Event::Reply(None) => return Some(self.end("the connection was lost")),
                Event::Silence => {
                    self.session.iter().for_each(Session::close_stream);
                    return Some(self.end("timed out waiting for a response"));
                }
                Event::Allowed(budget) => {
                    let (frame, bytes, _) = self.next.take().expect("it was waited for");
                    if let Err(why) = self.send(*frame, bytes, budget) {
                        return Some(self.end(why));
                    }
                }
                Event::Request(None) => self.requests = None,
                Event::Request(Some(request)) if self.notices.may_delay(&request) => {
                    // A newer notice replaces the pending one but keeps the original deadline.
                    if self.notice.replace(request).is_none() {
                        let due = Instant::now() + NOTICE_DELAY;
                        self.notice_due.as_mut().reset(due);
                    }
                }
                Event::NoticeDue if self.route.peers.flaws().has(Flaw::CommitNoticeDropped) => {
                    self.notice = None;
                }
                Event::NoticeDue => {
                    let notice = self.notice.take().expect("it was waited for");
                    if let Err(why) = self.prepare(notice) {
                        return Some(self.end(why));
                    }
                }
                Event::Request(Some(request)) => {
                    self.notice = None;
                    if let Err(why) = self.prepare(request) {
                        return Some(self.end(why));
                    }
                }
            }
        }
    }

    /// Returns whether the event gives the Raft core nothing to commit or decide.
    fn can_core_wait(&self, event: &Event) -> bool {
        let Some(wakeups) = &self.route.wakeups else {
            return false;
        };
        match event {
            Event::Request(Some(request)) => {
                self.notices.may_delay(request) || self.notices.is_routine(request)
            }
            Event::Reply(Some(reply)) => {
                self.sent.front().is_some_and(|sent| sent.is_routine)
                    && matched_index(reply).is_some_and(|index| wakeups.is_committed(index))
            }
            _ => false,
        }
    }

    fn send(
        &mut self,
        frame: AppendFrame,
        bytes: usize,
        budget: Budget,
    ) -> Result<(), &'static str> {
        let budget = Arc::new(budget);
        let committed = frame.committed.as_ref().map_or(0, |id| id.index);
        let is_waiting = !self.is_next_routine || !self.sent.is_empty();
        let send = |session: &Session| session.send(frame, budget.clone(), is_waiting);
        if !self.session.as_ref().is_some_and(send) {
            return Err("the connection was lost");
        }
        self.sent.push_back(Sent {
            committed,
            bytes,
            is_routine: self.is_next_routine,
            at: Instant::now(),
            _budget: budget,
        });
        self.sent_bytes += bytes;
        Ok(())
    }

    /// Sends a request, or stages it if it has to wait. Fails with the reason why it cannot be sent.
    fn prepare(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<(), &'static str> {
        let broker = self.route.target.replica.broker;
        if self.session.is_none() && self.route.votes.is_down(broker) {
            return Err("the broker is down");
        }
        let fills = self.route.fills(&request);
        let is_backlog = self.route.lags_by(&request, 0);
        self.reopen_if_needed();
        let (Some(session), Some(link)) = (&self.session, &self.link) else {
            return Err("the broker's address is unknown");
        };
        let term = Term(request.vote.leader_id.term);
        if (self.target).is_some_and(|target| !self.route.votes.may_lead(target.group, term)) {
            return Err("this broker's data directory was reverted");
        }
        let is_routine = self.notices.is_routine(&request);
        self.notices.sending(&request);
        let mut frame = wire::put_append(session.number(), request);
        frame.target = self.target.take().map(|target| {
            let held = (self.route.votes).acknowledged(target.group, target.replica, term);
            proto::Target {
                acknowledged: held.map(|it| it.0),
                ..target.into()
            }
        });
        if frame.target.is_some()
            && let Some((_, witness)) = self.route.peers.witness.get()
        {
            frame.evidence = witness.evidence_about(broker).map(Box::new);
        }
        let bytes = wire::size_bytes(&frame);
        if bytes + FRAME_BYTES > MESSAGE_BYTES_MAX {
            // Sending it would break the stream for all groups. Entries this large can no longer be
            // written.
            return Err("an entry is too large to be sent");
        }
        // A response that is held back also holds its request's budget.
        self.is_next_routine = is_routine && bytes <= ROUTINE_BYTES_MAX;
        let catches_up = self.sent_bytes + bytes > LIVE_BYTES_MAX;
        // A few entries can be many megabytes, so the follower's throttle applies to any backlog.
        let is_bulk = (is_backlog || bytes > UNTHROTTLED_BYTES_MAX) && self.route.is_new_replica();
        let reserved = is_bulk
            .then(|| Arc::clone(&self.route))
            .and_then(|route| link.reserve(route.target.group, bytes, move || route.is_voter()));
        if !(fills || catches_up || reserved.is_some())
            && let Some(budget) = link.try_budget(bytes)
        {
            return self.send(frame, bytes, budget);
        }
        let pace = fills.then(|| self.route.peers.pace().take(bytes));
        let budget = link.budget(bytes, catches_up);
        let waiting = async move {
            if let Some(turn) = pace {
                turn.await;
            }
            if let Some(reserved) = reserved {
                reserved.await;
            }
            budget.await
        };
        self.next = Some((Box::new(frame), bytes, Box::pin(waiting)));
        Ok(())
    }

    /// Opens a session if there is none. With no requests in flight, also replaces a session that
    /// has ended.
    fn reopen_if_needed(&mut self) {
        let Route { peers, target, .. } = &*self.route;
        if self.sent.is_empty() && self.session.as_ref().is_none_or(Session::is_over) {
            self.link = peers.link(target.replica.broker);
            self.session = self.link.as_ref().map(|link| {
                let stream = peers.append_stream(link, target.group);
                stream.session(self.route.wakeups.clone())
            });
            self.target = Some(*target);
        }
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        if self.requests.is_none() && self.notice.is_some() {
            return Poll::Ready(Event::NoticeDue);
        }
        // Do not report a stream that broke while idle. After a failure, openraft backs off before
        // the next request but not before opening the next stream, so it would retry in a busy
        // loop.
        if (!self.sent.is_empty() || self.next.is_some())
            && let Some(session) = &mut self.session
            && let Poll::Ready(reply) = session.replies.poll_recv(context)
        {
            return Poll::Ready(Event::Reply(reply));
        }

        if let Some((_, _, waiting)) = &mut self.next {
            if let Poll::Ready(budget) = waiting.as_mut().poll(context) {
                return Poll::Ready(Event::Allowed(budget));
            }
        } else if self.sent.len() < REQUESTS_MAX
            && self.sent_bytes < BYTES_MAX
            && let Some(requests) = &mut self.requests
            && let Poll::Ready(request) =
                reading_for(&self.route, || requests.poll_next_unpin(context))
        {
            return Poll::Ready(Event::Request(request));
        }

        if self.notice.is_some() && self.notice_due.as_mut().poll(context).is_ready() {
            return Poll::Ready(Event::NoticeDue);
        }
        while let Some(oldest) = self.sent.front()
            && self.watch.as_mut().poll(context).is_ready()
        {
            let due = oldest.at + PATIENCE;
            if due <= Instant::now() {
                return Poll::Ready(Event::Silence);
            }
            self.watch.as_mut().reset(due);
        }
        Poll::Pending
    }

    fn end(&mut self, why: &str) -> Answer {
        shard::note_event(false);
        self.over = true;
        self.route.is_refused.store(true, Ordering::Relaxed);
        let at = self
            .link
            .as_ref()
            .map(|link| format!(" at {}", link.address()));
        let why = format!(
            "broker {}{}: {why}",
            self.route.target.replica.broker.0,
            at.unwrap_or_default()
        );
        Err(RPCError::Unreachable(Unreachable::from_string(why)))
    }
}
