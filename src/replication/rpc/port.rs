//! The inter-broker listener. A connection is either a framed append stream or serves all
//! inter-broker gRPC services, which are routed by request path.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_net::BoxFuture;
use ottla_net::{Connection, Listener};
use ottla_raft::transport::MESSAGE_BYTES_MAX;
use ottla_raft::transport::beats::is_for_beats;
use ottla_raft::transport::proto::membership_server::MembershipServer;
use ottla_raft::transport::serve::{Heard, serve_beats_and_hello, serve_connection};
use ottla_raft::transport::service::Service;
use ottla_state::metadata::BROKERS_MAX;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::membership_service::MembershipService;
use crate::messages::MembershipHandler;
use crate::tunnel;

/// The backoff after a failed accept, such as when the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The maximum number of concurrent inter-broker connections. Each peer opens up to nine, plus
/// short-lived connections for Hello requests, and every broker connects to the controller leader.
const CONNECTIONS_MAX: usize = 10 * BROKERS_MAX;

/// How long a new connection may take to send the first bytes, which identify it as a heartbeat or
/// regular connection.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(3);

/// The services available on each inter-broker connection.
#[derive(Clone)]
pub struct Services {
    /// The replication and heartbeat service, or `None` until this broker has joined a cluster.
    pub groups: Option<Service>,
    /// The handler for cluster RPCs.
    pub handler: Arc<dyn MembershipHandler>,
}

impl Services {
    /// Serves one connection until it closes.
    ///
    /// # Errors
    /// Returns an error if the connection fails.
    pub async fn serve(self, connection: Connection) -> io::Result<()> {
        let (membership, heard) = self.membership(&connection);
        serve_connection(self.groups, Some(membership), Some(heard), connection).await
    }

    /// Serves a heartbeat connection. Other services are excluded so that they cannot keep the
    /// heartbeat thread busy.
    async fn serve_heartbeats(self, connection: Connection) -> io::Result<()> {
        let (membership, heard) = self.membership(&connection);
        serve_beats_and_hello(self.groups, membership, heard, connection).await
    }

    fn membership(&self, connection: &Connection) -> (MembershipServer<MembershipService>, Heard) {
        let cluster = self
            .groups
            .as_ref()
            .map(|groups| groups.cluster().to_owned());
        let handler = Arc::clone(&self.handler);
        let server = MembershipServer::new(MembershipService {
            cluster,
            handler: Arc::clone(&handler),
            caller: connection.peer.ip(),
        });
        // A dead letter can be as large as any batch.
        let server = match self.groups {
            Some(_) => server.max_decoding_message_size(MESSAGE_BYTES_MAX),
            None => server,
        };
        (
            server,
            Arc::new(move |cluster: &str| handler.called(cluster)),
        )
    }
}

/// Serves a connection. Heartbeat connections run on the `beats` runtime, and all others on the
/// current runtime.
async fn serve_one(services: Services, connection: Connection, beats: &Handle) -> io::Result<()> {
    let (connection, is_for_beats) = timeout(FIRST_BYTES_TIMEOUT, is_for_beats(connection))
        .await
        .map_err(|_| io::ErrorKind::TimedOut)??;
    if !is_for_beats {
        return match tunnel::accept(connection).await? {
            (connection, false) => services.serve(connection).await,
            (connection, true) => {
                services.handler.serve_tunnel(connection).await;
                Ok(())
            }
        };
    }

    // The `JoinSet` aborts the task when this future is dropped.
    let mut apart = JoinSet::new();
    apart.spawn_on(services.serve_heartbeats(connection), beats);
    match apart.join_next().await {
        Some(Ok(served)) => served,
        Some(Err(error)) => Err(io::Error::other(error)),
        None => Ok(()),
    }
}

/// Accepts connections until the future is dropped, and serves heartbeat connections on the `beats`
/// runtime. Closes all existing connections when `services` changes.
pub fn serve(
    listener: Box<dyn Listener>,
    mut services: watch::Receiver<Services>,
    beats: Handle,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                biased;
                changed = services.changed() => match changed {
                    Ok(()) => {
                        connections.shutdown().await;
                        continue;
                    }
                    Err(_) => return,
                },
                Some(_) = connections.join_next(), if !connections.is_empty() => continue,
                accepted = listener.accept_peer() => accepted,
            };

            match accepted {
                Ok(connection) if connections.len() >= CONNECTIONS_MAX => {
                    tracing::warn!(peer = %connection.peer, "rejected an inter-broker connection: too many open connections");
                }
                Ok(connection) => {
                    let (serving, peer, beats) =
                        (services.borrow().clone(), connection.peer, beats.clone());
                    connections.spawn(async move {
                        if let Err(error) = serve_one(serving, connection, &beats).await {
                            tracing::debug!(%peer, %error, "inter-broker connection closed");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept an inter-broker connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    })
}
