//! Maps addresses and subscription names to topics and share groups.

use std::fmt::Write as _;

use crate::fault::{Fault, Result, condition};
use crate::protocol::Kind;

pub(crate) const TEMPORARY_PREFIX: &str = "ottla-temporary:";
/// The prefix of the share groups of subscriptions that are not durable.
pub(crate) const SHARED_PREFIX: &str = "amqp.shared.";
const DURABLE_PREFIX: &str = "amqp.durable.";
const PREFIXES: [(&str, Kind); 4] = [
    ("/queues/", Kind::Queue),
    ("queue://", Kind::Queue),
    ("/topics/", Kind::Topic),
    ("topic://", Kind::Topic),
];
/// The longest topic name, less the suffix of its dead-letter topic.
const NAME_BYTES_MAX: usize = 244;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    /// A temporary destination on this broker.
    Temporary { broker: i32, name: String },
    Log {
        topic: String,
        /// The share group, if the address names one.
        group: Option<String>,
        kind: Option<Kind>,
    },
}

/// Writes a byte that a topic name cannot have, or that is `reserved`, as `-x` and two hex digits.
fn escape(name: &str, reserved: &[u8]) -> String {
    name.bytes().fold(String::new(), |mut out, byte| {
        match (byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) && !reserved.contains(&byte)
        {
            true => out.push(byte.into()),
            false => write!(out, "-x{byte:02X}").expect("a string accepts any text"),
        }
        out
    })
}

fn checked(name: String, what: &str) -> Result<String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.starts_with("__") {
        let why = format!(
            "{what} must have 1 to {NAME_BYTES_MAX} bytes, and must not start with __. A byte that \
             a topic name cannot have counts as four."
        );
        return Err(Fault::new(condition::INVALID_FIELD, why));
    }
    Ok(name)
}

impl Address {
    /// `kind` applies unless the address has a prefix.
    pub(crate) fn parse(address: &str, kind: Option<Kind>) -> Result<Self> {
        let prefixed = PREFIXES
            .iter()
            .find_map(|it| Some((address.strip_prefix(it.0)?, Some(it.1))));
        let (name, kind) = prefixed.unwrap_or((address, kind));
        if let Some(rest) = name.strip_prefix(TEMPORARY_PREFIX) {
            let broker = rest.split(':').next().and_then(|it| it.parse().ok());
            let (broker, name) = (broker.unwrap_or(-1), name.to_owned());
            return Ok(Self::Temporary { broker, name });
        }
        if name
            .split(['.', '/'])
            .any(|it| matches!(it, "*" | "#" | ">"))
            || name.contains([',', '?'])
        {
            return Err(Fault::unsupported(format!(
                "The address {address:?} has a wildcard, several destinations or options, which are \
                 not supported. Use one link for each destination, or one topic with selectors."
            )));
        }
        if name.starts_with("ActiveMQ.Advisory.")
            || matches!(name, "activemq.management" | "activemq.notifications")
        {
            return Err(Fault::unsupported(
                "ActiveMQ's management and advisory addresses are not supported. Use `ottla queue` and the metrics.",
            ));
        }
        let (topic, group) = name
            .split_once("::")
            .map_or((name, None), |it| (it.0, Some(it.1)));
        let group = group
            .map(|it| checked(escape(it, &[]), "A queue's name"))
            .transpose()?;
        Ok(Self::Log {
            topic: checked(escape(topic, &[]), "An address")?,
            kind: group.as_ref().map(|_| Kind::Queue).or(kind),
            group,
        })
    }
}

/// Returns the share group of a subscription. A global one has no `container`.
pub(crate) fn subscription_group(
    container: Option<&str>,
    link: &str,
    is_durable: bool,
) -> Result<String> {
    let prefix = if is_durable {
        DURABLE_PREFIX
    } else {
        SHARED_PREFIX
    };
    let container = escape(container.unwrap_or_default(), b".");
    let name = escape(link.split('|').next().unwrap_or_default(), &[]);
    checked(
        format!("{prefix}{container}.{name}"),
        "A subscription's name with its client id",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_name_a_topic_and_a_group() {
        let log = |topic: &str, group: Option<&str>, kind| {
            let (topic, group) = (topic.to_owned(), group.map(str::to_owned));
            Ok(Address::Log { topic, group, kind })
        };
        assert_eq!(Address::parse("a.b", None), log("a.b", None, None));
        assert_eq!(
            Address::parse("/queues/a/b", Some(Kind::Topic)),
            log("a-x2Fb", None, Some(Kind::Queue))
        );
        assert_eq!(
            Address::parse("a::b", Some(Kind::Topic)),
            log("a", Some("b"), Some(Kind::Queue))
        );
        for refused in [
            "a.*",
            "#",
            "a,b",
            "a?consumer.exclusive=true",
            "__consumer_offsets",
            "a::",
            "@t.1/",
        ] {
            assert_eq!(
                Address::parse(refused, None).is_err(),
                !refused.starts_with('@'),
                "{refused}"
            );
        }
    }

    #[test]
    fn different_subscriptions_have_different_groups() {
        let group = |container, link| subscription_group(container, link, true).unwrap();
        assert_eq!(group(Some("app"), "news|2"), "amqp.durable.app.news");
        assert_eq!(group(None, "news|global"), "amqp.durable..news");
        assert_ne!(group(Some("a.b"), "c"), group(Some("a"), "b.c"));
    }
}
