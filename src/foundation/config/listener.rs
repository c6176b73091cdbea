//! The configuration of one client listener (`[[kafka.listener]]`).

use std::net::IpAddr;

use ipnet::IpNet;

use crate::host_port::HostPort;
use crate::security::CertificateFiles;
use crate::value::RawValue;

/// The full name of the TOML array of listener tables.
pub(super) const KEY: &str = "kafka.listener";
pub(super) const KEYS: [&str; 9] = [
    "name",
    "listen",
    "advertise",
    "protocol",
    "client_certificates",
    "cert",
    "key",
    "ca",
    "proxies",
];

/// The prefix of the environment variables `OTTLA_KAFKA_LISTENER_<NAME>_<KEY>`.
pub(super) const ENV_PREFIX: &str = "OTTLA_KAFKA_LISTENER_";
/// The keys that have no default.
pub(super) const REQUIRED_KEYS: [&str; 2] = ["listen", "protocol"];

/// Splits the name of an environment variable into a listener name and one of [`KEYS`].
pub(super) fn split_variable(variable: &str) -> Option<(&str, &'static str)> {
    let rest = variable.strip_prefix(ENV_PREFIX)?;
    let mut keys = KEYS.into_iter().filter(|key| *key != "name");
    keys.find_map(|key| {
        let name = rest.strip_suffix(&key.to_uppercase())?.strip_suffix('_')?;
        (!name.is_empty()).then_some((name, key))
    })
}

/// The keys of a listener table that [`crate::Kafka`] stores by listener name.
#[derive(Default)]
pub(super) struct ListenerOptions {
    pub(super) files: CertificateFiles,
    pub(super) proxies: Vec<IpNet>,
}

/// Parses the addresses and networks from which the PROXY protocol is accepted.
pub(super) fn read_proxies(value: &RawValue<'_>) -> Result<Vec<IpNet>, String> {
    let network = |text: &String| {
        let address = || {
            text.parse()
                .map(|it: IpAddr| IpNet::from(it.to_canonical()))
        };
        match text.parse::<IpNet>().or_else(|_| address()) {
            Ok(network) if network != network.trunc() => Err(format!(
                "must not contain {text}, which would trust all of {}; write the network's first \
                 address, or no prefix length",
                network.trunc()
            )),
            Ok(network) if network.prefix_len() > 0 => Ok(network),
            Ok(_) => Err(format!(
                "must not contain {text}: every client could claim any address; list only the \
                 load balancers"
            )),
            Err(_) => Err(format!(
                "must be IP addresses or networks, like [\"10.0.8.0/24\"], not {text:?}"
            )),
        }
    };
    value.list()?.iter().map(network).collect()
}

/// A listener for Kafka clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener name. Clients of this listener receive the addresses of the listeners with the
    /// same name on other brokers.
    pub name: String,
    /// The address to listen on. Port 0 picks a free port.
    pub listen: HostPort,
    /// The advertised address, if it differs from `listen`. Port 0 means the bound port.
    pub advertise: Option<HostPort>,
    /// The security protocol.
    pub protocol: Protocol,
    /// Whether clients must present a TLS certificate.
    pub client_certificates: ClientCertificates,
}

/// Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// No encryption and no authentication.
    Plaintext,
    /// TLS without SASL.
    Ssl,
    /// SASL authentication without encryption.
    SaslPlaintext,
    /// SASL authentication over TLS.
    SaslSsl,
}

impl Protocol {
    /// All protocols with their Kafka names.
    pub const WORDS: &'static [(&'static str, Self)] = &[
        ("PLAINTEXT", Self::Plaintext),
        ("SSL", Self::Ssl),
        ("SASL_PLAINTEXT", Self::SaslPlaintext),
        ("SASL_SSL", Self::SaslSsl),
    ];

    /// Returns the Kafka name of the protocol, such as `SASL_SSL`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::WORDS[self as usize].0
    }

    /// Returns whether connections are encrypted with TLS.
    #[must_use]
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Returns whether clients authenticate with SASL.
    #[must_use]
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// Kafka's `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificates {
    /// No client certificate is requested.
    None,
    /// A client certificate is optional, but must be valid if presented.
    Wanted,
    /// Every client must present a valid certificate.
    Required,
}

impl ClientCertificates {
    /// The accepted configuration values. `requested` is Kafka's name for `wanted`.
    pub const WORDS: &'static [(&'static str, Self)] = &[
        ("none", Self::None),
        ("wanted", Self::Wanted),
        ("requested", Self::Wanted),
        ("required", Self::Required),
    ];
}

impl Listener {
    /// Returns the advertised address, given the port that the listener is bound to.
    #[must_use]
    pub fn advertised(&self, bound_port: u16) -> HostPort {
        self.listen.advertised(self.advertise.as_ref(), bound_port)
    }

    /// Returns whether every client must authenticate, with SASL or a certificate.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.protocol.has_sasl() || self.client_certificates == ClientCertificates::Required
    }

    pub(super) fn blank() -> Self {
        let (protocol, client_certificates) = (Protocol::Plaintext, ClientCertificates::None);
        Self {
            name: String::new(),
            listen: HostPort::new("", 0),
            advertise: None,
            protocol,
            client_certificates,
        }
    }

    pub(super) fn set(
        &mut self,
        ListenerOptions { files, proxies }: &mut ListenerOptions,
        key: &str,
        value: &RawValue<'_>,
    ) -> Result<(), String> {
        match key {
            "name" => self.name = value.text()?.to_uppercase(),
            "listen" => self.listen = value.address()?,
            "advertise" => self.advertise = value.address_or_empty()?,
            "protocol" => self.protocol = value.word(Protocol::WORDS)?,
            "client_certificates" => {
                self.client_certificates = value.word(ClientCertificates::WORDS)?
            }
            "cert" => files.cert = value.path_or_empty()?,
            "key" => files.key = value.path_or_empty()?,
            "ca" => files.ca = value.path_or_empty()?,
            "proxies" => *proxies = read_proxies(value)?,
            _ => return Err("unknown key".to_owned()),
        }
        Ok(())
    }

    /// Defaults the listener name to the name of its protocol.
    pub(super) fn named(mut self) -> Self {
        if self.name.is_empty() {
            self.name = self.protocol.name().to_owned();
        }
        self
    }
}
