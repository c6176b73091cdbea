//! Reads and checks the file of `ottla apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use clap::ValueEnum;
use ottla_admin_client::tenants::parse_limit;
use ottla_admin_client::{quotas, rules};
use ottla_client::read_secret;
use ottla_config::lenient;
use ottla_notation::{config_value, value};
use ottla_protocol::messages::tenant::TenantFigure;
use ottla_state::access::{Acl, CLUSTER_NAME, Permission, ResourceType};
use ottla_state::tenants::Limit;
use ottla_state::topic_config::Values;
use serde::Deserialize;
use serde_json::Value;

use crate::plan::Topic;
use crate::plan::quotas::Entity;

/// What `--prune` can delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    Topics,
    Configs,
    Users,
    Acls,
    Quotas,
    /// Tenants that the file does not have, with everything in them
    Tenants,
    /// Views of your tenant's topics that the file does not have
    Views,
}

impl Kind {
    /// Returns the section of the file that defines this kind.
    pub(super) const fn section(self) -> &'static str {
        match self {
            Self::Topics | Self::Configs => "topics",
            Self::Users => "users",
            Self::Acls => "acls",
            Self::Quotas => "quotas",
            Self::Tenants => "tenants",
            Self::Views => "views",
        }
    }
}

/// The contents of the file. A kind that it omits is left alone.
pub(super) struct Definitions {
    pub(super) topics: Option<BTreeMap<String, Topic>>,
    /// Passwords by user name.
    pub(super) users: Option<BTreeMap<String, String>>,
    pub(super) acls: Option<BTreeSet<Acl>>,
    pub(super) quotas: Option<BTreeMap<Entity, BTreeMap<String, f64>>>,
    pub(super) tenants: Option<BTreeMap<String, WantedTenant>>,
    pub(super) views: Option<Vec<WantedView>>,
}

