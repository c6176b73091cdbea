//! Why an operation of a link has failed.

use std::fmt;

use ottla_base::printable::shown;
use ottla_client::ClientError;
use ottla_controller::handle::ChangeError;
use ottla_protocol::error_code::ErrorCode;
use ottla_state::metadata::ControllerError;

/// How many items a message names.
const NAMED_MAX: usize = 10;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// What the caller can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// It may pass.
    Unavailable,
    /// It needs the operator.
    Refused,
    Invalid,
    NotFound,
}

/// The cause and the remedy.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    kind: Kind,
    pub(crate) message: String,
}

impl Error {
    fn new(kind: Kind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message }
    }

    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::new(Kind::Refused, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Kind::Unavailable, message)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Kind::Invalid, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(Kind::NotFound, message)
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.kind == Kind::Unavailable
    }

    /// Returns the code for the admin API.
    pub(crate) const fn code(&self) -> ErrorCode {
        match self.kind {
            Kind::Unavailable => ErrorCode::REQUEST_TIMED_OUT,
            Kind::Refused => ErrorCode::POLICY_VIOLATION,
            Kind::Invalid => ErrorCode::INVALID_REQUEST,
            Kind::NotFound => ErrorCode::RESOURCE_NOT_FOUND,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.message))
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Hinted { error, .. } => Self::unavailable(format!(
                "the source is unavailable: {error}; check security.protocol in the link's profile"
            )),
            ClientError::NoBroker(all) if !all.is_empty() => {
                let worst = all.into_iter().min_by_key(ClientError::is_transient);
                worst.expect("the list is not empty").into()
            }
            error if error.is_transient() => {
                Self::unavailable(format!("the source is unavailable: {error}"))
            }
            error => Self::refused(format!(
                "{error}; check the link's profile and its user's ACLs at the source"
            )),
        }
    }
}

impl From<ControllerError> for Error {
    fn from(error: ControllerError) -> Self {
        Self::refused(error.message)
    }
}

impl From<ChangeError<Self>> for Error {
    fn from(error: ChangeError<Self>) -> Self {
        match error {
            ChangeError::Refused(error) => error,
            ChangeError::Unavailable(why) => Self::unavailable(why.to_string()),
        }
    }
}

/// Keeps the first messages, and counts the rest.
pub(crate) fn abridged(mut messages: Vec<String>) -> Vec<String> {
    if messages.len() > NAMED_MAX + 1 {
        let more = messages.split_off(NAMED_MAX).len();
        messages.push(format!("and {more} more"));
    }
    messages
}

/// Fails with the problems, if there are any.
pub(crate) fn refuse_any(problems: Vec<String>) -> Result<()> {
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Error::refused(abridged(problems).join("; "))),
    }
}

/// Fails with the errors of single items, if there are any. The sum may pass only if all of them may.
pub(crate) fn fail_with_any(mut errors: Vec<Error>) -> Result<()> {
    errors.sort_by_key(Error::is_transient);
    let Some(kind) = errors.first().map(|it| it.kind) else {
        return Ok(());
    };
    let mut messages = Vec::from_iter(errors.into_iter().map(|it| it.message));
    messages.dedup();
    Err(Error::new(kind, abridged(messages).join("; ")))
}
