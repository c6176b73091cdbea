//! Decides, with the broker's own definitions, how Ottla treats a config or an ACL.

use ottla_protocol::messages::create_acls::AclCreation;
use ottla_state::access::{
    Acl, NAME_BYTES_MAX, Operation, Pattern, Permission, ResourceType, is_plain_name,
};
use ottla_state::topic_config::Definition;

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
