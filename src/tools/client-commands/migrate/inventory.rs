//! What a cluster contains, as far as a client can read it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::describe_client_quotas::{EntityData, EntryData};
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_state::access::{Operation, Pattern, Permission, ResourceType};
use ottla_state::topic_config::Values;

#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub(super) cluster_id: Option<String>,
    pub(super) broker_count: usize,
    /// The configs of each broker that returned them.
    pub(super) brokers: Vec<BrokerConfigs>,
    /// All topics except Kafka's internal ones.
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: Vec<ListedGroup>,
    /// The configs that are set on each group.
    pub(super) group_configs: BTreeMap<String, Values>,
    pub(super) acls: Vec<AclCreation>,
    pub(super) quotas: Vec<EntryData>,
    pub(super) scram_users: Vec<String>,
    /// The transactional ids that have an open transaction.
    pub(super) open_transactions: Vec<String>,
    pub(super) client_metrics: Vec<String>,
    /// What is missing above, with the affected names if they are known.
    pub(super) unread: BTreeMap<Unread, BTreeSet<String>>,
}

impl Inventory {
    /// Returns whether every broker reported the sizes of its partitions.
    pub(super) fn has_sizes(&self) -> bool {
        self.unread.keys().all(|it| it.part != Part::Sizes)
    }
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) partitions: usize,
    pub(super) replication_factor: usize,
    pub(super) has_leaderless_partition: bool,
    /// The size of one replica of each partition on the brokers' disks.
    pub(super) bytes: u64,
    /// `None` if the configs could not be read.
    pub(super) configs: Option<Configs>,
    /// The inherited configs that have no equivalent, and cannot delete records.
    pub(super) omitted: Values,
    /// Why its configs keep it from being mirrored.
    pub(super) untranslatable: Option<String>,
}

/// The configs of a topic or group.
#[derive(Debug, Default)]
pub(crate) struct Configs {
    pub(crate) overrides: Values,
    /// Shared, because most topics inherit the same values.
    pub(super) inherited: Rc<Values>,
}

impl Configs {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let value = self
            .overrides
            .get(name)
            .or_else(|| self.inherited.get(name));
        value.map(String::as_str)
    }
}

#[derive(Debug, Default)]
pub(super) struct BrokerConfigs {
    /// The effective values. Kafka hides those of secrets and of plug-ins' configs.
    pub(super) values: Values,
    /// The names of the configs that an operator has set, including the hidden ones.
    pub(super) explicit: BTreeSet<String>,
}

impl BrokerConfigs {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim())
    }
}

/// A part of the inventory that is missing or incomplete.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unread {
    pub(super) part: Part,
    pub(super) reason: String,
    /// Whether the reason is a missing permission.
    pub(super) is_denied: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Topics,
    TopicConfigs,
    BrokerConfigs,
    Sizes,
    Groups,
    GroupConfigs,
    Acls,
    Quotas,
    Users,
    Transactions,
    ClientMetrics,
}

impl Part {
    /// Returns the part's name, and the permission that is needed to read all of it.
    pub(super) const fn name_and_permission(self) -> (&'static str, &'static str) {
        match self {
            Self::Topics => ("topics", "Describe on the cluster and on all topics"),
            Self::TopicConfigs => ("topic configs", "DescribeConfigs on all topics"),
            Self::BrokerConfigs => ("broker configs", "DescribeConfigs on the cluster"),
            Self::Sizes => ("topic sizes", "Describe on the cluster"),
            Self::Groups => ("groups", "Describe on the cluster"),
            Self::GroupConfigs => (
                "group configs",
                "DescribeConfigs on the cluster and on all groups",
            ),
            Self::Acls => ("ACLs", "Describe on the cluster"),
            Self::Quotas => ("quotas", "DescribeConfigs on the cluster"),
            Self::Users => ("SCRAM users", "Describe on the cluster"),
            Self::Transactions => ("transactions", "Describe on all transactional ids"),
            Self::ClientMetrics => (
                "client metrics subscriptions",
                "DescribeConfigs on the cluster",
            ),
        }
    }
}

/// Formats an ACL, such as `Allow User:ann Read on Topic orders*`.
pub(crate) fn describe_acl(acl: &AclCreation) -> String {
    let named = |name: Option<&str>, code: i8| name.map_or(format!("code {code}"), str::to_owned);
    let (permission, operation, kind) = (acl.permission_type, acl.operation, acl.resource_type);
    let permission = named(
        Permission::from_code(permission).map(Permission::name),
        permission,
    );
    let operation = named(
        Operation::from_code(operation).map(Operation::name),
        operation,
    );
    let kind = named(ResourceType::from_code(kind).map(ResourceType::name), kind);

    let (principal, name) = (&acl.principal, &acl.resource_name);
    let mut text = format!("{permission} {principal} {operation} on {kind} {name}");
    if acl.resource_pattern_type == Pattern::Prefixed.code() {
        text.push('*');
    }
    if acl.host != "*" {
        text.push_str(&format!(" from {}", acl.host));
    }
    text
}

/// Formats the entity of a quota, such as `client-id=<default> user=ann`.
pub(crate) fn describe_entity(entity: &[EntityData]) -> String {
    let parts = entity.iter().map(|part| {
        let name = part.entity_name.as_deref().unwrap_or("<default>");
        format!("{}={name}", part.entity_type)
    });
    let mut parts: Vec<String> = parts.collect();
    parts.sort();
    parts.join(" ")
}
