//! Authenticates a client, and opens its connection.

use crate::callers::Callers;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_http_server::auth::Authorization;
use ottla_net::Connection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::fault::{Fault, Result, condition};
use crate::kafka::{Caller, Claim};
use crate::protocol::{Event, Protocol, SaslCode};
use crate::service::ClientEntry;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Opened {
    pub(super) caller: Arc<Caller>,
    pub(super) container: String,
    pub(super) entry: ClientEntry,
    pub(super) claim: Option<Claim>,
}

/// Returns `None` if the connection has ended. The caller must still send the protocol's output.
pub(super) async fn open(
    callers: &Callers,
    connection: &mut Connection,
    protocol: &mut Protocol,
) -> Option<Opened> {
    let (service, peer) = (&callers.service, connection.peer);
    let opened = tokio::select! {
        biased;
        () = service.stopping.wait() => Ok(Err(Fault::new(condition::FORCED, "The broker is stopping."))),
        opened = timeout(HANDSHAKE_TIMEOUT, negotiate(callers, connection, protocol)) => opened,
    };
    let late = |_| {
        Err(Fault::limit(format!(
            "The connection was not open after {HANDSHAKE_TIMEOUT:?}."
        )))
    };
    opened.unwrap_or_else(late).unwrap_or_else(|fault| {
        let is_due = || {
            service.context.incompatible.is_due(
                peer.ip(),
                fault.description.clone(),
                Instant::now(),
            )
        };
        if fault.condition != condition::FORCED && is_due() {
            tracing::warn!(%peer, why = ?fault.description, "refused an AMQP connection");
        }
        protocol.close(Some(&fault));
        None
    })
}

async fn negotiate(
    callers: &Callers,
    connection: &mut Connection,
    protocol: &mut Protocol,
) -> Result<Option<Opened>> {
    let (service, peer, mut credentials) = (&callers.service, connection.peer, None);
    while !protocol.is_closed() {
        match protocol.next_event()? {
            Some(Event::Authenticate(user, password)) => {
                let verified = service
                    .access
                    .authenticate(&service.context, peer, (user, password))
                    .await;
                protocol.finish_sasl(
                    verified
                        .as_ref()
                        .map_or_else(|code| *code, |_| SaslCode::Ok),
                );
                credentials = verified.unwrap_or_default();
            }
            Some(Event::Open { container, is_sole }) => {
                let mut opened = admit(callers, credentials, container, peer).await?;
                if is_sole {
                    opened.claim = opened
                        .caller
                        .claim(format!("container:{}", opened.container))
                        .await;
                    if opened.claim.is_none() {
                        protocol.refuse_container("Another connection has this client id.");
                        break;
                    }
                }
                protocol.accept_open();
                return Ok(Some(opened));
            }
            Some(_) => unreachable!("the connection is not open"),
            None if protocol.is_closed() => {}
            None if exchange(connection, protocol).await.unwrap_or(0) == 0 => break,
            None => {}
        }
    }
    Ok(None)
}

/// Sends the output, and returns the number of bytes that it then reads.
async fn exchange(connection: &mut Connection, protocol: &mut Protocol) -> std::io::Result<usize> {
    let output = protocol.output().to_vec();
    protocol.consume_output(output.len());
    connection.writer.write_all(&output).await?;
    connection.writer.flush().await?;
    let mut bytes = [0; 1024];
    let count = connection.reader.read(&mut bytes).await?;
    protocol.receive(&bytes[..count]);
    Ok(count)
}

async fn admit(
    callers: &Callers,
    credentials: Option<Authorization>,
    container: String,
    peer: SocketAddr,
) -> Result<Opened> {
    let service = &callers.service;
    if credentials.is_none() {
        service.access.check_anonymous()?;
    }
    let caller = callers.get(credentials);
    let entry = service.clients.open(
        (caller.namespace(), caller.user()),
        &caller.memory,
        &container,
        peer,
    )?;
    caller.connect().await?;
    Ok(Opened {
        caller,
        container,
        entry,
        claim: None,
    })
}
