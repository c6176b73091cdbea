//! From an accepted connection to one whose client is known: its address's quota, TLS, then SASL.
//!
//! Until then a client has [`SIGN_IN_TIME_MAX`], and small frames that take nothing of the memory for requests.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};

use super::call::{Call, reply};
use super::context::Context;
use super::handlers::api_versions;
use super::listener::OpenListener;
use super::reply::{ConnectionError, Reply, other_protocol};
use super::session::Session;
use super::sign_in::{SIGN_IN_TIME_MAX, SignIn};
use crate::config::Protocol;
use crate::machine::access::Quota;
use crate::net::Connection;
use crate::protocol::api::ApiKey;
use crate::protocol::frame::{FrameError, SIZE_BYTES, decode_request};
use crate::protocol::header::{HeaderError, RequestHeader};
use crate::security::audit::Event;

/// With its copies and the buffers of TLS, such a frame stays within 512 KiB.
const FRAME_BYTES_MAX: usize = 96 << 10;
/// Requests before a login. A client needs five at most.
const REQUESTS_MAX: usize = 16;
/// How long a connection waits for its address's quota. Kafka's time.
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);
/// How long a refused client may take to close first: kafka-python drops an answer that it reads together with the end.
const REFUSAL_LINGER: Duration = Duration::from_millis(100);

/// A connection whose requests are served.
pub(super) struct Admitted {
    pub(super) connection: Connection,
    pub(super) session: Arc<Session>,
    pub(super) sign_in: SignIn,
}

/// A connection that has not signed in. Those of a listener get half of the broker's connections, so that they do not
/// lock out the clients of other listeners.
struct Stranger<'a>(&'a OpenListener);

impl<'a> Stranger<'a> {
    fn count(listener: &'a OpenListener, connections_max: usize) -> Option<Self> {
        let counted = Self(listener);
        (listener.strangers.fetch_add(1, Relaxed) < connections_max.div_ceil(2)).then_some(counted)
    }
}

impl Drop for Stranger<'_> {
    fn drop(&mut self) {
        self.0.strangers.fetch_sub(1, Relaxed);
    }
}

/// Returns `None` if the client has gone, or has been told why it is refused.
pub(super) async fn admit(
    context: &Arc<Context>,
    listener: Arc<OpenListener>,
    connection: Connection,
) -> Result<Option<Admitted>, ConnectionError> {
    pace(context, connection.peer.ip().to_canonical()).await?;
    let session = Session::new(listener, context.security.anonymous());
    let anonymous = Admitted { connection, session, sign_in: SignIn::default() };
    if anonymous.session.listener.config.protocol == Protocol::Plaintext {
        return Ok(Some(anonymous));
    }
    let listener = Arc::clone(&anonymous.session.listener);
    let Some(_stranger) = Stranger::count(&listener, context.limits.connections) else {
        context.metrics.connections_refused.inc();
        return Err(ConnectionError::Refused(
            "too many connections at this listener have not signed in yet".to_owned(),
        ));
    };
    // Boxed, so that a connection does not carry its size for good.
    match timeout(SIGN_IN_TIME_MAX, Box::pin(identify(context, anonymous))).await {
        Ok(Err(ConnectionError::Io(error))) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        // Errors of these kinds are logged once for each client: a stranger must not flood the log.
        Ok(Err(error)) if !error.is_incompatible() && !matches!(error, ConnectionError::Io(_)) => {
            tracing::debug!(%error, "a request before a login cannot be read");
            Err(ConnectionError::Refused(format!(
                "a request before a login is malformed, or over {FRAME_BYTES_MAX} bytes"
            )))
        }
        Ok(identified) => identified,
        Err(_) => {
            Err(ConnectionError::Refused(format!("no handshake and login within {} s", SIGN_IN_TIME_MAX.as_secs())))
        }
    }
}

/// Holds a connection back as its address's quota asks. One that would wait too long is closed, and not counted.
async fn pace(context: &Context, address: IpAddr) -> Result<(), ConnectionError> {
    let Some(rate) = context.controller.read(|it| it.access().quotas.of_address(address)) else { return Ok(()) };
    let (buckets, now) = (&context.security.quotas, Instant::now());
    let bucket = buckets.of((Quota::Connections, address), rate.get(), CONNECTION_DELAY_MAX);
    let is_refused = buckets.debt(bucket, now) >= CONNECTION_DELAY_MAX;
    let delay = if is_refused { CONNECTION_DELAY_MAX } else { buckets.take(bucket, 1.0, now) };
    context.security.metrics.throttled.inc_by(delay.as_secs_f64());
    if is_refused {
        context.metrics.connections_refused.inc();
        return Err(ConnectionError::Refused(format!("its address is over its {}", Quota::Connections)));
    }
    if !delay.is_zero() {
        sleep(delay).await;
    }
    Ok(())
}

