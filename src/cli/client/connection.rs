//! A connection to one broker. The caller may have any number of requests in flight; the broker answers them in order.
//!
//! Each answer must have the correlation id that is due. After a failure the connection is not used again, because half
//! a frame may be on its way. Memory for an answer grows with the bytes that have come, not with the announced size.
//! The connection has no tasks: it sends and receives only while the caller awaits one of its methods.
//! Late in a session it signs in again (KIP-368), before the next request that has no other one under way.

use std::collections::VecDeque;
use std::io;
use std::io::IoSlice;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::credentials::{Credentials, Login, refusal_of_tls};
use super::error::ClientError;
use super::sasl::Exchange;
use super::stream::Stream;
use crate::config::Mechanism;
use crate::net::connect as connect_to;
use crate::protocol::api::ApiKey;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::frame::{self, SIZE_BYTES};
use crate::protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use crate::protocol::wire::{Message, Request};

/// What the broker's logs call this client.
pub const CLIENT_ID: &str = "ottla";

/// The version of ApiVersions that is tried first; a broker that lacks it answers with version 0 (KIP-511).
const API_VERSIONS: i16 = 3;

/// The last versions that name topics, of APIs whose later versions only know topic ids. This client is given names.
const NAMES_UPTO: [(ApiKey, i16); 3] = [(ApiKey::Produce, 12), (ApiKey::OffsetCommit, 9), (ApiKey::OffsetFetch, 9)];

/// The most memory for an announced frame before any of it has come.
const TRUSTED_BYTES: usize = 4 << 20;

/// Returns the newest version of an API that this client uses.
#[must_use]
pub fn newest(api: ApiKey) -> i16 {
    let named = NAMES_UPTO.iter().find(|(named, _)| *named == api);
    named.map_or(*api.spec().versions.end(), |(_, upto)| *upto)
}

/// The API versions that a broker speaks.
#[derive(Clone, Debug, Default)]
pub struct Versions(Vec<(i16, i16, i16)>);

impl Versions {
    /// First and last version of the API, if the broker has it.
    #[must_use]
    pub fn of(&self, api: ApiKey) -> Option<(i16, i16)> {
        self.0.iter().find(|(key, ..)| *key == api.key()).map(|(_, first, last)| (*first, *last))
    }

    /// The newest version that both sides speak, and that names topics.
    #[must_use]
    pub fn common(&self, api: ApiKey) -> Option<i16> {
        let (first, last) = self.of(api)?;
        let newest = last.min(newest(api));
        (newest >= first && newest >= *api.spec().versions.start()).then_some(newest)
    }
}

/// A broker's address, and what gets a client in there.
#[derive(Clone, Debug, Default)]
pub struct Endpoint {
    /// `host:port`.
    pub address: String,
    /// TLS and the login.
    pub credentials: Credentials,
}

/// The way to a broker on this machine. From inside a container, the address that it advertises may lead nowhere.
#[derive(Clone, Debug)]
pub struct Shortcut {
    /// The `host:port` that clients are told, and that its certificate is checked for.
    pub advertised: String,
    /// The `host:port` on which it listens.
    pub bound: String,
}

/// A connection whose versions have been agreed on, and whose client has signed in.
#[derive(Debug)]
pub struct Connection {
    broker: String,
    stream: Stream,
    credentials: Credentials,
    /// How long each step of a login may take.
    patience: Duration,
    /// From when on the client signs in again.
    renew_at: Option<Instant>,
    versions: Versions,
    has_transactions_v2: bool,
    next_id: i32,
    due: VecDeque<i32>,
    /// The last frame. Its memory is used for the next one, if the caller has dropped what it got from it.
    spare: Option<Bytes>,
    usable: bool,
}

impl Connection {
    /// Connects to `host:port`, begins TLS, asks for the broker's versions and signs in, each within `patience`.
    ///
    /// # Errors
    /// If the broker cannot be reached, does not answer as a Kafka broker does, or refuses the client.
    pub async fn open(endpoint: &Endpoint, patience: Duration) -> Result<Self, ClientError> {
        Self::open_by(endpoint, None, patience).await
    }

