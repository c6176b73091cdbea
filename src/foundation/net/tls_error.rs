//! Turns TLS errors into messages that name the cause and the fix.

use std::io;
use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct CertificateRejection(String);

/// Creates an error that rejects a peer's certificate. `why` should include the fix.
pub fn reject_certificate(why: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(CertificateRejection(why)))).into()
}

/// Returns the TLS error that an I/O error wraps, if any.
pub fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Formats a TLS error as a readable message. rustls itself would print a [`reject_certificate`] in
/// its `Debug` format.
pub fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.is::<CertificateRejection>() =>
        {
            other.0.to_string()
        }
        Error::NoCertificatesPresented => format!(
            "{error} (clients also send none if tls.ca lacks their issuer, or if their key type, \
             such as P-521 or DSA, is not supported)"
        ),
        _ => error.to_string(),
    }
}
