//! Authorizes registry requests by topic ACLs, and writes them to the audit log.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_security::audit::Event;
use ottla_server::Context;
use ottla_server::schemas::RegistryRequest;
use ottla_state::access::{CLUSTER_NAME, Client, Operation, ResourceType};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::schemas::names::split;
use ottla_state::schemas::{Name, SchemaStore};

use crate::error::{ApiError, ApiResult, FORBIDDEN};

/// The maximum number of versions that are searched for one that makes a schema readable.
const SEARCH_MAX: usize = 100_000;

/// The client of a request.
pub(crate) struct Caller {
    pub(crate) context: Arc<Context>,
    pub(crate) request: RegistryRequest,
    /// Whether the request runs on the store of a view that the caller may read.
    pub(crate) reads_view: bool,
}

/// Returns the topic whose ACLs protect a subject, in whichever context.
fn topic_of(subject: &str) -> &str {
    let (_, subject) = split(subject);
    let stripped = subject
        .strip_suffix("-value")
        .or(subject.strip_suffix("-key"));
    stripped.unwrap_or(subject)
}

impl Caller {
    fn is_restricted(&self) -> bool {
        let principal = &self.request.principal;
        let is_admin = |it: &ClusterMetadata| {
            it.tenants()
                .get(self.namespace())
                .is_some_and(|it| it.settings.is_admin(principal.local_user()))
        };
        !self.reads_view
            && !principal.is_super
            && self
                .context
                .controller
                .read(|it| it.access_in(self.namespace()).is_enforced && !is_admin(it))
    }

    pub(crate) fn namespace(&self) -> &str {
        self.request.principal.namespace()
    }

    pub(crate) fn may(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let client = Client {
            principal: self.request.principal.local_name(),
            address: self.request.address.ip(),
        };
        !self.is_restricted()
            || self.context.controller.read(|it| {
                it.access_in(self.namespace())
                    .acls
                    .allows(client, operation, kind, name)
            })
    }

    /// Returns whether the caller may read a subject. Producers need that as much as consumers.
    pub(crate) fn sees(&self, subject: &str) -> bool {
        let may = |operation| self.may(operation, ResourceType::Topic, topic_of(subject));
        may(Operation::Read) || may(Operation::Write)
    }

    /// Returns whether the caller may read one of these versions, or a version that refers to one.
    pub(crate) fn reaches(
        &self,
        store: &SchemaStore,
        versions: impl Iterator<Item = (Name, i32)>,
    ) -> bool {
        if !self.is_restricted() {
            return true;
        }
        let (mut seen, mut pending) = (BTreeSet::new(), Vec::new());
        let mut is_readable = |pending: &mut Vec<_>, key: (Name, i32)| {
            let is_new = seen.len() < SEARCH_MAX && seen.insert(key.clone());
            is_new && (self.sees(&key.0) || (pending.push(key), false).1)
        };
        for key in versions {
            if is_readable(&mut pending, key) {
                return true;
            }
        }
        while let Some((subject, number)) = pending.pop() {
            for (other, version) in store.referrers(&subject, number) {
                if is_readable(&mut pending, (Arc::clone(other), version.number)) {
                    return true;
                }
            }
        }
        false
    }

    pub(crate) fn check_read(&self, subject: &str) -> ApiResult<()> {
        self.decide(
            self.sees(subject),
            Operation::Read,
            ResourceType::Topic,
            topic_of(subject),
        )
    }

    /// Authorizes reading one version, which a reference to it also allows.
    pub(crate) fn check_read_version(
        &self,
        store: &SchemaStore,
        subject: &str,
        number: i32,
    ) -> ApiResult<()> {
        let allowed = self.reaches(store, std::iter::once((subject.into(), number)));
        self.decide(
            allowed,
            Operation::Read,
            ResourceType::Topic,
            topic_of(subject),
        )
    }

    pub(crate) fn check(&self, operation: Operation, subject: &str) -> ApiResult<()> {
        let (kind, topic) = (ResourceType::Topic, topic_of(subject));
        self.decide(self.may(operation, kind, topic), operation, kind, topic)
    }

    pub(crate) fn check_cluster(&self) -> ApiResult<()> {
        let (operation, kind) = (Operation::AlterConfigs, ResourceType::Cluster);
        self.decide(
            self.may(operation, kind, CLUSTER_NAME),
            operation,
            kind,
            CLUSTER_NAME,
        )
    }

    /// Returns the error for a schema that the caller may not read, without naming its subjects.
    pub(crate) fn deny_schema(&self, schema: &str) -> ApiError {
        self.record_denial(Operation::Read, "Schema", schema);
        let principal = self.request.principal.local_name();
        ApiError::new(
            FORBIDDEN,
            format!(
                "{principal} needs Read or Write on the topic of a subject that has schema {schema}."
            ),
        )
    }

    fn decide(
        &self,
        allowed: bool,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> ApiResult<()> {
        if allowed {
            return Ok(());
        }
        self.record_denial(operation, kind.name(), name);
        let principal = self.request.principal.local_name();
        Err(ApiError::new(
            FORBIDDEN,
            format!("{principal} needs {operation} on {kind} '{name}'."),
        ))
    }

    fn record_denial(&self, operation: Operation, resource_type: &str, resource: &str) {
        self.context.security.metrics.denials.inc();
        if let Some(audit) = &self.context.security.audit {
            let event = Event {
                operation: operation.name(),
                resource_type,
                resource,
                ..self.event("access", false)
            };
            audit.record(event, false);
        }
    }

    pub(crate) fn audit_change(&self, detail: &str) {
        if let Some(audit) = &self.context.security.audit {
            audit.record(
                Event {
                    detail,
                    ..self.event("change", true)
                },
                true,
            );
        }
    }

    fn event(&self, event: &'static str, allowed: bool) -> Event<'_> {
        Event {
            event,
            allowed,
            principal: self.request.principal.name(),
            address: Some(self.request.address),
            listener: &self.request.listener,
            api: "SchemaRegistry",
            ..Event::default()
        }
    }
}