    /// As [`Connection::open`], by the shortcut if that leads to this broker.
    pub(super) async fn open_by(
        endpoint: &Endpoint,
        shortcut: Option<&Shortcut>,
        patience: Duration,
    ) -> Result<Self, ClientError> {
        let Endpoint { address: broker, credentials } = endpoint;
        let connect = |source| ClientError::Connect { broker: broker.to_owned(), source };
        let dialled = shortcut.filter(|it| it.advertised == *broker).map_or(broker, |it| &it.bound);
        let stream = match timeout(patience, connect_to(dialled)).await {
            Ok(connected) => connected.map_err(connect)?,
            Err(_) => return Err(connect(io::Error::from(io::ErrorKind::TimedOut))),
        };
        stream.set_nodelay(true).map_err(connect)?;
        let stream = match credentials.tls.clone() {
            None => Stream::Plain(stream),
            Some(config) => {
                let begun = timeout(patience, Stream::tls(config, broker, stream)).await;
                let begun = begun.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
                begun.map_err(|source| refusal_of_tls(ClientError::Handshake { broker: broker.to_owned(), source }))?
            }
        };
        let mut connection = Self {
            broker: broker.to_owned(),
            stream,
            credentials: credentials.clone(),
            patience,
            renew_at: None,
            versions: Versions::default(),
            has_transactions_v2: false,
            next_id: 0,
            due: VecDeque::new(),
            spare: None,
            usable: true,
        };
        connection.versions = connection.agree(patience).await.map_err(refusal_of_tls)?;
        connection.sign_in().await?;
        Ok(connection)
    }

    async fn sign_in(&mut self) -> Result<(), ClientError> {
        let Some(login) = self.credentials.login.clone() else { return Ok(()) };
        let began = Instant::now();
        // Boxed, so that the future of every request does not carry its size.
        let lifetime = Box::pin(self.exchange(&login)).await.inspect_err(|_| self.usable = false)?;
        self.renew_at = lifetime.and_then(|lifetime| began.checked_add(lifetime / 2));
        Ok(())
    }

    /// Returns how long the session lasts, if it ends.
    async fn exchange(&mut self, login: &Login) -> Result<Option<Duration>, ClientError> {
        let (mechanism, has_token) = (login.mechanism.name(), login.mechanism == Mechanism::OauthBearer);
        let user = if has_token { String::new() } else { format!(" as {}", login.user) };
        let what = format!("signing in{user} with {mechanism} at broker {}", self.broker);
        let denied = |why: String| ClientError::Denied { what: what.clone(), why };
        let handshake = self.ask(&SaslHandshakeRequest { mechanism: mechanism.into() }).await?;
        let offered: Vec<&str> = handshake.mechanisms.iter().map(|name| &**name).collect();
        match handshake.error_code {
            ErrorCode::NONE => {}
            ErrorCode::UNSUPPORTED_SASL_MECHANISM if !offered.is_empty() => {
                return Err(denied(format!("the broker offers {}: choose one with --mechanism", offered.join(", "))));
            }
            code => {
                let protocol = if self.credentials.tls.is_some() { "SSL" } else { "PLAINTEXT" };
                return Err(denied(format!("{code}; if this port has no login, give --security-protocol {protocol}")));
            }
        }
        let (mut exchange, mut message) = Exchange::begin(login);
        loop {
            let said = self.ask(&SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
            if said.error_code.is_error() {
                let why = said.error_message.as_deref().unwrap_or(said.error_code.meaning());
                let check = if has_token { "the token" } else { "the user and the password" };
                return Err(denied(format!("{why}; check {check}. The broker's log has the reason")));
            }
            match exchange.step(login, &said.auth_bytes).map_err(|why| denied(why.to_owned()))? {
                Some(next) => (exchange, message) = next,
                None => {
                    return Ok(u64::try_from(said.session_lifetime_ms)
                        .ok()
                        .filter(|ms| *ms > 0)
                        .map(Duration::from_millis));
                }
            }
        }
    }

    /// One request of a login, and its answer.
    async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.send_at(self.version(R::API)?, request, true).await?;
        self.receive::<R>(self.patience).await
    }

    async fn renew(&mut self) -> Result<(), ClientError> {
        let is_due = self.due.is_empty() && self.renew_at.is_some_and(|at| at <= Instant::now());
        if is_due { self.sign_in().await } else { Ok(()) }
    }

