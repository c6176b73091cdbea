//! The error that a client receives.

use ottla_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

/// The error conditions of the specification that the port uses.
pub(crate) mod condition {
    pub(crate) const DECODE_ERROR: &str = "amqp:decode-error";
    pub(crate) const FORCED: &str = "amqp:connection:forced";
    pub(crate) const FRAMING_ERROR: &str = "amqp:connection:framing-error";
    pub(crate) const ILLEGAL_STATE: &str = "amqp:illegal-state";
    pub(crate) const INTERNAL_ERROR: &str = "amqp:internal-error";
    pub(crate) const INVALID_FIELD: &str = "amqp:invalid-field";
    pub(crate) const MESSAGE_SIZE: &str = "amqp:link:message-size-exceeded";
    pub(crate) const NOT_FOUND: &str = "amqp:not-found";
    pub(crate) const NOT_IMPLEMENTED: &str = "amqp:not-implemented";
    pub(crate) const PRECONDITION_FAILED: &str = "amqp:precondition-failed";
    pub(crate) const RESOURCE_LIMIT: &str = "amqp:resource-limit-exceeded";
    pub(crate) const RESOURCE_LOCKED: &str = "amqp:resource-locked";
    pub(crate) const TRANSFER_LIMIT: &str = "amqp:link:transfer-limit-exceeded";
    pub(crate) const UNAUTHORIZED: &str = "amqp:unauthorized-access";
    pub(crate) const UNKNOWN_TRANSACTION: &str = "amqp:transaction:unknown-id";
}

/// An error condition with its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) condition: &'static str,
    pub(crate) description: String,
}

pub(crate) type Result<T, E = Fault> = std::result::Result<T, E>;

impl Fault {
    pub(crate) fn new(condition: &'static str, description: impl Into<String>) -> Self {
        Self {
            condition,
            description: description.into(),
        }
    }

    pub(crate) fn malformed(why: &str) -> Self {
        Self::new(condition::DECODE_ERROR, why)
    }

    pub(crate) fn illegal(why: &str) -> Self {
        Self::new(condition::ILLEGAL_STATE, why)
    }

    pub(crate) fn unsupported(why: impl Into<String>) -> Self {
        Self::new(condition::NOT_IMPLEMENTED, why)
    }

    pub(crate) fn limit(why: impl Into<String>) -> Self {
        Self::new(condition::RESOURCE_LIMIT, why)
    }
}

impl From<&ClientError> for Fault {
    fn from(error: &ClientError) -> Self {
        let condition = match error.code() {
            _ if matches!(error, ClientError::Denied { .. }) => condition::UNAUTHORIZED,
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ) => condition::UNAUTHORIZED,
            Some(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::GROUP_ID_NOT_FOUND
                | ErrorCode::RESOURCE_NOT_FOUND,
            ) => condition::NOT_FOUND,
            Some(ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE) => {
                condition::MESSAGE_SIZE
            }
            Some(
                ErrorCode::POLICY_VIOLATION
                | ErrorCode::THROTTLING_QUOTA_EXCEEDED
                | ErrorCode::GROUP_MAX_SIZE_REACHED
                | ErrorCode::KAFKA_STORAGE_ERROR,
            ) => condition::RESOURCE_LIMIT,
            Some(ErrorCode::NON_EMPTY_GROUP) => condition::RESOURCE_LOCKED,
            Some(code) if !code.is_retriable() => condition::PRECONDITION_FAILED,
            _ => condition::INTERNAL_ERROR,
        };
        Self::new(condition, error.to_string())
    }
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Self {
        Self::from(&error)
    }
}

/// Why a write has failed.
#[derive(Clone, Debug)]
pub(crate) enum WriteError {
    /// Nothing was written.
    Refused(Fault),
    Unknown(Fault),
}
