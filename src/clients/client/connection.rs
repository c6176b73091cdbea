//! A connection to one broker. Any number of requests may be in flight, and the broker responds to
//! them in order.
//!
//! Each response must have the expected correlation id. A connection is not reused after a failure,
//! because a partial frame may be in transit. The buffer for a response grows with the bytes
//! received, not with the announced size.
//!
//! The connection has no background tasks: it sends and receives only while the caller awaits one
//! of its methods. Once half of a SASL session has passed, it re-authenticates (KIP-368) before the
//! next request that is sent with no other request in flight.

use std::collections::VecDeque;
use std::io;
use std::io::IoSlice;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_config::Mechanism;
use ottla_net::BoxFuture;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::frame::SIZE_BYTES;
use ottla_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use ottla_protocol::wire::{Message, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::credentials::{Credentials, Login, explain_tls_error};
use crate::error::ClientError;
use crate::sasl::SaslExchange;
use crate::stream::Stream;
use crate::throttle::Throttle;
use crate::transport::{RemoteCluster, Transport};

/// The client id that this client sends, which appears in the broker's logs.
pub const CLIENT_ID: &str = "ottla";

/// The ApiVersions version to try first. A broker that does not support it responds with version 0
/// (KIP-511).
const API_VERSIONS: i16 = 3;

/// The last version that identifies topics by name, for each API whose later versions use only
/// topic ids. This client addresses topics by name.
const MAX_VERSIONS_WITH_TOPIC_NAMES: [(ApiKey, i16); 3] = [
    (ApiKey::Produce, 12),
    (ApiKey::OffsetCommit, 9),
    (ApiKey::OffsetFetch, 9),
];

/// The maximum number of bytes allocated for a frame based on its announced size alone.
const TRUSTED_BYTES: usize = 4 << 20;
/// The largest response that a broker accepts from another cluster. It fits the largest batch.
const REMOTE_RESPONSE_BYTES_MAX: usize = 160 << 20;

/// Returns the newest version of an API that this client uses.
#[must_use]
pub fn newest(api: ApiKey) -> i16 {
    let named = MAX_VERSIONS_WITH_TOPIC_NAMES
        .iter()
        .find(|(named, _)| *named == api);
    named.map_or(*api.spec().versions.end(), |(_, upto)| *upto)
}

/// The API versions that a broker supports.
#[derive(Clone, Debug, Default)]
pub struct Versions(Vec<(i16, i16, i16)>);

impl Versions {
    /// Returns the broker's minimum and maximum version of an API, or `None` if the broker does not
    /// support the API.
    #[must_use]
    pub fn of(&self, api: ApiKey) -> Option<(i16, i16)> {
        self.0
            .iter()
            .find(|(key, ..)| *key == api.key())
            .map(|(_, first, last)| (*first, *last))
    }

    /// Returns the newest version that both sides support, up to the limit of [`newest`].
    #[must_use]
    pub fn common(&self, api: ApiKey) -> Option<i16> {
        let (first, last) = self.of(api)?;
        let newest = last.min(newest(api));
        (newest >= first && newest >= *api.spec().versions.start()).then_some(newest)
    }
}

/// A broker address with the credentials for connecting to it.
#[derive(Clone, Debug, Default)]
pub struct Endpoint {
    /// The broker's `host:port`.
    pub address: String,
    /// The TLS and SASL settings.
    pub credentials: Credentials,
}

/// The local address of a broker on this machine. The broker's advertised address may be
/// unreachable from inside a container.
#[derive(Clone, Debug)]
pub struct LocalRoute {
    /// The advertised `host:port`. The broker's certificate is verified against this host.
    pub advertised: String,
    /// The `host:port` that the broker listens on.
    pub bound: String,
}

/// How a client reaches the brokers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    pub(crate) shortcut: Option<LocalRoute>,
    pub(crate) remote: Option<RemoteCluster>,
}

