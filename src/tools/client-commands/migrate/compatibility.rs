//! Decides, with the broker's own definitions, how Ottla treats a config or an ACL.

use std::collections::BTreeSet;
use std::rc::Rc;

use ottla_admin_client::links::translate::{TIMESTAMP_DIFFERENCE, Translated, translate};
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_state::access::{
    Acl, NAME_BYTES_MAX, Operation, Pattern, Permission, ResourceType, is_plain_name,
};
use ottla_state::topic_config::{Definition, Values};

use super::inventory::{Configs, Topic};

/// Replaces a topic's configs with the values that a cluster link would give its mirror. An override without
/// an equivalent stays, because whatever sets it would be rejected too.
pub(super) fn translate_configs(topic: &mut Topic, shared: &mut BTreeSet<Rc<Values>>) {
    let Some(Configs {
        overrides,
        inherited,
    }) = &mut topic.configs
    else {
        return;
    };
    let mut values = Values::clone(inherited);
    let effective = Values::from_iter(values.clone().into_iter().chain(overrides.clone()));
    let Translated {
        values: translated,
        mut omitted,
    } = match translate(&effective) {
        Ok(translated) => translated,
        Err(why) => return topic.untranslatable = Some(why),
    };
    let sets_limits = overrides.remove(TIMESTAMP_DIFFERENCE).is_some();
    for (name, value) in translated {
        let is_limit = name.starts_with("message.timestamp.") && name.ends_with(".max.ms");
        if overrides.contains_key(&name) || (sets_limits && is_limit) {
            values.remove(&name);
            overrides.insert(name, value);
        } else {
            values.insert(name, value);
        }
    }
    omitted.retain(|name, _| values.remove(name).is_some());
    topic.omitted = omitted;
    *inherited = (shared.get(&values).cloned()).unwrap_or_else(|| Rc::new(values));
    shared.insert(Rc::clone(inherited));
}

/// Returns why Ottla ignores a config, or `None` if the config has an effect.
pub(super) fn why_ignored(definition: &Definition) -> Option<&'static str> {
    let (_, reason) = definition
        .doc
        .split_once("Accepted but ignored, because ")?;
    Some(reason.trim_end_matches('.'))
}

/// Returns whether the ACL's host is a name. Such an ACL has no effect, because Kafka compares the
/// host with the client's IP address.
pub(super) fn has_host_name(acl: &AclCreation) -> bool {
    ottla_admin_client::rules::host(&acl.host).is_err()
}

/// Returns why Ottla rejects an ACL, or `None` if it accepts it.
pub(super) fn why_rejected(wire: &AclCreation) -> Option<String> {
    let names = [&wire.resource_name, &wire.principal, &wire.host];
    if !names.iter().all(|name| is_plain_name(name)) {
        return Some(format!(
            "a name has a control character or is longer than {NAME_BYTES_MAX} bytes"
        ));
    }
    let parse = || {
        Some(Acl {
            resource_type: ResourceType::from_code(wire.resource_type)?,
            name: wire.resource_name.to_string(),
            pattern: Pattern::from_code(wire.resource_pattern_type)?,
            principal: wire.principal.to_string(),
            host: wire.host.to_string(),
            operation: Operation::from_code(wire.operation)?,
            permission: Permission::from_code(wire.permission_type)?,
        })
    };
    match parse() {
        Some(acl) => acl.check().err(),
        None => Some("the resource type, pattern type or operation is unknown".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_state::{group_config, topic_config};

    use super::*;

    #[test]
    fn an_override_of_the_old_timestamp_limit_becomes_two() {
        let values = |name: &str, value: &str| Values::from([(name.to_owned(), value.to_owned())]);
        let mut topic = Topic {
            configs: Some(Configs {
                overrides: values(TIMESTAMP_DIFFERENCE, "5"),
                inherited: Rc::new(values("segment.bytes", "100")),
            }),
            ..Topic::default()
        };
        translate_configs(&mut topic, &mut BTreeSet::new());
        let configs = topic.configs.unwrap();
        assert_eq!(Vec::from_iter(configs.overrides.values()), ["5", "5"]);
        assert_eq!((configs.inherited.len(), topic.omitted.len()), (0, 1));
    }

    #[test]
    fn every_config_that_is_documented_as_ignored_is_recognized() {
        let all = topic_config::DEFINITIONS
            .iter()
            .chain(group_config::DEFINITIONS);
        for definition in all {
            assert_eq!(
                why_ignored(definition).is_some(),
                definition.doc.contains("ignored"),
                "{}",
                definition.name
            );
        }
        assert!(
            topic_config::find("preallocate")
                .and_then(why_ignored)
                .is_some()
        );
    }
}
