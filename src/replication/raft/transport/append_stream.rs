//! The leader's side of an append stream, which multiplexes the replication sessions of many
//! groups to one peer.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, ready};

use futures::future::{AbortHandle, Abortable, Either, select};
use ottla_base::sync::Mutex;
use ottla_net::BoxFuture;
use tokio::sync::mpsc;
use tonic::Status;

use super::IDLE_CHECK_INTERVAL;
use super::channel::{Channel, Destination};
use super::outbox::{Outbox, Reservation};
use super::proto::append_reply::Outcome;
use super::proto::replication_client::ReplicationClient;
use super::proto::{AppendFrame, AppendReply};
use super::stamps::Stamper;
use crate::commit_wakeups::CommitWakeups;
use crate::shard::Shard;

/// A session's responses. The channel closes when the stream breaks.
pub type Replies = mpsc::UnboundedReceiver<AppendReply>;

/// Completes when the stream may send the requests that it has queued.
pub(super) type DirectoryCheck = BoxFuture<'static, Result<(), Status>>;

/// One append stream.
pub(super) struct AppendStream {
    sink: Sink,
    /// `None` once the stream has closed.
    sessions: Mutex<Option<BTreeMap<u64, Arc<Subscriber>>>>,
    next_session: AtomicU64,
    /// Counts the messages in both directions.
    messages: Arc<AtomicU64>,
    task: AbortHandle,
}

enum Sink {
    Grpc(mpsc::UnboundedSender<Queued>),
    Framed(Arc<Outbox>, Option<Stamper>),
}

struct Queued {
    frame: AppendFrame,
    _reservation: Option<Reservation>,
}

/// The receiver of a session's responses.
struct Subscriber {
    replies: mpsc::UnboundedSender<AppendReply>,
    wakeups: Option<Arc<CommitWakeups>>,
    /// Whether the session needs its next response in order to continue.
    is_waiting: AtomicBool,
}

