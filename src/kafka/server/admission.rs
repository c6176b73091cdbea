//! Admits a new connection: reads its PROXY header, applies the limits of its IP address, then runs
//! the TLS handshake and SASL authentication.
//!
//! A client must authenticate within [`AUTHENTICATION_TIMEOUT`]. Until then it may only send small
//! frames, which do not count against the request memory budget.

use std::hash::Hash;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use ottla_config::{Mechanism, Protocol};
use ottla_net::Connection;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{FrameError, SIZE_BYTES, decode_request};
use ottla_protocol::header::{HeaderError, RequestHeader};
use ottla_security::audit::Event;
use ottla_security::proxy;
use ottla_state::access::Quota;
use ottla_state::broker_config::CONNECTION_RATE;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};

use crate::authentication::{AUTHENTICATION_TIMEOUT, SaslState};
use crate::call::{Call, reply};
use crate::connection_counts::CountedConnection;
use crate::context::Context;
use crate::handlers::api_versions;
use crate::listener::OpenListener;
use crate::reply::{ConnectionError, Reply, detect_other_protocol};
use crate::session::Session;

/// The maximum frame size before authentication. A frame of this size, its copies and the TLS
/// buffers fit in 512 KiB.
const FRAME_BYTES_MAX: usize = 96 << 10;
/// The maximum number of requests before authentication. A client needs at most five.
const REQUESTS_MAX: usize = 16;
/// The maximum time that the connection rate quota delays a connection. Kafka uses the same value.
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);
/// A proxy sends its header as soon as it has connected.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a rejected client to close the connection first. kafka-python discards a
/// response if it reads the response and EOF together.
const REJECTION_LINGER: Duration = Duration::from_millis(100);

/// A connection that has passed admission and is ready to serve requests.
pub(super) struct AdmittedConnection {
    pub(super) connection: Connection,
    pub(super) session: Arc<Session>,
    /// Boxed, because the futures that serve a connection would each hold a copy.
    pub(super) sign_in: Box<SaslState>,
}

/// Counts a connection as unauthenticated until dropped. A listener's unauthenticated connections
/// are limited to half of the broker's connection limit, so that they cannot lock out the clients
/// of other listeners.
struct UnauthenticatedGuard<'a>(&'a OpenListener);

impl<'a> UnauthenticatedGuard<'a> {
    fn count(context: &Context, listener: &'a OpenListener) -> Result<Self, ConnectionError> {
        let counted = Self(listener);
        match listener.strangers.fetch_add(1, Relaxed) < context.connections_max().div_ceil(2) {
            true => Ok(counted),
            false => Err(over_limit(
                context,
                "too many unauthenticated connections on this listener",
            )),
        }
    }
}

impl Drop for UnauthenticatedGuard<'_> {
    fn drop(&mut self) {
        self.0.strangers.fetch_sub(1, Relaxed);
    }
}

fn over_limit(context: &Context, why: &str) -> ConnectionError {
    context.metrics.connections_refused.inc();
    ConnectionError::Refused(why.to_owned())
}

/// Limits and authenticates a new connection, and sets `peer` to the client behind a proxy. Returns
/// `None` if the client disconnected or was sent an authentication error.
pub(super) async fn admit<'a>(
    context: &'a Arc<Context>,
    listener: Arc<OpenListener>,
    mut connection: Connection,
    peer: &mut SocketAddr,
) -> Result<Option<(AdmittedConnection, CountedConnection<'a>)>, ConnectionError> {
    if listener.is_proxy(peer.ip()) {
        let client = Box::pin(read_proxy_header(context, &listener, &mut connection)).await?;
        *peer = client.unwrap_or(*peer);
        connection.peer = *peer;
    }

    let address = peer.ip().to_canonical();
    let limit = context.dynamic(|it| it.connections_from(address));
    let counted = context.connections.add(address, limit).ok_or_else(|| {
        over_limit(
            context,
            "the client's IP address has reached max.connections.per.ip, or its override",
        )
    })?;
    throttle_connection(context, address).await?;
    let admitted = identify(context, listener, connection).await?;
    Ok(admitted.map(|it| (it, counted)))
}

async fn read_proxy_header(
    context: &Context,
    listener: &OpenListener,
    connection: &mut Connection,
) -> Result<Option<SocketAddr>, ConnectionError> {
    let _unauthenticated = UnauthenticatedGuard::count(context, listener)?;
    match timeout(
        PROXY_HEADER_TIMEOUT,
        proxy::read_header(&mut connection.reader),
    )
    .await
    {
        Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
            Err(ConnectionError::Refused(error.to_string()))
        }
        Ok(client) => Ok(client?),
        Err(_) => Err(ConnectionError::Refused(format!(
            "a proxy sent no PROXY header within {} s",
            PROXY_HEADER_TIMEOUT.as_secs()
        ))),
    }
}

