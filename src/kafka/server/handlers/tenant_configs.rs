//! The configs that DescribeConfigs shows to a tenant's clients and to a view's readers.

use std::borrow::Cow;

use ottla_protocol::extension::{ENFORCE, SUPER_USERS};
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_state::metadata::Readable;
use ottla_state::topic_config::{self, Values};

use crate::call::Call;

/// The beginnings of the other broker configs that determine what clients observe.
const FOR_CLIENTS: [&str; 14] = [
    "auto.create.topics.",
    "broker.id",
    "broker.rack",
    "default.replication.factor",
    "delete.topic.",
    "fetch.max.bytes",
    "group.",
    "log.retention.",
    "log.roll.",
    "node.id",
    "num.partitions",
    "offsets.",
    "socket.request.max.bytes",
    "transaction",
];
const AUTHORIZER: &str = "authorizer.class.name";
/// The configs of its source that determine which records a view has.
const OF_VIEWS: [&str; 5] = [
    "cleanup.policy",
    "max.message.bytes",
    "message.timestamp.type",
    "retention.bytes",
    "retention.ms",
];

/// Removes the broker's addresses, paths and users, unless the client is in the default tenant.
pub(super) fn of_broker(
    call: &Call,
    mut entries: Vec<DescribeConfigsResourceResult>,
) -> Vec<DescribeConfigsResourceResult> {
    let Some(tenant) = &call.tenant else {
        return entries;
    };
    entries.retain_mut(|entry| {
        let own = match &*entry.name {
            SUPER_USERS => {
                Vec::from_iter(tenant.admins.iter().map(|it| format!("User:{it}"))).join(";")
            }
            AUTHORIZER if call.is_enforced => super::derived_configs::AUTHORIZER.to_owned(),
            AUTHORIZER => String::new(),
            name => {
                return name == ENFORCE
                    || topic_config::find_by_broker_name(name).is_some()
                    || FOR_CLIENTS.iter().any(|it| name.starts_with(it));
            }
        };
        (entry.value, entry.synonyms) = (Some(own.into()), Vec::new());
        true
    });
    entries
}

/// Returns a topic's own configs, or those that a view shows of its source.
pub(super) fn of_readable(readable: Readable<'_>) -> Cow<'_, Values> {
    let mut configs = Cow::Borrowed(&readable.source.configs);
    if readable.id != readable.source.id {
        configs
            .to_mut()
            .retain(|name, _| OF_VIEWS.contains(&name.as_str()));
    }
    configs
}
