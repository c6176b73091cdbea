//! The security sections of the configuration: `[tls]`, `[security]`, `[oauth]`,
//! `[delegation_tokens]` and `[audit]`.

use std::path::PathBuf;

use crate::lenient;
use crate::principal_rules::PrincipalRules;
use crate::value::RawValue;

/// The DNS name that `ottla cluster certs` puts in broker certificates, and never in client
/// certificates.
pub const BROKER_NAME: &str = "broker.ottla.internal";

/// The `[tls]` section: the certificates shared by all ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// A directory containing `tls.crt`, `tls.key` and `ca.crt`. It supplies the defaults for
    /// `cert`, `key` and `ca`.
    pub dir: Option<PathBuf>,
    /// The PEM file with this broker's certificate chain.
    pub cert: Option<PathBuf>,
    /// The PEM file with this broker's private key.
    pub key: Option<PathBuf>,
    /// The PEM file with the CA certificates trusted for brokers and clients.
    pub ca: Option<PathBuf>,
    /// The rules that map a client certificate's subject to a user name.
    pub principal_rules: PrincipalRules,
}

/// The certificate files of one port. Unset fields fall back to `[tls]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateFiles {
    /// The certificate chain.
    pub cert: Option<PathBuf>,
    /// The private key.
    pub key: Option<PathBuf>,
    /// The certificates that the port trusts.
    pub ca: Option<PathBuf>,
}

impl Tls {
    /// The file names of the certificate, the key and the CA in `tls.dir`.
    pub const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

    /// Resolves the certificate files of a port. Files set in `own` take precedence over the ones
    /// in this section.
    #[must_use]
    pub fn files_of(&self, own: &CertificateFiles) -> CertificateFiles {
        let file = |own: &Option<PathBuf>, shared: &Option<PathBuf>, name| {
            own.clone()
                .or_else(|| shared.clone())
                .or_else(|| Some(self.dir.as_ref()?.join(name)))
        };
        let [cert, key, ca] = Self::FILES;
        CertificateFiles {
            cert: file(&own.cert, &self.cert, cert),
            key: file(&own.key, &self.key, key),
            ca: file(&own.ca, &self.ca, ca),
        }
    }

    /// Returns whether this section configures a certificate.
    #[must_use]
    pub const fn has_certificate(&self) -> bool {
        self.dir.is_some() || self.cert.is_some()
    }
}

/// The TLS mode for inter-broker connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerTls {
    /// Brokers do not use TLS.
    Off,
    /// Brokers use TLS with peers that support it. The port still accepts unauthenticated
    /// connections.
    Optional,
    /// Every peer must use TLS and present a broker certificate.
    Required,
}

impl PeerTls {
    pub(super) const WORDS: &'static [(&'static str, Option<Self>)] = &[
        ("auto", None),
        ("off", Some(Self::Off)),
        ("optional", Some(Self::Optional)),
        ("required", Some(Self::Required)),
    ];
}

/// The `[security]` section: client authentication and super users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Security {
    /// Whether ports without authentication may be exposed to other machines.
    pub open: bool,
    /// The password of the super user `admin`.
    pub admin_password: Option<Secret>,
    /// The principals that bypass all ACL checks, such as `User:ann`.
    pub super_users: Vec<String>,
    /// The enabled SASL mechanisms.
    pub mechanisms: Vec<Mechanism>,
    /// The number of seconds after which a client must reauthenticate. 0 disables this limit.
    /// Kafka's `connections.max.reauth.ms`.
    pub session_seconds: u32,
}

impl Security {
    /// Returns whether at least one super user is configured.
    #[must_use]
    pub const fn has_super_user(&self) -> bool {
        self.admin_password.is_some() || !self.super_users.is_empty()
    }
}

impl Default for Security {
    fn default() -> Self {
        let mechanisms = Mechanism::WORDS
            .iter()
            .map(|(_, mechanism)| *mechanism)
            .collect();
        Self {
            open: false,
            admin_password: None,
            super_users: Vec::new(),
            mechanisms,
            session_seconds: 0,
        }
    }
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// SASL/PLAIN: the client sends its password.
    Plain,
    /// SCRAM with SHA-256: the client proves that it knows the password without sending it.
    ScramSha256,
    /// SCRAM with SHA-512.
    ScramSha512,
    /// SASL/OAUTHBEARER: the client sends a token.
    OauthBearer,
    /// SASL/GSSAPI: the client sends a Kerberos ticket.
    Gssapi,
}

