//! The dynamic broker configs that are not defaults for topic configs.
//!
//! Most override a key of the configuration file, which applies while they are unset.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::group_config;
use crate::topic_config::{ConfigType, Definition, Validator, Values, parts};

/// The name of the config that allows deleting topics.
pub const DELETE_TOPICS: &str = "delete.topic.enable";
/// The name of the config that limits the cleaner's disk throughput.
pub const CLEANER_RATE: &str = "log.cleaner.io.max.bytes.per.second";
/// The name of the config that limits new connections per second.
pub const CONNECTION_RATE: &str = "max.connection.creation.rate";
/// The name of the config that limits open connections.
pub const CONNECTIONS: &str = "max.connections";
/// The name of the config after which an idle producer's state expires.
pub const PRODUCER_EXPIRATION: &str = "producer.id.expiration.ms";
/// The name of the config that limits uploads to the object store.
pub const UPLOAD_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
/// The name of the config that limits consumers' reads from the object store.
pub const DOWNLOAD_RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
/// The name of the config that verifies the partitions of V1 transactions.
pub const VERIFY_PARTITIONS: &str = "transaction.partition.verification.enable";

const CONNECTIONS_PER_IP: &str = "max.connections.per.ip";
const CONNECTION_OVERRIDES: &str = "max.connections.per.ip.overrides";
const INT_MAX: &str = "2147483647";
const LONG_MAX: &str = "9223372036854775807";

const fn define(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    valid: Validator,
    doc: &'static str,
) -> Definition {
    Definition {
        name,
        broker_name: Some(name),
        broker_default: true,
        kind,
        default,
        valid,
        doc,
    }
}

static DEFINITIONS: &[Definition] = &[
    define(
        DELETE_TOPICS,
        ConfigType::Boolean,
        "true",
        Validator::Any,
        "Whether topics can be deleted.",
    ),
    define(
        group_config::MIGRATION_POLICY,
        ConfigType::String,
        "bidirectional",
        Validator::Any,
        "In which directions a group with members may change between the classic and the consumer \
         protocol: bidirectional, upgrade, downgrade or disabled.",
    ),
    define(
        group_config::STANDBYS_MAX,
        ConfigType::Int,
        "2",
        Validator::Between(0, group_config::STANDBYS_LIMIT),
        "The highest streams.num.standby.replicas that can be set.",
    ),
    define(
        CLEANER_RATE,
        ConfigType::Double,
        "1.7976931348623157E308",
        Validator::Any,
        "The maximum combined read and write rate of the cleaner, in bytes per second. Overrides \
         compaction.bytes_per_second.",
    ),
    define(
        CONNECTION_RATE,
        ConfigType::Int,
        INT_MAX,
        Validator::AtLeast(1),
        "The maximum number of new client connections per second. Further ones are delayed for up \
         to a second, and then refused.",
    ),
    define(
        CONNECTIONS,
        ConfigType::Int,
        INT_MAX,
        Validator::AtLeast(1),
        "The maximum number of client connections. It can only lower limits.connections.",
    ),
    define(
        CONNECTIONS_PER_IP,
        ConfigType::Int,
        INT_MAX,
        Validator::AtLeast(0),
        "The maximum number of connections from one IP address.",
    ),
    define(
        CONNECTION_OVERRIDES,
        ConfigType::String,
        "",
        Validator::Any,
        "Other limits per address for some addresses or networks, such as 10.0.0.5:500,10.1.0.0/16:0.",
    ),
    define(
        PRODUCER_EXPIRATION,
        ConfigType::Int,
        "86400000",
        Validator::AtLeast(1),
        "The time after which the state of an idle idempotent producer expires. Overrides \
         limits.producer_idle_seconds.",
    ),
    define(
        UPLOAD_RATE,
        ConfigType::Long,
        LONG_MAX,
        Validator::AtLeast(1),
        "The maximum rate of uploads to the object store, in bytes per second. It can only \
         lower storage.upload_bytes_per_second.",
    ),
    define(
        DOWNLOAD_RATE,
        ConfigType::Long,
        LONG_MAX,
        Validator::AtLeast(1),
        "The maximum rate at which records are loaded from the object store for consumers, in bytes \
         per second.",
    ),
    define(
        VERIFY_PARTITIONS,
        ConfigType::Boolean,
        "true",
        Validator::Any,
        "Whether a leader verifies that its partition is in the transaction before it accepts \
         transactional records. Overrides transactions.verify_partitions.",
    ),
];

/// Iterates over these configs and the defaults for group configs, under their broker names.
pub fn definitions() -> impl Iterator<Item = Definition> {
    let renamed = |it: &Definition| {
        Some(Definition {
            name: it.broker_name?,
            ..*it
        })
    };
    DEFINITIONS
        .iter()
        .chain(group_config::DEFINITIONS)
        .filter_map(renamed)
}

/// Returns the definition of the broker config with the given name.
#[must_use]
pub fn find(name: &str) -> Option<Definition> {
    definitions().find(|it| it.name == name)
}

/// Returns whether a config must be equal on all brokers.
#[must_use]
pub fn is_cluster_wide(name: &str) -> bool {
    name == DELETE_TOPICS || name.starts_with("group.")
}

