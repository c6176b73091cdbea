//! A connection that many callers use at once.
//!
//! A task owns the socket, so a caller that is cancelled never leaves half a frame behind. Brokers
//! respond in request order, so the task matches each response to the oldest request in flight.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::wire::Request;
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::connection::{CLIENT_ID, Connection, ReadFrameError, Versions, read_frame, write_all};
use crate::error::ClientError;
use crate::stream::Stream;

/// The maximum number of requests in flight on one connection. Further callers wait.
const IN_FLIGHT_MAX: usize = 64;

/// A request whose response has not arrived.
struct InFlight {
    api: ApiKey,
    correlation_id: i32,
    reply: oneshot::Sender<Result<Bytes, ClientError>>,
}

/// The handle of a pipelined connection. After the handle is dropped, the connection finishes its
/// requests and closes.
pub(crate) struct Pipeline {
    address: String,
    versions: Versions,
    /// The time from which the SASL session is too old for new requests.
    retire_at: Option<Instant>,
    next_correlation_id: AtomicI32,
    requests: mpsc::Sender<(Vec<Bytes>, InFlight)>,
}

impl Pipeline {
    /// Takes over an authenticated connection. It fails if the broker sends nothing for
    /// `response_timeout`.
    pub(crate) fn start(connection: Connection, response_timeout: Duration) -> Self {
        let address = connection.broker().to_owned();
        let (stream, versions, retire_at) = connection.into_parts();
        let (requests, queue) = mpsc::channel(1);
        tokio::spawn(drive(stream, queue, address.clone(), response_timeout));
        Self {
            address,
            versions,
            retire_at,
            next_correlation_id: AtomicI32::new(0),
            requests,
        }
    }

    /// Returns whether new requests may use this connection.
    pub(crate) fn is_usable(&self) -> bool {
        !self.requests.is_closed() && self.retire_at.is_none_or(|at| Instant::now() < at)
    }

    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let (api, broker) = (R::API, || self.address.clone());
        let unsupported = || ClientError::Version {
            broker: broker(),
            api,
            theirs: self.versions.of(api),
        };
        let version = self.versions.common(api).ok_or_else(unsupported)?;
        let correlation_id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let chunks = frame::encode_request(version, correlation_id, Some(CLIENT_ID), request)
            .map_err(|source| ClientError::Encode {
                broker: broker(),
                source,
            })?;

        let closed = || ClientError::Closed {
            broker: broker(),
            api,
        };
        let (reply, response) = oneshot::channel();
        self.requests
            .send((
                chunks,
                InFlight {
                    api,
                    correlation_id,
                    reply,
                },
            ))
            .await
            .map_err(|_| closed())?;
        let response = response.await.map_err(|_| closed())??;

        let decoded = frame::decode_response(response, version);
        Ok(decoded
            .map_err(|source| ClientError::Malformed {
                broker: broker(),
                source,
            })?
            .1)
    }
}

/// Runs the connection. When it ends, the callers that still wait get [`ClientError::Closed`].
async fn drive(
    stream: Stream,
    queue: mpsc::Receiver<(Vec<Bytes>, InFlight)>,
    address: String,
    limit: Duration,
) {
    let (reader, writer) = tokio::io::split(stream);
    let (sent, in_flight) = mpsc::channel(IN_FLIGHT_MAX);
    let mut reading = pin!(read_responses(reader, in_flight, &address, limit));
    tokio::select! {
        biased;
        () = write_requests(writer, queue, sent) => reading.await,
        () = &mut reading => {}
    }
}

async fn write_requests(
    mut writer: WriteHalf<Stream>,
    mut queue: mpsc::Receiver<(Vec<Bytes>, InFlight)>,
    sent: mpsc::Sender<InFlight>,
) {
    while let Some((chunks, request)) = queue.recv().await {
        // The reader learns of the request first, because the response can arrive before the write
        // returns.
        if sent.send(request).await.is_err() || write_all(&mut writer, &chunks).await.is_err() {
            return;
        }
    }
}

async fn read_responses(
    mut reader: ReadHalf<Stream>,
    mut in_flight: mpsc::Receiver<InFlight>,
    address: &str,
    limit: Duration,
) {
    loop {
        // Reading while idle detects that the broker has closed the connection.
        let mut reading = pin!(read_frame(&mut reader, None));
        let (request, read) = tokio::select! {
            biased;
            request = in_flight.recv() => match request {
                Some(request) => (request, timeout(limit, reading).await.ok()),
                None => return,
            },
            read = &mut reading => match in_flight.try_recv() {
                Ok(request) => (request, Some(read)),
                Err(_) => return,
            },
        };

        let (api, broker) = (request.api, || address.to_owned());
        let result = match read {
            None => Err(ClientError::Timeout {
                broker: broker(),
                api,
                after: limit,
            }),
            Some(Ok(None)) => Err(ClientError::Closed {
                broker: broker(),
                api,
            }),
            Some(Ok(Some(response))) => {
                check_correlation_id(response, request.correlation_id, address)
            }
            Some(Err(ReadFrameError::Io(source))) => Err(ClientError::Io {
                broker: broker(),
                source,
            }),
            Some(Err(ReadFrameError::Frame(source))) => Err(ClientError::Frame {
                broker: broker(),
                source,
            }),
        };
        let has_failed = result.is_err();
        // The caller may have been cancelled.
        drop(request.reply.send(result));
        if has_failed {
            return;
        }
    }
}

fn check_correlation_id(
    response: Bytes,
    expected: i32,
    address: &str,
) -> Result<Bytes, ClientError> {
    let broker = || address.to_owned();
    match response.first_chunk().copied().map(i32::from_be_bytes) {
        Some(got) if got == expected => Ok(response),
        Some(got) => Err(ClientError::OutOfOrder {
            broker: broker(),
            expected,
            got,
        }),
        None => Err(ClientError::Io {
            broker: broker(),
            source: io::ErrorKind::UnexpectedEof.into(),
        }),
    }
}
