//! Recognizes environment variables that look like Ottla configuration but are meant for, or set
//! by, other software.

/// Maps the variables of Kafka's container images, without the `KAFKA_` or `KAFKA_CFG_` prefix, to
/// the equivalent Ottla variables.
const EQUIVALENTS: [(&str, &str); 16] = [
    ("ADVERTISED_LISTENERS", "OTTLA_KAFKA_ADVERTISE"),
    ("AUTO_CREATE_TOPICS_ENABLE", "OTTLA_TOPICS_AUTO_CREATE"),
    ("BROKER_ID", "OTTLA_BROKER_ID"),
    ("BROKER_RACK", "OTTLA_BROKER_RACK"),
    ("CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "OTTLA_CLUSTER_SEEDS"),
    ("CONTROLLER_QUORUM_VOTERS", "OTTLA_CLUSTER_SEEDS"),
    (
        "DEFAULT_REPLICATION_FACTOR",
        "OTTLA_TOPICS_REPLICATION_FACTOR",
    ),
    (
        "GROUP_INITIAL_REBALANCE_DELAY_MS",
        "OTTLA_GROUPS_INITIAL_REBALANCE_DELAY_MS",
    ),
    ("LISTENERS", "OTTLA_KAFKA_LISTEN"),
    ("LISTENER_SECURITY_PROTOCOL_MAP", "OTTLA_KAFKA_PROTOCOL"),
    ("LOG_DIRS", "OTTLA_BROKER_DATA_DIR"),
    ("LOG_RETENTION_BYTES", "OTTLA_TOPICS_RETENTION_BYTES"),
    ("LOG_RETENTION_HOURS", "OTTLA_TOPICS_RETENTION_MS"),
    ("LOG_RETENTION_MS", "OTTLA_TOPICS_RETENTION_MS"),
    ("NODE_ID", "OTTLA_BROKER_ID"),
    ("NUM_PARTITIONS", "OTTLA_TOPICS_PARTITIONS"),
];
/// The `KAFKA_*` variables used by Kafka's shell scripts. They are not broker settings, so they get
/// no hint.
const SCRIPT_VARIABLES: [&str; 5] = ["HOME", "CLASSPATH", "OPTS", "HEAP_OPTS", "VERSION"];

/// Returns whether Kubernetes injected this variable for a Service, or Docker injected it for a
/// linked container. For example, a Service named `ottla-admin` produces `OTTLA_ADMIN_PORT`.
pub(super) fn is_injected(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_service = words
        .windows(2)
        .any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]));
    let is_port = words.windows(3).any(
        |it| matches!(it, ["PORT", port, "TCP" | "UDP" | "SCTP"] if port.parse::<u16>().is_ok()),
    );
    let is_url = name.ends_with("_PORT")
        && ["tcp://", "udp://", "sctp://"]
            .iter()
            .any(|it| value.starts_with(it));
    // Docker sets `<ALIAS>_NAME` to `/container/alias`. Check the value, because
    // `OTTLA_CLUSTER_NAME` is also a real key.
    let alias = value
        .strip_prefix('/')
        .and_then(|path| path.split_once('/'))
        .map(|(_, alias)| alias);
    let is_link = alias
        .is_some_and(|alias| name == format!("{}_NAME", alias.to_uppercase().replace('-', "_")));
    is_service || is_port || is_url || is_link || name.contains("_ENV_")
}

