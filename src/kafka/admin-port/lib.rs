//! The admin HTTP port. It serves `/metrics` (OpenMetrics text), `/healthz` (liveness), `/readyz`
//! (readiness) and `/caught-up` (whether every replica has been in sync at least once since
//! startup).
//!
//! The server is stateless and queries [`Health`] and [`Metrics`] on each request. Requests for
//! other paths are forwarded to the console, if it is running.

use std::any::Any;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::ConnectInfo;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::{Listener, ListenerExt as _};
use ottla_metrics::Metrics;
use ottla_net::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A request body up to this size is read completely before the request is forwarded to the
/// console, so that a slow sender cannot occupy a console slot.
pub const SMALL_BODY_BYTES: usize = 32 << 10;
const SMALL_BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A channel that forwards requests to the console, each with a sender for its response.
pub type Console = mpsc::Sender<(Request, oneshot::Sender<Response>)>;

/// The broker status that the admin port queries on each request. Methods must not block. Errors
/// are human-readable reasons.
pub trait Health: Send + Sync + 'static {
    /// Checks whether the process is healthy. An unhealthy process should be restarted.
    ///
    /// # Errors
    /// Returns the reason why the process is unhealthy.
    fn healthy(&self) -> Result<(), String>;

    /// Checks whether the broker is serving clients, meaning that it is healthy and not shutting
    /// down. Individual partitions may still be unavailable.
    ///
    /// # Errors
    /// Returns the reason why the broker is not ready.
    fn ready(&self) -> Result<(), String>;

    /// Checks whether the broker is ready and each of its replicas has been in sync at least once
    /// since startup.
    ///
    /// # Errors
    /// Returns a description of what has not caught up yet.
    fn caught_up(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.ready() })
    }

    /// Updates the metrics that are only computed when `/metrics` is scraped.
    fn update_metrics(&self) -> BoxFuture<'_, ()>;

    /// Returns whether a request with this `Authorization` header may read the metrics. Health
    /// probes need no authorization.
    fn admits(&self, _authorization: Option<&str>) -> bool {
        true
    }

    /// Returns the console's request channel, once the console is running.
    fn console(&self) -> Option<Console> {
        None
    }
}

/// The source IP address of a request, available to handlers as `ConnectInfo`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress(Option<IpAddr>);

/// Wraps a listener to expose peer IP addresses where they exist. The simulation's listener uses a
/// different address type.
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

/// Serves the admin port until `stop` completes, and then finishes the requests in progress.
///
/// # Errors
/// Returns the OS error if the listener fails permanently.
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
    // axum only passes a custom address type to requests if the listener is wrapped with `tap_io`.
    axum::serve(
        WithPeers(listener).tap_io(|_| ()),
        router.into_make_service_with_connect_info::<PeerAddress>(),
    )
    .with_graceful_shutdown(stop)
    .await
}

async fn show_metrics(
    State(admin): State<Admin>,
    ConnectInfo(peer): ConnectInfo<PeerAddress>,
    headers: HeaderMap,
) -> Response {
    if !admin.health.admits(
        headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok()),
    ) {
        let why = "send the token of admin.token as \"Authorization: Bearer TOKEN\"\n";
        return (
            StatusCode::UNAUTHORIZED,
            [(header::WWW_AUTHENTICATE, "Bearer")],
            why,
        )
            .into_response();
    }
    admin.health.update_metrics().await;
    let mut text = admin.metrics.encode();
    // Tenants can reach this port for the console, so without a token only this host sees their series.
    let is_remote = peer.0.is_some_and(|it| !it.to_canonical().is_loopback())
        || ottla_net::PROXY_HEADERS
            .iter()
            .any(|it| headers.contains_key(*it));
    if admin.health.admits(None) && is_remote {
        text = ottla_metrics::TenantMetrics::omit(&text);
    }
    ([(header::CONTENT_TYPE, OPENMETRICS)], text).into_response()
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
    let Some(console) = admin.health.console() else {
        return StatusCode::NOT_FOUND.into_response();
    };
    if announced_bytes(request.body()).is_some_and(|bytes| bytes <= SMALL_BODY_BYTES) {
        let body = to_bytes(std::mem::take(request.body_mut()), SMALL_BODY_BYTES);
        let Ok(Ok(body)) = timeout(SMALL_BODY_TIMEOUT, body).await else {
            return (
                StatusCode::REQUEST_TIMEOUT,
                "timed out reading the request body\n",
            )
                .into_response();
        };
        *request.body_mut() = body.into();
    }

    let (answer, answered) = oneshot::channel();
    if console.try_send((request, answer)).is_err() {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "the console is busy: try again\n",
        )
            .into_response();
    }
    let failed = || {
        (
            StatusCode::INTERNAL_SERVER_ERROR,
            "the console has failed: see the broker's log\n",
        )
    };
    answered.await.unwrap_or_else(|_| failed().into_response())
}

/// Returns the length of a body, if the request declared one.
#[must_use]
pub fn announced_bytes(body: &Body) -> Option<usize> {
    body.size_hint()
        .upper()
        .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}

fn probe(outcome: Result<(), String>) -> Response {
    match outcome {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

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
            if self.0.load(Relaxed) {
                Ok(())
            } else {
                Err("2 partitions have no leader".into())
            }
        }

        fn update_metrics(&self) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    async fn http_get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address)
            .await
            .expect("the admin port accepts connections");
        let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        stream
            .write_all(request.as_bytes())
            .await
            .expect("the request is sent");
        let mut answer = String::new();
        stream
            .read_to_string(&mut answer)
            .await
            .expect("the response is read completely");
        answer
    }

    #[tokio::test]
    async fn probes_and_metrics_are_served_until_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let (stop, stopped) = oneshot::channel::<()>();
        let switch = Arc::new(Switch::default());
        let metrics = Arc::new(Metrics::new(&[], &[]));
        let health: Arc<dyn Health> = Arc::<Switch>::clone(&switch);
        let served = serve(listener, metrics, health, async {
            let _ = stopped.await;
        });
        let asked = async {
            assert!(
                http_get(address, "/healthz")
                    .await
                    .ends_with("\r\n\r\nok\n")
            );
            let answer = http_get(address, "/readyz").await;
            assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
            assert!(
                answer.ends_with("2 partitions have no leader\n"),
                "{answer}"
            );
            switch.0.store(true, Relaxed);
            assert!(
                http_get(address, "/readyz")
                    .await
                    .starts_with("HTTP/1.1 200")
            );
            let answer = http_get(address, "/metrics").await;
            assert!(
                answer.contains(OPENMETRICS) && answer.ends_with("# EOF\n"),
                "{answer}"
            );
            assert!(http_get(address, "/").await.starts_with("HTTP/1.1 404"));
            stop.send(()).expect("the server still listens");
        };
        let (served, ()) = tokio::join!(served, asked);
        served.expect("a graceful shutdown should succeed");
    }
}
