//! The sections that close a broker: `[tls]`, `[security]`, `[oauth]` and `[audit]`.

use std::path::PathBuf;

use super::lenient;
use super::principal_rules::PrincipalRules;
use super::value::RawValue;

/// The name that `ottla cluster certs` puts into the certificates of brokers, and of no client.
pub const BROKER_NAME: &str = "broker.ottla.internal";

/// `[tls]`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// A directory with `tls.crt`, `tls.key` and `ca.crt`, for the files that are not named below.
    pub dir: Option<PathBuf>,
    /// This broker's certificate, and those that lead from it to its authority (PEM).
    pub cert: Option<PathBuf>,
    /// Its private key (PEM).
    pub key: Option<PathBuf>,
    /// The authorities that sign the certificates of brokers and clients (PEM).
    pub ca: Option<PathBuf>,
    /// How a client's certificate becomes a user's name.
    pub principal_rules: PrincipalRules,
}

/// The certificate files of one port. What is not set comes from `[tls]`.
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
    /// The names of the certificate, the key and the CA in `tls.dir`.
    pub const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

    /// Returns the files of a port: its `own`, or else those of this section.
    #[must_use]
    pub fn files_of(&self, own: &CertificateFiles) -> CertificateFiles {
        let file = |own: &Option<PathBuf>, shared: &Option<PathBuf>, name| {
            own.clone().or_else(|| shared.clone()).or_else(|| Some(self.dir.as_ref()?.join(name)))
        };
        let [cert, key, ca] = Self::FILES;
        CertificateFiles {
            cert: file(&own.cert, &self.cert, cert),
            key: file(&own.key, &self.key, key),
            ca: file(&own.ca, &self.ca, ca),
        }
    }

    /// Whether the broker has a certificate.
    #[must_use]
    pub const fn has_certificate(&self) -> bool {
        self.dir.is_some() || self.cert.is_some()
    }
}

/// Whether brokers speak TLS with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerTls {
    /// They do not.
    Off,
    /// With those that can. The port stays open to all.
    Optional,
    /// Each must show a broker's certificate.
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

/// `[security]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Security {
    /// Whether ports that let every client in are meant to be open to other machines.
    pub open: bool,
    /// The password of the user `admin`, who may do everything.
    pub admin_password: Option<Secret>,
    /// Principals that may do everything, like `User:ann`.
    pub super_users: Vec<String>,
    /// How clients may sign in.
    pub mechanisms: Vec<Mechanism>,
    /// After how many seconds a client has to sign in again; 0: never. Kafka's `connections.max.reauth.ms`.
    pub session_seconds: u32,
}

impl Security {
    /// Whether some client may do everything, whatever the ACLs say.
    #[must_use]
    pub const fn has_super_user(&self) -> bool {
        self.admin_password.is_some() || !self.super_users.is_empty()
    }
}

impl Default for Security {
    fn default() -> Self {
        let mechanisms = Mechanism::WORDS.iter().map(|(_, mechanism)| *mechanism).collect();
        Self { open: false, admin_password: None, super_users: Vec::new(), mechanisms, session_seconds: 0 }
    }
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// The client sends its password.
    Plain,
    /// The client proves that it has its password.
    ScramSha256,
    /// The same with a longer hash.
    ScramSha512,
    /// The client sends a token.
    OauthBearer,
}

impl Mechanism {
    /// Every value with its name on the wire.
    pub const WORDS: &'static [(&'static str, Self)] = &[
        ("PLAIN", Self::Plain),
        ("SCRAM-SHA-256", Self::ScramSha256),
        ("SCRAM-SHA-512", Self::ScramSha512),
        ("OAUTHBEARER", Self::OauthBearer),
    ];

    /// Its name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::WORDS[self as usize].0
    }
}

/// Where a secret is. The configuration never holds one, so it can be shown and kept anywhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secret {
    /// In a file.
    File(PathBuf),
    /// In an environment variable of this name.
    Env(String),
}

impl Secret {
    /// The error for a missing variable. It does not repeat the name, which may be the secret itself.
    pub(crate) const NOT_SET: &str =
        "the variable that is named after \"env:\" is not set, or is not UTF-8; name a variable there, not the secret";

    /// The error does not repeat the value: it may be the secret itself.
    pub(super) fn read(value: &RawValue<'_>) -> Result<Option<Self>, String> {
        let text = value.as_text().map(lenient::unquoted);
        match text.and_then(|text| text.split_once(':')) {
            _ if text == Some("") => Ok(None),
            Some(("file", path)) if !path.is_empty() => Ok(Some(Self::File(path.into()))),
            Some(("env", name)) if !name.is_empty() => Ok(Some(Self::Env(name.into()))),
            _ => Err("must say where the secret is, as \"file:PATH\" or \"env:VARIABLE\"".to_owned()),
        }
    }
}

/// `[oauth]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oauth {
    /// The file or URL with the issuer's public keys. Without it, no token is accepted.
    pub jwks: Option<String>,
    /// The certificates that an HTTPS `jwks` is verified with, instead of the system's.
    pub ca: Option<PathBuf>,
    /// A token's `iss`.
    pub issuer: Option<String>,
    /// A token's `aud` must have one of these.
    pub audience: Vec<String>,
    /// The claim with the user's name.
    pub principal_claim: String,
    /// By how much the issuer's clock may differ.
    pub clock_skew_seconds: u32,
}

impl Default for Oauth {
    fn default() -> Self {
        Self {
            jwks: None,
            ca: None,
            issuer: None,
            audience: Vec::new(),
            principal_claim: "sub".into(),
            clock_skew_seconds: 30,
        }
    }
}

/// `[audit]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The file that lines are appended to.
    pub file: Option<PathBuf>,
    /// Or the topic.
    pub topic: Option<String>,
    /// One in so many allowed accesses to data is written down; 0: none.
    pub sample: u32,
}

impl Default for Audit {
    fn default() -> Self {
        Self { file: None, topic: None, sample: 1000 }
    }
}

/// Reads principals. As in Kafka, semicolons stand between them: a certificate's name has commas.
pub(super) fn principals(value: &RawValue<'_>) -> Result<Vec<String>, String> {
    let texts = value.texts("a list of principals, like [\"User:ann\"]")?.join(";").replace(",User:", ";User:");
    let names = texts.split(';').map(lenient::unquoted).filter(|name| !name.is_empty());
    Ok(names.map(|name| format!("User:{}", name.strip_prefix("User:").unwrap_or(name))).collect())
}

pub(super) fn mechanisms(value: &RawValue<'_>) -> Result<Vec<Mechanism>, String> {
    match value.list()? {
        names if names.is_empty() => Err("must name one mechanism at least".to_owned()),
        names => names.iter().map(|name| RawValue::Text(name).word(Mechanism::WORDS)).collect(),
    }
}
