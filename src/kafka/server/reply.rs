//! The outcome of a request: an immediate reply, a deferred reply, or a closed connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::frame::{FrameError, Malformed};
use ottla_protocol::header::HeaderError;
use ottla_security::proxy;

use crate::memory::Stopping;

/// The reply to a request.
#[derive(Debug)]
pub enum Reply {
    /// A complete response frame, as a list of slices.
    Frame(Vec<Bytes>),
    /// A complete response frame, after which the connection is closed.
    Last(Vec<Bytes>),
    /// No response is sent (`acks=0`).
    Nothing,
    /// No response is sent and the connection is closed. This is how the protocol signals a failure
    /// without an error code.
    Close,
}

impl Reply {
    /// Converts this reply into one that also closes the connection.
    #[must_use]
    pub fn last(self) -> Self {
        match self {
            Self::Frame(frame) | Self::Last(frame) => Self::Last(frame),
            Self::Nothing | Self::Close => Self::Close,
        }
    }
}

/// A reply that is ready now or later.
pub enum ReplySlot {
    /// The reply is ready now.
    Ready(Reply),
    /// The reply is produced by a future, which is polled once all earlier replies are ready.
    Later(Pin<Box<dyn Future<Output = Reply> + Send>>),
}

impl ReplySlot {
    /// Creates a slot for a reply that the given future produces.
    pub fn later(reply: impl Future<Output = Reply> + Send + 'static) -> Self {
        Self::Later(Box::pin(reply))
    }
}

/// The reason why a connection ended, used for logging.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// An I/O error, for example because the peer disconnected.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The frame's size or API is not allowed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The client uses a protocol other than Kafka's, such as HTTP.
    #[error("{0}")]
    Foreign(&'static str),
    /// The client was rejected for the given reason.
    #[error("{0}")]
    Refused(String),
    /// The client did not re-authenticate before its session expired.
    #[error(
        "the SASL session expired: the token has expired or security.session_seconds has elapsed"
    )]
    SessionOver,
    /// The client's tenant was deleted while it was connected.
    #[error("the client's tenant has been deleted")]
    TenantDeleted,
    /// The request header cannot be decoded.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The request body cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// A frame took too long to arrive.
    #[error("a frame did not arrive within {} s", .0.as_secs())]
    SlowFrame(Duration),
    /// A frame arrived too slowly while other frames waited for the memory that it held.
    #[error(
        "a frame stalled after {arrived} bytes while other requests waited for memory \
         (limits.in_flight_bytes)"
    )]
    SlowWhileShort {
        /// The number of bytes received.
        arrived: usize,
    },
    /// No memory became available for a frame within the frame timeout.
    #[error("no memory became available for a frame within {} s (limits.in_flight_bytes)", .0.as_secs())]
    Starved(Duration),
    /// The broker is stopping.
    #[error(transparent)]
    Stopping(#[from] Stopping),
    /// The peer closed the connection in the middle of a frame.
    #[error("the connection closed in the middle of a frame")]
    CutShort,
    /// The peer does not read its replies.
    #[error("the client did not read a response within {} s", .0.as_secs())]
    Unread(Duration),
    /// The client sent nothing for too long.
    #[error("idle")]
    Idle,
}

impl ConnectionError {
    /// Returns whether the client will hit the same error when it reconnects, because it uses an
    /// unsupported protocol or version or was rejected.
    #[must_use]
    pub const fn is_incompatible(&self) -> bool {
        matches!(
            self,
            Self::Foreign(_) | Self::Refused(_) | Self::Header(HeaderError::Version { .. })
        )
    }
}

/// Detects a TLS handshake, a PROXY header or an HTTP request that was sent to this port by mistake,
/// and returns the message to log. These prefixes are never a valid frame size.
pub(super) fn detect_other_protocol(front: &[u8]) -> Option<&'static str> {
    const METHODS: [&[u8]; 9] = [
        b"GET ", b"HEAD", b"POST", b"PUT ", b"PATC", b"DELE", b"OPTI", b"CONN", b"PRI ",
    ];
    match front {
        // A handshake record of TLS 1.0 or later.
        [0x16, 3, ..] => Some(
            "received a TLS handshake on a port without TLS: the client needs \
             security.protocol=PLAINTEXT or SASL_PLAINTEXT",
        ),
        front if proxy::is_header(front) => Some(
            "received a PROXY header from an address that is not among the listener's proxies \
             (kafka.proxies)",
        ),
        front if METHODS.iter().any(|method| front.starts_with(method)) => Some(
            "received an HTTP request on a Kafka port: metrics and probes are on the admin port \
             (admin.listen)",
        ),
        _ => None,
    }
}
