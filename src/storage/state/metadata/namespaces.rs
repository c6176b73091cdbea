//! Reads the metadata as one tenant sees it: its topics and views, security state and registry.

use std::sync::{Arc, LazyLock};

use ottla_base::ids::TopicId;
use ottla_base::namespace::{MARK, local, qualify, split};

use super::record::{Record, Topic};
use super::state::ClusterMetadata;
use crate::access::{Access, AccessChange, Client, Operation, ResourceType};
use crate::schemas::{SchemaStore, SchemaUpdate, names};
use crate::tenants::{TenantChange, TenantRegistry, View};
use crate::topic_config::schema_context;

/// The security state of a deleted tenant, which allows nothing.
static NO_ACCESS: LazyLock<Access> = LazyLock::new(|| Access {
    is_enforced: true,
    ..Access::default()
});
static NO_SCHEMAS: LazyLock<Arc<SchemaStore>> = LazyLock::new(Arc::default);

/// A topic or a view, as consumers see it.
#[derive(Clone, Copy, Debug)]
pub struct Readable<'a> {
    /// The id that clients see.
    pub id: TopicId,
    /// The stored name.
    pub name: &'a str,
    /// The topic whose partitions have the records.
    pub source: &'a Topic,
}

impl<'a> From<&'a Topic> for Readable<'a> {
    fn from(source: &'a Topic) -> Self {
        Self {
            id: source.id,
            name: &source.name,
            source,
        }
    }
}

/// Takes one namespace's items, starting at `from`, out of a sequence that is sorted by name.
fn within<'a, T, I: Iterator<Item = T>>(
    (namespace, from): (&'a str, &str),
    starting_at: &dyn Fn(&str) -> I,
    name: fn(&T) -> &str,
) -> impl Iterator<Item = T> + use<'a, T, I> {
    // The default tenant's names lie on both sides of all others.
    let after = char::from(MARK + 1).to_string();
    let is_in_first = move |it: &T| match namespace {
        "" => name(it).as_bytes().first() < Some(&MARK),
        _ => name(it).starts_with(namespace),
    };
    let second = namespace.is_empty().then(|| starting_at(from.max(&after)));
    starting_at(from.max(namespace))
        .take_while(is_in_first)
        .chain(second.into_iter().flatten())
}

impl Record {
    /// Returns the record that changes a tenant's users, ACLs or quotas.
    #[must_use]
    pub fn access_in(namespace: &str, change: AccessChange) -> Self {
        match namespace {
            "" => Self::Access(change),
            _ => Self::Tenant(TenantChange::Access(namespace.to_owned(), change)),
        }
    }

    /// Returns the record that changes a tenant's registry.
    #[must_use]
    pub fn schema_in(namespace: &str, update: SchemaUpdate) -> Self {
        match namespace {
            "" => Self::Schema(update),
            _ => Self::Tenant(TenantChange::Schema(namespace.to_owned(), update)),
        }
    }
}

impl ClusterMetadata {
    /// Returns the tenants and views.
    #[must_use]
    pub const fn tenants(&self) -> &TenantRegistry {
        &self.tenants
    }

    /// Returns a tenant's users, ACLs and quotas.
    #[must_use]
    #[inline]
    pub fn access_in(&self, namespace: &str) -> &Access {
        match namespace {
            "" => &self.access,
            _ => self
                .tenants
                .get(namespace)
                .map_or_else(|| &*NO_ACCESS, |it| &it.access),
        }
    }

    /// Returns a tenant's schema registry.
    #[must_use]
    pub fn schemas_in(&self, namespace: &str) -> &Arc<SchemaStore> {
        match namespace {
            "" => &self.schemas,
            _ => self
                .tenants
                .get(namespace)
                .map_or_else(|| &*NO_SCHEMAS, |it| &it.schemas),
        }
    }

    /// Returns the subject `TOPIC-key` or `TOPIC-value` in a topic's context, if it has a version.
    #[must_use]
    pub fn subject_of_topic(&self, namespace: &str, topic: &str, is_key: bool) -> Option<String> {
        let stored = self.topic(&qualify(namespace, topic));
        let context = stored.and_then(|it| schema_context(&it.configs, is_key));
        let subject = names::qualify(
            context.as_ref().map_or(names::DEFAULT_CONTEXT, |it| &it.0),
            &format!("{topic}-{}", if is_key { "key" } else { "value" }),
        );
        let mut versions = self.schemas_in(namespace).versions(&subject).rev();
        versions.any(|it| !it.is_deleted).then_some(subject)
    }

    /// Returns whether the ACLs of a topic's tenant allow an operation to one of its ordinary users.
    #[must_use]
    pub fn allows_on_topic(&self, client: Client<'_>, operation: Operation, topic: &str) -> bool {
        let (namespace, name) = split(topic);
        let access = self.access_in(namespace);
        !access.is_enforced
            || access
                .acls
                .allows(client, operation, ResourceType::Topic, name)
    }

    /// Iterates over a tenant's topics in the order of their names, starting at the stored name `from`.
    pub fn topics_in<'a>(
        &'a self,
        namespace: &'a str,
        from: &str,
    ) -> impl Iterator<Item = &'a Topic> + use<'a> {
        within((namespace, from), &|it| self.topics_from(it), |it| &it.name)
    }

    /// Like [`Self::topics_in`], for views.
    pub fn views_in<'a>(
        &'a self,
        namespace: &'a str,
        from: &str,
    ) -> impl Iterator<Item = &'a Arc<View>> + use<'a> {
        within(
            (namespace, from),
            &|it| self.tenants.views().from(it),
            |it| &it.name,
        )
    }

    /// Like [`Self::topics_in`], but with the views whose source exists.
    pub fn readables_in<'a>(
        &'a self,
        namespace: &'a str,
        from: &str,
    ) -> impl Iterator<Item = Readable<'a>> + use<'a> {
        let mut topics = self
            .topics_in(namespace, from)
            .map(Readable::from)
            .peekable();
        let mut views = self
            .views_in(namespace, from)
            .filter_map(|it| self.through(it))
            .peekable();
        std::iter::from_fn(move || {
            let is_next = |view: &Readable<'_>| topics.peek().is_none_or(|it| view.name < it.name);
            views.next_if(is_next).or_else(|| topics.next())
        })
    }

    fn through<'a>(&'a self, view: &'a View) -> Option<Readable<'a>> {
        Some(Readable {
            id: view.id,
            name: &view.name,
            source: self.topic_by_id(view.source)?,
        })
    }

    /// Returns the topic or the view with this stored name.
    #[must_use]
    pub fn readable(&self, name: &str) -> Option<Readable<'_>> {
        let view = || self.through(self.tenants.views().get(name)?);
        self.topic(name).map(Readable::from).or_else(view)
    }

    /// Returns the topic or the view with this id.
    #[must_use]
    pub fn readable_by_id(&self, id: TopicId) -> Option<Readable<'_>> {
        let view = || self.through(self.tenants.views().by_id(id)?);
        self.topic_by_id(id).map(Readable::from).or_else(view)
    }

    /// Returns the reason why a request that needs a topic is refused, if `name` is a view.
    #[must_use]
    pub fn why_not_a_topic(&self, name: &str) -> Option<String> {
        self.tenants.views().get(name)?;
        let name = local(name);
        Some(format!(
            "'{name}' is a view, which stores nothing and is only for consumers. Use its source, or `ottla view`."
        ))
    }
}
