//! The addresses of the bootstrap brokers, from a flag, the environment or a profile.

use std::ffi::OsStr;
use std::net::SocketAddr;

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Command};
use ottla_config::{HostPort, Protocol, lenient};

use crate::failure::Failure;
use crate::login::Profile;
use crate::source::{BROKERS, Source};

/// The port used for a broker address that has none.
pub const DEFAULT_PORT: u16 = 9092;

/// The addresses in one `--brokers` value, each with its protocol prefix if that protocol uses TLS
/// or SASL.
#[derive(Clone, Debug, Eq)]
pub struct Brokers {
    addresses: Vec<(String, Option<Protocol>)>,
    source: Source,
}

impl PartialEq for Brokers {
    fn eq(&self, other: &Self) -> bool {
        self.addresses == other.addresses
    }
}

/// Parses `--brokers`, and records whether clap took the value from the environment.
#[derive(Clone)]
pub(crate) struct BrokersParser;

impl TypedValueParser for BrokersParser {
    type Value = Brokers;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Brokers, clap::Error> {
        brokers.parse_ref(command, argument, value)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Brokers, clap::Error> {
        let of_variable = |text: &str| match brokers(text) {
            Ok(parsed) => Ok(Brokers {
                source: Source::Variable(BROKERS),
                ..parsed
            }),
            Err(why) => Err(format!("{why} (the value is from {BROKERS})")),
        };
        match source {
            ValueSource::EnvVariable => of_variable.parse_ref(command, argument, value),
            _ => self.parse_ref(command, argument, value),
        }
    }
}

/// The brokers that a command connects to first.
pub(crate) struct Bootstrap {
    pub(crate) addresses: Vec<String>,
    /// The protocol prefix of the addresses.
    pub(crate) scheme: Option<Protocol>,
    pub(crate) source: Source,
}

impl Bootstrap {
    /// Returns the `given` brokers, or else the profile's, or else the default.
    pub(crate) fn resolve(given: &[Brokers], profile: &Profile) -> Result<Self, Failure> {
        let source = match (given.first(), &profile.brokers) {
            (Some(first), _) => first.source.clone(),
            (None, Some(_)) => profile.source.clone(),
            (None, None) => Source::Default,
        };
        let mut all = given.to_vec();
        if all.is_empty() {
            let saved = brokers(profile.brokers.as_deref().unwrap_or("127.0.0.1"));
            all.push(
                saved
                    .map_err(|why| Failure::Usage(format!("{source}: bootstrap.servers: {why}")))?,
            );
        }

        let (addresses, schemes): (Vec<String>, Vec<_>) =
            all.into_iter().flat_map(|it| it.addresses).unzip();
        let scheme = schemes.iter().flatten().next().copied();
        if schemes.iter().flatten().any(|other| Some(*other) != scheme) {
            return Err(Failure::Usage(format!(
                "the broker addresses from {source} have different protocol prefixes"
            )));
        }
        Ok(Self {
            addresses,
            scheme,
            source,
        })
    }

    /// Returns whether these addresses differ from the profile's only in their ports.
    pub(crate) fn has_only_hosts_of(&self, profile: &Profile) -> bool {
        let host = |address: &String| match address.rsplit_once(':').unwrap_or_default().0 {
            "127.0.0.1" | "[::1]" => "localhost".to_owned(),
            host => host.to_lowercase(),
        };
        Self::resolve(&[], profile).is_ok_and(|saved| {
            let hosts = Vec::from_iter(saved.addresses.iter().map(host));
            self.addresses.iter().all(|it| hosts.contains(&host(it)))
        })
    }

