//! What a client shows to brokers, and what its user is told when a broker does not take it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, ClientConfig};

use super::error::ClientError;
use crate::config::{Mechanism, lenient};
use crate::protocol::api::ApiKey;
use crate::security::tls_error;

/// How a client gets into a cluster. The default has neither TLS nor a login.
#[derive(Clone, Default)]
pub struct Credentials {
    /// Whom it trusts, and its own certificate if it has one.
    pub tls: Option<Arc<ClientConfig>>,
    /// How it signs in.
    pub login: Option<Login>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanism = self.login.as_ref().map(|login| login.mechanism);
        f.debug_struct("Credentials").field("tls", &self.tls.is_some()).field("mechanism", &mechanism).finish()
    }
}

/// A SASL login.
#[derive(Clone)]
pub struct Login {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The user; empty with a token.
    pub user: String,
    /// The password, or the token.
    pub secret: String,
    /// Where another program puts a new token before the old one expires.
    pub token_file: Option<PathBuf>,
}

impl Login {
    /// The newest token. A pipe can be read only once, and a file may be empty while it is written.
    pub(super) fn token(&self) -> String {
        let newest = self.token_file.as_deref().filter(|file| file.is_file()).and_then(|file| read_secret(file).ok());
        newest.as_ref().unwrap_or(&self.secret).trim().to_owned()
    }
}

/// Reads a password or a token. As for a broker, the line end does not belong to it.
///
/// # Errors
/// Why the file cannot be used, without any of its content.
pub fn read_secret(file: &Path) -> Result<String, String> {
    let bytes = std::fs::read(file).map_err(|error| match file.to_string_lossy().starts_with("env:") {
        // What follows may be the password itself.
        true => "a file is wanted, not env:NAME: name one, or set OTTLA_PASSWORD".to_owned(),
        false => format!("{}: {error}", file.display()),
    })?;
    secret(&bytes).map_err(|why| format!("{} {why}", file.display()))
}

/// As [`read_secret`], from a file's bytes.
///
/// # Errors
/// The end of a sentence about the file.
pub fn secret(bytes: &[u8]) -> Result<String, &'static str> {
    match lenient::decode(bytes).map_err(|_| "is not UTF-8")?.trim_end_matches(['\r', '\n']) {
        "" => Err("is empty"),
        text if text.contains('\n') => Err("has more than one line"),
        text => Ok(text.to_owned()),
    }
}

/// Makes a failure of TLS final, and says what to do about it. Other errors pass.
pub(super) fn refusal_of_tls(error: ClientError) -> ClientError {
    use CertificateError::{
        BadSignature, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYetContext, UnknownIssuer,
    };
    let (ClientError::Io { broker, source } | ClientError::Handshake { broker, source }) = &error else { return error };
    let Some(cause) = tls_error::cause(source) else { return error };
    let (what, why) = (format!("TLS with broker {broker}"), tls_error::explain(cause));
    let advice = match cause {
        // These name their fix.
        rustls::Error::InvalidCertificate(CertificateError::Other(_)) => return ClientError::Denied { what, why },
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "name the authority that has signed the broker's certificate with --tls-ca FILE"
        }
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "use a name that the broker's certificate has, or make one for this name with `ottla cluster certs`"
        }
        rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => {
            "check this machine's clock, or give the broker a new certificate"
        }
        rustls::Error::InvalidCertificate(_) => "give the broker a new certificate",
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "the broker may want a certificate (--cert FILE --tls-key FILE), or its own has an unsupported key, such as P-521"
        }
        rustls::Error::AlertReceived(_) => {
            "the broker may want a valid certificate of an authority that it trusts: --cert FILE --tls-key FILE"
        }
        _ => "if this port has no TLS, give --security-protocol PLAINTEXT or SASL_PLAINTEXT",
    };
    ClientError::Denied { what, why: format!("{why}; {advice}") }
}

impl Credentials {
    /// Adds what may be missing to an error of the first contact. A broker closes such a connection without a word.
    pub(super) fn hinted(&self, error: ClientError, api: ApiKey) -> ClientError {
        let is_cut_off =
            matches!(error, ClientError::Closed { .. } | ClientError::Io { .. } | ClientError::Frame { .. });
        let hint = match (api, &self.tls, &self.login) {
            _ if !is_cut_off => return error,
            (ApiKey::ApiVersions, None, _) => "if this port has TLS, give --tls-ca FILE, or a profile",
            (ApiKey::ApiVersions, Some(_), _) => "if this port wants a certificate, give --cert FILE --tls-key FILE",
            (_, _, None) => "if this port wants a login, give --user NAME --password-file FILE, or a profile",
            (_, _, Some(_)) => return error,
        };
        ClientError::Hinted { error: Box::new(error), hint }
    }
}
