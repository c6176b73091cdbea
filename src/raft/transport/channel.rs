//! One HTTP/2 connection to a peer, made on first use and again after it ends.
//!
//! A name can lead to another broker for a while, for example after pods have swapped addresses. So
//! a new connection first asks with Hello which broker is there, and carries no other call unless
//! it is the intended one.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::BrokerId;
use ottla_base::sync::Mutex;
use ottla_net::{BoxFuture, Network};
use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Status};

use super::disconnects::{Ended, Watched};
use super::proto::membership_client::MembershipClient;
use super::{CLUSTER, KEEP_ALIVE, KEEP_ALIVE_PATIENCE, PROTOCOL, WINDOW_BYTES, proto};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// After a connection to the wrong broker, calls fail for this long before the name is resolved
/// again.
const WRONG_BROKER_BACKOFF: Duration = Duration::from_millis(100);
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// What all connections to one peer share.
pub(super) struct Destination {
    /// `None` if any broker at the address will do.
    pub(super) broker: Option<BrokerId>,
    pub(super) address: String,
    pub(super) origin: Uri,
    pub(super) cluster: MetadataValue<Ascii>,
    pub(super) network: Arc<dyn Network>,
    pub(super) ended: Ended,
    pub(super) flaws: Flaws,
    /// When a wrong broker was last logged.
    pub(super) logged: Mutex<Option<Instant>>,
}

/// The outcome of an attempt to connect. Unlike a watch channel it wakes callers in order, as the
/// simulation needs.
type Attempt = Arc<SetOnce<Result<Sender, Failed>>>;

fn failed_attempt(failed: Failed) -> Attempt {
    Arc::new(SetOnce::new_with(Some(Err(failed))))
}

/// Fails an attempt whose task is dropped before its end.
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

/// The transport of tonic's clients.
#[derive(Clone)]
pub struct Channel(Arc<Inner>);

struct Inner {
    destination: Arc<Destination>,
    stream_window_bytes: u32,
    /// Where the connection's tasks run, if not on the caller's runtime.
    runtime: Option<Handle>,
    attempt: Mutex<Option<Attempt>>,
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
        }))
    }

    /// Drops the connection, because a response has shown that it leads to the broker `found`.
    pub(super) fn reject(&self, found: BrokerId) {
        if !self.0.destination.flaws.has(Flaw::PeerNotVerified) {
            let failed = self.0.destination.wrong_broker(found);
            *self.0.attempt.lock() = Some(failed_attempt(failed));
        }
    }

    /// Drops a connection that Hello could not verify: it may lead to an older broker of another
    /// cluster.
    pub(super) fn reject_if_unverified(&self, refusal: &Status) {
        let mut attempt = self.0.attempt.lock();
        if attempt
            .as_ref()
            .is_some_and(|it| matches!(it.get(), Some(Ok(sender)) if !sender.is_verified))
        {
            *attempt = Some(failed_attempt(backing_off(refusal.clone())));
        }
    }

    /// Returns the present attempt, or starts one. It has its own task, since callers may time out
    /// before it ends.
    fn attempt(&self) -> Attempt {
        let is_current = |attempt: &&Attempt| match attempt.get() {
            None => true,
            Some(Ok(sender)) => !sender.inner.is_closed(),
            Some(Err(failed)) => Instant::now() < failed.retry_at,
        };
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
        runtime.spawn(async move {
            let Connecting(attempt) = &connecting;
            drop(attempt.set(destination.connect(window).await));
        });
        attempt
    }
}

impl Destination {
    async fn connect(&self, stream_window_bytes: u32) -> Result<Sender, Failed> {
        let connected = timeout(CONNECT_TIMEOUT, self.network.connect(&self.address)).await;
        let connected = connected
            .map_err(|_| Status::unavailable("the name lookup or the connection timed out"))?;
        let connection = connected.map_err(|error| Status::unavailable(error.to_string()))?;

        let broker = self.broker.unwrap_or(BrokerId(-1));
        let reader = Watched::new(
            connection.reader,
            connection.probe,
            broker,
            self.ended.clone(),
        );
        let (inner, driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE_PATIENCE)
            .keep_alive_while_idle(true)
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(stream_window_bytes)
            .handshake(TokioIo::new(tokio::io::join(reader, connection.writer)))
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        // Ends with the connection, which closes when the last sender is dropped.
        tokio::spawn(driver);

        let mut sender = Sender {
            inner,
            origin: self.origin.clone(),
            is_verified: true,
        };
        if let Some(expected) = self
            .broker
            .filter(|_| !self.flaws.has(Flaw::PeerNotVerified))
        {
            sender.is_verified = self.verify(sender.clone(), expected).await?;
        }
        Ok(sender)
    }

    /// Returns `false` if the broker cannot say who it is on this connection.
    async fn verify(&self, sender: Sender, expected: BrokerId) -> Result<bool, Failed> {
        // An introduction without a cluster id changes nothing on the other side.
        let me = proto::Introduction {
            protocol: PROTOCOL,
            directory: vec![0; 16].into(),
            ..Default::default()
        };
        let mut request = tonic::Request::new(proto::HelloRequest { me: Some(me) });
        request.metadata_mut().insert(CLUSTER, self.cluster.clone());

        let reply = timeout(HELLO_TIMEOUT, MembershipClient::new(sender).hello(request)).await;
        let found = match reply
            .map_err(|_| Status::unavailable("the broker did not respond to the Hello request"))?
        {
            Ok(reply) => reply.into_inner().me.ok_or_else(|| {
                Status::unavailable("the Hello response does not identify the broker")
            })?,
            // An older broker serves only heartbeats on their connection. Each response to one
            // names its sender.
            Err(status) if status.code() == Code::Unimplemented => return Ok(false),
            Err(status) => return Err(backing_off(status)),
        };
        if !found.cluster_id.is_empty() && found.cluster_id.as_bytes() != self.cluster.as_bytes() {
            let why = format!(
                "this broker belongs to cluster {}, not {:?}",
                found.cluster_id, self.cluster
            );
            return Err(backing_off(Status::failed_precondition(why)));
        }
        if found.broker == expected.0 {
            Ok(true)
        } else {
            Err(self.wrong_broker(BrokerId(found.broker)))
        }
    }

    fn wrong_broker(&self, found: BrokerId) -> Failed {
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
    is_verified: bool,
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
