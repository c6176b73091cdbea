//! The registry's errors. The HTTP status is the first three digits of the code.

use ottla_schema::{InvalidSchema, TooComplex};
use ottla_schema_budget::Shortage;

pub(crate) const BAD_REQUEST: u32 = 400;
pub(crate) const FORBIDDEN: u32 = 40301;
pub(crate) const SUBJECT_NOT_FOUND: u32 = 40401;
pub(crate) const VERSION_NOT_FOUND: u32 = 40402;
pub(crate) const SCHEMA_NOT_FOUND: u32 = 40403;
pub(crate) const SUBJECT_SOFT_DELETED: u32 = 40404;
pub(crate) const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
pub(crate) const VERSION_SOFT_DELETED: u32 = 40406;
pub(crate) const VERSION_NOT_SOFT_DELETED: u32 = 40407;
pub(crate) const NO_CONFIG: u32 = 40408;
pub(crate) const NO_MODE: u32 = 40409;
pub(crate) const INCOMPATIBLE: u32 = 40901;
pub(crate) const INVALID_SCHEMA: u32 = 42201;
pub(crate) const INVALID_VERSION: u32 = 42202;
pub(crate) const INVALID_CONFIG: u32 = 42203;
pub(crate) const INVALID_MODE: u32 = 42204;
pub(crate) const NOT_PERMITTED: u32 = 42205;
pub(crate) const REFERENCED: u32 = 42206;
pub(crate) const INVALID_SUBJECT: u32 = 42208;
pub(crate) const TOO_LARGE: u32 = 42209;
pub(crate) const INVALID_RULE_SET: u32 = 42210;
pub(crate) const CONTEXT_NOT_EMPTY: u32 = 42211;
pub(crate) const INTERNAL: u32 = 50001;
pub(crate) const TIMED_OUT: u32 = 50002;
pub(crate) const UNAVAILABLE: u32 = 50301;

/// The maximum length of a message, which may quote the client's text.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct ApiError {
    pub(crate) error_code: u32,
    pub(crate) message: String,
}

pub(crate) type ApiResult<T> = Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(error_code: u32, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self {
            error_code,
            message,
        }
    }

    pub(crate) fn status(&self) -> u16 {
        let status = if self.error_code < 1000 {
            self.error_code
        } else {
            self.error_code / 100
        };
        status.try_into().unwrap_or(500)
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::new(SUBJECT_NOT_FOUND, format!("Subject '{subject}' not found."))
    }
}

impl From<InvalidSchema> for ApiError {
    fn from(error: InvalidSchema) -> Self {
        Self::new(INVALID_SCHEMA, format!("Invalid schema: {error}"))
    }
}

impl From<Shortage> for ApiError {
    fn from(shortage: Shortage) -> Self {
        let code = if shortage.is_retriable() {
            UNAVAILABLE
        } else {
            TOO_LARGE
        };
        Self::new(code, format!("Cannot parse the schema: {shortage}."))
    }
}

impl From<TooComplex> for ApiError {
    fn from(error: TooComplex) -> Self {
        Self::new(TOO_LARGE, format!("Cannot check compatibility: {error}."))
    }
}
