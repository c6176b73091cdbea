//! Errors between this program and a broker. Their messages name the broker and the request.

use std::io;
use std::time::Duration;

use crate::cli::shown::shown;
use crate::protocol::api::ApiKey;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::frame::{FrameError, Malformed};
use crate::protocol::primitive::EncodeError;

/// Why a request has no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be opened.
    #[error("cannot connect to broker {broker}: {source}")]
    Connect {
        /// The broker's address.
        broker: String,
        /// What the operating system said.
        source: io::Error,
    },
    /// The connection ended, or stayed silent, before TLS had begun.
    #[error(
        "no TLS with broker {broker}: {source}; if this port has no TLS, give --security-protocol PLAINTEXT or SASL_PLAINTEXT"
    )]
    Handshake {
        /// The broker's address.
        broker: String,
        /// What went wrong.
        source: io::Error,
    },
    /// One side does not take the other's certificate or login. Trying again would not help.
    #[error("{what} failed: {why}")]
    Denied {
        /// What was tried, and with which broker.
        what: String,
        /// Why it failed, and what to do.
        why: String,
    },
    /// An error that may come from a missing flag.
    #[error("{error}; {hint}")]
    Hinted {
        /// The error.
        error: Box<ClientError>,
        /// What to try.
        hint: &'static str,
    },
    /// None of the given addresses led to a broker.
    #[error("no broker answers: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    NoBroker(Vec<ClientError>),
    /// The broker took too long.
    #[error("broker {broker} did not answer {api} within {} s", .after.as_secs_f64())]
    Timeout {
        /// The broker's address.
        broker: String,
        /// What was asked.
        api: ApiKey,
        /// How long the client waited.
        after: Duration,
    },
    /// The connection ended before the answer.
    #[error("broker {broker} closed the connection before it answered {api}")]
    Closed {
        /// The broker's address.
        broker: String,
        /// What was asked.
        api: ApiKey,
    },
    /// The connection failed.
    #[error("connection to broker {broker} failed: {source}")]
    Io {
        /// The broker's address.
        broker: String,
        /// What the operating system said.
        source: io::Error,
    },
    /// What came back is no frame of the Kafka protocol.
    #[error("{broker} does not seem to speak the Kafka protocol: {source}")]
    Frame {
        /// The broker's address.
        broker: String,
        /// What is wrong with the frame.
        source: FrameError,
    },
    /// The answer cannot be decoded.
    #[error("the answer of broker {broker} cannot be read: {source}")]
    Malformed {
        /// The broker's address.
        broker: String,
        /// What is wrong with it.
        source: Malformed,
    },
    /// The answer belongs to another request.
    #[error("broker {broker} answered request {got} when {expected} was due")]
    OutOfOrder {
        /// The broker's address.
        broker: String,
        /// The correlation id that was due.
        expected: i32,
        /// The correlation id that came.
        got: i32,
    },
    /// The request cannot be encoded in the version that both sides speak.
    #[error("broker {broker}: {source}")]
    Encode {
        /// The broker's address.
        broker: String,
        /// What cannot be encoded.
        source: EncodeError,
    },
    /// The broker lacks the API, or both sides have no version of it in common.
    #[error("broker {broker} {} of {api}, this client speaks {}-{}", spoken(.theirs), .api.spec().versions.start(), .api.spec().versions.end())]
    Version {
        /// The broker's address.
        broker: String,
        /// The API.
        api: ApiKey,
        /// First and last version of the broker, if it has the API.
        theirs: Option<(i16, i16)>,
    },
    /// The broker answered with an error.
    #[error("{}: {code}{}", shown(.what), shown(&with_reason(.code, .message.as_deref())))]
    Refused {
        /// What was asked, and of which broker.
        what: String,
        /// The broker's error.
        code: ErrorCode,
        /// The broker's message, if any.
        message: Option<String>,
    },
    /// The broker's answer lacks what was asked for.
    #[error("broker {broker} left {what} out of its answer to {api}")]
    Missing {
        /// The broker's address.
        broker: String,
        /// The API.
        api: ApiKey,
        /// What is missing.
        what: String,
    },
    /// The topic has fewer partitions.
    #[error("topic {topic} has no partition {partition}: it has {count}")]
    NoPartition {
        /// The topic.
        topic: String,
        /// The partition asked for.
        partition: i32,
        /// How many there are.
        count: usize,
    },
    /// The partition has no leader at the moment.
    #[error("partition {partition} of topic {topic} has no leader")]
    NoLeader {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
    },
}

fn spoken(range: &Option<(i16, i16)>) -> String {
    match range {
        Some((first, last)) => format!("speaks versions {first}-{last}"),
        None => "speaks no version".to_owned(),
    }
}

fn with_reason(code: &ErrorCode, message: Option<&str>) -> String {
    match message {
        Some(message) if !message.is_empty() => format!(": {message}"),
        _ => format!(": {}", code.meaning()),
    }
}

impl ClientError {
    /// Makes an error of a broker's code, if that is one.
    ///
    /// # Errors
    /// The refusal of `what`.
    pub fn check(what: &str, code: ErrorCode, message: Option<&str>) -> Result<(), Self> {
        let refused = || Self::Refused { what: what.to_owned(), code, message: message.map(ToOwned::to_owned) };
        if code.is_error() { Err(refused()) } else { Ok(()) }
    }

    /// Returns the broker's error code, if the broker refused the request.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the same request may succeed later, perhaps at another broker.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Refused { code, .. } => code.is_retriable(),
            Self::Hinted { error, .. } => error.is_retriable(),
            Self::NoBroker(_)
            | Self::Handshake { .. }
            | Self::Connect { .. }
            | Self::Timeout { .. }
            | Self::Closed { .. }
            | Self::Io { .. }
            | Self::NoLeader { .. } => true,
            Self::Frame { .. }
            | Self::Denied { .. }
            | Self::Malformed { .. }
            | Self::OutOfOrder { .. }
            | Self::Encode { .. }
            | Self::Version { .. }
            | Self::Missing { .. }
            | Self::NoPartition { .. } => false,
        }
    }

    /// Whether the broker was not reached or did not answer: it may have carried out the request or not.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        !matches!(self, Self::Refused { .. }) && self.is_retriable()
    }
}