    async fn agree(&mut self, patience: Duration) -> Result<Versions, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        self.send_at(API_VERSIONS, &request, true).await?;
        let frame = self.frame(ApiKey::ApiVersions, patience).await?;
        // A broker that lacks this version answers in version 0. Every version begins with the error code.
        let refused = frame.get(4..6) == Some(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes()[..]);
        let response: ApiVersionsResponse = self.decode(frame, if refused { 0 } else { API_VERSIONS })?;
        if response.error_code.is_error() && !refused {
            return Err(self.refused("ApiVersions", response.error_code, None));
        }
        self.has_transactions_v2 = response
            .finalized_features
            .iter()
            .any(|it| &*it.name == "transaction.version" && it.max_version_level >= 2);
        Ok(Versions(response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect()))
    }

    /// The broker's address, as it was given.
    #[must_use]
    pub fn broker(&self) -> &str {
        &self.broker
    }

    /// Whether the broker tells producers to use transactions V2 (KIP-890).
    #[must_use]
    pub fn has_transactions_v2(&self) -> bool {
        self.has_transactions_v2
    }

    /// Uses no later versions of these APIs.
    pub(super) fn limited_to(mut self, limits: &[(ApiKey, i16)]) -> Self {
        for (key, _, last) in &mut self.versions.0 {
            if let Some((_, upto)) = limits.iter().find(|(api, _)| api.key() == *key) {
                *last = (*last).min(*upto);
            }
        }
        self
    }

    /// Whether nothing has failed on the connection yet.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.usable
    }

    /// The version in which requests of that API are sent.
    ///
    /// # Errors
    /// If there is none in common.
    pub fn version(&self, api: ApiKey) -> Result<i16, ClientError> {
        let theirs = || self.versions.of(api);
        let broker = || self.broker.clone();
        self.versions.common(api).ok_or_else(|| ClientError::Version { broker: broker(), api, theirs: theirs() })
    }

    /// Returns the error for a request that the broker refused.
    #[must_use]
    pub fn refused(&self, what: &str, code: ErrorCode, message: Option<&str>) -> ClientError {
        let what = format!("{what} refused by broker {}", self.broker);
        ClientError::Refused { what, code, message: message.filter(|text| !text.is_empty()).map(ToOwned::to_owned) }
    }

    /// Sends a request and waits for its answer; nothing else may be under way.
    ///
    /// # Errors
    /// If no answer came within `patience`, or it cannot be read. The caller checks the error codes in it.
    pub async fn call<R: Request>(&mut self, request: &R, patience: Duration) -> Result<R::Response, ClientError> {
        assert!(self.due.is_empty(), "a call waits for its own answer only");
        self.send(request).await?;
        self.receive::<R>(patience).await
    }

    /// Sends a request whose answer [`Connection::receive`] takes later.
    ///
    /// # Errors
    /// If it could not be sent.
    pub async fn send<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.renew().await?;
        self.send_at(self.version(R::API)?, request, true).await
    }

    /// Sends a request that gets no answer: Produce without acknowledgements.
    ///
    /// # Errors
    /// If it could not be sent.
    pub async fn send_unanswered<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.renew().await?;
        self.send_at(self.version(R::API)?, request, false).await
    }

    async fn send_at<R: Request>(&mut self, version: i16, request: &R, answered: bool) -> Result<(), ClientError> {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        let chunks = frame::encode_request(version, id, Some(CLIENT_ID), request)
            .map_err(|source| ClientError::Encode { broker: self.broker.clone(), source })?;
        // Unusable until the whole frame is written: the caller may drop this future half way.
        let was_usable = std::mem::replace(&mut self.usable, false);
        write_all(&mut self.stream, &chunks)
            .await
            .map_err(|source| ClientError::Io { broker: self.broker.clone(), source })?;
        self.usable = was_usable;
        if answered {
            self.due.push_back(id);
        }
        Ok(())
    }

    /// Waits for the answer to the oldest request under way, which must be an `R`.
    ///
    /// # Errors
    /// If no answer came within `patience`, or it cannot be read. The caller checks the error codes in it.
    pub async fn receive<R: Request>(&mut self, patience: Duration) -> Result<R::Response, ClientError> {
        let version = self.version(R::API)?;
        let frame = self.frame(R::API, patience).await?;
        self.decode(frame, version)
    }

    /// Reads one frame, without its size field.
    async fn frame(&mut self, api: ApiKey, patience: Duration) -> Result<Bytes, ClientError> {
        self.usable = false;
        match timeout(patience, read_frame(&mut self.stream, self.spare.take())).await {
            Err(_) => Err(ClientError::Timeout { broker: self.broker.clone(), api, after: patience }),
            Ok(Err(ReadFrameError::Frame(source))) => Err(ClientError::Frame { broker: self.broker.clone(), source }),
            Ok(Err(ReadFrameError::Io(source))) => Err(ClientError::Io { broker: self.broker.clone(), source }),
            Ok(Ok(None)) => Err(ClientError::Closed { broker: self.broker.clone(), api }),
            Ok(Ok(Some(frame))) => {
                self.usable = true;
                self.spare = Some(frame.clone());
                Ok(frame)
            }
        }
    }

    fn decode<M: crate::protocol::wire::Response>(&mut self, frame: Bytes, version: i16) -> Result<M, ClientError> {
        let expected = self.due.pop_front().expect("an answer is taken for each request that gets one");
        let decoded = frame::decode_response(frame, version);
        let (got, message) = decoded.map_err(|source| {
            self.usable = false;
            ClientError::Malformed { broker: self.broker.clone(), source }
        })?;
        if got != expected {
            self.usable = false;
            return Err(ClientError::OutOfOrder { broker: self.broker.clone(), expected, got });
        }
        Ok(message)
    }

    /// Returns the stream and the version of an API, for loads that write frames. No request may be under way.
    ///
    /// Such a load ends with its session: it does not sign in again.
    ///
    /// # Errors
    /// If there is no version in common.
    pub fn into_stream<R: Message>(self) -> Result<(Stream, i16), ClientError> {
        assert!(self.due.is_empty(), "the stream is given away between requests");
        let version = self.version(R::API)?;
        Ok((self.stream, version))
    }
}

