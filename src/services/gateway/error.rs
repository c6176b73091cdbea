//! The gateway's errors, in the shape of Confluent's REST Proxy. The HTTP status is the first three
//! digits of the code.

use std::time::Duration;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_admin_client::AdminError;
use ottla_admin_client::registry::RegistryError;
use ottla_admin_client::serdes::Shortage;
use ottla_client::ClientError;
use ottla_http_server::auth::CHALLENGE;
use ottla_http_server::body::BodyError;
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Map, Value};

pub(crate) const BAD_REQUEST: u32 = 400;
pub(crate) const UNAUTHORIZED: u32 = 40101;
pub(crate) const FORBIDDEN: u32 = 40301;
pub(crate) const TOPIC_NOT_FOUND: u32 = 40401;
pub(crate) const PARTITION_NOT_FOUND: u32 = 40402;
pub(crate) const NOT_FOUND: u32 = 404;
pub(crate) const CONFLICT: u32 = 409;
pub(crate) const TOO_LARGE: u32 = 413;
pub(crate) const OUT_OF_RANGE: u32 = 416;
pub(crate) const INVALID: u32 = 422;
pub(crate) const INVALID_SCHEMA: u32 = 42205;
pub(crate) const SCHEMA_MISMATCH: u32 = 42203;
pub(crate) const THROTTLED: u32 = 42901;
pub(crate) const KAFKA_ERROR: u32 = 50002;
pub(crate) const UNAVAILABLE: u32 = 50301;

/// The member that repeats the `Retry-After` header.
const RETRY_AFTER: &str = "retry_after_seconds";
/// The maximum length of a message, which may quote the client's text.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    pub(crate) code: u32,
    pub(crate) message: String,
    /// Further members of the response, such as what was written before the error.
    pub(crate) details: Map<String, Value>,
}

pub(crate) type ApiResult<T> = Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(code: u32, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self {
            code,
            message,
            details: Map::new(),
        }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(BAD_REQUEST, message)
    }

    pub(crate) fn throttled(time: Duration) -> Self {
        let seconds = time.as_secs() + 1;
        let why = format!(
            "The caller is over its produce quota. Nothing was written. Try again in {seconds} s."
        );
        Self::new(THROTTLED, why).with(RETRY_AFTER, seconds.into())
    }

    pub(crate) fn with(mut self, name: &str, value: Value) -> Self {
        self.details.insert(name.to_owned(), value);
        self
    }

    pub(crate) fn with_warnings(self, warnings: Vec<String>) -> Self {
        match warnings.is_empty() {
            true => self,
            false => self.with("warnings", warnings.into()),
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        let status = if self.code < 1000 {
            self.code
        } else {
            self.code / 100
        };
        u16::try_from(status)
            .ok()
            .and_then(|it| StatusCode::from_u16(it).ok())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub(crate) fn json(mut self) -> Value {
        self.details
            .insert("error_code".to_owned(), self.code.into());
        self.details
            .insert("message".to_owned(), self.message.into());
        self.details.into()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = self.status();
        let retry_after = self.details.get(RETRY_AFTER).and_then(Value::as_u64);
        let mut response = (
            status,
            [(header::CONTENT_TYPE, "application/json")],
            self.json().to_string(),
        )
            .into_response();
        let extra = match status {
            StatusCode::UNAUTHORIZED => Some((
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static(CHALLENGE),
            )),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                Some((header::RETRY_AFTER, retry_after.unwrap_or(1).into()))
            }
            _ => None,
        };
        response.headers_mut().extend(extra);
        response
    }
}

fn code_for(code: ErrorCode) -> Option<u32> {
    Some(match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => FORBIDDEN,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID => TOPIC_NOT_FOUND,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => TOO_LARGE,
        ErrorCode::OFFSET_OUT_OF_RANGE => OUT_OF_RANGE,
        ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP => INVALID,
        ErrorCode::INVALID_TOPIC_EXCEPTION
        | ErrorCode::INVALID_GROUP_ID
        | ErrorCode::INVALID_REQUEST => BAD_REQUEST,
        // The group has members or another type, a lock has expired, or a limit or the cluster
        // version stands in the way.
        ErrorCode::NON_EMPTY_GROUP
        | ErrorCode::UNKNOWN_MEMBER_ID
        | ErrorCode::ILLEGAL_GENERATION
        | ErrorCode::REBALANCE_IN_PROGRESS
        | ErrorCode::GROUP_ID_NOT_FOUND
        | ErrorCode::GROUP_MAX_SIZE_REACHED
        | ErrorCode::INVALID_RECORD_STATE
        | ErrorCode::POLICY_VIOLATION
        | ErrorCode::UNSUPPORTED_VERSION => CONFLICT,
        _ => return None,
    })
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        Self::from(&error)
    }
}

impl From<&ClientError> for ApiError {
    fn from(error: &ClientError) -> Self {
        let code = error.code().and_then(code_for).unwrap_or(match error {
            ClientError::Denied { .. } => UNAUTHORIZED,
            ClientError::NoPartition { .. } => PARTITION_NOT_FOUND,
            ClientError::Version { .. } => CONFLICT,
            _ if error.is_transient() => UNAVAILABLE,
            _ => KAFKA_ERROR,
        });
        Self::new(code, error.to_string())
    }
}

impl From<AdminError> for ApiError {
    fn from(failure: AdminError) -> Self {
        match failure {
            AdminError::Client(error) => error.into(),
            AdminError::NoGroup(_) | AdminError::NotFound(_) => {
                Self::new(NOT_FOUND, failure.to_string())
            }
            AdminError::Usage(_) => Self::bad_request(failure.to_string()),
            _ => Self::new(KAFKA_ERROR, failure.to_string()),
        }
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        let is_retriable = error.is_retriable();
        match error {
            RegistryError::Failed(failure) => failure.into(),
            RegistryError::Api { message, .. } if is_retriable => Self::new(UNAVAILABLE, message),
            RegistryError::Api {
                status: 403,
                message,
                ..
            } => Self::new(FORBIDDEN, message),
            RegistryError::Api { message, .. } => {
                Self::new(INVALID_SCHEMA, format!("Schema registry: {message}"))
            }
        }
    }
}

impl From<Shortage> for ApiError {
    fn from(shortage: Shortage) -> Self {
        match shortage.is_retriable() {
            true => Self::new(UNAVAILABLE, shortage.to_string()),
            false => Self::new(TOO_LARGE, shortage.to_string()),
        }
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        Self::new(error.status.into(), error.message)
    }
}