    /// Describes the override if these addresses are from the environment, and the profile has
    /// entirely different ones.
    pub(crate) fn override_of(&self, profile: &Profile) -> Option<String> {
        let saved = profile.brokers.as_deref()?;
        let overlaps = brokers(saved).is_ok_and(|saved| {
            saved
                .addresses
                .iter()
                .any(|it| self.addresses.contains(&it.0))
        });
        (self.source == Source::Variable(BROKERS) && !overlaps).then(|| {
            format!(
                "{BROKERS}={} overrides {saved} from {}",
                self.addresses.join(","),
                profile.source
            )
        })
    }
}

/// Parses a list of broker addresses.
pub fn brokers(text: &str) -> Result<Brokers, String> {
    let all = lenient::list(text).into_iter().map(|part| {
        let (scheme, rest) = part.split_once("://").unwrap_or_default();
        let protocol = Protocol::WORDS
            .iter()
            .find(|(name, it)| name.eq_ignore_ascii_case(scheme) && *it != Protocol::Plaintext);
        let address = address(if protocol.is_some() { rest } else { part })
            .map_err(|cause| format!("{part}: {cause}"));
        address.map(|address| (address, protocol.map(|(_, protocol)| *protocol)))
    });
    match all.collect::<Result<Vec<_>, _>>()? {
        none if none.is_empty() => Err("expected a broker address as host:port".to_owned()),
        all => Ok(Brokers {
            addresses: all,
            source: Source::Flag,
        }),
    }
}

/// Parses `host:port`, `host`, `[::1]:port` or `[::1]`.
fn address(text: &str) -> Result<String, String> {
    let text = lenient::strip_scheme(text)?;
    let has_port = text
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    let bare_v6 = text.parse::<std::net::Ipv6Addr>().is_ok();
    let whole = match (bare_v6, has_port) {
        (true, _) => format!("[{text}]:{DEFAULT_PORT}"),
        (false, true) => text.to_owned(),
        (false, false) if text.contains(':') && !text.ends_with(']') => {
            return Err("the port must be a number".to_owned());
        }
        (false, false) => format!("{text}:{DEFAULT_PORT}"),
    };

    // `SocketAddr` also accepts an IPv6 address with a zone id.
    let is_address = HostPort::parse(&whole).is_some() || whole.parse::<SocketAddr>().is_ok();
    if is_address {
        Ok(whole)
    } else {
        Err("expected a broker address as host:port".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_defaults_to_9092() {
        assert_eq!(address("kafka-1").unwrap(), "kafka-1:9092");
        assert_eq!(address("127.0.0.1:19092").unwrap(), "127.0.0.1:19092");
        assert_eq!(address("::1").unwrap(), "[::1]:9092");
        assert_eq!(address("[::1]").unwrap(), "[::1]:9092");
        assert_eq!(address("[::1]:1").unwrap(), "[::1]:1");
        assert!(address("host:port").is_err());
        assert!(address("").is_err());
    }

    #[test]
    fn hosts_are_compared_without_their_ports() {
        let mut profile = Profile::default();
        profile.brokers = Some("a,localhost".to_owned());
        for (given, expected) in [("A:1,127.0.0.1:2", true), ("a:1,b:1", false)] {
            let bootstrap = Bootstrap::resolve(&[brokers(given).unwrap()], &profile).unwrap();
            assert_eq!(bootstrap.has_only_hosts_of(&profile), expected, "{given}");
        }
    }

    #[test]
    fn broker_lists_are_accepted_in_the_formats_of_other_clients() {
        let clean = brokers("a:1,b:9092").unwrap();
        for typed in [
            "a:1, b",
            "PLAINTEXT://a:1,PLAINTEXT://b:9092",
            r#""a:1","b""#,
            "a:1;b:9092,",
            "a:1 b\r",
        ] {
            assert_eq!(brokers(typed).unwrap(), clean, "{typed:?}");
        }
        assert_eq!(
            brokers("sasl_ssl://b").unwrap().addresses,
            [("b:9092".to_owned(), Some(Protocol::SaslSsl))]
        );
        assert!(
            brokers("a:1,https://b:2")
                .unwrap_err()
                .starts_with("https://b:2: https:// implies TLS")
        );
        assert!(brokers("a:1,b:x").unwrap_err().starts_with("b:x: the port"));
        assert!(brokers(" ").is_err());
    }
}
