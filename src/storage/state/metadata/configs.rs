//! Validates `IncrementalAlterConfigs` and `AlterConfigs` requests and converts them into
//! controller records.

use std::collections::BTreeSet;

use ottla_base::ids::BrokerId;

use super::error::{ControllerError, ErrorKind};
use super::record::{Record, Resource};
use super::state::ClusterMetadata;
use crate::broker_config::DynamicConfigs;
use crate::topic_config::{Definition, InvalidConfig, VALUE_BYTES_MAX, Values};
use crate::{broker_config, topic_config};

const TYPE_TOPIC: i8 = 2;
const TYPE_BROKER: i8 = 4;

/// The broker config that marks a broker as draining. While it is `true`, the broker's replicas are
/// moved to other brokers and the broker receives no new ones.
pub const DRAIN: &str = "ottla.drain";
/// The broker configs that throttle replication, in bytes per second. The controller stores only
/// their cluster-wide defaults.
pub const THROTTLE_RATES: [&str; 2] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
];

/// Parses the value of one of the [`THROTTLE_RATES`].
///
/// # Errors
/// Returns [`ErrorKind::InvalidRequest`] unless the value is a non-negative 64-bit integer.
pub fn parse_throttle_rate(name: &str, value: &str) -> Result<u64, ControllerError> {
    match value.trim().parse::<i64>() {
        Ok(bytes) if bytes >= 0 => Ok(bytes.unsigned_abs()),
        _ => Err(ControllerError::new(
            ErrorKind::InvalidRequest,
            format!(
                "Invalid value {value} for configuration {name}: expected a non-negative number \
                 of bytes per second."
            ),
        )),
    }
}

/// A change to one config (KIP-339).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOp {
    /// Sets the value. `None` is rejected with Kafka's error message.
    Set(Option<String>),
    /// Removes the value, so that the default applies again.
    Delete,
    /// Appends comma-separated items to a list config.
    Append(Option<String>),
    /// Removes comma-separated items from a list config.
    Subtract(Option<String>),
}

impl From<InvalidConfig> for ControllerError {
    fn from(invalid: InvalidConfig) -> Self {
        Self::new(ErrorKind::InvalidConfig, invalid.to_string())
    }
}

impl ClusterMetadata {
    /// Resolves the resource type and name in a request. An empty broker name means the
    /// cluster-wide default.
    ///
    /// # Errors
    /// Returns [`ErrorKind::UnknownTopic`] or [`ErrorKind::UnknownBroker`] if the resource does not
    /// exist, or [`ErrorKind::InvalidRequest`] if the resource type is unsupported.
    pub fn find_resource(&self, kind: i8, name: &str) -> Result<Resource, ControllerError> {
        match (kind, name) {
            (TYPE_TOPIC, "") => Err(ControllerError::new(
                ErrorKind::InvalidRequest,
                "Default topic resources are not allowed.",
            )),
            (TYPE_TOPIC, name) => {
                super::names::check_stored_name(name)?;
                self.check_not_a_view(name)?;
                let unknown = || {
                    ControllerError::new(
                        ErrorKind::UnknownTopic,
                        format!("The topic '{name}' does not exist."),
                    )
                };
                self.topic(name)
                    .map(|topic| Resource::Topic(topic.id))
                    .ok_or_else(unknown)
            }
            (TYPE_BROKER, "") => Ok(Resource::AllBrokers),
            (TYPE_BROKER, name) => {
                let message = "Unable to parse broker name as a base 10 number.";
                let id = name
                    .parse()
                    .map_err(|_| ControllerError::new(ErrorKind::InvalidRequest, message))?;
                if id < 0 {
                    return Err(ControllerError::new(
                        ErrorKind::InvalidRequest,
                        "Invalid negative broker ID.",
                    ));
                }
                let unknown = || {
                    ControllerError::new(
                        ErrorKind::UnknownBroker,
                        format!("No node with id {id} found."),
                    )
                };
                self.brokers
                    .get(&BrokerId(id))
                    .map(|_| Resource::Broker(BrokerId(id)))
                    .ok_or_else(unknown)
            }
            (kind, _) => Err(ControllerError::new(
                ErrorKind::InvalidRequest,
                format!("Unexpected resource type {kind}."),
            )),
        }
    }

    /// Decides an `IncrementalAlterConfigs` request, which leaves unlisted configs unchanged.
    /// Returns records only for values that actually change.
    ///
    /// # Errors
    /// Returns [`ErrorKind::InvalidRequest`] if a config is listed twice, has no value or cannot be
    /// changed dynamically, or if a broker config value is invalid. Returns
    /// [`ErrorKind::InvalidConfig`] if a topic config value is invalid.
    pub fn decide_alter_configs(
        &self,
        resource: Resource,
        changes: &[(String, ConfigOp)],
    ) -> Result<Vec<Record>, ControllerError> {
        let (present, values) = self.altered_values(resource, changes)?;
        self.check_policy_of_mirror(resource, present, &values)?;
        Ok(difference(resource, present, &values))
    }