/// A broker connection that has completed version negotiation and authentication.
#[derive(Debug)]
pub struct Connection {
    broker: String,
    stream: Transport,
    credentials: Credentials,
    /// The timeout for each step of authentication.
    patience: Duration,
    /// The time after which the client re-authenticates.
    renew_at: Option<Instant>,
    versions: Versions,
    has_transactions_v2: bool,
    next_id: i32,
    due: VecDeque<i32>,
    /// The last frame received. Its buffer is reused for the next frame if the caller has dropped
    /// all references to it.
    spare: Option<Bytes>,
    usable: bool,
    throttle: Throttle,
    /// Whether the broker has told this connection how long the produce quota throttles it.
    knows_produce_throttle: bool,
}

impl Connection {
    /// Connects to a broker, then performs the TLS handshake, version negotiation and
    /// authentication. `patience` is the timeout for each step.
    ///
    /// # Errors
    /// Fails if the broker is unreachable, does not speak the Kafka protocol, or rejects the
    /// client.
    pub async fn open(endpoint: &Endpoint, patience: Duration) -> Result<Self, ClientError> {
        Self::open_via(endpoint, &Route::default(), patience).await
    }

    /// Connects like [`Connection::open`], but by the given route.
    pub(super) fn open_via<'a>(
        endpoint: &'a Endpoint,
        route: &'a Route,
        patience: Duration,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let Endpoint {
                address: broker,
                credentials,
            } = endpoint;
            let connect = |source| ClientError::Connect {
                broker: broker.to_owned(),
                source,
            };
            let dialled = route
                .shortcut
                .as_ref()
                .filter(|it| it.advertised == *broker)
                .map_or(broker, |it| &it.bound);
            let stream =
                match timeout(patience, Transport::dial(dialled, route.remote.as_ref())).await {
                    Ok(connected) => connected.map_err(connect)?,
                    Err(_) => return Err(connect(io::Error::from(io::ErrorKind::TimedOut))),
                };
            let secured = timeout(patience, stream.secure(credentials, broker)).await;
            let secured = secured.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let stream = secured.map_err(|source| {
                explain_tls_error(ClientError::Handshake {
                    broker: broker.to_owned(),
                    source,
                })
            })?;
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
                throttle: Throttle::default(),
                knows_produce_throttle: false,
            };
            connection.versions = connection
                .negotiate_versions(patience)
                .await
                .map_err(explain_tls_error)?;
            connection.authenticate().await?;
            if let Some(expected) = route.remote.as_ref().and_then(|it| it.cluster_id.as_ref()) {
                connection.check_cluster_id(expected).await?;
            }
            Ok(connection)
        })
    }

    async fn check_cluster_id(&mut self, expected: &str) -> Result<(), ClientError> {
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let found = self
            .call(&request, self.patience)
            .await?
            .cluster_id
            .unwrap_or_default();
        if *found == *expected {
            return Ok(());
        }
        Err(ClientError::Refused {
            what: format!("broker {}", self.broker),
            code: ErrorCode::INCONSISTENT_CLUSTER_ID,
            message: Some(format!("it belongs to cluster {found}, not to {expected}")),
        })
    }

    fn authenticate(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let Some(login) = self.credentials.login.clone() else {
                return Ok(());
            };
            let began = Instant::now();
            // Box the exchange so that it does not enlarge the future of every request.
            let lifetime = Box::pin(self.exchange(&login))
                .await
                .inspect_err(|_| self.usable = false)?;
            self.renew_at = lifetime.and_then(|lifetime| began.checked_add(lifetime / 2));
            Ok(())
        })
    }

    /// Performs the SASL exchange. Returns the session lifetime, or `None` if the session does not
    /// expire.
    async fn exchange(&mut self, login: &Login) -> Result<Option<Duration>, ClientError> {
        let (mechanism, has_token) = (
            login.mechanism.name(),
            login.mechanism == Mechanism::OauthBearer,
        );
        let user = if has_token {
            String::new()
        } else {
            format!(" as {}", login.user)
        };
        let what = format!(
            "authenticating{user} with {mechanism} at broker {}",
            self.broker
        );
        let denied = |why: String| ClientError::Denied {
            what: what.clone(),
            why,
        };

        let handshake = self
            .call_sasl(&SaslHandshakeRequest {
                mechanism: mechanism.into(),
            })
            .await?;
        let offered: Vec<&str> = handshake.mechanisms.iter().map(|name| &**name).collect();
        match handshake.error_code {
            ErrorCode::NONE => {}
            ErrorCode::UNSUPPORTED_SASL_MECHANISM if !offered.is_empty() => {
                return Err(denied(format!(
                    "the broker offers {}: choose one with --mechanism",
                    offered.join(", ")
                )));
            }
            code => {
                let protocol = if self.credentials.tls.is_some() {
                    "SSL"
                } else {
                    "PLAINTEXT"
                };
                return Err(denied(format!(
                    "{code}; if this port does not use SASL, pass --security-protocol {protocol}"
                )));
            }
        }

        if login.mechanism == Mechanism::Gssapi {
            return Err(denied(
                "this client does not support GSSAPI; use a password or a token".to_owned(),
            ));
        }
        let (mut exchange, mut message) = SaslExchange::begin(login);
        loop {
            let said = self
                .call_sasl(&SaslAuthenticateRequest {
                    auth_bytes: message.into(),
                })
                .await?;
            if said.error_code.is_error() {
                let why = said
                    .error_message
                    .as_deref()
                    .unwrap_or(said.error_code.meaning());
                // The credentials were right, and the broker has named a tenant's limit.
                if why.contains("`ottla tenant alter") {
                    return Err(denied(why.to_owned()));
                }
                let check = if has_token {
                    "the token"
                } else {
                    "the user and the password"
                };
                return Err(denied(format!(
                    "{why}; check {check}. The broker's log has the reason"
                )));
            }
            match exchange
                .step(login, &said.auth_bytes)
                .map_err(|why| denied(why.to_owned()))?
            {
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

    /// Sends one request of the SASL exchange and returns its response.
    async fn call_sasl<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.send_at(self.version(R::API)?, request, true).await?;
        self.receive::<R>(self.patience).await
    }

    /// Waits until the broker will read a request at once.
    async fn prepare(&mut self, api: ApiKey) -> Result<(), ClientError> {
        if api == ApiKey::Produce && !self.knows_produce_throttle {
            self.produce_throttle().await?;
        }
        self.throttle.wait(&self.broker, api).await;
        self.reauthenticate_if_due().await
    }

    /// Waits for at most `limit` until no quota delays a fetch, and returns whether that is so.
    pub(crate) async fn await_quota(&mut self, limit: Duration) -> bool {
        self.throttle.wait_within(&self.broker, limit).await
    }

    /// Returns how long a quota delays the next Produce request.
    ///
    /// Ottla throttles a new connection of a client that is over its quota. It says for how long in
    /// its response to an empty request.
    pub(crate) fn produce_throttle(&mut self) -> BoxFuture<'_, Result<Duration, ClientError>> {
        Box::pin(async move {
            if !self.knows_produce_throttle && self.announces_throttle() && self.due.is_empty() {
                self.throttle.wait(&self.broker, ApiKey::Produce).await;
                self.reauthenticate_if_due().await?;
                let empty = ProduceRequest {
                    acks: -1,
                    ..Default::default()
                };
                self.send_at(self.version(ApiKey::Produce)?, &empty, true)
                    .await?;
                self.receive::<ProduceRequest>(self.patience).await?;
            }
            self.knows_produce_throttle = true;
            Ok(self.throttle.left())
        })
    }

    /// Ottla 0.4 introduced both this API and the prompt response to an empty Produce request.
    fn announces_throttle(&self) -> bool {
        self.versions.of(ApiKey::OttlaAcceptLoss).is_some()
    }

    /// Returns whether the broker is an Ottla broker that says so with its own APIs.
    pub(crate) fn is_ottla(&self) -> bool {
        self.versions.of(ApiKey::OttlaDescribeHealth).is_some()
    }

    async fn reauthenticate_if_due(&mut self) -> Result<(), ClientError> {
        let is_due = self.due.is_empty() && self.renew_at.is_some_and(|at| at <= Instant::now());
        if is_due {
            self.authenticate().await
        } else {
            Ok(())
        }
    }

    async fn negotiate_versions(&mut self, patience: Duration) -> Result<Versions, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: crate::all_tenants::software_version().into(),
            ..Default::default()
        };
        self.send_at(API_VERSIONS, &request, true).await?;
        let frame = self.frame(ApiKey::ApiVersions, patience).await?;
        // A broker that does not support this version responds with version 0. In every version,
        // the body starts with the error code.
        let refused = frame.get(4..6) == Some(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes()[..]);
        let response: ApiVersionsResponse =
            self.decode(frame, if refused { 0 } else { API_VERSIONS })?;
        if response.error_code.is_error() && !refused {
            return Err(self.refused("ApiVersions", response.error_code, None));
        }

        self.has_transactions_v2 = response
            .finalized_features
            .iter()
            .any(|it| &*it.name == "transaction.version" && it.max_version_level >= 2);
        Ok(Versions(
            response
                .api_keys
                .iter()
                .map(|api| (api.api_key, api.min_version, api.max_version))
                .collect(),
        ))
    }

    /// Returns the byte stream, the broker's versions, and the time by which the SASL session must be
    /// renewed. No request may be in flight.
    #[must_use]
    pub fn into_io(
        self,
    ) -> (
        ottla_net::Reader,
        ottla_net::Writer,
        Versions,
        Option<Instant>,
    ) {
        assert!(self.due.is_empty(), "no request should be in flight");
        let (reader, writer) = self.stream.split();
        (reader, writer, self.versions, self.renew_at)
    }

    /// Returns the broker address that this connection was opened with.
    #[must_use]
    pub fn broker(&self) -> &str {
        &self.broker
    }

    /// Returns whether the broker advertises transactions V2 (KIP-890).
    #[must_use]
    pub fn has_transactions_v2(&self) -> bool {
        self.has_transactions_v2
    }

    /// Caps the versions that this connection uses for the given APIs.
    pub(super) fn limited_to(mut self, limits: &[(ApiKey, i16)]) -> Self {
        for (key, _, last) in &mut self.versions.0 {
            if let Some((_, upto)) = limits.iter().find(|(api, _)| api.key() == *key) {
                *last = (*last).min(*upto);
            }
        }
        self
    }

    /// Returns whether the connection is still usable, which means that no operation on it has
    /// failed.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.usable
    }

    /// Returns the version used for requests of an API.
    ///
    /// # Errors
    /// Fails if the client and the broker have no version in common.
    pub fn version(&self, api: ApiKey) -> Result<i16, ClientError> {
        let theirs = || self.versions.of(api);
        let broker = || self.broker.clone();
        self.versions
            .common(api)
            .ok_or_else(|| ClientError::Version {
                broker: broker(),
                api,
                theirs: theirs(),
            })
    }

    /// Uses at most version `newest` of an API from now on.
    pub fn limit_version(&mut self, api: ApiKey, newest: i16) {
        for (_, _, last) in self.versions.0.iter_mut().filter(|it| it.0 == api.key()) {
            *last = newest.min(*last);
        }
    }

    /// Builds the error for a request that the broker rejected.
    #[must_use]
    pub fn refused(&self, what: &str, code: ErrorCode, message: Option<&str>) -> ClientError {
        let what = format!("{what} rejected by broker {}", self.broker);
        ClientError::Refused {
            what,
            code,
            message: message
                .filter(|text| !text.is_empty())
                .map(ToOwned::to_owned),
        }
    }

    /// Sends a request and waits for its response. No other request may be in flight.
    ///
    /// # Errors
    /// Fails if no response arrives within `patience`, or if it cannot be decoded. The caller must
    /// check the error codes in the response.
    pub async fn call<R: Request>(
        &mut self,
        request: &R,
        patience: Duration,
    ) -> Result<R::Response, ClientError> {
        assert!(
            self.due.is_empty(),
            "call() requires that no other request is in flight"
        );
        self.send(request).await?;
        self.receive::<R>(patience).await
    }

    /// Sends a request once no quota throttles the connection. Use [`Connection::receive`] to get the
    /// response.
    ///
    /// # Errors
    /// Fails if the request cannot be sent.
    pub async fn send<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.prepare(R::API).await?;
        self.send_at(self.version(R::API)?, request, true).await
    }

    /// Sends a request that has no response, which is Produce with `acks=0`.
    ///
    /// # Errors
    /// Fails if the request cannot be sent.
    pub async fn send_unanswered<R: Request>(&mut self, request: &R) -> Result<(), ClientError> {
        self.prepare(R::API).await?;
        self.send_at(self.version(R::API)?, request, false).await
    }

    async fn send_at<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        answered: bool,
    ) -> Result<(), ClientError> {
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        let chunks =
            frame::encode_request(version, id, Some(CLIENT_ID), request).map_err(|source| {
                ClientError::Encode {
                    broker: self.broker.clone(),
                    source,
                }
            })?;
        self.write_request(id, &chunks, answered).await
    }

    fn write_request<'a>(
        &'a mut self,
        id: i32,
        chunks: &'a [Bytes],
        answered: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            // Mark the connection unusable until the whole frame is written, because the caller may
            // drop this future midway.
            let was_usable = std::mem::replace(&mut self.usable, false);
            write_all(&mut self.stream.io(), chunks)
                .await
                .map_err(|source| ClientError::Io {
                    broker: self.broker.clone(),
                    source,
                })?;
            self.usable = was_usable;
            if answered {
                self.due.push_back(id);
            }
            Ok(())
        })
    }

    /// Waits for the response to the oldest in-flight request, which must be an `R`.
    ///
    /// # Errors
    /// Fails if no response arrives within `patience`, or if it cannot be decoded. The caller must
    /// check the error codes in the response.
    pub async fn receive<R: Request>(
        &mut self,
        patience: Duration,
    ) -> Result<R::Response, ClientError> {
        let version = self.version(R::API)?;
        let frame = self.frame(R::API, patience).await?;
        self.decode(frame, version)
    }

    /// Reads one frame, without its size field.
    fn frame(
        &mut self,
        api: ApiKey,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        Box::pin(async move {
            self.usable = false;
            let limit = match self.stream {
                Transport::Socket(_) => frame::RESPONSE_MAX_BYTES,
                Transport::Network(_) => REMOTE_RESPONSE_BYTES_MAX,
            };
            // The broker may not have read a pipelined request yet.
            let read = timeout(
                patience.saturating_add(self.throttle.left()),
                read_frame_within(&mut self.stream.io(), self.spare.take(), limit),
            )
            .await;
            match read {
                Err(_) => Err(ClientError::Timeout {
                    broker: self.broker.clone(),
                    api,
                    after: patience,
                }),
                Ok(Err(ReadFrameError::Frame(source))) => Err(ClientError::Frame {
                    broker: self.broker.clone(),
                    source,
                }),
                Ok(Err(ReadFrameError::Io(source))) => Err(ClientError::Io {
                    broker: self.broker.clone(),
                    source,
                }),
                Ok(Ok(None)) => Err(ClientError::Closed {
                    broker: self.broker.clone(),
                    api,
                }),
                Ok(Ok(Some(frame))) => {
                    self.usable = true;
                    self.spare = Some(frame.clone());
                    Ok(frame)
                }
            }
        })
    }

    fn decode<M: ottla_protocol::wire::Response>(
        &mut self,
        frame: Bytes,
        version: i16,
    ) -> Result<M, ClientError> {
        let expected = self.due.pop_front().expect("a request is in flight");
        let decoded = frame::decode_response(frame, version);
        let (got, message): (_, M) = decoded.map_err(|source| {
            self.usable = false;
            ClientError::Malformed {
                broker: self.broker.clone(),
                source,
            }
        })?;
        if got != expected {
            self.usable = false;
            return Err(ClientError::OutOfOrder {
                broker: self.broker.clone(),
                expected,
                got,
            });
        }
        self.throttle.note(M::API, message.throttle_ms());
        Ok(message)
    }

    /// Returns the raw stream and the negotiated version of an API, for benchmarks that write their
    /// own frames. No request may be in flight.
    ///
    /// The raw stream does not re-authenticate, so it stops working when the SASL session expires.
    ///
    /// # Errors
    /// Fails if the client and the broker have no version in common.
    pub fn into_stream<R: Message>(self) -> Result<(Stream, i16), ClientError> {
        assert!(
            self.due.is_empty(),
            "into_stream() requires that no request is in flight"
        );
        let version = self.version(R::API)?;
        Ok((self.stream.into_socket(), version))
    }
}

