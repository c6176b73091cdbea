//! Serves HTTP/1.1 on one connection, and closes it if the client stalls.

use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_metrics::PortMetrics;
use ottla_net::{BoxFuture, Connection, Writer};
use ottla_security::Principal;
use tokio::io::AsyncWrite;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

/// How long a connection may wait for a complete request head.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a client may leave a response unread.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of a connection's buffers, which also limits the request head.
const BUFFER_BYTES: usize = 128 << 10;

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The client's address.
    pub address: SocketAddr,
    /// Whether the client presented a valid certificate.
    pub has_certificate: bool,
    /// The certificate's principal, if the Kafka listener would take it as the client's identity.
    pub principal: Option<Principal>,
    /// Becomes true when the broker stops, so that waiting requests return.
    pub stopping: watch::Receiver<bool>,
}

/// Handles the requests of a port.
pub trait Handler: Send + Sync + 'static {
    /// Returns the response. The future is dropped if the client disconnects.
    fn handle(self: Arc<Self>, peer: Peer, request: Request) -> BoxFuture<'static, Response>;
}

/// Serves requests until the connection ends. Each request holds a clone of `in_use` until its
/// response has been sent.
pub(crate) async fn serve(
    connection: Connection,
    peer: Peer,
    handler: Arc<dyn Handler>,
    metrics: PortMetrics,
    in_use: std::sync::Weak<()>,
) {
    let mut stopping = peer.stopping.clone();
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let (in_use, metrics) = (in_use.upgrade(), metrics.clone());
        let response = Arc::clone(&handler).handle(peer.clone(), request.map(Body::new));
        async move {
            let response = response.await;
            metrics.responses.inc();
            metrics
                .client_errors
                .inc_by(response.status().is_client_error().into());
            metrics
                .server_errors
                .inc_by(response.status().is_server_error().into());
            Ok::<_, Infallible>(response.map(|body| BodyInUse {
                body,
                _in_use: in_use,
            }))
        }
    });
    let writer = TimedWriter {
        writer: connection.writer,
        stalled: None,
    };
    let mut serving = pin!(
        hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(BUFFER_BYTES)
            .serve_connection(
                TokioIo::new(tokio::io::join(connection.reader, writer)),
                service
            )
    );
    tokio::select! {
        biased;
        _ = serving.as_mut() => return,
        _ = stopping.wait_for(|stop| *stop) => {}
    }
    serving.as_mut().graceful_shutdown();
    drop(serving.await);
}

/// A response body that keeps its connection marked as in use.
struct BodyInUse {
    body: Body,
    _in_use: Option<Arc<()>>,
}

impl hyper::body::Body for BodyInUse {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(task)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A writer that fails if it makes no progress for [`WRITE_TIMEOUT`].
struct TimedWriter {
    writer: Writer,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl TimedWriter {
    fn timed<T>(
        &mut self,
        task: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Writer>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let polled = poll(Pin::new(&mut self.writer), task);
        if polled.is_ready() {
            self.stalled = None;
            return polled;
        }
        let stalled = self
            .stalled
            .get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        stalled
            .as_mut()
            .poll(task)
            .map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncWrite for TimedWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.timed(task, |writer, task| writer.poll_write(task, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.timed(task, |writer, task| {
            writer.poll_write_vectored(task, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.writer.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.timed(task, |writer, task| writer.poll_flush(task))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.timed(task, |writer, task| writer.poll_shutdown(task))
    }
}
