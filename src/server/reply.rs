//! What becomes of a request: a reply now or later, or the end of its connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

use super::memory::Stopping;
use crate::protocol::frame::{FrameError, Malformed};
use crate::protocol::header::HeaderError;

/// The answer to a request.
#[derive(Debug)]
pub enum Reply {
    /// A whole frame, in slices.
    Frame(Vec<Bytes>),
    /// A whole frame, after which the connection is closed.
    Last(Vec<Bytes>),
    /// Nothing (acks=0).
    Nothing,
    /// Nothing, and the connection is closed: the protocol's refusal without an error code.
    Close,
}

impl Reply {
    /// The same reply, after which the connection is closed.
    #[must_use]
    pub fn last(self) -> Self {
        match self {
            Self::Frame(frame) | Self::Last(frame) => Self::Last(frame),
            Self::Nothing | Self::Close => Self::Close,
        }
    }
}

/// A reply that is ready now or later.
pub enum Slot {
    /// Ready.
    Ready(Reply),
    /// Ready when the future is; it is polled once all earlier replies are ready.
    Later(Pin<Box<dyn Future<Output = Reply> + Send>>),
}

impl Slot {
    /// Returns the slot of a future reply.
    pub fn later(reply: impl Future<Output = Reply> + Send + 'static) -> Self {
        Self::Later(Box::pin(reply))
    }
}

/// Why a connection ended, for the log.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The peer went away or stopped reading.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The frame's size or API is not allowed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The client speaks another protocol.
    #[error("{0}")]
    Foreign(&'static str),
    /// The client does not get in: why.
    #[error("{0}")]
    Refused(String),
    /// The client has not signed in again in time.
    #[error("its session is over: a token has expired, or security.session_seconds have passed")]
    SessionOver,
    /// The header cannot be understood.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The body cannot be understood.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// A frame took too long to arrive.
    #[error("a frame did not arrive within {} s", .0.as_secs())]
    SlowFrame(Duration),
    /// A frame arrived too slowly while other frames waited for the memory that it held.
    #[error("a frame stopped after {arrived} bytes while others waited for its memory (limits.in_flight_bytes)")]
    SlowWhileShort {
        /// How many bytes had arrived.
        arrived: usize,
    },
    /// The memory for a frame did not come free within the time that a frame may take.
    #[error("memory for a frame did not come free within {} s (limits.in_flight_bytes)", .0.as_secs())]
    Starved(Duration),
    /// The broker is stopping.
    #[error(transparent)]
    Stopping(#[from] Stopping),
    /// The peer ended the connection inside a frame.
    #[error("the connection ended inside a frame")]
    CutShort,
    /// The peer does not read its replies.
    #[error("a reply was not taken within {} s", .0.as_secs())]
    Unread(Duration),
    /// The client sent nothing for too long.
    #[error("idle")]
    Idle,
}

impl ConnectionError {
    /// Whether each new connection of the client fails too: it speaks what this broker lacks, or does not get in.
    #[must_use]
    pub const fn is_incompatible(&self) -> bool {
        matches!(self, Self::Foreign(_) | Self::Refused(_) | Self::Header(HeaderError::Version { .. }))
    }
}

/// Returns what to log if a connection begins with TLS or HTTP, sent here by mistake. No frame has such a size.
pub(super) fn other_protocol(front: &[u8]) -> Option<&'static str> {
    const METHODS: [&[u8]; 9] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"PATC", b"DELE", b"OPTI", b"CONN", b"PRI "];
    match front {
        // A handshake record of TLS 1.0 or later.
        [0x16, 3, ..] => Some(
            "a TLS handshake came, and this port speaks Kafka's protocol without TLS: the client needs security.protocol=PLAINTEXT or SASL_PLAINTEXT",
        ),
        front if METHODS.iter().any(|method| front.starts_with(method)) => Some(
            "an HTTP request came, and this port is for Kafka's clients: metrics and probes are on the admin port (admin.listen)",
        ),
        _ => None,
    }
}
