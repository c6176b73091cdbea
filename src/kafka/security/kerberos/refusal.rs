//! The error of a Kerberos exchange.

/// Why a client is not accepted. The text is also sent to the client, so it has no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Invalid(String),
    /// A later attempt may succeed.
    Temporary(&'static str),
}

impl<T: Into<String>> From<T> for Refusal {
    fn from(why: T) -> Self {
        Self::Invalid(why.into())
    }
}