async fn identify(context: &Arc<Context>, mut client: Admitted) -> Result<Option<Admitted>, ConnectionError> {
    let (listener, security, peer) = (Arc::clone(&client.session.listener), &context.security, client.connection.peer);
    let audit = |session: &Session, allowed, detail: &str| {
        if let Some(audit) = &security.audit {
            audit.record(Event { detail, ..session.event("login", allowed, peer) }, false);
        }
    };
    let refused = |session: &Session, why: String| {
        security.metrics.handshakes_failed.inc();
        audit(session, false, &why);
        Err(ConnectionError::Refused(why))
    };
    if listener.config.protocol.has_tls() {
        let subject;
        (client.connection, subject) = match security.accept_on(&listener.config, client.connection).await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return refused(&client.session, format!("TLS: {error}"));
            }
            Err(error) => return Err(error.into()),
        };
        // As in Kafka, SASL says who the client is, even if it has shown a certificate.
        if let Some(subject) = subject.filter(|_| !listener.config.protocol.has_sasl()) {
            let Some(principal) = security.principal_of_subject(&subject) else {
                return refused(&client.session, format!("TLS: none of tls.principal_rules fits {subject:?}"));
            };
            client.session = Session::new(Arc::clone(&listener), principal);
            security.metrics.logins.inc();
            audit(&client.session, true, "certificate");
        }
    }
    if listener.config.protocol.has_sasl() {
        for _ in 0..REQUESTS_MAX {
            if !answer_next(context, &mut client).await? {
                drop(timeout(REFUSAL_LINGER, client.connection.reader.read_u8()).await);
                client.connection.writer.shutdown().await?;
                return Ok(None);
            }
            if let Some(principal) = client.sign_in.principal.clone() {
                return Ok(Some(Admitted { session: Session::new(listener, principal), ..client }));
            }
        }
        return Err(ConnectionError::Refused(format!("no login within {REQUESTS_MAX} requests")));
    }
    Ok(Some(client))
}

/// Answers one request of a client that has not signed in. Returns whether the connection goes on.
async fn answer_next(context: &Arc<Context>, client: &mut Admitted) -> Result<bool, ConnectionError> {
    let Admitted { connection, session, sign_in } = client;
    let (header, body) = match RequestHeader::decode(read_frame(connection).await?) {
        Ok(parts) => parts,
        Err(HeaderError::Version { api: ApiKey::ApiVersions, correlation_id, .. }) => {
            return write(connection, reply(0, correlation_id, &api_versions::unsupported())).await;
        }
        Err(error) => return Err(error.into()),
    };
    context.metrics.request(header.api.key());
    let call = Call::new(context, header, (connection.peer, 0), session);
    if call.header.api == ApiKey::ApiVersions && !sign_in.is_under_way() {
        let response = api_versions::handle(&call, decode_request(body, call.version())?).await;
        return write(connection, call.reply(&response)).await;
    }
    if !write(connection, sign_in.handle(&call, body).await?).await? {
        return Ok(false);
    }
    // After version 0 of the handshake, messages have nothing but their size around them, and a refusal has no words.
    while call.header.api == ApiKey::SaslHandshake && call.version() == 0 && sign_in.is_under_way() {
        let response = sign_in.step(&call, &read_frame(connection).await?).await;
        let size = u32::try_from(response.auth_bytes.len()).expect("it is made of a small frame").to_be_bytes();
        let frame = Reply::Frame(vec![Bytes::copy_from_slice(&size), response.auth_bytes]);
        if response.error_code.is_error() || !write(connection, frame).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads exactly one frame: what follows belongs to the connection's next reader.
async fn read_frame(connection: &mut Connection) -> Result<Bytes, ConnectionError> {
    let mut front = [0; SIZE_BYTES];
    connection.reader.read_exact(&mut front).await?;
    let size = usize::try_from(u32::from_be_bytes(front)).unwrap_or(usize::MAX);
    if size > FRAME_BYTES_MAX {
        let too_large = FrameError::TooLarge { size, max: FRAME_BYTES_MAX }.into();
        return Err(other_protocol(&front).map_or(too_large, ConnectionError::Foreign));
    }
    let mut frame = vec![0; size];
    connection.reader.read_exact(&mut frame).await?;
    Ok(frame.into())
}

/// Returns whether the connection goes on.
async fn write(connection: &mut Connection, reply: Reply) -> Result<bool, ConnectionError> {
    if let Reply::Frame(slices) | Reply::Last(slices) = &reply {
        connection.writer.write_all(&slices.concat()).await?;
        connection.writer.flush().await?;
    }
    Ok(matches!(reply, Reply::Frame(_)))
}
