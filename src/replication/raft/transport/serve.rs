//! Serves a connection from another broker, and routes each call to a service by its path.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ottla_net::Connection;
use tokio::task::JoinSet;
use tonic::server::NamedService;

use super::framed::{FramedConnection, is_framed};
use super::outbox::Outbox;
use super::proto::liveness_server::LivenessServer;
use super::proto::replication_server::ReplicationServer;
use super::service::Service;
use super::{
    CLUSTER, FRAME_BYTES_MAX, HEARTBEAT_KEEP_ALIVE, KEEP_ALIVE, KEEP_ALIVE_PATIENCE, WINDOW_BYTES,
};

/// The maximum number of calls that a peer may cancel before the server has accepted them.
const RESETS_MAX: usize = 16_384;

const NOT_JOINED: &str = "this broker has not joined a cluster yet";
const HELLO: &str = "/ottla.broker.v1.Membership/Hello";

type Call = tonic::codegen::http::Request<hyper::body::Incoming>;
type Answer = tonic::codegen::http::Response<tonic::body::Body>;
type Answering = Pin<Box<dyn Future<Output = Result<Answer, Infallible>> + Send>>;

/// A callback that receives the cluster id of a call that arrives before this broker has joined a
/// cluster.
pub type Heard = Arc<dyn Fn(&str) + Send + Sync>;

/// Serves a connection until it closes. It offers the `other` service and, if this broker has
/// joined a cluster, the Raft groups' services.
///
/// # Errors
/// Fails if the connection fails.
pub async fn serve_connection<O>(
    groups: Option<Service>,
    other: Option<O>,
    heard: Option<Heard>,
    connection: Connection,
) -> io::Result<()>
where
    O: tower::Service<Call, Response = Answer, Error = Infallible, Future = Answering>,
    O: NamedService + Clone + Send + Unpin + 'static,
{
    match is_framed(connection).await? {
        (connection, true) => serve_framed(groups, heard, connection).await,
        (connection, false) => serve(ByPath::new(groups, other, heard, false), connection).await,
    }
}

/// Closes an outbox, which pending responses would otherwise keep open.
struct CloseOnDrop(Arc<Outbox>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Serves a framed append stream until it closes.
async fn serve_framed(
    groups: Option<Service>,
    heard: Option<Heard>,
    connection: Connection,
) -> io::Result<()> {
    let check = |cluster: &[u8]| {
        let Some(service) = &groups else {
            if let (Some(heard), Ok(cluster)) = (&heard, str::from_utf8(cluster)) {
                heard(cluster);
            }
            return Err(NOT_JOINED.to_owned());
        };
        let checked = service.check_id(Some(cluster));
        checked.map_err(|status| status.message().to_owned())?;
        Ok(service.broker())
    };
    let connection = FramedConnection::accept(connection, check).await?;
    let service = groups.expect("the handshake has checked this");

    let outbox = Arc::<Outbox>::default();
    let (_closes, responses) = (CloseOnDrop(Arc::clone(&outbox)), Arc::clone(&outbox));
    let respond = move |reply| responses.push(None, |frames| frames.put_reply(&reply));
    let mut incoming = service.incoming(Arc::new(respond));
    let (reading, writing) = connection.run(outbox, move |frame| incoming.receive(frame));
    // A separate task keeps sending keep-alives while an append blocks the reader.
    let mut writer = JoinSet::new();
    writer.spawn(writing);
    Err(tokio::select! {
        biased;
        error = reading => error,
        Some(ended) = writer.join_next() => ended.unwrap_or_else(io::Error::other),
    })
}

/// Serves heartbeats until the connection closes, and the Hello request with which the caller verifies which
/// broker it has reached.
pub async fn serve_beats_and_hello<O>(
    groups: Option<Service>,
    membership: O,
    heard: Heard,
    connection: Connection,
) -> io::Result<()>
where
    O: tower::Service<Call, Response = Answer, Error = Infallible, Future = Answering>,
    O: NamedService + Clone + Send + Unpin + 'static,
{
    serve(
        ByPath::new(groups, Some(membership), Some(heard), true),
        connection,
    )
    .await
}

async fn serve<O>(service: ByPath<O>, connection: Connection) -> io::Result<()>
where
    O: tower::Service<Call, Response = Answer, Error = Infallible, Future = Answering>,
    O: NamedService + Clone + Send + Unpin + 'static,
{
    let both = tokio::io::join(connection.reader, connection.writer);
    // Omit the `date` header, because it uses the system clock and would make the simulation
    // nondeterministic.
    hyper::server::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new())
        .timer(hyper_util::rt::TokioTimer::new())
        .auto_date_header(false)
        // Peers cancel votes and heartbeats that time out, many at once after a broker was
        // unreachable. Do not mistake that for a rapid reset attack.
        .max_pending_accept_reset_streams(RESETS_MAX)
        .keep_alive_interval(if service.only_beats {
            HEARTBEAT_KEEP_ALIVE
        } else {
            KEEP_ALIVE
        })
        .keep_alive_timeout(KEEP_ALIVE_PATIENCE)
        .initial_connection_window_size(WINDOW_BYTES)
        .initial_stream_window_size(WINDOW_BYTES)
        // Receive a batch in one frame instead of five.
        .max_frame_size(FRAME_BYTES_MAX)
        .serve_connection(
            hyper_util::rt::TokioIo::new(both),
            hyper_util::service::TowerToHyperService::new(service),
        )
        .await
        .map_err(io::Error::other)
}