/// Why no frame could be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadFrameError {
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The bytes are no frame.
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
}

/// Reads one frame without its size, or `None` at the end of the stream. Uses the memory of `spare` if it is free.
///
/// # Errors
/// If the connection fails, or the size is invalid.
pub async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    spare: Option<Bytes>,
) -> Result<Option<Bytes>, ReadFrameError> {
    let mut front = [0; SIZE_BYTES];
    match stream.read(&mut front).await {
        Ok(0) => return Ok(None),
        // To TLS, an end without its farewell is an error. Between two frames nothing is cut off.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        got => stream.read_exact(&mut front[got?..]).await.map(drop)?,
    }
    let size = frame::response_size(front)?;
    let mut frame = spare.and_then(|spare| spare.try_into_mut().ok()).unwrap_or_default();
    frame.clear();
    while frame.len() < size {
        let missing = size - frame.len();
        // Reserves the announced size up to a bound; past it, at most as much again as has already come.
        frame.reserve(missing.min(frame.len().max(TRUSTED_BYTES)));
        if stream.read_buf(&mut (&mut frame).limit(missing)).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(Some(frame.freeze()))
}

/// Takes a whole frame, without its size field, off the buffer's front, or returns how many bytes are missing at least.
///
/// # Errors
/// If the size is invalid.
pub fn take_frame(buffer: &mut BytesMut) -> Result<Result<Bytes, usize>, frame::FrameError> {
    let Some(front) = buffer.first_chunk::<SIZE_BYTES>() else { return Ok(Err(SIZE_BYTES)) };
    let whole = SIZE_BYTES + frame::response_size(*front)?;
    match whole.checked_sub(buffer.len()) {
        None | Some(0) => {
            let mut frame = buffer.split_to(whole).freeze();
            Ok(Ok(frame.split_off(SIZE_BYTES)))
        }
        Some(missing) => Ok(Err(missing)),
    }
}

async fn write_all(stream: &mut Stream, chunks: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
    let mut left = &mut slices[..];
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        match stream.write_vectored(left).await? {
            0 => return Err(io::Error::from(io::ErrorKind::WriteZero)),
            written => IoSlice::advance_slices(&mut left, written),
        }
    }
    stream.flush().await
}

#[cfg(test)]
#[path = "connection_tests.rs"]
mod tests;