async fn identify(
    context: &Arc<Context>,
    listener: Arc<OpenListener>,
    connection: Connection,
) -> Result<Option<AdmittedConnection>, ConnectionError> {
    let session = Session::new(listener, context.security.anonymous(), None);
    let anonymous = AdmittedConnection {
        connection,
        session,
        sign_in: Box::default(),
    };
    if anonymous.session.listener.config.protocol == Protocol::Plaintext {
        return Ok(Some(anonymous));
    }

    let listener = Arc::clone(&anonymous.session.listener);
    let _unauthenticated = UnauthenticatedGuard::count(context, &listener)?;

    // Box the future so that it does not enlarge the connection's task for the connection's whole
    // lifetime.
    match timeout(
        AUTHENTICATION_TIMEOUT,
        Box::pin(authenticate(context, anonymous)),
    )
    .await
    {
        Ok(Err(ConnectionError::Io(error))) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Ok(None)
        }
        // Convert the error to `Refused`, which is rate-limited per client, so that an
        // unauthenticated client cannot flood the log.
        Ok(Err(error)) if !error.is_incompatible() && !matches!(error, ConnectionError::Io(_)) => {
            tracing::debug!(%error, "failed to read a request before authentication");
            Err(ConnectionError::Refused(format!(
                "a request before authentication is malformed or larger than {FRAME_BYTES_MAX} \
                 bytes"
            )))
        }
        Ok(identified) => identified,
        Err(_) => Err(ConnectionError::Refused(format!(
            "handshake and authentication timed out after {} s",
            AUTHENTICATION_TIMEOUT.as_secs()
        ))),
    }
}

/// Enforces the connection rate quota of the client's IP address, and then the broker's rate.
async fn throttle_connection(context: &Context, address: IpAddr) -> Result<(), ConnectionError> {
    let (of_address, of_broker) = context.controller.read(|it| {
        let of_broker = it.dynamic_configs(context.broker).number(CONNECTION_RATE);
        (it.access().quotas.of_address(address), of_broker)
    });
    let mut delay = Duration::ZERO;
    if let Some(rate) = of_address {
        delay = connection_delay(context, (Quota::Connections, address), rate.get()).ok_or_else(
            || {
                over_limit(
                    context,
                    &format!(
                        "the client's IP address exceeds its {} quota",
                        Quota::Connections
                    ),
                )
            },
        )?;
    }
    if let Some(rate) = of_broker {
        let refused = || {
            over_limit(
                context,
                &format!("new connections exceed {CONNECTION_RATE}"),
            )
        };
        delay = delay.max(connection_delay(context, CONNECTION_RATE, rate).ok_or_else(refused)?);
    }
    if !delay.is_zero() {
        sleep(delay).await;
    }
    Ok(())
}

/// Returns how long a connection must wait for a rate. One that would wait too long gets `None`,
/// and does not count against the rate.
fn connection_delay(context: &Context, key: impl Hash, rate: f64) -> Option<Duration> {
    let (buckets, now) = (&context.security.quotas, Instant::now());
    let bucket = buckets.of(key, rate, CONNECTION_DELAY_MAX);
    let is_refused = buckets.debt(bucket, now) >= CONNECTION_DELAY_MAX;
    let delay = if is_refused {
        CONNECTION_DELAY_MAX
    } else {
        buckets.take(bucket, 1.0, now)
    };
    context
        .security
        .metrics
        .throttled
        .inc_by(delay.as_secs_f64());
    (!is_refused).then_some(delay)
}