/// Routes the calls on one connection to services by path.
#[derive(Clone)]
struct ByPath<O> {
    groups: Option<(ReplicationServer<Service>, LivenessServer<Service>)>,
    other: Option<O>,
    heard: Option<Heard>,
    only_beats: bool,
    service: Option<Service>,
}

impl<O> ByPath<O> {
    fn new(
        service: Option<Service>,
        other: Option<O>,
        heard: Option<Heard>,
        only_beats: bool,
    ) -> Self {
        Self {
            groups: service.clone().map(Service::servers),
            other,
            heard,
            only_beats,
            service,
        }
    }
}

impl<O> tower::Service<Call> for ByPath<O>
where
    O: tower::Service<Call, Response = Answer, Error = Infallible, Future = Answering>
        + NamedService,
{
    type Response = Answer;
    type Error = Infallible;
    type Future = Answering;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, call: Call) -> Self::Future {
        let name = call.uri().path().split('/').nth(1).unwrap_or_default();
        let is_hello = call.uri().path() == HELLO;
        // Check the cluster id of a Hello here. A caller from another cluster stops after its
        // Hello, so the checks on other calls would never see it.
        if let (true, Some(service), Some(cluster)) =
            (is_hello, &self.service, call.headers().get(CLUSTER))
            && !cluster.is_empty()
            && let Err(status) = service.check_id(Some(cluster.as_bytes()))
        {
            return Box::pin(async { Ok(status.into_http()) });
        }
        match (&mut self.groups, &mut self.other) {
            (_, Some(other)) if name == O::NAME && (is_hello || !self.only_beats) => {
                other.call(call)
            }
            (Some((_, liveness)), _) if name == <LivenessServer<Service> as NamedService>::NAME => {
                liveness.call(call)
            }
            (Some(_), _) if self.only_beats => Box::pin(async {
                Ok(
                    tonic::Status::unimplemented("this connection only serves heartbeats")
                        .into_http(),
                )
            }),
            // This service also returns the standard gRPC error for unknown calls.
            (Some((replication, _)), _) => replication.call(call),
            (None, _) => {
                let cluster = call.headers().get(CLUSTER).and_then(|id| id.to_str().ok());
                if let (Some(heard), Some(cluster)) =
                    (&self.heard, cluster.filter(|id| !id.is_empty()))
                {
                    heard(cluster);
                }
                Box::pin(async { Ok(tonic::Status::unavailable(NOT_JOINED).into_http()) })
            }
        }
    }
}
