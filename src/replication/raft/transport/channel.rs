//! A single HTTP/2 connection to a peer, opened on first use and reopened after it closes.
//!
//! A host name can temporarily resolve to the wrong broker, for example after pods swap addresses.
//! A new connection therefore sends a Hello request first, and carries other calls only if it has
//! reached the intended broker.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::BrokerId;
use ottla_base::sync::Mutex;
use ottla_net::{BoxFuture, Connection, Network, Reader};
use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::{Ascii, MetadataValue};

use super::disconnects::{Ended, Watched};
use super::framed::FramedConnection;
use super::proto::membership_client::MembershipClient;
use super::{
    CLUSTER, HEARTBEAT_KEEP_ALIVE, HELLO_TIMEOUT, IDLE_CHECK_INTERVAL, KEEP_ALIVE,
    KEEP_ALIVE_PATIENCE, PROTOCOL, WINDOW_BYTES, beats, proto,
};
use crate::liveness::Timing;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// After a connection reaches the wrong broker, calls fail for this long before the name is
/// resolved again.
const WRONG_BROKER_BACKOFF: Duration = Duration::from_millis(100);
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// The state shared by all connections to one peer.
pub(super) struct Destination {
    /// The expected broker, or `None` to accept any broker at the address.
    pub(super) broker: Option<BrokerId>,
    pub(super) address: String,
    pub(super) origin: Uri,
    pub(super) cluster: MetadataValue<Ascii>,
    pub(super) network: Arc<dyn Network>,
    pub(super) ended: Ended,
    pub(super) flaws: Flaws,
    pub(super) timing: Timing,
    /// Whether idle connections are closed.
    pub(super) closes_idle: Arc<AtomicBool>,
    /// When a connection to the wrong broker was last logged.
    pub(super) logged: Mutex<Option<Instant>>,
}

/// The outcome of a connection attempt. Unlike a watch channel, it wakes callers in order, which
/// the deterministic simulation requires.
type Attempt = Arc<SetOnce<Result<Sender, Failed>>>;

fn failed_attempt(failed: Failed) -> Attempt {
    Arc::new(SetOnce::new_with(Some(Err(failed))))
}

/// A guard that fails the attempt if its task is dropped before it completes.
struct Connecting(Attempt);

impl Drop for Connecting {
    fn drop(&mut self) {
        drop(
            self.0
                .set(Err(Status::unavailable("this broker is stopping").into())),
        );
    }
}

#[derive(Clone)]
struct Failed {
    status: Status,
    retry_at: Instant,
}

impl From<Status> for Failed {
    fn from(status: Status) -> Self {
        Self {
            status,
            retry_at: Instant::now(),
        }
    }
}

/// The transport for tonic clients.
#[derive(Clone)]
pub struct Channel(Arc<Inner>);

struct Inner {
    destination: Arc<Destination>,
    stream_window_bytes: u32,
    /// The runtime for the connection's tasks, or `None` to use the caller's runtime.
    runtime: Option<Handle>,
    attempt: Mutex<Option<Attempt>>,
    is_used: AtomicBool,
}

/// Drops a channel's connection once it is idle. Calls in progress keep it open until they end.
async fn close_when_idle(channel: Weak<Inner>, attempt: Weak<SetOnce<Result<Sender, Failed>>>) {
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(channel) = channel.upgrade() else {
            return;
        };
        let mut slot = channel.attempt.lock();
        let is_open = |current: &Attempt| {
            Arc::as_ptr(current) == attempt.as_ptr()
                && matches!(current.get(), Some(Ok(sender)) if !sender.inner.is_closed())
        };
        if !slot.as_ref().is_some_and(is_open) {
            return;
        }
        if !channel.is_used.swap(false, Ordering::Relaxed)
            && channel.destination.closes_idle.load(Ordering::Relaxed)
        {
            let idle = slot.take();
            drop(slot);
            return drop(idle);
        }
    }
}

