//! The requests that read subjects and schemas.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify};
use ottla_state::schemas::{Guid, Name, SchemaStore, StoredSchema, Version};
use ottla_state::topic_config::schema_context;
use serde_json::json;

use crate::access::Caller;
use crate::error::{ApiError, ApiResult, SCHEMA_NOT_FOUND, TOO_LARGE};
use crate::request::{Outcome, Request, VersionId, is_context, reply};
use crate::wire::{Metadata, SchemaResponse};

/// The maximum size of the schemas in one list.
const LIST_BYTES_MAX: usize = 64 << 20;
/// The maximum number of schema ids that are listed with a topic's subject.
const TOPIC_IDS_MAX: usize = 1_000;

/// Returns the readable subjects that match the `subjectPrefix` parameter. Without it, or with the
/// wildcard context `:*:`, all contexts are listed.
fn matching_subjects<'a>(request: &Request<'a>) -> Vec<&'a Name> {
    let given = request.target.get("subjectPrefix");
    let given = given.unwrap_or(if request.context == DEFAULT_CONTEXT {
        ":*:"
    } else {
        ""
    });
    let prefixes: BTreeSet<String> = match given.strip_prefix(":*:") {
        Some(prefix) => request
            .store
            .contexts()
            .map(|it| qualify(it, prefix))
            .collect(),
        None => BTreeSet::from([qualify(request.context, given)]),
    };
    let mut subjects = Vec::new();
    for prefix in &prefixes {
        let named = request
            .store
            .subjects(prefix)
            .filter(|it| context_of(it) == context_of(prefix));
        subjects.extend(named.filter(|it| request.caller.sees(it)));
    }
    subjects.sort_unstable();
    subjects
}

pub(crate) fn subjects(request: &Request<'_>) -> ApiResult<Outcome> {
    let is_selected = |it: &&Name| request.selects(request.live_versions(it).next_back().is_none());
    reply(
        &request.page(
            matching_subjects(request)
                .into_iter()
                .filter(is_selected)
                .map(|it| &**it),
        )?,
    )
}

pub(crate) fn contexts(request: &Request<'_>) -> ApiResult<Outcome> {
    let is_visible = |context: &&str| {
        request
            .store
            .subjects(&qualify(context, ""))
            .any(|it| request.caller.sees(it))
    };
    let named = request.store.contexts().map(|it| &**it).filter(is_visible);
    let all: BTreeSet<&str> = named.chain([DEFAULT_CONTEXT]).collect();
    reply(&request.page(all.into_iter())?)
}

pub(crate) fn schemas(request: &Request<'_>) -> ApiResult<Outcome> {
    let only_latest = request.target.flag("latestOnly");
    let versions = matching_subjects(request).into_iter().flat_map(|subject| {
        let mut versions = request
            .store
            .versions(subject)
            .filter(|it| request.selects(it.is_deleted));
        let latest = versions.next_back();
        let earlier = versions.take(if only_latest { 0 } else { usize::MAX });
        earlier.chain(latest).map(move |version| (subject, version))
    });
    let page = request.page(versions)?;
    if page
        .iter()
        .map(|it| it.0.len() + it.1.schema.size_bytes())
        .sum::<usize>()
        > LIST_BYTES_MAX
    {
        let why = format!(
            "The schemas have more than {LIST_BYTES_MAX} bytes. Use offset and limit, or subjectPrefix."
        );
        return Err(ApiError::new(TOO_LARGE, why));
    }
    let described = page
        .into_iter()
        .map(|(subject, version)| request.describe_version(subject, version));
    reply(&described.collect::<ApiResult<Vec<_>>>()?)
}

pub(crate) fn versions(request: &Request<'_>, subject: &str) -> ApiResult<Outcome> {
    request.caller.check_read(subject)?;
    let with_deleted = request.selects(true);
    request.version(subject, VersionId::Latest, with_deleted)?;
    let selected = request
        .store
        .versions(subject)
        .filter(|it| request.selects(it.is_deleted));
    reply(&request.page(selected.map(|it| it.number))?)
}

/// Returns a version, or only its text if `is_bare` is set.
pub(crate) fn version(
    request: &Request<'_>,
    subject: &str,
    id: VersionId,
    is_bare: bool,
) -> ApiResult<Outcome> {
    match id {
        VersionId::Latest => request.caller.check_read(subject)?,
        VersionId::Number(number) => {
            request
                .caller
                .check_read_version(request.store, subject, number)?
        }
    }
    let version = request.version(subject, id, request.target.flag("deleted"))?;
    respond(request.describe_version(subject, version)?, is_bare)
}