/// Validates a value of one of the [`definitions`]. The error is the message for the client.
pub(crate) fn check(definition: &Definition, value: &str) -> Result<(), String> {
    let must = match definition.name {
        CLEANER_RATE if value.trim().parse().is_ok_and(|rate: f64| rate >= 1.0) => return Ok(()),
        CLEANER_RATE => "Value must be at least 1 byte per second",
        CONNECTION_OVERRIDES if parts(value).any(|it| parse_override(it).is_none()) => {
            "Each item must be ADDRESS:COUNT or NETWORK/BITS:COUNT. Host names are not resolved"
        }
        group_config::MIGRATION_POLICY if group_config::MigrationPolicy::parse(value).is_none() => {
            "String must be one of: bidirectional, upgrade, downgrade, disabled"
        }
        _ => return definition.check(value).map_err(|error| error.to_string()),
    };
    Err(definition.invalid_value(value, must).to_string())
}

fn parse_override(item: &str) -> Option<(IpNet, usize)> {
    let (place, count) = item.rsplit_once(':')?;
    let place = place.trim().trim_start_matches('[').trim_end_matches(']');
    let address = || {
        place
            .parse()
            .ok()
            .map(|it: IpAddr| it.to_canonical().into())
    };
    // Clients' addresses are never IPv4-mapped, so such a network would match nothing.
    let network = place
        .parse()
        .ok()
        .filter(|it: &IpNet| it.addr() == it.addr().to_canonical());
    Some((network.or_else(address)?, count.trim().parse().ok()?))
}

/// The dynamic configs that apply to one broker.
#[derive(Clone, Copy, Debug)]
pub struct DynamicConfigs<'a> {
    /// The broker's own configs.
    pub own: &'a Values,
    /// The cluster-wide defaults.
    pub defaults: &'a Values,
}

impl DynamicConfigs<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        let value = self.own.get(name).or_else(|| self.defaults.get(name));
        value.map(|value| value.trim())
    }

    /// Returns a numeric config, if it is set.
    #[must_use]
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    /// Returns a boolean config, if it is set.
    #[must_use]
    pub fn flag(&self, name: &str) -> Option<bool> {
        self.text(name).map(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Returns the limit on connections from an address. The most specific override applies.
    #[must_use]
    pub fn connections_from(&self, address: IpAddr) -> Option<usize> {
        let matching = self
            .overrides()
            .filter(|(network, _)| network.contains(&address));
        let specific = matching.max_by_key(|(network, _)| network.prefix_len());
        specific
            .map(|(_, count)| count)
            .or_else(|| self.number(CONNECTIONS_PER_IP))
    }

    fn overrides(&self) -> impl Iterator<Item = (IpNet, usize)> {
        parts(self.text(CONNECTION_OVERRIDES).unwrap_or_default()).filter_map(parse_override)
    }

    /// Rejects limits under which no client could connect to undo them.
    pub(crate) fn check_reachable(&self) -> Result<(), String> {
        if self.number(CONNECTIONS_PER_IP) != Some(0) || self.overrides().any(|it| it.1 > 0) {
            return Ok(());
        }
        Err(format!(
            "{CONNECTIONS_PER_IP} can be 0 only if {CONNECTION_OVERRIDES} admits an address."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn the_most_specific_override_limits_an_address() {
        let overrides = "10.0.0.0/8:5, 10.0.0.7:9,[::1]:2";
        let defaults = values(&[(CONNECTIONS_PER_IP, "1"), (CONNECTION_OVERRIDES, overrides)]);
        let own = values(&[(CONNECTIONS_PER_IP, "3")]);
        let configs = DynamicConfigs {
            own: &own,
            defaults: &defaults,
        };
        let limits = ["10.0.0.7", "10.9.9.9", "::1", "192.0.2.1"]
            .map(|address| configs.connections_from(address.parse().unwrap()));
        assert_eq!(limits, [9, 5, 2, 3].map(Some));
    }

    #[test]
    fn values_that_would_be_ignored_or_lock_everyone_out_are_rejected() {
        let check = |name, value| check(&find(name).unwrap(), value);
        assert_eq!(check(CLEANER_RATE, "1.7976931348623157E308"), Ok(()));
        assert_eq!(check(CONNECTION_OVERRIDES, ""), Ok(()));
        for (name, value) in [
            (CLEANER_RATE, "NaN"),
            (CLEANER_RATE, "0"),
            (CONNECTION_OVERRIDES, "example.com:5"),
            (CONNECTION_OVERRIDES, "10.0.0.1"),
            (CONNECTION_OVERRIDES, "::ffff:10.0.0.0/120:5"),
            (CONNECTIONS, "0"),
            ("group.consumer.migration.policy", "never"),
            ("group.share.delivery.count.limit", "1"),
        ] {
            assert!(check(name, value).is_err(), "{name}={value}");
        }
        let own = values(&[(CONNECTIONS_PER_IP, "0"), (CONNECTION_OVERRIDES, "::1:0")]);
        assert!(
            DynamicConfigs {
                own: &own,
                defaults: &own
            }
            .check_reachable()
            .is_err()
        );
    }
}
