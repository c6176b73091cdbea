//! TLS errors in words that name the cause and the fix.

use std::io;
use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

/// Refuses a peer's certificate. `why` includes the fix.
pub(super) fn refusal(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(why)))).into()
}

/// The TLS error behind an I/O error, if there is one.
pub(crate) fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Describes an error. rustls would print a [`refusal`] in its debug form.
pub(crate) fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<Refusal>() => other.0.to_string(),
        Error::NoCertificatesPresented => format!(
            "{error} (clients also send none if tls.ca lacks their issuer, or if their key type, such as P-521 or DSA, \
             is not supported)"
        ),
        _ => error.to_string(),
    }
}