fn respond(response: SchemaResponse<'_>, is_bare: bool) -> ApiResult<Outcome> {
    if is_bare {
        Ok(Outcome::Reply(response.schema.into_owned()))
    } else {
        reply(&response)
    }
}

pub(crate) fn referenced_by(
    request: &Request<'_>,
    subject: &str,
    id: VersionId,
) -> ApiResult<Outcome> {
    request.caller.check_read(subject)?;
    let version = request.version(subject, id, id != VersionId::Latest)?;
    let live = request
        .store
        .referrers(subject, version.number)
        .filter(|it| !it.1.is_deleted);
    let ids: BTreeSet<i32> = live.map(|it| it.1.id).collect();
    reply(&request.page(ids.into_iter())?)
}

/// Returns the newest version whose metadata has all of the properties in the query.
pub(crate) fn with_metadata(request: &Request<'_>, subject: &str) -> ApiResult<Outcome> {
    request.caller.check_read(subject)?;
    let has_all = |version: &&Version| {
        let metadata = version
            .schema
            .metadata
            .as_deref()
            .and_then(|it| serde_json::from_str::<Metadata>(it).ok());
        let properties = metadata.and_then(|it| it.properties).unwrap_or_default();
        let mut wanted = request.target.all("key").zip(request.target.all("value"));
        request.selects(version.is_deleted)
            && wanted.all(|(key, value)| properties.get(key).is_some_and(|it| it == value))
    };
    request.version(subject, VersionId::Latest, request.selects(true))?;
    let found = request.store.versions(subject).rfind(has_all);
    let found = found.ok_or_else(|| ApiError::new(SCHEMA_NOT_FOUND, "Schema not found"))?;
    reply(&request.describe_version(subject, found)?)
}

fn no_schema(name: &str) -> ApiError {
    ApiError::new(SCHEMA_NOT_FOUND, format!("Schema {name} not found"))
}

fn is_readable(request: &Request<'_>, context: &str, id: i32) -> bool {
    request
        .caller
        .reaches(request.store, request.store.uses(context, id).cloned())
}

/// Returns the context in which the subject `hint` has an id. A subject of the default context is
/// also looked for in the others.
pub(crate) fn context_with_id(store: &SchemaStore, hint: &str, id: i32) -> Option<String> {
    let others = store
        .contexts()
        .filter(|_| context_of(hint) == DEFAULT_CONTEXT)
        .map(|it| qualify(it, hint));
    let found = std::iter::once(hint.to_owned())
        .chain(others)
        .find(|it| store.has_id(it, id));
    found.map(|it| context_of(&it).to_owned())
}

/// Returns the subjects that describe a topic. A writer asks before it produces, so this does not
/// wait for the controller.
pub(crate) fn topic_subjects(caller: &Caller, topic: &str) -> String {
    let [key, value] = [true, false].map(|is_key| {
        let (subject, store) = caller.context.controller.read(|it| {
            let subject = it.subject_of_topic(caller.namespace(), topic, is_key)?;
            Some((subject, Arc::clone(it.schemas_in(caller.namespace()))))
        })?;
        let ids = store.versions(&subject).map(|it| it.id);
        let mut ids: Vec<_> = ids.take(TOPIC_IDS_MAX + 1).collect();
        ids.sort_unstable();
        let ids = Some(ids).filter(|it| it.len() <= TOPIC_IDS_MAX);
        caller
            .sees(&subject)
            .then(|| json!({ "subject": subject, "ids": ids }))
    });
    json!({ "key": key, "value": value }).to_string()
}

/// Returns the context that is configured for the topic of the subject `hint`, and whether the topic
/// is validated in it. The broker looks it up because a consumer may not read the topic's configs.
fn topic_context(request: &Request<'_>, hint: &str) -> Option<(String, bool)> {
    let (topic, part @ ("key" | "value")) = hint.rsplit_once('-')? else {
        return None;
    };
    if !request.target.flag("topicContext") || !request.caller.sees(hint) {
        return None;
    }
    let controller = &request.caller.context.controller;
    controller.read(|it| {
        schema_context(
            &it.topic(&ottla_base::namespace::qualify(
                request.caller.namespace(),
                topic,
            ))?
            .configs,
            part == "key",
        )
    })
}