impl Channel {
    pub(super) fn new(
        destination: &Arc<Destination>,
        stream_window_bytes: u32,
        runtime: Option<Handle>,
    ) -> Self {
        let destination = Arc::clone(destination);
        Self(Arc::new(Inner {
            destination,
            stream_window_bytes,
            runtime,
            attempt: Mutex::default(),
            is_used: AtomicBool::new(false),
        }))
    }

    /// Drops the connection because a response came from the wrong broker, `found`.
    pub(super) fn reject(&self, found: BrokerId) {
        if !self.0.destination.flaws.has(Flaw::PeerNotVerified) {
            let failed = self.0.destination.wrong_broker(found);
            *self.0.attempt.lock() = Some(failed_attempt(failed));
        }
    }

    /// Returns the current connection attempt, or starts a new one. An attempt runs in its own task
    /// because callers may time out before it completes.
    fn attempt(&self) -> Attempt {
        let is_current = |attempt: &&Attempt| match attempt.get() {
            None => true,
            Some(Ok(sender)) => !sender.inner.is_closed(),
            Some(Err(failed)) => Instant::now() < failed.retry_at,
        };
        self.0.is_used.store(true, Ordering::Relaxed);
        let attempt = {
            let mut slot = self.0.attempt.lock();
            if let Some(current) = slot.as_ref().filter(is_current) {
                return Arc::clone(current);
            }
            Arc::clone(slot.insert(Attempt::default()))
        };

        let (destination, window) = (Arc::clone(&self.0.destination), self.0.stream_window_bytes);
        let runtime = self.0.runtime.clone().unwrap_or_else(Handle::current);
        let connecting = Connecting(Arc::clone(&attempt));
        let channel = Arc::downgrade(&self.0);
        runtime.spawn(async move {
            let connected = destination.connect(window).await;
            let (is_open, attempt) = (connected.is_ok(), Arc::downgrade(&connecting.0));
            drop(connecting.0.set(connected));
            drop((connecting, destination));
            if is_open {
                close_when_idle(channel, attempt).await;
            }
        });
        attempt
    }
}