pub(super) struct WantedTenant {
    /// The admins, with their passwords if they have one.
    pub(super) admins: BTreeMap<String, Option<String>>,
    pub(super) limits: Vec<TenantFigure>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WantedView {
    pub(super) name: String,
    pub(super) from: String,
    pub(super) filter: Option<String>,
    pub(super) from_tenant: Option<String>,
    pub(super) to_tenant: Option<String>,
}

#[derive(Deserialize)]
struct TenantEntry {
    admins: BTreeMap<String, AdminEntry>,
    #[serde(flatten)]
    limits: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AdminEntry {
    password: Option<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    topics: Option<BTreeMap<String, TopicEntry>>,
    /// Any type, so that an error does not quote a password.
    users: Option<BTreeMap<String, Value>>,
    acls: Option<Vec<AclEntry>>,
    quotas: Option<Vec<BTreeMap<String, Value>>>,
    tenants: Option<BTreeMap<String, TenantEntry>>,
    views: Option<Vec<WantedView>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicEntry {
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AclEntry {
    user: String,
    operations: Vec<String>,
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    host: Option<String>,
    #[serde(default)]
    cluster: bool,
    #[serde(default)]
    prefix: bool,
    #[serde(default)]
    deny: bool,
}

impl Definitions {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let read = || {
            let bytes = std::fs::read(path).map_err(|it| it.to_string())?;
            let text =
                lenient::decode(&bytes).map_err(|it| format!("line {}: {}", it.line, it.what))?;
            Self::parse(&text, path.parent().unwrap_or(Path::new("")))
        };
        read().map_err(|why| format!("{}: {why}", path.display()))
    }

    /// Returns whether the file has the section for a kind.
    pub(super) fn has(&self, kind: Kind) -> bool {
        match kind {
            Kind::Topics | Kind::Configs => self.topics.is_some(),
            Kind::Users => self.users.is_some(),
            Kind::Acls => self.acls.is_some(),
            Kind::Quotas => self.quotas.is_some(),
            Kind::Tenants => self.tenants.is_some(),
            Kind::Views => self.views.is_some(),
        }
    }

    fn parse(text: &str, directory: &Path) -> Result<Self, String> {
        let tree: Value = match text.trim_start().starts_with('{') {
            true => super::json::parse(text).map_err(|it| it.to_string())?,
            // The full error would quote the line, which may have a password.
            false => toml::from_str(text).map_err(|error| {
                let before = error
                    .span()
                    .and_then(|it| text.get(..it.start))
                    .unwrap_or("");
                let line = before.matches('\n').count() + 1;
                format!("line {line} is not TOML: {}", error.message())
            })?,
        };
        let file: File = serde_path_to_error::deserialize(tree).map_err(|it| it.to_string())?;

        let topic = |(name, it): (String, TopicEntry)| {
            let within = |why| format!("topics.{name}: {why}");
            Ok::<_, String>((
                value::topic(&name).map_err(within)?,
                it.checked().map_err(within)?,
            ))
        };
        let user = |(name, it): (String, Value)| {
            let within = |why| format!("users.{name}: {why}");
            let is_alone = it.as_object().is_some_and(|keys| keys.len() == 1);
            let place = it.get("password").filter(|_| is_alone);
            let place = place.ok_or_else(|| within("needs one key, `password`".to_owned()))?;
            let password = password(place, directory).map_err(within)?;
            Ok::<_, String>((value::user(&name).map_err(within)?, password))
        };
        let mut names = BTreeSet::new();
        let listed = file.users.iter().flat_map(|it| it.keys());
        if let Some(name) = listed
            .filter_map(|it| value::user(it).ok())
            .find(|it| !names.insert(it.clone()))
        {
            return Err(format!("users.{name}: it is listed twice"));
        }
        Ok(Self {
            topics: (file.topics.map(|it| it.into_iter().map(topic).collect())).transpose()?,
            users: (file.users.map(|it| it.into_iter().map(user).collect())).transpose()?,
            acls: file.acls.as_deref().map(acls).transpose()?,
            quotas: file.quotas.as_deref().map(all_quotas).transpose()?,
            tenants: (file
                .tenants
                .map(|it| it.into_iter().map(|it| tenant(it, directory)).collect()))
            .transpose()?,
            views: file.views.map(views).transpose()?,
        })
    }
}

impl TopicEntry {
    fn checked(self) -> Result<Topic, String> {
        if self.partitions.is_some_and(|it| it < 1)
            || self.replication_factor.is_some_and(|it| it < 1)
        {
            return Err("partitions and replication_factor must be at least 1".to_owned());
        }
        let mut configs = Values::new();
        for (name, value) in &self.configs {
            add_config(&mut configs, name, value)?;
        }
        Ok(Topic {
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs,
        })
    }
}

/// TOML reads an unquoted `retention.ms` as nested tables, so their keys are joined again.
fn add_config(configs: &mut Values, name: &str, value: &Value) -> Result<(), String> {
    let typed = match value {
        Value::Object(nested) => {
            let mut entries = nested.iter();
            return entries
                .try_for_each(|(key, it)| add_config(configs, &format!("{name}.{key}"), it));
        }
        Value::Array(items) => Vec::from_iter(items.iter().map(text)).join(","),
        Value::Null => return Err(format!("{name} has no value")),
        other => text(other),
    };
    let parsed = config_value::parse_value(name, &typed).map_err(|why| format!("{name}: {why}"))?;
    match configs.insert(name.to_owned(), parsed) {
        Some(_) => Err(format!("{name} is set twice")),
        None => Ok(()),
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn password(place: &Value, directory: &Path) -> Result<String, String> {
    match place.as_str().and_then(|it| it.split_once(':')) {
        Some(("file", path)) => read_secret(&directory.join(path)),
        Some(("env", name)) => {
            let found =
                std::env::var(name).map_err(|_| format!("the variable {name} is not set"))?;
            ottla_client::secret(found.as_bytes()).map_err(|why| format!("{name} {why}"))
        }
        _ => Err(
            "password must be \"file:PATH\" or \"env:VARIABLE\", not the password itself".into(),
        ),
    }
}

fn acls(entries: &[AclEntry]) -> Result<BTreeSet<Acl>, String> {
    let mut all = BTreeSet::new();
    for (at, entry) in entries.iter().enumerate() {
        (entry.add_to(&mut all)).map_err(|why| format!("acls[{at}]: {why}"))?;
    }
    Ok(all)
}

impl AclEntry {
    fn add_to(&self, all: &mut BTreeSet<Acl>) -> Result<(), String> {
        let resources = [
            (ResourceType::Topic, self.topic.as_deref()),
            (ResourceType::Group, self.group.as_deref()),
            (
                ResourceType::TransactionalId,
                self.transactional_id.as_deref(),
            ),
            (ResourceType::Cluster, self.cluster.then_some(CLUSTER_NAME)),
        ];
        if self.operations.is_empty() || resources.iter().all(|(_, name)| name.is_none()) {
            return Err("needs operations, and a topic, group, transactional_id or cluster".into());
        }
        for (kind, name) in resources
            .into_iter()
            .filter_map(|(kind, it)| Some((kind, it?)))
        {
            if name.is_empty() {
                return Err("a resource's name is empty".into());
            }
            if name.ends_with(rules::ALL) && (name != rules::ALL || self.prefix) {
                return Err("* is only valid on its own: for a prefix, set prefix = true".into());
            }
            for operation in &self.operations {
                all.insert(Acl {
                    resource_type: kind,
                    name: name.to_owned(),
                    pattern: rules::pattern(kind, self.prefix),
                    principal: rules::principal(&self.user)?,
                    host: rules::host(self.host.as_deref().unwrap_or(rules::ALL))?,
                    operation: rules::operation(operation)?,
                    permission: if self.deny {
                        Permission::Deny
                    } else {
                        Permission::Allow
                    },
                });
            }
        }
        Ok(())
    }
}

fn all_quotas(
    entries: &[BTreeMap<String, Value>],
) -> Result<BTreeMap<Entity, BTreeMap<String, f64>>, String> {
    let mut all = BTreeMap::new();
    for (at, entry) in entries.iter().enumerate() {
        let (mut entity, mut rates) = (Entity::new(), BTreeMap::new());
        for (key, value) in entry {
            let within = |why| format!("quotas[{at}].{key}: {why}");
            let kind = key.trim_start_matches("default_");
            if !["user", "client_id", "ip"].contains(&kind) {
                let quota = quotas::quota(key).map_err(within)?;
                rates.insert(
                    quota.name().to_owned(),
                    quotas::rate(&text(value)).map_err(within)?,
                );
                continue;
            }
            let name = match value {
                Value::Bool(true) if kind != key => None,
                // Brokers store an address in this form.
                Value::String(name) if key == "ip" => match name.parse::<IpAddr>() {
                    Ok(address) => Some(address.to_canonical().to_string()),
                    Err(_) => return Err(within("must be an IP address".to_owned())),
                },
                Value::String(name) if key == "user" => Some(value::user(name).map_err(within)?),
                Value::String(name) if kind == key => Some(name.clone()),
                _ if kind == key => return Err(within("must be a name".to_owned())),
                _ => return Err(within("must be true".to_owned())),
            };
            if entity.insert(kind.replace('_', "-"), name).is_some() {
                return Err(within(format!("set only one of {kind} and default_{kind}")));
            }
        }
        if entity.is_empty() || all.insert(entity, rates).is_some() {
            return Err(format!(
                "quotas[{at}] needs a user, client_id or ip that no other has"
            ));
        }
    }
    Ok(all)
}

fn tenant(
    (name, entry): (String, TenantEntry),
    directory: &Path,
) -> Result<(String, WantedTenant), String> {
    let admin = |(user, it): (String, AdminEntry)| {
        let within = |why| format!("tenants.{name}.admins.{user}: {why}");
        let password = it
            .password
            .map(|it| password(&it, directory))
            .transpose()
            .map_err(within)?;
        Ok::<_, String>((value::user(&user).map_err(within)?, password))
    };
    let limit = |(key, value): (&String, &Value)| {
        let known =
            || Vec::from_iter(Limit::ALL.iter().map(|it| it.name().replace('-', "_"))).join(", ");
        let limit = Limit::from_name(&key.replace('_', "-"))
            .ok_or_else(|| format!("expected admins, {}", known()));
        limit
            .and_then(|it| parse_limit(it, &text(value)))
            .map_err(|why| format!("tenants.{name}.{key}: {why}"))
    };
    let admins = entry
        .admins
        .into_iter()
        .map(admin)
        .collect::<Result<_, _>>()?;
    let limits = entry.limits.iter().map(limit).collect::<Result<_, _>>()?;
    Ok((name, WantedTenant { admins, limits }))
}

fn views(all: Vec<WantedView>) -> Result<Vec<WantedView>, String> {
    let mut seen = BTreeSet::new();
    for (at, view) in all.iter().enumerate() {
        let within = |why| format!("views[{at}]: {why}");
        [&view.name, &view.from]
            .into_iter()
            .try_for_each(|it| value::topic(it).map(drop))
            .map_err(within)?;
        view.filter
            .as_deref()
            .map(crate::view::filter)
            .transpose()
            .map_err(within)?;
        if !seen.insert((&view.name, &view.to_tenant)) {
            return Err(within("it is listed twice".to_owned()));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Definitions, String> {
        Definitions::parse(text, Path::new(""))
    }

    #[test]
    fn configs_may_be_dotted_quoted_or_json_and_have_units() {
        for text in [
            "[topics.a.configs]\nretention.ms = \"1d\"",
            "[topics.a]\nconfigs = { \"retention.ms\" = 86400000 }",
            r#"{"topics": {"a": {"configs": {"retention.ms": "24h"}}}}"#,
        ] {
            let topics = parse(text).unwrap().topics.unwrap();
            assert_eq!(topics["a"].configs["retention.ms"], "86400000", "{text}");
        }
    }

    #[test]
    fn an_address_has_the_form_in_which_brokers_store_it() {
        let quotas = |ip| parse(&format!("[[quotas]]\nip = \"{ip}\"")).unwrap().quotas;
        assert_eq!(quotas("0:0:0:0:0:0:0:1"), quotas("::1"));
    }

    #[test]
    fn mistakes_are_named_without_quoting_a_password() {
        for (text, expected) in [
            ("[topics.a]\npartition = 3", "unknown field `partition`"),
            ("[users.a]\n[users.\"User:a\"]", "listed twice"),
            (
                "quotas = [{user = \"a\"}, {user = \"User:a\"}]",
                "that no other has",
            ),
            (
                "[users.a]\npassword = \"hunter2\"",
                "not the password itself",
            ),
            ("[users.a]\npassword = hunter2", "line 2 is not TOML"),
            ("[users]\na = \"hunter2\"", "needs one key"),
            (r#"{"topics": {"a": {}}, "topics": {}}"#, "duplicate key"),
            (
                "[[quotas]]\nuser = \"a\"\ndefault_user = true",
                "only one of",
            ),
            (
                "[[acls]]\nuser = \"a\"\noperations = [\"Read\"]",
                "acls[0]: needs",
            ),
            (
                "[[quotas]]\nproducer_byte_rate = 5",
                "quotas[0] needs a user",
            ),
        ] {
            let error = parse(text).err().unwrap();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
