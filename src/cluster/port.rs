//! The listener for other brokers. Each connection serves all of the brokers' services, told apart by their paths.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::membership_service::MembershipService;
use super::messages::MembershipHandler;
use crate::net::{Connection, Listener};
use crate::raft::transport::beats::is_for_beats;
use crate::raft::transport::proto::membership_server::MembershipServer;
use crate::raft::transport::serve::{Heard, serve_beats_and_hello, serve_connection};
use crate::raft::transport::service::Service;

/// The pause when the system has no file descriptor for another connection.
const ACCEPT_REST: Duration = Duration::from_millis(100);
/// Connections of other brokers at a time: up to five from each, and some that only say hello.
const CONNECTIONS_MAX: usize = 4_096;

/// How long a new connection may be silent before it says what it is for.
const SILENT_MAX: Duration = Duration::from_secs(3);

/// What each connection serves.
#[derive(Clone)]
pub struct Services {
    /// Replication and heartbeats; `None` before this broker has a cluster.
    pub groups: Option<Service>,
    /// Answers calls about the cluster.
    pub handler: Arc<dyn MembershipHandler>,
}

impl Services {
    /// Serves one connection until it ends.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn serve(self, connection: Connection) -> io::Result<()> {
        let (membership, heard) = self.membership();
        serve_connection(self.groups, Some(membership), Some(heard), connection).await
    }

    /// Serves a connection for heartbeats alone: nothing else may keep their thread busy.
    async fn serve_beats(self, connection: Connection) -> io::Result<()> {
        let (membership, heard) = self.membership();
        serve_beats_and_hello(self.groups, membership, heard, connection).await
    }

    fn membership(&self) -> (MembershipServer<MembershipService>, Heard) {
        let cluster = self.groups.as_ref().map(|groups| groups.cluster().to_owned());
        let handler = Arc::clone(&self.handler);
        let server = MembershipServer::new(MembershipService { cluster, handler: Arc::clone(&handler) });
        (server, Arc::new(move |cluster: &str| handler.called(cluster)))
    }
}

/// Serves a connection: on the runtime `beats` if it is for heartbeats, here otherwise.
async fn serve_one(services: Services, connection: Connection, beats: &Handle) -> io::Result<()> {
    let (connection, is_for_beats) =
        timeout(SILENT_MAX, is_for_beats(connection)).await.map_err(|_| io::ErrorKind::TimedOut)??;
    if !is_for_beats {
        return services.serve(connection).await;
    }
    // Ends with this future.
    let mut apart = JoinSet::new();
    apart.spawn_on(services.serve_beats(connection), beats);
    match apart.join_next().await {
        Some(Ok(served)) => served,
        Some(Err(error)) => Err(io::Error::other(error)),
        None => Ok(()),
    }
}

/// Accepts connections until it is dropped, and serves those for heartbeats on the runtime `beats`. When `services`
/// changes, it closes all earlier connections.
pub async fn serve(listener: Box<dyn Listener>, mut services: watch::Receiver<Services>, beats: Handle) {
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
                tracing::warn!(peer = %connection.peer, "refused a connection to the cluster's port: too many are open");
            }
            Ok(connection) => {
                let (serving, peer, beats) = (services.borrow().clone(), connection.peer, beats.clone());
                connections.spawn(async move {
                    if let Err(error) = serve_one(serving, connection, &beats).await {
                        tracing::debug!(%peer, %error, "a connection of another broker ended");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection of another broker");
                tokio::time::sleep(ACCEPT_REST).await;
            }
        }
    }
}