    /// Decides a change by a cluster link, which may also change a mirror's cleanup policy.
    ///
    /// # Errors
    /// Fails if a config is unknown or invalid.
    pub fn decide_sync_configs(
        &self,
        resource: Resource,
        changes: &[(String, ConfigOp)],
    ) -> Result<Vec<Record>, ControllerError> {
        let (present, values) = self.altered_values(resource, changes)?;
        Ok(difference(resource, present, &values))
    }

    /// Compaction would remove records that the source keeps.
    fn check_policy_of_mirror(
        &self,
        resource: Resource,
        present: &Values,
        values: &Values,
    ) -> Result<(), ControllerError> {
        if let Resource::Topic(topic) = resource
            && present.get("cleanup.policy") != values.get("cleanup.policy")
            && let Some(why) = self.why_read_only(topic)
        {
            return Err(ControllerError::new(ErrorKind::Limit, why));
        }
        Ok(())
    }

    fn altered_values(
        &self,
        resource: Resource,
        changes: &[(String, ConfigOp)],
    ) -> Result<(&Values, Values), ControllerError> {
        check_request(changes.iter().map(|(name, change)| {
            (
                name.as_str(),
                !matches!(
                    change,
                    ConfigOp::Set(None) | ConfigOp::Append(None) | ConfigOp::Subtract(None)
                ),
            )
        }))?;

        let present = self
            .values(resource)
            .ok_or_else(ControllerError::unknown_topic)?;
        let values = apply_changes(present.clone(), changes, |name| {
            find_definition(resource, name)
        })?;
        self.check_values(resource, present, &values)?;
        Ok((present, values))
    }

    /// Decides an `AlterConfigs` request, which replaces all configs of a resource. Unlisted
    /// configs are reset to their defaults.
    ///
    /// # Errors
    /// Returns the same errors as [`ClusterMetadata::decide_alter_configs`].
    pub fn decide_replace_configs(
        &self,
        resource: Resource,
        configs: &[(String, Option<String>)],
    ) -> Result<Vec<Record>, ControllerError> {
        check_request(
            configs
                .iter()
                .map(|(name, value)| (name.as_str(), value.is_some())),
        )?;
        let present = self
            .values(resource)
            .ok_or_else(ControllerError::unknown_topic)?;
        let values = configs
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
            .collect();
        self.check_values(resource, present, &values)?;
        self.check_policy_of_mirror(resource, present, &values)?;
        Ok(difference(resource, present, &values))
    }

    fn check_values(
        &self,
        resource: Resource,
        present: &Values,
        values: &Values,
    ) -> Result<(), ControllerError> {
        let mut others = values.clone();
        if let Resource::Broker(broker) = resource
            && let Some(drain) = others.remove(DRAIN)
        {
            match drain.as_str() {
                "true" if self.is_draining(broker) => {}
                "true" => self.check_can_drain(broker)?,
                "false" => {}
                other => {
                    let message = format!(
                        "Invalid value {other} for configuration {DRAIN}: Expected value to be \
                         either true or false"
                    );
                    return Err(ControllerError::new(ErrorKind::InvalidRequest, message));
                }
            }
        }
        if resource == Resource::AllBrokers {
            for name in THROTTLE_RATES {
                if let Some(rate) = others.remove(name) {
                    parse_throttle_rate(name, &rate)?;
                }
            }
        }
        if !matches!(resource, Resource::Topic(_)) {
            others.retain(|name, _| broker_config::find(name).is_none());
            self.check_broker_configs(resource, values)
                .map_err(|why| ControllerError::new(ErrorKind::InvalidRequest, why))?;
        }
        check_values(resource, present, &others)?;
        match resource {
            Resource::Topic(id) => {
                let name = &self.topics[&id].name;
                self.check_tiering(name, present, values)?;
                self.check_views_of(id, [present, values])?;
                self.check_table_configs((id, name), present, values)
            }
            Resource::Broker(_) | Resource::AllBrokers => {
                self.check_default_policy(present, values)
            }
        }
    }

    /// Validates the configs of [`broker_config`] among `values`.
    fn check_broker_configs(&self, resource: Resource, values: &Values) -> Result<(), String> {
        for (name, value) in values {
            let Some(definition) = broker_config::find(name) else {
                continue;
            };
            if resource != Resource::AllBrokers && broker_config::is_cluster_wide(name) {
                return Err(format!(
                    "{name} can be set only for all brokers (--entity-default)."
                ));
            }
            broker_config::check(&definition, value)?;
        }
        match resource {
            Resource::AllBrokers => {
                let mut all = self.broker_configs.values().chain([values]);
                all.try_for_each(|own| {
                    DynamicConfigs {
                        own,
                        defaults: values,
                    }
                    .check_reachable()
                })
            }
            _ => {
                let defaults = self.default_broker_configs();
                DynamicConfigs {
                    own: values,
                    defaults,
                }
                .check_reachable()
            }
        }
    }
}

