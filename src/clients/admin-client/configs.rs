//! Config names and values as people type them, and the operations that change them.

pub use ottla_notation::config_value::{humanize, parse_value};
use ottla_notation::suggest::closest;
use ottla_protocol::messages::incremental_alter_configs::AlterableConfig;
use ottla_state::topic_config::Definition;
use ottla_state::{group_config, topic_config};

/// The IncrementalAlterConfigs operation that sets a value (KIP-339).
pub const SET: i8 = 0;
/// The operation that resets a config to its default.
pub const DELETE: i8 = 1;
/// The operation that adds elements to a list.
pub const APPEND: i8 = 2;
/// The operation that removes elements from a list.
pub const SUBTRACT: i8 = 3;

/// The number of topics in one DescribeConfigs request.
pub(crate) const DESCRIBE_BATCH_SIZE: usize = 1000;

/// Returns the change that sets a config, or resets it if there is no value.
#[must_use]
pub fn config_change(name: &str, value: Option<&str>) -> AlterableConfig {
    AlterableConfig {
        name: name.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(Into::into),
    }
}

/// Returns the topic config that an unknown name probably means, or `None` if the name is known.
#[must_use]
pub fn suggest_topic_config(name: &str) -> Option<&'static str> {
    let by_broker_name = topic_config::find_by_broker_name(name).map(|it| it.name);
    by_broker_name
        .filter(|topic_name| *topic_name != name)
        .or_else(|| suggest(name, topic_config::DEFINITIONS))
}

/// Returns the group config that an unknown name probably means, or `None` if the name is known.
#[must_use]
pub fn suggest_group_config(name: &str) -> Option<&'static str> {
    suggest(name, group_config::DEFINITIONS)
}

fn suggest(name: &str, definitions: &'static [Definition]) -> Option<&'static str> {
    let known = || definitions.iter().map(|it| it.name);
    if known().any(|it| it == name) {
        return None;
    }
    // People leave out the unit (`retention`) or the prefix, or pick another unit (`retention.hours`).
    let stem = [".days", ".hours", ".minutes", ".seconds"]
        .iter()
        .find_map(|unit| name.strip_suffix(unit))
        .unwrap_or(name);
    let completed = [
        format!("{stem}.ms"),
        format!("{name}.bytes"),
        format!("share.{name}"),
        format!("ottla.{name}"),
    ];
    completed
        .iter()
        .find_map(|full| known().find(|it| it == full))
        .or_else(|| closest(name, known()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_incomplete_or_broker_level_name_gets_a_suggestion() {
        for typed in [
            "retension.ms",
            "retention",
            "retention.hours",
            "log.retention.ms",
        ] {
            assert_eq!(suggest_topic_config(typed), Some("retention.ms"), "{typed}");
        }
        assert_eq!(suggest_topic_config("retention.ms"), None);
        assert_eq!(suggest_topic_config("compression.type"), None);
        assert_eq!(suggest_topic_config("colour"), None);
        assert_eq!(suggest_group_config("ordering"), Some("share.ordering"));
    }
}
