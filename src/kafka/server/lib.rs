//! The Kafka listeners: admission, connections, dispatch, and one handler file for each API.
//!
//! The number of connections, the memory of in-flight requests and the number of queued replies are
//! all bounded. Only [`error`] maps internal errors to Kafka error codes.

mod admission;
pub mod amqp;
mod authentication;
mod authorize;
pub mod brokers;
pub mod call;
pub mod checks;
pub mod cluster_health;
pub mod configs;
pub mod connection;
pub mod connection_counts;
mod context;
pub mod dispatch;
pub mod error;
pub mod formation;
mod framing;
pub mod group_lags;
pub mod handlers;
pub mod listener;
pub mod log_limiter;
pub mod memory;
mod misrouting;
mod multiplex;
pub mod multiplex_limits;
pub mod parsed_schemas;
mod partition_size;
pub mod reply;
mod reply_queue;
pub mod scan_cache;
pub mod schemas;
pub mod session;
pub mod stop;
pub mod table_feature;
pub mod tables;
pub mod telemetry;
mod tenant_names;
mod tenant_usage;
pub mod tenants;
pub mod throttle;
pub mod tunnel;
mod views;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

pub use context::{Context, Limits, LinkApi, Loggers, TopicDefaults, TransactionRules, Upgrade};
use listener::OpenListener;
use ottla_config::REQUEST_BYTES_MAX;
use ottla_net::BoxFuture;
use ottla_net::{Connection, Listener};
use ottla_protocol::batch::BATCH_BYTES_MAX;
use reply::ConnectionError;
use stop::ShutdownSignal;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How long the listener backs off after a failed accept, for example when the process is out of
/// file descriptors.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long clients have to read their last replies during broker shutdown.
const STOP_GRACE: Duration = Duration::from_secs(5);

const _: () = assert!(REQUEST_BYTES_MAX <= BATCH_BYTES_MAX);

/// Runs [`serve_all`] for the first listener only.
pub async fn serve(
    context: Arc<Context>,
    listener: Box<dyn Listener>,
    stop: watch::Receiver<bool>,
) {
    serve_all(context, vec![listener], stop).await;
}

/// Accepts connections until `stop` becomes true, then lets each connection finish the requests
/// that it has already read. `sockets` must be in the same order as the context's listeners.
pub fn serve_all(
    context: Arc<Context>,
    sockets: Vec<Box<dyn Listener>>,
    mut stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    tenant_usage::serve(&context);
    Box::pin(async move {
        let mut last = 0;
        let stopping = Arc::new(ShutdownSignal::default());
        let mut connections = JoinSet::new();
        let mut deletions = std::pin::pin!(context.follow_deletions());
        loop {
            let accepted;
            (last, accepted) = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break,
                Some(_) = connections.join_next(), if !connections.is_empty() => continue,
                () = &mut deletions => continue,
                accepted = accept(&sockets, last + 1) => accepted,
            };
            let limit = context.connections_max();
            match accepted {
                Ok(connection) if connections.len() >= limit => {
                    context.metrics.connections_refused.inc();
                    let peer = connection.peer;
                    if context.incompatible.is_due(
                        peer.ip(),
                        "too many".to_owned(),
                        tokio::time::Instant::now(),
                    ) {
                        tracing::warn!(%peer, limit, "refused a connection: too many are open");
                    }
                }
                Ok(connection) => {
                    let listener = Arc::clone(&context.listeners[last]);
                    connections.spawn(run_connection(
                        Arc::clone(&context),
                        listener,
                        connection,
                        Arc::clone(&stopping),
                    ));
                }
                Err(error) => {
                    context.metrics.connections_refused.inc();
                    tracing::warn!(%error, "could not accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }

        drop(sockets);
        stopping.begin();
        let answered = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_GRACE, answered).await.is_err() {
            tracing::warn!(
                connections = connections.len(),
                seconds = STOP_GRACE.as_secs(),
                "closing connections that did not read their last responses before shutdown"
            );
        }
        connections.shutdown().await;
    })
}

/// Accepts a connection on any of the sockets. Polling starts at index `first`, so that a busy
/// socket cannot starve the others.
async fn accept(sockets: &[Box<dyn Listener>], first: usize) -> (usize, io::Result<Connection>) {
    let order = (first..first + sockets.len()).map(|at| at % sockets.len());
    let mut waiting: Vec<_> = order.map(|at| (at, sockets[at].accept())).collect();
    poll_fn(|task| {
        let mut polled = waiting
            .iter_mut()
            .map(|(at, next)| next.as_mut().poll(task).map(|next| (*at, next)));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

async fn admit_and_serve(
    context: &Arc<Context>,
    listener: Arc<OpenListener>,
    connection: Connection,
    peer: &mut SocketAddr,
    stop: &ShutdownSignal,
) -> Result<(), ConnectionError> {
    let admitted = tokio::select! {
        biased;
        admitted = admission::admit(context, listener, connection, peer) => admitted?,
        () = stop.wait() => None,
    };
    let Some((admitted, _counted)) = admitted else {
        return Ok(());
    };
    let session = Arc::clone(&admitted.session);
    let mut serving = pin!(connection::serve(Arc::clone(context), admitted, stop));
    let outcome = poll_fn(|task| session.timed(|| serving.as_mut().poll(task))).await;
    session.charge_remaining_time(context);
    outcome
}

async fn run_connection(
    context: Arc<Context>,
    listener: Arc<OpenListener>,
    connection: Connection,
    stop: Arc<ShutdownSignal>,
) {
    let mut peer = connection.peer;
    context.metrics.connections_open.inc();
    let outcome = admit_and_serve(&context, listener, connection, &mut peer, &stop).await;
    context.metrics.connections_open.dec();
    match outcome {
        Err(error) if error.is_incompatible() => {
            if context.incompatible.is_due(
                peer.ip(),
                error.to_string(),
                tokio::time::Instant::now(),
            ) {
                tracing::warn!(%peer, %error, "closed a connection (logged once per hour per client)");
            }
        }
        Ok(()) | Err(ConnectionError::Idle) => tracing::debug!(%peer, "connection closed"),
        Err(ConnectionError::Io(error)) => tracing::debug!(%peer, %error, "connection lost"),
        // Log at info level, because a client crash also causes a truncated frame.
        Err(
            error @ (ConnectionError::CutShort
            | ConnectionError::SessionOver
            | ConnectionError::TenantDeleted),
        ) => {
            tracing::info!(%peer, %error, "closed a connection")
        }
        Err(error) => tracing::warn!(%peer, %error, "closed a connection"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_of_a_connection_is_at_most_six_kibibytes() {
        fn future_bytes<A, B, C, D, F>(_: impl FnOnce(A, B, C, D) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = future_bytes(run_connection);
        assert!(bytes <= 6 << 10, "{bytes} bytes: box the large futures");
    }
}
