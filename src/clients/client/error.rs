//! The errors of the CLI's Kafka client. Their messages identify the broker and the request.

use std::io;
use std::time::Duration;

use ottla_base::printable::shown;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::{FrameError, Malformed};
use ottla_protocol::primitive::EncodeError;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be opened.
    #[error("cannot connect to broker {broker}: {source}")]
    Connect {
        /// The broker's address.
        broker: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The connection closed or timed out during the TLS handshake.
    #[error(
        "TLS handshake with broker {broker} failed: {source}; if this port does not use TLS, pass \
         --security-protocol PLAINTEXT or SASL_PLAINTEXT"
    )]
    Handshake {
        /// The broker's address.
        broker: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// One side rejected the other's certificate or credentials. This error is not retriable.
    #[error("{what} failed: {why}")]
    Denied {
        /// The operation that failed, including the broker's address.
        what: String,
        /// The cause and the suggested fix.
        why: String,
    },
    /// An error that may be caused by a missing flag.
    #[error("{error}; {hint}")]
    Hinted {
        /// The underlying error.
        error: Box<ClientError>,
        /// The suggested fix.
        hint: &'static str,
    },
    /// None of the bootstrap brokers was reachable.
    #[error("no broker is reachable: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    NoBroker(Vec<ClientError>),
    /// The request timed out.
    #[error("broker {broker} did not respond to {api} within {} s", .after.as_secs_f64())]
    Timeout {
        /// The broker's address.
        broker: String,
        /// The API of the request.
        api: ApiKey,
        /// How long the client waited.
        after: Duration,
    },
    /// The connection closed before the response arrived.
    #[error("broker {broker} closed the connection before responding to {api}")]
    Closed {
        /// The broker's address.
        broker: String,
        /// The API of the request.
        api: ApiKey,
    },
    /// The connection failed.
    #[error("connection to broker {broker} failed: {source}")]
    Io {
        /// The broker's address.
        broker: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The response is not a Kafka protocol frame.
    #[error("{broker} does not seem to speak the Kafka protocol: {source}")]
    Frame {
        /// The broker's address.
        broker: String,
        /// The framing error.
        source: FrameError,
    },
    /// The response cannot be decoded.
    #[error("cannot decode the response from broker {broker}: {source}")]
    Malformed {
        /// The broker's address.
        broker: String,
        /// The decoding error.
        source: Malformed,
    },
    /// The response belongs to a different request.
    #[error("broker {broker} responded to request {got}, but request {expected} was expected")]
    OutOfOrder {
        /// The broker's address.
        broker: String,
        /// The expected correlation id.
        expected: i32,
        /// The correlation id in the response.
        got: i32,
    },
    /// The request cannot be encoded in the negotiated version.
    #[error("broker {broker}: {source}")]
    Encode {
        /// The broker's address.
        broker: String,
        /// The encoding error.
        source: EncodeError,
    },
    /// The broker does not support the API, or has no version of it in common with the client.
    #[error("broker {broker} {} of {api}, this client supports {}-{}", describe_versions(.theirs), .api.spec().versions.start(), .api.spec().versions.end())]
    Version {
        /// The broker's address.
        broker: String,
        /// The API of the request.
        api: ApiKey,
        /// The broker's minimum and maximum version, if it supports the API.
        theirs: Option<(i16, i16)>,
    },
    /// The broker returned an error code.
    #[error("{}: {code}{}", shown(.what), shown(&with_reason(.code, .message.as_deref())))]
    Refused {
        /// A description of the request, possibly including the broker's address.
        what: String,
        /// The error code that the broker returned.
        code: ErrorCode,
        /// The broker's message, if any.
        message: Option<String>,
    },
    /// The response omits a requested item.
    #[error("broker {broker} omitted {what} from its {api} response")]
    Missing {
        /// The broker's address.
        broker: String,
        /// The API of the request.
        api: ApiKey,
        /// A description of the missing item.
        what: String,
    },
    /// The partition does not exist in the topic.
    #[error("topic {topic} has no partition {partition}: it has {count}")]
    NoPartition {
        /// The topic name.
        topic: String,
        /// The requested partition.
        partition: i32,
        /// The number of partitions in the topic.
        count: usize,
    },
    /// The partition has no leader at the moment.
    #[error("partition {partition} of topic {topic} has no leader")]
    NoLeader {
        /// The topic name.
        topic: String,
        /// The partition index.
        partition: i32,
    },
}

fn describe_versions(range: &Option<(i16, i16)>) -> String {
    match range {
        Some((first, last)) => format!("supports versions {first}-{last}"),
        None => "supports no version".to_owned(),
    }
}

fn with_reason(code: &ErrorCode, message: Option<&str>) -> String {
    match message {
        Some(message) if !message.is_empty() => format!(": {message}"),
        // Most responses about groups and transactions have no field for the reason.
        _ if *code == ErrorCode::POLICY_VIOLATION => format!(
            ": {} A tenant may have reached its limit of partitions, groups or transactional ids; see `ottla tenant describe`.",
            code.meaning()
        ),
        _ => format!(": {}", code.meaning()),
    }
}

impl ClientError {
    /// Returns whether the request was denied by ACLs.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                    | ErrorCode::GROUP_AUTHORIZATION_FAILED
                    | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                    | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            )
        )
    }

    /// Returns whether the topic, partition or transactional id does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NoPartition { .. })
            || matches!(
                self.code(),
                Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)
            )
    }

    /// Converts a broker's error code into a `Result`.
    ///
    /// # Errors
    /// Returns [`ClientError::Refused`] for the operation `what` if `code` is an error.
    pub fn check(what: &str, code: ErrorCode, message: Option<&str>) -> Result<(), Self> {
        let refused = || Self::Refused {
            what: what.to_owned(),
            code,
            message: message.map(ToOwned::to_owned),
        };
        if code.is_error() {
            Err(refused())
        } else {
            Ok(())
        }
    }

    /// Returns the error code if the broker rejected the request.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns whether the same request may succeed later, possibly on another broker.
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

    /// Returns whether the request may succeed with new metadata, from which a broker that has just
    /// gone offline is missing.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.is_retriable() || matches!(self, Self::Missing { .. })
    }

    /// Returns whether the broker was unreachable or did not respond. In that case the request may
    /// or may not have been applied.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        !matches!(self, Self::Refused { .. }) && self.is_retriable()
    }
}