/// An error in reading a frame.
#[derive(Debug, thiserror::Error)]
pub enum ReadFrameError {
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The bytes are not a valid frame.
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
}

/// Reads one frame without its size field, or returns `None` at the end of the stream. Reuses the
/// buffer of `spare` if nothing else references it.
///
/// # Errors
/// Fails if the connection fails or the frame size is invalid.
pub async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    spare: Option<Bytes>,
) -> Result<Option<Bytes>, ReadFrameError> {
    read_frame_within(stream, spare, frame::RESPONSE_MAX_BYTES).await
}

async fn read_frame_within(
    stream: &mut (impl AsyncRead + Unpin),
    spare: Option<Bytes>,
    limit: usize,
) -> Result<Option<Bytes>, ReadFrameError> {
    let mut front = [0; SIZE_BYTES];
    match stream.read(&mut front).await {
        Ok(0) => return Ok(None),
        // TLS reports a close without `close_notify` as an error. It is harmless between frames,
        // where no data is truncated.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        got => stream.read_exact(&mut front[got?..]).await.map(drop)?,
    }

    let size = frame::response_size(front)?;
    if size > limit {
        return Err(io::Error::other(format!(
            "a response of {size} bytes exceeds the limit of {limit}"
        ))
        .into());
    }
    let mut frame = spare
        .and_then(|spare| spare.try_into_mut().ok())
        .unwrap_or_default();
    frame.clear();
    while frame.len() < size {
        let missing = size - frame.len();
        // Trust the announced size only up to `TRUSTED_BYTES`. Beyond that, at most double the
        // bytes received so far.
        frame.reserve(missing.min(frame.len().max(TRUSTED_BYTES)));
        if stream.read_buf(&mut (&mut frame).limit(missing)).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(Some(frame.freeze()))
}

/// Removes one complete frame from the front of the buffer and returns it without its size field.
/// If the frame is incomplete, returns the number of bytes to read next.
///
/// # Errors
/// Fails if the frame size is invalid.
pub fn take_frame(buffer: &mut BytesMut) -> Result<Result<Bytes, usize>, frame::FrameError> {
    let Some(front) = buffer.first_chunk::<SIZE_BYTES>() else {
        return Ok(Err(SIZE_BYTES));
    };
    let whole = SIZE_BYTES + frame::response_size(*front)?;
    match whole.checked_sub(buffer.len()) {
        None | Some(0) => {
            let mut frame = buffer.split_to(whole).freeze();
            Ok(Ok(frame.split_off(SIZE_BYTES)))
        }
        Some(missing) => Ok(Err(missing)),
    }
}

pub(crate) async fn write_all(
    stream: &mut (impl tokio::io::AsyncWrite + Unpin),
    chunks: &[Bytes],
) -> io::Result<()> {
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
mod tests;