/// Returns a hint that names the Ottla equivalents of any `KAFKA_*` variables in the environment.
/// The hint never includes their values.
#[must_use]
pub fn kafka_hint(environment: &[(String, String)]) -> Option<String> {
    let (mut hints, mut has_others) = (Vec::new(), false);
    for (name, _) in environment
        .iter()
        .filter(|(name, value)| !is_injected(name, value))
    {
        let Some(setting) = name
            .strip_prefix("KAFKA_CFG_")
            .or_else(|| name.strip_prefix("KAFKA_"))
        else {
            continue;
        };
        match EQUIVALENTS.iter().find(|(known, _)| *known == setting) {
            Some((_, ours)) => hints.push(format!("{ours} instead of {name}")),
            None => has_others |= !SCRIPT_VARIABLES.contains(&setting),
        }
    }
    hints.sort_unstable();
    hints.extend(
        has_others
            .then(|| "OTTLA_<SECTION>_<KEY> for any key of the configuration file".to_owned()),
    );
    (!hints.is_empty()).then(|| format!("set {}", hints.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::KEYS;
    use crate::read::env_name;
    use crate::{Config, Sources};

    fn environment(all: &[(&str, &str)]) -> Vec<(String, String)> {
        all.iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn container_injected_variables_are_ignored_but_unknown_keys_are_rejected() {
        let load = |all| {
            Config::load(&Sources {
                env: environment(all),
                ..Sources::default()
            })
        };
        let injected = [
            ("OTTLA_ADMIN_PORT", "tcp://10.0.0.1:9644"),
            ("OTTLA_ADMIN_PORT_9644_TCP_ADDR", "10.0.0.1"),
            ("OTTLA_KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("OTTLA_BROKER_0_SERVICE_PORT_KAFKA", "9092"),
            ("OTTLA_CLUSTER_NAME", "/web/ottla-cluster"),
            ("OTTLA_BROKER_ENV_PATH", "/bin"),
        ];
        assert_eq!(load(&injected).ok(), Some(Config::default()));
        assert!(load(&[("OTTLA_KAFKA_PORT", "9092")]).is_err());
        assert!(
            KEYS.iter()
                .all(|key| !is_injected(&env_name(key), "tcp://a:1"))
        );
    }

    #[test]
    fn variables_add_a_named_listener_or_override_the_one_in_the_file() {
        let file = "[kafka]\nlisten = \"127.0.0.1:1\"\n[[kafka.listener]]\nname = \"in-house\"\n\
                    listen = \"127.0.0.1:2\"\nprotocol = \"SASL_PLAINTEXT\"\n";
        let load = |all: &[(&str, &str)]| {
            Config::load(&Sources {
                file: Some(("ottla.toml", file)),
                env: environment(all),
                ..Sources::default()
            })
        };
        let listen = ("OTTLA_KAFKA_LISTENER_MY_HOST_LISTEN", "127.0.0.1:3");
        let config = load(&[
            listen,
            ("OTTLA_KAFKA_LISTENER_MY_HOST_PROTOCOL", "plaintext"),
            ("OTTLA_KAFKA_LISTENER_IN_HOUSE_ADVERTISE", "house:4"),
        ]);
        let listeners = config.unwrap().kafka.listeners;
        let describe = |it: &crate::Listener| {
            format!("{} {} {}", it.name, it.protocol.name(), it.advertised(3))
        };
        assert_eq!(
            listeners.iter().map(describe).collect::<Vec<_>>(),
            [
                "IN-HOUSE SASL_PLAINTEXT house:4",
                "MY_HOST PLAINTEXT 127.0.0.1:3"
            ]
        );

        for (variable, hint) in [
            (listen, "needs OTTLA_KAFKA_LISTENER_MY_HOST_PROTOCOL"),
            (("OTTLA_KAFKA_LISTENER_LISTEN", "a:1"), "<NAME>_<KEY>"),
            (("OTTLA_KAFKA_LISTENERS", "A://a:1"), "<NAME>_<KEY>"),
            (("OTTLA_KAFKA_LISTENER_IN_HOUSE_LISTEN", "a"), "with a port"),
        ] {
            let problems = load(&[variable]).unwrap_err().to_string();
            assert!(problems.contains(hint), "{problems}");
        }
    }

    #[test]
    fn kafka_variables_get_a_hint_that_names_a_valid_ottla_variable() {
        assert!(
            EQUIVALENTS
                .iter()
                .all(|(_, ours)| KEYS.iter().any(|key| env_name(key) == *ours))
        );
        assert_eq!(
            kafka_hint(&environment(&[
                ("KAFKA_HOME", "/k"),
                ("KAFKA_PORT", "tcp://a:1")
            ])),
            None
        );
        let hint = kafka_hint(&environment(&[("KAFKA_CFG_NODE_ID", "1")]));
        assert_eq!(
            hint.as_deref(),
            Some("set OTTLA_BROKER_ID instead of KAFKA_CFG_NODE_ID")
        );
    }
}