/// Closes a stream when its task ends or is dropped.
struct CloseOnDrop(Arc<AppendStream>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl AppendStream {
    /// Opens a stream on the peer's gRPC data connection.
    pub(super) fn grpc(
        destination: &Arc<Destination>,
        mut client: ReplicationClient<Channel>,
        messages: &Arc<AtomicU64>,
        (check, stamper): (Option<DirectoryCheck>, Option<Stamper>),
    ) -> Arc<Self> {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let frames = futures::stream::poll_fn(move |context| {
            let queued: Option<Queued> = ready!(queue.poll_recv(context));
            Poll::Ready(queued.map(|it| stamped(it.frame, stamper.as_ref())))
        });
        let request = destination.request(frames);
        Self::start(
            destination,
            Sink::Grpc(sender),
            messages,
            |this| async move {
                if let Some(check) = check {
                    check.await?;
                }
                let mut replies = client.append(request).await?.into_inner();
                while let Some(reply) = replies.message().await? {
                    this.dispatch(reply);
                }
                Ok::<_, Status>(())
            },
        )
    }

    /// Opens a framed stream on a connection of its own, whose responses are read on `shard`.
    pub(super) fn framed(
        destination: &Arc<Destination>,
        shard: &Arc<Shard>,
        messages: &Arc<AtomicU64>,
        (check, stamper): (Option<DirectoryCheck>, Option<Stamper>),
    ) -> Arc<Self> {
        let (outbox, peer) = (Arc::<Outbox>::default(), Arc::clone(destination));
        let sink = Sink::Framed(Arc::clone(&outbox), stamper);
        let tasks = shard.task_group();
        Self::start(destination, sink, messages, |this| async move {
            let connection = peer.connect_framed().await?;
            if let Some(check) = check {
                check.await.map_err(io::Error::other)?;
            }
            let (reading, writing) = connection.run(outbox, move |reply| this.dispatch(reply));
            Err::<(), io::Error>(tokio::select! {
                biased;
                error = writing => error,
                error = tasks.run(reading) => error,
            })
        })
    }

    fn start<F, E>(
        destination: &Arc<Destination>,
        sink: Sink,
        messages: &Arc<AtomicU64>,
        run: impl FnOnce(Arc<Self>) -> F,
    ) -> Arc<Self>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: std::fmt::Display,
    {
        let (task, registration) = AbortHandle::new_pair();
        let this = Arc::new(Self {
            sink,
            sessions: Mutex::new(Some(BTreeMap::new())),
            next_session: AtomicU64::new(1),
            messages: Arc::clone(messages),
            task,
        });
        let running = Box::pin(run(Arc::clone(&this)));
        let idle = Box::pin(Arc::clone(&this).until_idle(Arc::clone(destination)));
        let running = Abortable::new(select(running, idle), registration);
        let (closes, peer) = (CloseOnDrop(Arc::clone(&this)), Arc::clone(destination));
        tokio::spawn(async move {
            let _closes = closes;
            if let Ok(Either::Left((Err(error), _))) = running.await {
                tracing::debug!(address = peer.address, %error, "the append stream to a peer failed");
            }
        });
        this
    }

    /// Completes once the stream has had no session for a while, if idle connections are closed.
    async fn until_idle(self: Arc<Self>, destination: Arc<Destination>) {
        let mut empty_at = None;
        loop {
            tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
            let mut sessions = self.sessions.lock();
            let is_empty = sessions.as_ref().is_none_or(BTreeMap::is_empty);
            let now = is_empty.then(|| self.next_session.load(Ordering::Relaxed));
            let is_idle = is_empty && std::mem::replace(&mut empty_at, now) == now;
            if is_idle && destination.closes_idle.load(Ordering::Relaxed) {
                *sessions = None;
                return;
            }
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sessions.lock().is_none()
    }

    /// Discards the queued frames and closes the response channels of all sessions.
    pub(super) fn close(&self) {
        let sessions = self.sessions.lock().take();
        self.task.abort();
        if let Sink::Framed(outbox, _) = &self.sink {
            outbox.close();
        }
        drop(sessions);
    }

    /// Opens a session. If the stream has closed, the session is over from the start.
    pub(super) fn session(self: &Arc<Self>, wakeups: Option<Arc<CommitWakeups>>) -> Session {
        let number = self.next_session.fetch_add(1, Ordering::Relaxed);
        let (sender, replies) = mpsc::unbounded_channel();
        let subscriber = Arc::new(Subscriber {
            replies: sender,
            wakeups,
            is_waiting: AtomicBool::new(true),
        });
        let session = Session {
            number,
            replies,
            subscriber: Arc::downgrade(&subscriber),
            stream: Arc::clone(self),
        };
        if let Some(sessions) = &mut *self.sessions.lock() {
            sessions.insert(number, subscriber);
        }
        session
    }

    fn send(&self, frame: AppendFrame, reservation: Option<Reservation>) -> bool {
        self.messages.fetch_add(1, Ordering::Relaxed);
        match &self.sink {
            Sink::Grpc(frames) => {
                let _reservation = reservation;
                frames
                    .send(Queued {
                        frame,
                        _reservation,
                    })
                    .is_ok()
            }
            Sink::Framed(outbox, stamper) => outbox.push(reservation, |frames| {
                frames.put_request(stamped(frame, stamper.as_ref()));
            }),
        }
    }

    fn dispatch(&self, reply: AppendReply) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        let subscriber = {
            let sessions = self.sessions.lock();
            sessions
                .as_ref()
                .and_then(|all| all.get(&reply.session).cloned())
        };
        // A session that was dropped has already notified the peer.
        let Some(subscriber) = subscriber else { return };

        let matched = matched_index(&reply);
        let is_awaited =
            reply.wants_prompt_commits || subscriber.is_waiting.load(Ordering::Relaxed);
        let notify = || drop(subscriber.replies.send(reply));
        match &subscriber.wakeups {
            Some(wakeups) => wakeups.responded(matched, is_awaited, notify),
            None => notify(),
        }
    }
}

fn stamped(mut frame: AppendFrame, stamper: Option<&Stamper>) -> AppendFrame {
    if let Some(stamper) = stamper {
        stamper.stamp(&mut frame);
    }
    frame
}

/// Returns the last index that a response acknowledges.
pub(super) fn matched_index(reply: &AppendReply) -> Option<u64> {
    match &reply.outcome {
        Some(Outcome::Matching(matching)) => matching.upto.as_ref().map(|id| id.index),
        _ => None,
    }
}

/// One group's replication session on a stream.
pub(super) struct Session {
    number: u64,
    /// The peer's responses. The channel closes when the stream breaks.
    pub(super) replies: Replies,
    subscriber: std::sync::Weak<Subscriber>,
    stream: Arc<AppendStream>,
}

impl Session {
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns whether the stream has broken or the peer has ended the session. With no request in
    /// flight, the peer sends a response only to end the session.
    pub(super) fn is_over(&self) -> bool {
        self.replies.is_closed() || !self.replies.is_empty()
    }

    /// Queues a frame, and keeps `budget` until it has left the queue. `is_waiting` is set if the
    /// session needs the response even if it commits nothing. Returns `false` if the stream has
    /// closed.
    pub(super) fn send(&self, frame: AppendFrame, budget: Reservation, is_waiting: bool) -> bool {
        let Some(subscriber) = self.subscriber.upgrade() else {
            return false;
        };
        subscriber.is_waiting.store(is_waiting, Ordering::Relaxed);
        self.stream.send(frame, Some(budget))
    }

    /// Closes the stream for all sessions, because the peer has timed out on it.
    pub(super) fn close_stream(&self) {
        self.stream.close();
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let removed = {
            let mut sessions = self.stream.sessions.lock();
            sessions.as_mut().and_then(|all| all.remove(&self.number))
        };
        if removed.is_some() {
            let frame = AppendFrame {
                session: self.number,
                closes: true,
                ..AppendFrame::default()
            };
            self.stream.messages.fetch_add(1, Ordering::Relaxed);
            match &self.stream.sink {
                Sink::Framed(outbox, _) => outbox.push_later(|frames| frames.put_request(frame)),
                Sink::Grpc(frames) => drop(frames.send(Queued {
                    frame,
                    _reservation: None,
                })),
            }
        }
    }
}