/// Finds a schema by id. The `subject` and `topicContext` parameters only select the context.
fn find_id<'a>(
    request: &Request<'a>,
    text: &str,
) -> ApiResult<(String, i32, &'a Arc<StoredSchema>)> {
    let id: i32 = text.parse().map_err(|_| no_schema(text))?;
    let hint = qualify(
        request.context,
        request.target.get("subject").unwrap_or_default(),
    );
    let context = Some(&hint)
        .filter(|it| !is_context(it))
        .and_then(|it| context_with_id(request.store, it, id));
    let configured = topic_context(request, &hint).filter(|(name, is_validated)| {
        (*is_validated || context.is_none() || request.store.has_id(&qualify(name, &hint), id))
            && request.store.schema(name, id).is_some()
    });
    let context = configured.map(|it| it.0).or(context);
    let context = context.unwrap_or_else(|| context_of(&hint).to_owned());
    let schema = request
        .store
        .schema(&context, id)
        .ok_or_else(|| no_schema(text))?;
    if !is_readable(request, &context, id) {
        return Err(request.caller.deny_schema(text));
    }
    Ok((context, id, schema))
}

/// Returns a version with an id, in the subject `hint` or else in the first one that has the id.
/// The caller must be allowed to read the subject.
fn version_with_id<'a>(
    request: &Request<'a>,
    (context, id): (&str, i32),
    hint: &'a str,
    schema: &StoredSchema,
) -> Option<(&'a str, &'a Version)> {
    let hinted = Some(hint).filter(|it| request.store.has_id(it, id));
    let others = request.store.uses(context, id).map(|it| &*it.0);
    let subject = hinted
        .into_iter()
        .chain(others)
        .find(|it| request.caller.sees(it))?;
    let versions = request.store.similar(subject, schema.fingerprint);
    let version = versions
        .filter(|it| it.id == id)
        .min_by_key(|it| it.is_deleted)?;
    Some((subject, version))
}

pub(crate) fn by_id(request: &Request<'_>, id: &str, is_bare: bool) -> ApiResult<Outcome> {
    let (context, id, schema) = find_id(request, id)?;
    let max_id = request
        .target
        .flag("fetchMaxId")
        .then(|| request.store.last_id(&context));
    let hint = qualify(
        request.context,
        request.target.get("subject").unwrap_or_default(),
    );
    let in_context = qualify(&context, &hint);
    let (subject, version) = version_with_id(request, (&context, id), &in_context, schema).unzip();
    let mut response = SchemaResponse {
        subject,
        version: version.map(|it| it.number),
        deleted: version.map(|it| it.is_deleted),
        max_id,
        context: request.target.flag("topicContext").then_some(&*context),
        ..request.describe(&context, schema)?
    };
    if context != context_of(&hint) {
        qualify_references(&mut response, &context);
    }
    respond(response, is_bare)
}

/// Names the context in each reference, for a client that cannot know the schema's context.
fn qualify_references(response: &mut SchemaResponse<'_>, context: &str) {
    for subject in response
        .references
        .iter_mut()
        .filter_map(|it| it.subject.as_mut())
    {
        *subject = qualify(context, subject);
    }
}

/// Lists the versions that have an id, or only their subjects.
pub(crate) fn uses_of_id(
    request: &Request<'_>,
    id: &str,
    with_versions: bool,
) -> ApiResult<Outcome> {
    let (context, id, _) = find_id(request, id)?;
    let is_selected = |(subject, number): &&(Name, i32)| {
        let version = request.store.version(subject, *number);
        version.is_some_and(|it| request.selects(it.is_deleted)) && request.caller.sees(subject)
    };
    let uses = request.store.uses(&context, id).filter(is_selected);
    if with_versions {
        return reply(&request.page(uses.map(|it| json!({ "subject": &*it.0, "version": it.1 })))?);
    }
    let subjects: BTreeSet<&str> = uses.map(|it| &*it.0).collect();
    reply(&request.page(subjects.into_iter())?)
}

/// Returns the schema with a GUID, or its ids.
pub(crate) fn by_guid(request: &Request<'_>, text: &str, lists_ids: bool) -> ApiResult<Outcome> {
    let guid = Guid::parse(text).ok_or_else(|| no_schema(text))?;
    request
        .store
        .ids_of(guid)
        .next()
        .ok_or_else(|| no_schema(text))?;
    let mut readable = request
        .store
        .ids_of(guid)
        .filter(|(context, id)| is_readable(request, context, *id))
        .peekable();
    let (context, id) = *readable
        .peek()
        .ok_or_else(|| request.caller.deny_schema(text))?;
    if lists_ids {
        return reply(
            &request
                .page(readable.map(|(context, id)| json!({ "context": &**context, "id": id })))?,
        );
    }
    let schema = request
        .store
        .schema(context, id)
        .ok_or_else(|| no_schema(text))?;
    let mut response = request.describe(context, schema)?;
    qualify_references(&mut response, context);
    reply(&response)
}