impl Destination {
    /// Wraps a message in a request that carries the cluster id.
    pub(super) fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert(CLUSTER, self.cluster.clone());
        request
    }

    fn open(&self) -> BoxFuture<'_, io::Result<Connection>> {
        let limit = self.timing.extend(CONNECT_TIMEOUT);
        self.network.connect_within(&self.address, limit)
    }

    /// Opens a framed append stream to the intended broker.
    pub(super) async fn connect_framed(&self) -> io::Result<FramedConnection> {
        let connection = self.open().await?;
        let (connection, found) =
            FramedConnection::open(connection, self.cluster.as_bytes()).await?;
        if self.broker == Some(found) || self.flaws.has(Flaw::PeerNotVerified) {
            return Ok(connection);
        }
        drop(connection);
        let failed = self.wrong_broker(found);
        tokio::time::sleep_until(failed.retry_at).await;
        Err(io::Error::other(failed.status.message()))
    }

    async fn connect(&self, stream_window_bytes: u32) -> Result<Sender, Failed> {
        let connected = self.open().await;
        let connection = connected.map_err(|error| Status::unavailable(error.to_string()))?;

        // Other connections may be closed while the peer is alive, so they say nothing about it.
        let (reader, keep_alive) = if stream_window_bytes == beats::WINDOW_BYTES {
            let (broker, ended) = (self.broker.unwrap_or(BrokerId(-1)), self.ended.clone());
            let reader = Watched::new(connection.reader, connection.probe, broker, ended);
            (Box::new(reader) as Reader, HEARTBEAT_KEEP_ALIVE)
        } else {
            (connection.reader, KEEP_ALIVE)
        };
        let (inner, driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(keep_alive)
            .keep_alive_timeout(self.timing.extend(KEEP_ALIVE_PATIENCE))
            .keep_alive_while_idle(true)
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(stream_window_bytes)
            .handshake(TokioIo::new(tokio::io::join(reader, connection.writer)))
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        // The task ends when the connection closes, which happens when the last sender is dropped.
        tokio::spawn(driver);

        let sender = Sender {
            inner,
            origin: self.origin.clone(),
        };
        if let Some(expected) = self
            .broker
            .filter(|_| !self.flaws.has(Flaw::PeerNotVerified))
        {
            self.verify(sender.clone(), expected).await?;
        }
        Ok(sender)
    }

    /// Checks the broker's identity.
    async fn verify(&self, sender: Sender, expected: BrokerId) -> Result<(), Failed> {
        // An introduction without a cluster id tells the peer only where this broker calls from.
        let own = self.network.hints().map(|it| it.own_address().to_owned());
        let me = proto::Introduction {
            address: own.unwrap_or_default(),
            protocol: PROTOCOL,
            directory: vec![0; 16].into(),
            ..Default::default()
        };
        let request = self.request(proto::HelloRequest {
            me: Some(me),
            report: None,
        });

        let reply = timeout(
            self.timing.extend(HELLO_TIMEOUT),
            MembershipClient::new(sender).hello(request),
        )
        .await;
        let reply = reply
            .map_err(|_| Status::unavailable("the broker did not respond to the Hello request"))?
            .map_err(backing_off)?;
        let found = (reply.into_inner().me).ok_or_else(|| {
            Status::unavailable("the Hello response does not identify the broker")
        })?;
        if !found.cluster_id.is_empty() && found.cluster_id.as_bytes() != self.cluster.as_bytes() {
            let why = format!(
                "this broker belongs to cluster {}, not {:?}",
                found.cluster_id, self.cluster
            );
            return Err(backing_off(Status::failed_precondition(why)));
        }
        if found.broker == expected.0 {
            Ok(())
        } else {
            Err(self.wrong_broker(BrokerId(found.broker)))
        }
    }

    fn wrong_broker(&self, found: BrokerId) -> Failed {
        if let Some(hints) = self.network.hints() {
            hints.record_wrong_peer(&self.address);
        }
        let is_due = {
            let mut logged = self.logged.lock();
            let is_due = logged.is_none_or(|at| at.elapsed() > LOG_AGAIN_AFTER);
            if is_due {
                *logged = Some(Instant::now());
            }
            is_due
        };
        if is_due {
            tracing::warn!(
                address = self.address,
                expected = self.broker.map(|broker| broker.0),
                found = found.0,
                "a connection reached the wrong broker; closing it and resolving the name again"
            );
        }
        backing_off(Status::unavailable(format!(
            "{} unexpectedly reached broker {found}",
            self.address
        )))
    }
}

fn backing_off(status: Status) -> Failed {
    Failed {
        status,
        retry_at: Instant::now() + WRONG_BROKER_BACKOFF,
    }
}

type CallError = Box<dyn std::error::Error + Send + Sync>;
type Call = BoxFuture<'static, Result<Response<hyper::body::Incoming>, CallError>>;

impl tower::Service<Request<Body>> for Channel {
    type Response = Response<hyper::body::Incoming>;
    type Error = CallError;
    type Future = Call;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Call {
        let attempt = self.attempt();
        Box::pin(async move {
            let outcome = attempt.wait().await.clone();
            outcome.map_err(|failed| failed.status)?.call(request).await
        })
    }
}

/// An open connection.
#[derive(Clone)]
struct Sender {
    inner: SendRequest<Body>,
    origin: Uri,
}

impl tower::Service<Request<Body>> for Sender {
    type Response = Response<hyper::body::Incoming>;
    type Error = CallError;
    type Future = Call;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Call {
        let mut uri = self.origin.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() =
            Uri::from_parts(uri).expect("an origin and a method's path make a URI");
        let response = self.inner.send_request(request);
        Box::pin(async move { Ok(response.await?) })
    }
}
