//! The `host:port` address type used in the configuration.

use std::fmt;
use std::net::IpAddr;

/// A host and a port: `127.0.0.1:9092`, `broker-1.example.com:9092`, `[::1]:9092`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// A host name or IP address. IPv6 addresses are stored without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl HostPort {
    /// Creates an address from a host and a port.
    #[must_use]
    pub fn new(host: &str, port: u16) -> Self {
        Self {
            host: host.into(),
            port,
        }
    }

    /// Parses an address in the format written by [`fmt::Display`]. Returns `None` if the text is
    /// invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let port = port.parse().ok()?;
        let host = match host.strip_prefix('[') {
            Some(inner) => inner
                .strip_suffix(']')
                .filter(|inner| inner.parse::<std::net::Ipv6Addr>().is_ok())?,
            None => host,
        };
        let name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        let legal = host.parse::<IpAddr>().is_ok() || (!host.is_empty() && host.chars().all(name));
        (legal && (text.starts_with('[') || !host.contains(':'))).then(|| Self {
            host: host.into(),
            port,
        })
    }

    /// Returns whether this is a wildcard address (`0.0.0.0` or `[::]`), which can be listened on
    /// but not connected to.
    #[must_use]
    pub fn is_unspecified(&self) -> bool {
        self.host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_unspecified())
    }

    /// Returns the advertised address for a listener on this address. Port 0 is replaced by
    /// `bound_port`.
    pub(super) fn advertised(&self, advertise: Option<&Self>, bound_port: u16) -> Self {
        let address = advertise.unwrap_or(self);
        Self {
            host: address.host.clone(),
            port: if address.port == 0 {
                bound_port
            } else {
                address.port
            },
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_round_trips_and_malformed_addresses_are_rejected() {
        for text in [
            "127.0.0.1:9092",
            "[::1]:0",
            "broker-1.example.com:65535",
            "localhost:1",
        ] {
            assert_eq!(HostPort::parse(text).expect(text).to_string(), text);
        }
        for text in [
            "",
            "localhost",
            "localhost:",
            ":9092",
            "host:65536",
            "::1:9092",
            "[x]:1",
            "a b:1",
            "1.2.3.4:-1",
        ] {
            assert_eq!(HostPort::parse(text), None, "{text}");
        }
    }

    #[test]
    fn wildcard_addresses_are_distinguished_from_specific_hosts() {
        assert!(HostPort::new("0.0.0.0", 1).is_unspecified());
        assert!(HostPort::new("::", 1).is_unspecified());
        assert!(!HostPort::new("localhost", 1).is_unspecified());
    }
}