/// Applies changes to the configs of any resource, whose definitions `find` returns.
///
/// # Errors
/// Returns [`ErrorKind::InvalidConfig`] for a list operation on another type, or an oversized value.
pub fn apply_changes(
    mut values: Values,
    changes: &[(String, ConfigOp)],
    find: impl Fn(&str) -> Option<Definition>,
) -> Result<Values, ControllerError> {
    for (name, change) in changes {
        let list = |parts, how| change_list(find(name), &values, name, parts, how).map(Some);
        let value = match change {
            ConfigOp::Set(value) => value.clone(),
            ConfigOp::Delete => None,
            ConfigOp::Append(parts) => list(parts, ListChange::Append)?,
            ConfigOp::Subtract(parts) => list(parts, ListChange::Subtract)?,
        };
        match value {
            Some(value) if value.len() > VALUE_BYTES_MAX => {
                return Err(InvalidConfig::TooLong.into());
            }
            Some(value) => values.insert(name.clone(), value),
            None => values.remove(name),
        };
    }
    Ok(values)
}

/// Rejects null values and duplicate keys, which Kafka checks before it validates the values.
fn check_request<'a>(
    configs: impl Iterator<Item = (&'a str, bool)> + Clone,
) -> Result<(), ControllerError> {
    let without: Vec<_> = configs
        .clone()
        .filter(|(_, has_value)| !has_value)
        .map(|(name, _)| name)
        .collect();
    if !without.is_empty() {
        return Err(ControllerError::new(
            ErrorKind::InvalidRequest,
            format!("Null value not supported for : {}", without.join(",")),
        ));
    }

    let mut seen = BTreeSet::new();
    for (name, _) in configs {
        if !seen.insert(name) {
            return Err(ControllerError::new(
                ErrorKind::InvalidRequest,
                "Error due to duplicate config keys",
            ));
        }
    }
    Ok(())
}

/// Looks up a config definition by its topic config name or its broker config name, depending on
/// `resource`.
fn find_definition(resource: Resource, name: &str) -> Option<Definition> {
    match resource {
        Resource::Topic(_) => topic_config::find(name).copied(),
        Resource::Broker(_) | Resource::AllBrokers => {
            let Some(definition) = topic_config::find_by_broker_name(name) else {
                return broker_config::find(name);
            };
            Some(Definition {
                name: definition.broker_name?,
                ..*definition
            })
        }
    }
}

fn check_values(
    resource: Resource,
    present: &Values,
    values: &Values,
) -> Result<(), ControllerError> {
    let is_new = |name: &str, value: &String| present.get(name) != Some(value);
    if matches!(resource, Resource::Topic(_)) {
        topic_config::check_topic(values)?;
        let mut new = values.iter().filter(|(name, value)| is_new(name, value));
        return Ok(new.try_for_each(|(name, value)| {
            topic_config::find(name).map_or(Ok(()), |definition| definition.check_new(value))
        })?);
    }

    for (name, value) in values {
        let Some(definition) = find_definition(resource, name) else {
            let message = format!(
                "Cannot update these configs dynamically: [{name}]. The config is unknown or \
                 read-only: `ottla broker config get` lists the broker configs."
            );
            return Err(ControllerError::new(ErrorKind::InvalidRequest, message));
        };
        // Kafka brokers validate their own configs and return the same error code for every
        // problem.
        let checked = if is_new(name, value) {
            definition.check_new(value)
        } else {
            definition.check(value)
        };
        checked.map_err(|invalid| {
            ControllerError::new(ErrorKind::InvalidRequest, invalid.to_string())
        })?;
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ListChange {
    Append,
    Subtract,
}

/// Appends items to a list config or removes items from it, starting from the default if the config
/// is not set.
fn change_list(
    definition: Option<Definition>,
    values: &Values,
    name: &str,
    parts: &Option<String>,
    how: ListChange,
) -> Result<String, ControllerError> {
    let definition = definition.filter(Definition::is_list).ok_or_else(|| {
        let verb = if how == ListChange::Append {
            "APPEND"
        } else {
            "SUBTRACT"
        };
        let message = format!("Can't {verb} to key {name} because its type is not LIST.");
        ControllerError::new(ErrorKind::InvalidConfig, message)
    })?;

    let present = values.get(name).map_or(definition.default, String::as_str);
    let mut list: Vec<_> = topic_config::parts(present).collect();
    for part in topic_config::parts(parts.as_deref().unwrap_or_default()) {
        match how {
            ListChange::Append if list.contains(&part) => {}
            ListChange::Append => list.push(part),
            ListChange::Subtract => list.retain(|present| *present != part),
        }
    }
    Ok(list.join(","))
}

fn difference(resource: Resource, from: &Values, to: &Values) -> Vec<Record> {
    let removed = from.keys().filter(|name| !to.contains_key(*name));
    let removed = removed.map(|name| Record::ConfigRemoved {
        resource,
        name: name.clone(),
    });
    let set = to
        .iter()
        .filter(|(name, value)| from.get(*name) != Some(value));
    let set = set.map(|(name, value)| Record::ConfigSet {
        resource,
        name: name.clone(),
        value: value.clone(),
    });
    removed.chain(set).collect()
}

#[cfg(test)]
mod tests;
