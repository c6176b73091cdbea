//! An operator's files (certificates, the administrator's password, an issuer's keys), and brokers
//! that use them.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ottla_base::clock::{Clock, SystemClock};
use ottla_config::{Config, Sources};
use ottla_security::authority::{CertificateAuthority, IssuedCertificate};
use ottla_security::tls::client_config;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::security::kit::{ADMIN_PASSWORD, HOST, through_tls};
use crate::support::client::Client;
use crate::support::process::Process;
use crate::support::server::{Builder, Server};

/// Settings named like environment variables, without the `OTTLA_` prefix.
pub type Settings<'a> = &'a [(&'a str, &'a str)];

pub const SASL: (&str, &str) = ("KAFKA_PROTOCOL", "SASL_PLAINTEXT");
pub const SASL_SSL: (&str, &str) = ("KAFKA_PROTOCOL", "SASL_SSL");
pub const SSL: (&str, &str) = ("KAFKA_PROTOCOL", "SSL");
pub const NO_ADMIN: (&str, &str) = ("SECURITY_ADMIN_PASSWORD", "");

pub struct Site {
    directory: TempDir,
    pub authority: CertificateAuthority,
}

impl Site {
    pub fn new() -> Self {
        let IssuedCertificate { cert, key } = CertificateAuthority::create(days(-10..10)).unwrap();
        let site = Self {
            directory: tempfile::tempdir().unwrap(),
            authority: CertificateAuthority::open(&key).unwrap(),
        };
        site.write("ca.crt", &cert);
        site.write("admin.password", &format!("{ADMIN_PASSWORD}\n"));
        site.write("keys.json", &key_set(1));
        site.install(&site.broker_certificate(days(-1..1)));
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces a file in one step: a broker may read it at any time.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.path("next"), text).unwrap();
        std::fs::rename(self.path("next"), self.path(name)).unwrap();
        self.path(name)
    }

    pub fn broker_certificate(&self, valid: Range<i64>) -> IssuedCertificate {
        self.authority
            .broker("broker", &[HOST.to_owned()], valid)
            .unwrap()
    }

    pub fn client_certificate(&self, name: &str) -> IssuedCertificate {
        self.authority.client(name, days(-1..1)).unwrap()
    }

    /// Makes this the broker's certificate.
    pub fn install(&self, issued: &IssuedCertificate) {
        self.write("tls.crt", &issued.cert);
        self.write("tls.key", &issued.key);
    }

    /// Returns a TLS client config that trusts this site's CA and presents `own`.
    pub fn trusting(&self, own: Option<&IssuedCertificate>) -> Arc<ClientConfig> {
        let own = own.map(|own| {
            (
                self.write("client.crt", &own.cert),
                self.write("client.key", &own.key),
            )
        });
        client_config(
            Some(&self.path("ca.crt")),
            own.as_ref().map(|(cert, key)| (&**cert, &**key)),
        )
        .unwrap()
    }

    /// Connects over TLS. In TLS 1.3, the client learns that its certificate was rejected only on
    /// its first request.
    pub fn connect(&self, broker: SocketAddr, own: Option<&IssuedCertificate>) -> Client {
        through_tls(broker, self.trusting(own), HOST).unwrap()
    }

    /// Returns the settings for all files, followed by `more`. An empty value removes a setting.
    fn settings(&self, more: Settings<'_>) -> Vec<(String, String)> {
        let path = |name| self.path(name).display().to_string();
        let own = [
            ("TLS_DIR", path("")),
            (
                "SECURITY_ADMIN_PASSWORD",
                format!("file:{}", path("admin.password")),
            ),
            ("OAUTH_JWKS", path("keys.json")),
            ("OAUTH_ISSUER", "issuer".to_owned()),
            ("OAUTH_AUDIENCE", "kafka".to_owned()),
            ("ADMIN_LISTEN", String::new()),
            ("TOPICS_RETENTION_MS", "-1".to_owned()),
        ];
        let own = own
            .into_iter()
            .filter(|(key, _)| more.iter().all(|(given, _)| given != key));
        let all = own.chain(more.iter().map(|(key, value)| (*key, (*value).to_owned())));
        all.map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// The configuration from a file's text and these settings.
    pub fn config(&self, file: &str, more: Settings<'_>) -> Config {
        let env = self
            .settings(more)
            .into_iter()
            .map(|(key, value)| (format!("OTTLA_{key}"), value))
            .collect();
        Config::load(&Sources {
            file: Some(("ottla.toml", file)),
            env,
            flags: Vec::new(),
        })
        .unwrap()
    }

    pub fn builder(&self, more: Settings<'_>) -> Builder {
        builder_of(self.config("[kafka]\nlisten = \"127.0.0.1:0\"", more))
    }

    pub fn server(&self, more: Settings<'_>) -> Server {
        self.builder(more).start()
    }

    pub fn process(&self, more: Settings<'_>) -> Process {
        let all = self.settings(more);
        Process::start(
            &all.iter()
                .map(|(key, value)| (key.as_str(), value.as_str()))
                .collect::<Vec<_>>(),
        )
    }
}

/// A broker with this configuration, in a temporary data directory.
pub fn builder_of(wanted: Config) -> Builder {
    Server::builder().config(|config| {
        *config = Config {
            broker: config.broker.clone(),
            ..wanted
        }
    })
}

/// Returns a data directory at cluster version 1.
pub fn first_release() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/data-5cbd310")
}

pub fn now_ms() -> i64 {
    SystemClock.now().0
}

/// Days from now, in seconds since the Unix epoch.
pub fn days(from_now: Range<i64>) -> Range<i64> {
    let at = |days| now_ms() / 1000 + days * 86_400;
    at(from_now.start)..at(from_now.end)
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

pub fn public_key(number: u8) -> Vec<u8> {
    key(number).public_key().as_ref().to_vec()
}

/// Returns an issuer's key set that contains only this key.
pub fn key_set(number: u8) -> String {
    let x = BASE64.encode(public_key(number));
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": x}]})
        .to_string()
}

/// Returns the claims of a valid token for `user`.
pub fn claims(user: &str) -> Value {
    json!({"sub": user, "iss": "issuer", "aud": "kafka", "exp": days(0..1).end})
}

/// The part of a token that is signed.
pub fn unsigned(header: &Value, claims: &Value) -> String {
    format!(
        "{}.{}",
        BASE64.encode(header.to_string()),
        BASE64.encode(claims.to_string())
    )
}

pub fn with_signature(unsigned: &str, signature: impl AsRef<[u8]>) -> String {
    format!("{unsigned}.{}", BASE64.encode(signature))
}

pub fn header(key: u8) -> Value {
    json!({"alg": "EdDSA", "kid": key.to_string()})
}

pub fn signed(header: &Value, claims: &Value, by_key: u8) -> String {
    let text = unsigned(header, claims);
    with_signature(&text, key(by_key).sign(text.as_bytes()))
}

/// Returns a valid token signed with the site's initial key.
pub fn token(user: &str) -> String {
    signed(&header(1), &claims(user), 1)
}