impl Mechanism {
    /// All mechanisms with their SASL names.
    pub const WORDS: &'static [(&'static str, Self)] = &[
        ("PLAIN", Self::Plain),
        ("SCRAM-SHA-256", Self::ScramSha256),
        ("SCRAM-SHA-512", Self::ScramSha512),
        ("OAUTHBEARER", Self::OauthBearer),
        ("GSSAPI", Self::Gssapi),
    ];

    /// The mechanisms that Ottla's own client supports: all but GSSAPI.
    pub const CLIENT_WORDS: &'static [(&'static str, Self)] = Self::WORDS.split_at(4).0;

    /// Returns the SASL name of the mechanism, such as `SCRAM-SHA-256`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::WORDS[self as usize].0
    }
}

/// A reference to a secret. The configuration never contains the secret itself, so it is safe to
/// display and store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secret {
    /// The secret is in the file at this path.
    File(PathBuf),
    /// The secret is in the environment variable with this name.
    Env(String),
}

impl Secret {
    /// The error message for a missing variable. It omits the variable name, in case the user wrote
    /// the secret there.
    pub const NOT_SET: &str = "the variable named after \"env:\" is not set, or is not UTF-8; \
                               give the name of a variable there, not the secret";

    /// Parses `file:PATH` or `env:VARIABLE`. The error omits the value, because it may be the
    /// secret itself.
    pub(super) fn read(value: &RawValue<'_>) -> Result<Option<Self>, String> {
        let text = value.as_text().map(lenient::unquoted);
        match text.and_then(|text| text.split_once(':')) {
            _ if text == Some("") => Ok(None),
            Some(("file", path)) if !path.is_empty() => Ok(Some(Self::File(path.into()))),
            Some(("env", name)) if !name.is_empty() => Ok(Some(Self::Env(name.into()))),
            _ => Err("must refer to the secret as \"file:PATH\" or \"env:VARIABLE\"".to_owned()),
        }
    }
}

/// The `[oauth]` section: validation of OAUTHBEARER tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oauth {
    /// The path or URL of the issuer's JSON Web Key Set. If it is not set, all tokens are rejected.
    pub jwks: Option<String>,
    /// The CA certificates used to verify an HTTPS `jwks` URL, instead of the system trust store.
    pub ca: Option<PathBuf>,
    /// The required value of a token's `iss` claim.
    pub issuer: Option<String>,
    /// The accepted audiences. A token's audience claim must contain at least one of them.
    pub audience: Vec<String>,
    /// The claim that contains the audience.
    pub audience_claim: String,
    /// The claim that contains the user name.
    pub principal_claim: String,
    /// The allowed clock skew between the issuer and this broker, in seconds.
    pub clock_skew_seconds: u32,
}

impl Default for Oauth {
    fn default() -> Self {
        Self {
            jwks: None,
            ca: None,
            issuer: None,
            audience: Vec::new(),
            audience_claim: "aud".into(),
            principal_claim: "sub".into(),
            clock_skew_seconds: 30,
        }
    }
}

/// The `[delegation_tokens]` section: tokens with which jobs authenticate as their owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationTokens {
    /// The secret from which all brokers derive the tokens' passwords. If it is not set, tokens
    /// are disabled. Kafka's `delegation.token.secret.key`.
    pub secret: Option<Secret>,
    /// The longest time for which a token can be renewed, in seconds. Kafka's
    /// `delegation.token.max.lifetime.ms`.
    pub lifetime_seconds: u32,
    /// The longest time until a token must be renewed, in seconds. Kafka's
    /// `delegation.token.expiry.time.ms`.
    pub renewal_seconds: u32,
}

impl Default for DelegationTokens {
    fn default() -> Self {
        Self {
            secret: None,
            lifetime_seconds: 7 * 24 * 3_600,
            renewal_seconds: 24 * 3_600,
        }
    }
}

/// The `[audit]` section: the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The file to which audit lines are appended. Mutually exclusive with `topic`.
    pub file: Option<PathBuf>,
    /// The topic to which audit lines are appended. Mutually exclusive with `file`.
    pub topic: Option<String>,
    /// The sampling rate for allowed data access: one in this many is logged. 0 logs none.
    pub sample: u32,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            file: None,
            topic: None,
            sample: 1000,
        }
    }
}

/// Parses a list of principals. As in Kafka, the separator is a semicolon, because certificate
/// subjects contain commas.
pub(super) fn principals(value: &RawValue<'_>) -> Result<Vec<String>, String> {
    let texts = value
        .texts("a list of principals, like [\"User:ann\"]")?
        .join(";")
        .replace(",User:", ";User:");
    let names = texts
        .split(';')
        .map(lenient::unquoted)
        .filter(|name| !name.is_empty());
    Ok(names
        .map(|name| format!("User:{}", name.strip_prefix("User:").unwrap_or(name)))
        .collect())
}

pub(super) fn mechanisms(value: &RawValue<'_>) -> Result<Vec<Mechanism>, String> {
    match value.list()? {
        names if names.is_empty() => Err("must name at least one mechanism".to_owned()),
        names => names
            .iter()
            .map(|name| RawValue::Text(name).word(Mechanism::WORDS))
            .collect(),
    }
}
