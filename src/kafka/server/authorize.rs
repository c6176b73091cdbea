//! Authorization checks for request handlers. Never call these methods while reading the controller
//! state.
//!
//! The `check_*` methods return an authorization error and write to the audit log. [`Call::may`]
//! does neither and is used to filter responses.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use ottla_base::flaws::Flaw;
use ottla_base::ids::TopicId;
use ottla_base::namespace::{namespace_of, split};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_security::audit::Event;
use ottla_state::access::{Acls, CLUSTER_NAME, Client, Operation, ResourceType};
use ottla_state::metadata::ClusterMetadata;

use crate::call::Call;
use crate::checks::{checks, is_safe_for_tenants, operations};

/// The maximum number of denials that one request writes to the audit log. Further denials are
/// counted as dropped.
const AUDITED_DENIALS_MAX: u32 = 100;

/// Encodes operations as the `authorized_operations` bit field, which has one bit per operation
/// code.
fn operation_bits(operations: impl Iterator<Item = Operation>) -> i32 {
    operations.fold(0, |bits, operation| bits | 1 << operation.code())
}

impl Call {
    /// Returns whether this request is subject to ACLs: they are enforced and the client is not a
    /// super user.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.is_enforced && !self.is_super
    }

    /// Returns the principal and address that ACLs are matched against.
    #[must_use]
    pub fn client(&self) -> Client<'_> {
        Client {
            principal: self.session.principal.local_name(),
            address: self.peer.ip(),
        }
    }

    fn evaluate_acls(
        &self,
        operation: Operation,
        kind: ResourceType,
        allows: impl FnOnce(&Acls) -> bool,
    ) -> bool {
        let api = self.header.api;
        debug_assert!(
            checks(api).contains(&(operation, kind)),
            "{operation} {kind} is not in the table for {api}"
        );
        if !self.namespace().is_empty() && !is_safe_for_tenants(api) {
            return false;
        }
        !self.is_restricted()
            || self
                .context
                .controller
                .read(|it| allows(&it.access_in(self.namespace()).acls))
    }

    /// Returns whether a stored name belongs to the client's tenant.
    pub(super) fn owns(&self, name: &str) -> bool {
        namespace_of(name) == self.namespace()
    }

    /// Returns whether listings of topics, groups and transactions include those of all tenants.
    pub(super) fn lists_all_tenants(&self) -> bool {
        self.has_tenants && self.session.wants_all_tenants.load(Relaxed) && self.spans_tenants()
    }

    /// Returns whether a stored name belongs in this client's listings, if it may describe it.
    pub(super) fn lists(&self, name: &str) -> bool {
        self.owns(name) || self.lists_all_tenants()
    }

    /// Returns whether the operator may perform `operation` on another tenant's resource.
    fn may_as_operator(&self, operation: Operation) -> bool {
        let is_description = matches!(operation, Operation::Describe | Operation::DescribeConfigs)
            || self.header.api == ApiKey::DescribeProducers;
        let is_repair = matches!(
            self.header.api,
            ApiKey::OttlaStorage | ApiKey::WriteTxnMarkers
        );
        self.spans_tenants()
            && (is_description || (is_repair && self.is_operator(Operation::Alter)))
    }

    /// Returns the stored name of a topic or a view. Another tenant's id is unknown.
    pub(super) fn readable_name(&self, id: TopicId) -> Option<Text> {
        let name = self
            .context
            .controller
            .read(|it| Some(Text::from(it.readable_by_id(id)?.name)));
        name.filter(|it| {
            self.owns(it) || self.context.node.flaws().has(Flaw::ForeignTopicIdResolved)
        })
    }

    /// Returns whether the client is authorized to perform `operation` on the named resource.
    #[must_use]
    pub fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let (namespace, name) = match kind {
            ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId
                if !name.is_empty() =>
            {
                split(name)
            }
            _ => (self.namespace(), name),
        };
        if namespace != self.namespace() {
            return self.may_as_operator(operation);
        }
        self.evaluate_acls(operation, kind, |acls| {
            acls.allows(self.client(), operation, kind, name)
        })
    }

    /// Returns whether the client is authorized to perform `operation` on the cluster.
    #[must_use]
    pub fn may_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns whether the client is authorized to describe the topic.
    #[must_use]
    pub fn sees_topic(&self, name: &str) -> bool {
        self.may(Operation::Describe, ResourceType::Topic, name)
    }

    /// Like [`Call::sees_topic`], for a name that a group's state has without a namespace.
    pub(super) fn sees_local_topic(&self, name: &str) -> bool {
        self.sees_topic(&self.qualify(name))
    }

    /// Returns whether the client is authorized to perform `operation` on at least one topic.
    #[must_use]
    pub fn may_some_topic(&self, operation: Operation) -> bool {
        let kind = ResourceType::Topic;
        self.evaluate_acls(operation, kind, |acls| {
            acls.allows_some(self.client(), operation, kind)
        })
    }

    /// Returns the operations that the client may perform on a resource, as an
    /// `authorized_operations` bit field.
    #[must_use]
    pub fn authorized_operations(&self, kind: ResourceType, name: &str) -> i32 {
        let all = operations(kind).iter().copied();
        if !self.is_restricted() {
            return operation_bits(all);
        }
        self.context.controller.read(|controller| {
            operation_bits(all.filter(|operation| {
                controller.access_in(self.namespace()).acls.allows(
                    self.client(),
                    *operation,
                    kind,
                    split(name).1,
                )
            }))
        })
    }

    /// Returns the `authorized_operations` bit field for the cluster, or 0 if the client may not
    /// describe the cluster.
    #[must_use]
    pub fn cluster_operations(&self) -> i32 {
        match self.may_cluster(Operation::Describe) {
            true => self.authorized_operations(ResourceType::Cluster, CLUSTER_NAME),
            false => 0,
        }
    }

    /// Authorizes an operation on a topic.
    ///
    /// # Errors
    /// Returns the authorization error code for the response, as do the other `check_*` methods.
    pub fn check_topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Topic, name)
    }

    /// Authorizes an operation on a topic given by id. With ACLs, tenants or auditing, an unknown
    /// id fails with `UNKNOWN_TOPIC_ID`.
    pub fn check_topic_id(&self, operation: Operation, id: TopicId) -> Result<(), ErrorCode> {
        // Only the audit log and a denial need a copy of the name.
        let allows = |controller: &ClusterMetadata| {
            controller.readable_by_id(id).is_some_and(|topic| {
                let (namespace, name) = split(topic.name);
                let acls = &controller.access_in(namespace).acls;
                namespace == self.namespace()
                    && (!self.is_restricted()
                        || acls.allows(self.client(), operation, ResourceType::Topic, name))
            })
        };
        if self.context.security.audit.is_none()
            && (!(self.is_restricted() || self.has_tenants) || self.context.controller.read(allows))
        {
            return Ok(());
        }
        self.check_topic(
            operation,
            &self.readable_name(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?,
        )
    }

    /// Authorizes an operation on a topic. Permission for the same operation on the cluster is also
    /// sufficient.
    pub fn check_topic_or_cluster(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<(), ErrorCode> {
        let kind = ResourceType::Topic;
        self.record_decision(
            (self.owns(name) && self.may_cluster(operation)) || self.may(operation, kind, name),
            operation,
            kind,
            name,
        )
    }

    /// Authorizes an operation on a group.
    pub fn check_group(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Group, name)
    }

    /// Authorizes an operation on a transactional id.
    pub fn check_transaction(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::TransactionalId, id)
    }

    /// Authorizes an operation on the cluster.
    pub fn check_cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Authorizes an operation on the brokers, which no tenant's permissions cover.
    pub(super) fn check_operator(&self, operation: Operation) -> Result<(), ErrorCode> {
        let allowed = self.namespace().is_empty() && self.may_cluster(operation);
        self.record_decision(allowed, operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub(super) fn check(
        &self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Result<(), ErrorCode> {
        self.record_decision(self.may(operation, kind, name), operation, kind, name)
    }

    fn record_decision(
        &self,
        allowed: bool,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Result<(), ErrorCode> {
        use Operation::{Alter, AlterConfigs, Delete, Describe, IdempotentWrite, Read, Write};
        if let Some(audit) = &self.context.security.audit {
            let is_data = matches!(operation, Read | Write | IdempotentWrite)
                || (operation == Describe && kind != ResourceType::Cluster);
            let is_many =
                |denials: &Arc<AtomicU32>| denials.fetch_add(1, Relaxed) >= AUDITED_DENIALS_MAX;
            if !allowed && self.denials.as_ref().is_some_and(is_many) {
                self.context.security.metrics.audit_dropped.inc();
            } else if !allowed || !is_data || audit.is_sampled() {
                let is_change = allowed && matches!(operation, Delete | Alter | AlterConfigs);
                let (operation, resource_type) = (operation.name(), kind.name());
                let event = Event {
                    operation,
                    resource_type,
                    resource: name,
                    ..self.event("access", allowed)
                };
                audit.record(event, is_change);
            }
        }

        if allowed {
            return Ok(());
        }
        self.context.security.metrics.denials.inc();
        tracing::debug!(principal = self.session.principal.name(), peer = %self.peer, %operation, %kind, name, "denied");
        Err(match kind {
            ResourceType::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ResourceType::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ResourceType::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ResourceType::DelegationToken | ResourceType::User => {
                ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED
            }
            ResourceType::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        })
    }

    /// Records a change made by the client in the audit log.
    pub fn audit_change(&self, change: impl std::fmt::Display) {
        if let Some(audit) = &self.context.security.audit {
            audit.record(
                Event {
                    detail: &change.to_string(),
                    ..self.event("change", true)
                },
                true,
            );
        }
    }

    pub(super) fn event(&self, event: &'static str, allowed: bool) -> Event<'_> {
        let client_id = self.header.client_id.as_deref().unwrap_or_default();
        Event {
            client_id,
            api: self.header.api.spec().name,
            ..self.session.event(event, allowed, self.peer)
        }
    }
}
