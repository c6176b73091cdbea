//! The admin port: `/metrics` (OpenMetrics text), `/healthz` (is the process well?), `/readyz` (does it serve?) and
//! `/caught-up` (have its replicas been in sync since its start?).
//!
//! It has no state of its own: at each request it asks [`Health`] and [`Metrics`]. Requests for other paths go to the
//! console, if there is one.

use std::any::Any;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::{Listener, ListenerExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::metrics::Metrics;
use crate::net::BoxFuture;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A body of at most this size has arrived when the console gets its request: a slow sender holds no place there.
pub const SMALL_BODY_BYTES: usize = 32 << 10;
const SMALL_BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Takes requests for the console, each with the place for its answer.
pub type Console = mpsc::Sender<(Request, oneshot::Sender<Response>)>;

/// What the admin port asks of the broker at each request. Nothing of it may block. An error is the reason, for people.
pub trait Health: Send + Sync + 'static {
    /// Whether the process is well. If it is not, a restart is the remedy.
    ///
    /// # Errors
    /// Why it is not.
    fn healthy(&self) -> Result<(), String>;

    /// Whether the broker serves clients: it is well, and not stopping. This says nothing about single partitions.
    ///
    /// # Errors
    /// Why it does not.
    fn ready(&self) -> Result<(), String>;

    /// Whether the broker is ready, and each of its replicas has been in sync once since its start.
    ///
    /// # Errors
    /// What is still behind.
    fn caught_up(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.ready() })
    }

    /// Updates the metrics that are counted only when `/metrics` is read.
    fn update_metrics(&self) -> BoxFuture<'_, ()>;

    /// Whether a request with this `Authorization` header may read the metrics. Probes need none.
    fn admits(&self, _authorization: Option<&str>) -> bool {
        true
    }

    /// The console, once there is one.
    fn console(&self) -> Option<Console> {
        None
    }
}

/// Where a request comes from. Requests carry it as their `ConnectInfo`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerAddress(Option<IpAddr>);

/// Any listener, with IP addresses where it has them. The simulation's listener has another kind of address.
struct WithPeers<L>(L);

impl<L: Listener<Addr: 'static>> Listener for WithPeers<L> {
    type Io = L::Io;
    type Addr = PeerAddress;

    async fn accept(&mut self) -> (L::Io, PeerAddress) {
        let (io, address) = self.0.accept().await;
        let address: &dyn Any = &address;
        (io, PeerAddress(address.downcast_ref().map(SocketAddr::ip)))
    }

    fn local_addr(&self) -> io::Result<PeerAddress> {
        Ok(PeerAddress::default())
    }
}

#[derive(Clone)]
struct Admin {
    metrics: Arc<Metrics>,
    health: Arc<dyn Health>,
}

/// Serves until `stop` completes; requests under way are answered first.
///
/// # Errors
/// The operating system's, if the listener fails for good.
pub async fn serve<L>(
    listener: L,
    metrics: Arc<Metrics>,
    health: Arc<dyn Health>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()>
where
    L: Listener,
    L::Addr: std::fmt::Debug,
{
    let router = Router::new()
        .route("/metrics", get(show_metrics))
        .route("/healthz", get(show_healthy))
        .route("/readyz", get(show_ready))
        .route("/caught-up", get(show_caught_up))
        .fallback(show_console)
        .with_state(Admin { metrics, health });
    // Only a tapped listener passes its own address type on to requests.
    axum::serve(WithPeers(listener).tap_io(|_| ()), router.into_make_service_with_connect_info::<PeerAddress>())
        .with_graceful_shutdown(stop)
        .await
}

async fn show_metrics(State(admin): State<Admin>, headers: HeaderMap) -> Response {
    if !admin.health.admits(headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok())) {
        let why = "send the token of admin.token as \"Authorization: Bearer TOKEN\"\n";
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], why).into_response();
    }
    admin.health.update_metrics().await;
    ([(header::CONTENT_TYPE, OPENMETRICS)], admin.metrics.encode()).into_response()
}

async fn show_healthy(State(admin): State<Admin>) -> Response {
    probe(admin.health.healthy())
}

async fn show_ready(State(admin): State<Admin>) -> Response {
    probe(admin.health.ready())
}

async fn show_caught_up(State(admin): State<Admin>) -> Response {
    probe(admin.health.caught_up().await)
}

async fn show_console(State(admin): State<Admin>, mut request: Request) -> Response {
    let Some(console) = admin.health.console() else { return StatusCode::NOT_FOUND.into_response() };
    if announced_bytes(request.body()).is_some_and(|bytes| bytes <= SMALL_BODY_BYTES) {
        let body = to_bytes(std::mem::take(request.body_mut()), SMALL_BODY_BYTES);
        let Ok(Ok(body)) = timeout(SMALL_BODY_TIMEOUT, body).await else {
            return (StatusCode::REQUEST_TIMEOUT, "the form has not arrived in time\n").into_response();
        };
        *request.body_mut() = body.into();
    }
    let (answer, answered) = oneshot::channel();
    if console.try_send((request, answer)).is_err() {
        return (StatusCode::SERVICE_UNAVAILABLE, "the console is busy: try again\n").into_response();
    }
    let failed = || (StatusCode::INTERNAL_SERVER_ERROR, "the console has failed: see the broker's log\n");
    answered.await.unwrap_or_else(|_| failed().into_response())
}

/// The length of a body, if its request has told it.
#[must_use]
pub fn announced_bytes(body: &Body) -> Option<usize> {
    body.size_hint().upper().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}

fn probe(outcome: Result<(), String>) -> Response {
    match outcome {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct Switch(AtomicBool);

    impl Health for Switch {
        fn healthy(&self) -> Result<(), String> {
            Ok(())
        }

        fn ready(&self) -> Result<(), String> {
            if self.0.load(Relaxed) { Ok(()) } else { Err("2 partitions have no leader".into()) }
        }

        fn update_metrics(&self) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    async fn ask(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.expect("the admin port accepts");
        let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("the request is sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("the answer is read to its end");
        answer
    }

    #[tokio::test]
    async fn probes_and_metrics_are_answered_until_the_stop() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let (stop, stopped) = oneshot::channel::<()>();
        let switch = Arc::new(Switch::default());
        let metrics = Arc::new(Metrics::new(&[], &[]));
        let health: Arc<dyn Health> = Arc::<Switch>::clone(&switch);
        let served = serve(listener, metrics, health, async {
            let _ = stopped.await;
        });
        let asked = async {
            assert!(ask(address, "/healthz").await.ends_with("\r\n\r\nok\n"));
            let answer = ask(address, "/readyz").await;
            assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
            assert!(answer.ends_with("2 partitions have no leader\n"), "{answer}");
            switch.0.store(true, Relaxed);
            assert!(ask(address, "/readyz").await.starts_with("HTTP/1.1 200"));
            let answer = ask(address, "/metrics").await;
            assert!(answer.contains(OPENMETRICS) && answer.ends_with("# EOF\n"), "{answer}");
            assert!(ask(address, "/").await.starts_with("HTTP/1.1 404"));
            stop.send(()).expect("the server still listens");
        };
        let (served, ()) = tokio::join!(served, asked);
        served.expect("a stop is no error");
    }
}
