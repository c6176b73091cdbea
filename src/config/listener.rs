//! One listener for Kafka clients: `[[kafka.listener]]`.

use super::host_port::HostPort;
use super::security::CertificateFiles;
use super::value::RawValue;

/// The name of the tables, and their keys.
pub(super) const KEY: &str = "kafka.listener";
pub(super) const KEYS: [&str; 8] =
    ["name", "listen", "advertise", "protocol", "client_certificates", "cert", "key", "ca"];

/// A listener for Kafka clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Its name. Clients are told of the other brokers' listeners that have the same.
    pub name: String,
    /// Where to listen; port 0 takes a free one.
    pub listen: HostPort,
    /// The address that clients are told, if it is another. Port 0 stands for the port listened on.
    pub advertise: Option<HostPort>,
    /// What clients speak.
    pub protocol: Protocol,
    /// Whether they show certificates.
    pub client_certificates: ClientCertificates,
}

/// Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Neither TLS nor a login.
    Plaintext,
    /// TLS.
    Ssl,
    /// A login.
    SaslPlaintext,
    /// A login within TLS.
    SaslSsl,
}

impl Protocol {
    /// Every value with its name in Kafka.
    pub const WORDS: &'static [(&'static str, Self)] = &[
        ("PLAINTEXT", Self::Plaintext),
        ("SSL", Self::Ssl),
        ("SASL_PLAINTEXT", Self::SaslPlaintext),
        ("SASL_SSL", Self::SaslSsl),
    ];

    /// Its name in Kafka.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::WORDS[self as usize].0
    }

    /// Whether connections are encrypted.
    #[must_use]
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients sign in by SASL.
    #[must_use]
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// Kafka's `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Clients are not asked for one.
    None,
    /// A client may show one, which must then be valid.
    Wanted,
    /// Each client must show one.
    Required,
}

impl ClientCertificates {
    /// Every value with its words; `requested` is Kafka's.
    pub const WORDS: &'static [(&'static str, Self)] =
        &[("none", Self::None), ("wanted", Self::Wanted), ("requested", Self::Wanted), ("required", Self::Required)];
}

impl Listener {
    /// The address that clients are told, now that the listener has its port.
    #[must_use]
    pub fn advertised(&self, bound_port: u16) -> HostPort {
        self.listen.advertised(self.advertise.as_ref(), bound_port)
    }

    /// Whether every client has to prove who it is.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.protocol.has_sasl() || self.client_certificates == ClientCertificates::Required
    }

    pub(super) fn blank() -> Self {
        let (protocol, client_certificates) = (Protocol::Plaintext, ClientCertificates::None);
        Self { name: String::new(), listen: HostPort::new("", 0), advertise: None, protocol, client_certificates }
    }

    pub(super) fn set(&mut self, files: &mut CertificateFiles, key: &str, value: &RawValue<'_>) -> Result<(), String> {
        match key {
            "name" => self.name = value.text()?.to_uppercase(),
            "listen" => self.listen = value.address()?,
            "advertise" => self.advertise = value.address_or_empty()?,
            "protocol" => self.protocol = value.word(Protocol::WORDS)?,
            "client_certificates" => self.client_certificates = value.word(ClientCertificates::WORDS)?,
            "cert" => files.cert = value.path_or_empty()?,
            "key" => files.key = value.path_or_empty()?,
            "ca" => files.ca = value.path_or_empty()?,
            _ => return Err("unknown key".to_owned()),
        }
        Ok(())
    }

    /// Calls the listener by its protocol, unless it has a name.
    pub(super) fn named(mut self) -> Self {
        if self.name.is_empty() {
            self.name = self.protocol.name().to_owned();
        }
        self
    }
}
