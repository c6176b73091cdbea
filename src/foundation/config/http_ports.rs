//! The settings of the schema registry and the HTTP gateway.

use crate::host_port::HostPort;
use crate::lenient;
use crate::value::RawValue;

/// The names of the schema compatibility levels.
pub const COMPATIBILITY_LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

/// Where the registry or the gateway listens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HttpListen {
    /// On its default port on loopback, unless the cluster is older than that port.
    #[default]
    Auto,
    /// Nowhere.
    Off,
    /// On this address.
    On(HostPort),
}

impl HttpListen {
    /// Returns the address, if one is configured explicitly.
    #[must_use]
    pub const fn address(&self) -> Option<&HostPort> {
        match self {
            Self::On(address) => Some(address),
            Self::Auto | Self::Off => None,
        }
    }

    pub(super) fn read(value: &RawValue<'_>) -> Result<Self, String> {
        if value
            .as_text()
            .is_some_and(|it| lenient::unquoted(it) == "auto")
        {
            return Ok(Self::Auto);
        }
        Ok(value.address_or_empty()?.map_or(Self::Off, Self::On))
    }
}

/// The `[registry]` section: the schema registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    /// Where the REST API listens.
    pub listen: HttpListen,
    /// Whether the port uses HTTPS.
    pub tls: bool,
    /// The default compatibility level, one of [`COMPATIBILITY_LEVELS`].
    pub compatibility: &'static str,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            listen: HttpListen::Auto,
            tls: false,
            compatibility: "BACKWARD",
        }
    }
}

/// The `[gateway]` section: the HTTP gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gateway {
    /// Where the gateway listens.
    pub listen: HttpListen,
    /// Whether the port uses HTTPS.
    pub tls: bool,
    /// The web origins whose pages may call the gateway, in lower case.
    pub origins: Vec<String>,
}

pub(super) fn origins(value: &RawValue<'_>) -> Result<Vec<String>, String> {
    let check = |origin: &String| {
        let origin = origin.trim_end_matches('/').to_ascii_lowercase();
        let host = origin
            .strip_prefix("https://")
            .or(origin.strip_prefix("http://"));
        let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        match host.is_some_and(|host| !host.is_empty() && host.bytes().all(is_host_byte)) {
            true => Ok(origin),
            false => Err(
                "must list origins without a path or wildcard, like [\"https://shop.example.com\"]"
                    .to_owned(),
            ),
        }
    };
    value.list()?.iter().map(check).collect()
}
