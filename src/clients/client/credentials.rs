//! Client credentials, and the error hints shown when a broker rejects them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_config::{Mechanism, lenient};
use ottla_net::tls_error;
use ottla_protocol::api::ApiKey;
use rustls::{AlertDescription, CertificateError, ClientConfig};

use crate::error::ClientError;

/// The TLS and SASL settings of a client. The default uses neither.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The TLS configuration: the trusted CAs and an optional client certificate.
    pub tls: Option<Arc<ClientConfig>>,
    /// The SASL credentials.
    pub login: Option<Login>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanism = self.login.as_ref().map(|login| login.mechanism);
        f.debug_struct("Credentials")
            .field("tls", &self.tls.is_some())
            .field("mechanism", &mechanism)
            .finish()
    }
}

/// The credentials for SASL authentication.
#[derive(Clone)]
pub struct Login {
    /// The SASL mechanism.
    pub mechanism: Mechanism,
    /// The user name. Empty for token authentication.
    pub user: String,
    /// The password or token.
    pub secret: String,
    /// A file to which another program writes a new token before the old one expires.
    pub token_file: Option<PathBuf>,
}

impl Login {
    /// Returns the current token from the token file. Falls back to the initial token if the file
    /// is a pipe, which can be read only once, or cannot be read, for example because it is empty
    /// while being rewritten.
    pub(super) fn token(&self) -> String {
        let newest = self
            .token_file
            .as_deref()
            .filter(|file| file.is_file())
            .and_then(|file| read_secret(file).ok());
        newest.as_ref().unwrap_or(&self.secret).trim().to_owned()
    }
}

/// Reads a password or token from a file. The trailing newline is stripped, as the broker does for
/// its own secrets.
///
/// # Errors
/// Fails if the file cannot be used. The message never includes the file's content.
pub fn read_secret(file: &Path) -> Result<String, String> {
    let bytes =
        std::fs::read(file).map_err(|error| match file.to_string_lossy().starts_with("env:") {
            // Do not echo the argument: the text after `env:` may be the password itself.
            true => {
                "expected a file, not env:NAME: pass a file path, or set OTTLA_PASSWORD".to_owned()
            }
            false => format!("{}: {error}", file.display()),
        })?;
    secret(&bytes).map_err(|why| format!("{} {why}", file.display()))
}

/// Parses a password or token from the bytes of a file, like [`read_secret`].
///
/// # Errors
/// Returns a phrase such as "is empty", to be appended to the file name.
pub fn secret(bytes: &[u8]) -> Result<String, &'static str> {
    match lenient::decode(bytes)
        .map_err(|_| "is not UTF-8")?
        .trim_end_matches(['\r', '\n'])
    {
        "" => Err("is empty"),
        text if text.contains('\n') => Err("has more than one line"),
        text => Ok(text.to_owned()),
    }
}

/// Converts a TLS failure into a non-retriable error with advice on how to fix it. Other errors are
/// returned unchanged.
pub(super) fn explain_tls_error(error: ClientError) -> ClientError {
    use CertificateError::{
        BadSignature, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYetContext,
        UnknownIssuer,
    };
    let (ClientError::Io { broker, source } | ClientError::Handshake { broker, source }) = &error
    else {
        return error;
    };
    let Some(cause) = tls_error::cause(source) else {
        return error;
    };
    let (what, why) = (
        format!("TLS with broker {broker}"),
        tls_error::explain(cause),
    );

    let advice = match cause {
        // The messages of these errors already include the fix.
        rustls::Error::InvalidCertificate(CertificateError::Other(_)) => {
            return ClientError::Denied { what, why };
        }
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "pass the CA that signed the broker's certificate with --tls-ca FILE"
        }
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            "use a host name that is in the broker's certificate, or issue one for this name with \
             `ottla cluster certs`"
        }
        rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }) => {
            "check this machine's clock, or give the broker a new certificate"
        }
        rustls::Error::InvalidCertificate(_) => "give the broker a new certificate",
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "the broker may require a client certificate (--cert FILE --tls-key FILE), or the \
             broker's certificate has an unsupported key type, such as P-521"
        }
        rustls::Error::AlertReceived(_) => {
            "the broker may require a valid client certificate from a CA that it trusts: --cert \
             FILE --tls-key FILE"
        }
        _ => "if this port does not use TLS, pass --security-protocol PLAINTEXT or SASL_PLAINTEXT",
    };
    ClientError::Denied {
        what,
        why: format!("{why}; {advice}"),
    }
}

impl Credentials {
    /// Adds a hint about possibly missing credentials to an error from a connection's first
    /// requests. A broker closes such a connection without returning an error.
    pub(super) fn hinted(&self, error: ClientError, api: ApiKey) -> ClientError {
        let is_cut_off = matches!(
            error,
            ClientError::Closed { .. } | ClientError::Io { .. } | ClientError::Frame { .. }
        );
        let hint = match (api, &self.tls, &self.login) {
            _ if !is_cut_off => return error,
            (ApiKey::ApiVersions, None, _) => {
                "if this port uses TLS, pass --tls-ca FILE, or a profile"
            }
            (ApiKey::ApiVersions, Some(_), _) => {
                "if this port requires a certificate, pass --cert FILE --tls-key FILE"
            }
            (_, _, None) => {
                "if this port requires SASL, pass --user NAME --password-file FILE, or a profile"
            }
            (_, _, Some(_)) => return error,
        };
        ClientError::Hinted {
            error: Box::new(error),
            hint,
        }
    }
}
