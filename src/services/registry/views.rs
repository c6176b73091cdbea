//! The schemas that a view's readers can see: its source's two subjects, and what those refer to.
//!
//! They form a store of their own, with everything in the context `.view.NAME`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::namespace::{self, local};
use ottla_http_server::target::Target;
use ottla_server::schemas::alias_of;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify, split};
use ottla_state::schemas::{Guid, SchemaItem, SchemaStore, StoredSchema, Version};
use ottla_state::tenants::View;
use ottla_state::topic_config::schema_context;

use crate::access::Caller;
use crate::error::{ApiError, ApiResult, FORBIDDEN, SCHEMA_NOT_FOUND};

const CONTEXT_PREFIX: &str = ".view.";

/// Returns the view whose subject or context a request names.
pub(crate) fn addressed(
    caller: &Caller,
    context: &str,
    target: &Target,
) -> ApiResult<Option<Arc<View>>> {
    let subject = match target.path()[..] {
        ["subjects", subject, ..] => subject,
        ["schemas", ..] => target.get("subject").unwrap_or_default(),
        _ => "",
    };
    let subject = qualify(context, subject);
    let name = match split(&subject) {
        // A subject that was registered before the view was created can still be deleted.
        (DEFAULT_CONTEXT, _) if caller.request.method == "DELETE" => None,
        (DEFAULT_CONTEXT, subject) => subject
            .strip_suffix("-value")
            .or(subject.strip_suffix("-key")),
        (context, _) => context.strip_prefix(CONTEXT_PREFIX),
    };
    let find = |name| {
        let stored = namespace::qualify(caller.namespace(), name);
        caller
            .context
            .controller
            .read(|it| it.tenants().views().get(&stored).cloned())
    };
    match name.and_then(find) {
        Some(view) if !may_read(caller, &view) => Err(ApiError::new(
            FORBIDDEN,
            format!(
                "The schemas of view '{}' need Read on it, and the view must be enabled.",
                local(&view.name)
            ),
        )),
        view => Ok(view),
    }
}

fn may_read(caller: &Caller, view: &View) -> bool {
    caller.may(Operation::Read, ResourceType::Topic, local(&view.name))
        && caller
            .context
            .controller
            .read(|it| it.why_disabled(view, false).is_none())
}

/// Returns the caller's views, if the request looks up a schema by its id or GUID alone.
pub(crate) fn candidates(caller: &Caller, target: &Target) -> Vec<Arc<View>> {
    let is_lookup = matches!(
        target.path()[..],
        ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"]
    );
    if !is_lookup || target.get("subject").is_some_and(|it| !it.is_empty()) {
        return Vec::new();
    }
    let mut views = caller
        .context
        .controller
        .read(|it| Vec::from_iter(it.views_in(caller.namespace(), "").cloned()));
    views.retain(|it| may_read(caller, it));
    views
}

/// The registry of a view's source, and the subjects of its keys and its values.
struct Source(Arc<SchemaStore>, [String; 2]);

impl Source {
    fn of(metadata: &ClusterMetadata, view: &View) -> Option<Self> {
        let (namespace, name) = namespace::split(&view.source_name);
        let (store, topic) = (
            metadata.schemas_in(namespace),
            metadata.topic_by_id(view.source)?,
        );
        let subject = |part| {
            let context = schema_context(&topic.configs, part == "key").map(|it| it.0);
            let subject = qualify(
                context.as_deref().unwrap_or(DEFAULT_CONTEXT),
                &format!("{name}-{part}"),
            );
            alias_of(store, &subject).unwrap_or(subject)
        };
        Some(Self(Arc::clone(store), ["key", "value"].map(subject)))
    }

    fn find(&self, is_wanted: impl Fn(&Version) -> bool) -> Option<&Version> {
        self.1
            .iter()
            .flat_map(|it| self.0.versions(it))
            .find(|it| is_wanted(it))
    }
}

/// Returns the store of the one view, or of the one among several that has the requested schema,
/// and its context.
pub(crate) fn store_of(
    caller: &Caller,
    views: &[Arc<View>],
    target: &Target,
) -> ApiResult<(SchemaStore, String)> {
    let read = |view| caller.context.controller.read(|it| Source::of(it, view));
    let mut sources = Vec::from_iter(views.iter().filter_map(|it| Some((it, read(it)?))));
    if let (["schemas", _, named, ..], [_, _, ..]) = (&target.path()[..], views) {
        let is_named =
            |it: &Version| named.parse() == Ok(it.id) || Guid::parse(named) == Some(it.schema.guid);
        sources.retain(|it| it.1.find(is_named).is_some());
        let guids = BTreeSet::from_iter(
            sources
                .iter()
                .filter_map(|it| Some(it.1.find(is_named)?.schema.guid)),
        );
        if guids.len() > 1 {
            let why = format!(
                "Schema {named} differs between your views. Name the subject, or use the URL /contexts/{CONTEXT_PREFIX}NAME as the registry."
            );
            return Err(ApiError::new(409, why));
        }
    }
    let (view, source) = sources
        .first()
        .ok_or_else(|| ApiError::new(SCHEMA_NOT_FOUND, "Schema not found"))?;
    let name = local(&view.name);
    let context = format!("{CONTEXT_PREFIX}{name}");
    Ok((derive(source, name, &context), context))
}

fn derive(Source(store, subjects): &Source, name: &str, context: &str) -> SchemaStore {
    // Referenced subjects keep their names, behind a prefix that tells them from the view's own.
    let referenced =
        |subject: &str| qualify(context, &format!("ref.{}", subject.replace(':', "_")));
    let mut pending = Vec::new();
    for (subject, part) in subjects.iter().zip(["key", "value"]) {
        let shown = qualify(context, &format!("{name}-{part}"));
        pending.extend(
            store
                .versions(subject)
                .map(|it| (subject.clone(), shown.clone(), it, it.id)),
        );
    }

    let (mut derived, mut seen) = (SchemaStore::default(), BTreeSet::new());
    // No record names a referenced schema through the view, so its id only needs to be unused.
    let mut spare_id = i32::MAX;
    while let Some((subject, shown, version, id)) = pending.pop() {
        let mut schema = Arc::clone(&version.schema);
        for index in 0..schema.references.len() {
            let reference = &mut Arc::<StoredSchema>::make_mut(&mut schema).references[index];
            let target = qualify(context_of(&subject), &reference.subject);
            reference.subject = referenced(&target);
            if let Some(found) = store.version(&target, reference.version)
                && seen.insert((target.clone(), found.number))
            {
                spare_id -= 1;
                pending.push((target, reference.subject.clone(), found, spare_id));
            }
        }
        derived.add_item(SchemaItem::Schema(context.into(), id, schema));
        let Version {
            number,
            timestamp,
            is_deleted,
            ..
        } = *version;
        derived.add_item(SchemaItem::Version {
            subject: shown.into(),
            number,
            id,
            timestamp,
            is_deleted,
        });
    }
    derived
}
