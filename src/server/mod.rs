//! The Kafka listeners: admission, connections, dispatch, and one handler file for each API.
//!
//! Connections, bytes of requests in flight and waiting replies are limited. Only [`error`] maps errors to codes.

mod admission;
mod authorize;
pub mod brokers;
pub mod call;
pub mod checks;
pub mod configs;
pub mod connection;
mod context;
pub mod dispatch;
pub mod error;
pub mod formation;
pub mod handlers;
pub mod listener;
pub mod log_limiter;
pub mod memory;
pub mod reply;
pub mod session;
mod sign_in;
mod stop;
pub mod throttle;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::REQUEST_BYTES_MAX;
use crate::net::{Connection, Listener};
use crate::protocol::batch::BATCH_BYTES_MAX;
use listener::OpenListener;
use reply::ConnectionError;
use stop::Stop;

pub use context::{Context, Limits, TopicDefaults, TransactionRules, Upgrade};

/// How long the listener pauses when a connection cannot be accepted, as for want of descriptors.
pub const ACCEPT_REST: Duration = Duration::from_millis(100);
/// How long clients may take to read their last replies when the broker stops.
const STOP_GRACE: Duration = Duration::from_secs(5);

const _: () = assert!(REQUEST_BYTES_MAX <= BATCH_BYTES_MAX);

/// As [`serve_all`], for the first listener alone.
pub async fn serve(context: Arc<Context>, listener: Box<dyn Listener>, stop: watch::Receiver<bool>) {
    serve_all(context, vec![listener], stop).await;
}

/// Accepts connections until `stop` turns true, then lets them answer the requests that they have read. The sockets are
/// those of the context's listeners, in their order.
pub async fn serve_all(context: Arc<Context>, sockets: Vec<Box<dyn Listener>>, mut stop: watch::Receiver<bool>) {
    let mut last = 0;
    let stopping = Arc::new(Stop::default());
    let mut connections = JoinSet::new();
    loop {
        let accepted;
        (last, accepted) = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = accept(&sockets, last + 1) => accepted,
        };
        match accepted {
            Ok(connection) if connections.len() >= context.limits.connections => {
                context.metrics.connections_refused.inc();
                let (peer, limit) = (connection.peer, context.limits.connections);
                if context.incompatible.is_due(peer.ip(), "too many".to_owned(), tokio::time::Instant::now()) {
                    tracing::warn!(%peer, limit, "refused a connection: too many are open");
                }
            }
            Ok(connection) => {
                let listener = Arc::clone(&context.listeners[last]);
                connections.spawn(run(Arc::clone(&context), listener, connection, Arc::clone(&stopping)));
            }
            Err(error) => {
                context.metrics.connections_refused.inc();
                tracing::warn!(%error, "could not accept a connection");
                tokio::time::sleep(ACCEPT_REST).await;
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
            "connections did not take their last replies, and are closed"
        );
    }
    connections.shutdown().await;
}

/// Waits for a connection at any socket. They are asked from `first` on, so that a busy one keeps no other waiting.
async fn accept(sockets: &[Box<dyn Listener>], first: usize) -> (usize, io::Result<Connection>) {
    let order = (first..first + sockets.len()).map(|at| at % sockets.len());
    let mut waiting: Vec<_> = order.map(|at| (at, sockets[at].accept())).collect();
    poll_fn(|task| {
        let mut polled = waiting.iter_mut().map(|(at, next)| next.as_mut().poll(task).map(|next| (*at, next)));
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

async fn admit_and_serve(
    context: &Arc<Context>,
    listener: Arc<OpenListener>,
    connection: Connection,
    stop: &Stop,
) -> Result<(), ConnectionError> {
    let admitted = tokio::select! {
        biased;
        admitted = admission::admit(context, listener, connection) => admitted?,
        () = stop.wait() => None,
    };
    let Some(admitted) = admitted else { return Ok(()) };
    let session = Arc::clone(&admitted.session);
    let mut serving = pin!(connection::serve(Arc::clone(context), admitted, stop));
    let outcome = poll_fn(|task| session.timed(|| serving.as_mut().poll(task))).await;
    session.settle(context);
    outcome
}

async fn run(context: Arc<Context>, listener: Arc<OpenListener>, connection: Connection, stop: Arc<Stop>) {
    let peer = connection.peer;
    context.metrics.connections_open.inc();
    let outcome = admit_and_serve(&context, listener, connection, &stop).await;
    context.metrics.connections_open.dec();
    match outcome {
        Err(error) if error.is_incompatible() => {
            if context.incompatible.is_due(peer.ip(), error.to_string(), tokio::time::Instant::now()) {
                tracing::warn!(%peer, %error, "closed a connection (said once an hour for each client)");
            }
        }
        Ok(()) | Err(ConnectionError::Idle) => tracing::debug!(%peer, "connection closed"),
        Err(ConnectionError::Io(error)) => tracing::debug!(%peer, %error, "connection lost"),
        // A client that crashes causes this too.
        Err(error @ (ConnectionError::CutShort | ConnectionError::SessionOver)) => {
            tracing::info!(%peer, %error, "closed a connection")
        }
        Err(error) => tracing::warn!(%peer, %error, "closed a connection"),
    }
}