async fn authenticate(
    context: &Arc<Context>,
    mut client: AdmittedConnection,
) -> Result<Option<AdmittedConnection>, ConnectionError> {
    let (listener, security, peer) = (
        Arc::clone(&client.session.listener),
        &context.security,
        client.connection.peer,
    );
    let audit = |session: &Session, allowed, detail: &str| {
        if let Some(audit) = &security.audit {
            audit.record(
                Event {
                    detail,
                    ..session.event("login", allowed, peer)
                },
                false,
            );
        }
    };
    let refused = |session: &Session, why: String| {
        security.metrics.handshakes_failed.inc();
        audit(session, false, &why);
        Err(ConnectionError::Refused(why))
    };

    if listener.config.protocol.has_tls() {
        let subject;
        (client.connection, subject) = match security
            .accept_on(&listener.config, client.connection)
            .await
        {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return refused(&client.session, format!("TLS: {error}"));
            }
            Err(error) => return Err(error.into()),
        };
        // As in Kafka, the SASL identity takes precedence over a client certificate.
        if let Some(subject) = subject.filter(|_| !listener.config.protocol.has_sasl()) {
            let Some(principal) = security.principal_of_subject(&subject) else {
                return refused(
                    &client.session,
                    format!("TLS: none of tls.principal_rules fits {subject:?}"),
                );
            };
            let selected = context.select_tenant(principal).map_err(str::to_owned);
            client.session = match selected.and_then(|it| Ok((context.connect_tenant(&it)?, it))) {
                Ok((tenant, principal)) => Session::new(Arc::clone(&listener), principal, tenant),
                Err(why) => return refused(&client.session, why),
            };
            security.metrics.logins.inc();
            audit(&client.session, true, "certificate");
        }
    }

    if listener.config.protocol.has_sasl() {
        for _ in 0..REQUESTS_MAX {
            if !handle_unauthenticated_request(context, &mut client).await? {
                drop(timeout(REJECTION_LINGER, client.connection.reader.read_u8()).await);
                client.connection.writer.shutdown().await?;
                return Ok(None);
            }
            if let Some(principal) = client.sign_in.principal.clone() {
                let tenant = client.sign_in.tenant.take();
                return Ok(Some(AdmittedConnection {
                    session: client.session.authenticated_as(principal, tenant),
                    ..client
                }));
            }
        }
        return Err(ConnectionError::Refused(format!(
            "the client did not authenticate within {REQUESTS_MAX} requests"
        )));
    }
    Ok(Some(client))
}

/// Handles one request from an unauthenticated client. Returns whether the connection stays open.
async fn handle_unauthenticated_request(
    context: &Arc<Context>,
    client: &mut AdmittedConnection,
) -> Result<bool, ConnectionError> {
    let AdmittedConnection {
        connection,
        session,
        sign_in,
    } = client;
    let (header, body) = match RequestHeader::decode(read_frame(connection).await?) {
        Ok(parts) => parts,
        Err(HeaderError::Version {
            api: ApiKey::ApiVersions,
            correlation_id,
            ..
        }) => {
            return write(
                connection,
                reply(0, correlation_id, &api_versions::unsupported()),
            )
            .await;
        }
        Err(error) => return Err(error.into()),
    };
    context.metrics.request(header.api.key());

    let call = Call::new(context, header, (connection.peer, 0), session);
    if call.header.api == ApiKey::ApiVersions && !sign_in.is_in_progress() {
        let request = decode_request(body, call.version())?;
        let is_last = api_versions::expects_link_source(&call, &request);
        let response = api_versions::handle(&call, request).await;
        return Ok(write(connection, call.reply(&response)).await? && !is_last);
    }
    if !write(connection, sign_in.handle(&call, body).await?).await? {
        return Ok(false);
    }

    // After SaslHandshake v0, SASL messages have only a size prefix and no Kafka header, so a
    // failure cannot carry an error message.
    while call.header.api == ApiKey::SaslHandshake
        && call.version() == 0
        && sign_in.is_in_progress()
    {
        let is_kerberos = sign_in.mechanism() == Some(Mechanism::Gssapi);
        let response = sign_in.step(&call, &read_frame(connection).await?).await?;
        // A Kerberos client is done once it has sent its last message, and expects no response.
        if is_kerberos && !sign_in.is_in_progress() {
            return Ok(!response.error_code.is_error());
        }
        let size = u32::try_from(response.auth_bytes.len())
            .expect("a SASL message is small")
            .to_be_bytes();
        let frame = Reply::Frame(vec![Bytes::copy_from_slice(&size), response.auth_bytes]);
        if response.error_code.is_error() || !write(connection, frame).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads exactly one frame. Reading ahead would take bytes from the reader that serves the
/// connection after admission.
async fn read_frame(connection: &mut Connection) -> Result<Bytes, ConnectionError> {
    let mut front = [0; SIZE_BYTES];
    connection.reader.read_exact(&mut front).await?;
    let size = usize::try_from(u32::from_be_bytes(front)).unwrap_or(usize::MAX);
    if size > FRAME_BYTES_MAX {
        let too_large = FrameError::TooLarge {
            size,
            max: FRAME_BYTES_MAX,
        }
        .into();
        return Err(detect_other_protocol(&front).map_or(too_large, ConnectionError::Foreign));
    }
    let mut frame = vec![0; size];
    connection.reader.read_exact(&mut frame).await?;
    Ok(frame.into())
}

/// Writes a reply and returns whether the connection stays open.
async fn write(connection: &mut Connection, reply: Reply) -> Result<bool, ConnectionError> {
    if let Reply::Frame(slices) | Reply::Last(slices) = &reply {
        connection.writer.write_all(&slices.concat()).await?;
        connection.writer.flush().await?;
    }
    Ok(matches!(reply, Reply::Frame(_)))
}
