//! The requests that bring a schema: registration, import, lookup and the compatibility check.

use std::sync::Arc;

use ottla_schema::{DEPENDENCIES_MAX, InvalidSchema, SCHEMA_BYTES_MAX, Schema, Strictness};
use ottla_server::parsed_schemas::dependencies;
use ottla_state::access::Operation;
use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify};
use ottla_state::schemas::{Guid, Mode, Reference, SchemaChange, StoredSchema, Version};
use serde_json::json;

use crate::error::{
    ApiError, ApiResult, INCOMPATIBLE, INVALID_SCHEMA, NOT_PERMITTED, SCHEMA_NOT_FOUND, TOO_LARGE,
};
use crate::request::{Memo, Outcome, Request, VersionId, reply};
use crate::settings::{self, Config};
use crate::wire::{
    Merge as _, Metadata, ReferenceBody, RuleSet, SchemaBody, SchemaResponse, to_json,
};
use crate::{compatibility, identity};

/// The metadata property that holds a schema's version number, which gives that version its own id.
const VERSION_PROPERTY: &str = "confluent:version";
/// The number of recent versions that are compared with a schema that no fingerprint finds.
const COMPARED_VERSIONS_MAX: usize = 20;
/// The number of recent versions whose text is searched for those.
const SEARCHED_VERSIONS_MAX: usize = 1_000;
/// The maximum number of contexts. Each keeps its id counter for ever.
const CONTEXTS_MAX: usize = 1_000;

/// The schema of a request, parsed.
struct Candidate {
    parsed: Arc<Schema>,
    /// The canonical text, or the normalized text if that was asked for.
    text: String,
    is_normalized: bool,
    references: Vec<Reference>,
    fingerprint: Guid,
    metadata: Option<Metadata>,
    rule_set: Option<RuleSet>,
}

/// Returns whether a version has this metadata and rule set. Its version property is compared only
/// if the metadata has one.
fn has_extras(version: &Version, metadata: Option<&Metadata>, rule_set: Option<&RuleSet>) -> bool {
    let mut stored: Option<Metadata> = version
        .schema
        .metadata
        .as_deref()
        .and_then(|it| serde_json::from_str(it).ok());
    if !metadata.is_some_and(has_version_property)
        && stored.as_ref().is_some_and(has_version_property)
    {
        stored
            .iter_mut()
            .flat_map(|it| &mut it.properties)
            .for_each(|it| drop(it.remove(VERSION_PROPERTY)));
        stored.iter_mut().for_each(Metadata::canonicalize);
        stored.take_if(|it| metadata.is_none() && *it == Metadata::default());
    }
    stored.as_ref() == metadata && version.schema.rule_set == rule_set.map(to_json)
}

fn has_version_property(metadata: &Metadata) -> bool {
    metadata
        .properties
        .as_ref()
        .is_some_and(|it| it.contains_key(VERSION_PROPERTY))
}

fn check_size(bytes: usize) -> ApiResult<()> {
    if bytes <= SCHEMA_BYTES_MAX {
        return Ok(());
    }
    let why = format!(
        "The schema has {bytes} bytes, which is more than the limit of {SCHEMA_BYTES_MAX}."
    );
    Err(ApiError::new(TOO_LARGE, why))
}

/// Returns the references with their version numbers, and the schemas that they name.
fn resolve_references(
    request: &Request<'_>,
    context: &str,
    given: &[ReferenceBody],
    with_deleted: bool,
) -> ApiResult<(Vec<Reference>, Vec<Arc<StoredSchema>>)> {
    if given.len() > DEPENDENCIES_MAX {
        return Err(
            InvalidSchema(format!("it has more than {DEPENDENCIES_MAX} references")).into(),
        );
    }
    let resolve = |given: &ReferenceBody| {
        let (Some(name), Some(subject), Some(number)) =
            (&given.name, &given.subject, given.version)
        else {
            return Err(InvalidSchema(
                "a reference needs a name, a subject and a version".to_owned(),
            )
            .into());
        };
        let qualified = qualify(context, subject);
        let found = match number {
            -1 => request.live_versions(&qualified).next_back(),
            _ => request
                .store
                .version(&qualified, number)
                .filter(|it| with_deleted || !it.is_deleted),
        };
        let version = found.map_or(number, |it| it.number);
        request
            .caller
            .check_read_version(request.store, &qualified, version)?;
        let missing = || {
            InvalidSchema(format!(
                "reference {name:?}: subject {subject:?} has no version {number}"
            ))
        };
        let reference = Reference {
            name: name.clone(),
            subject: subject.clone(),
            version,
        };
        ApiResult::Ok((reference, Arc::clone(&found.ok_or_else(missing)?.schema)))
    };
    given.iter().map(resolve).collect()
}

impl Candidate {
    fn parse(
        request: &Request<'_>,
        memo: &mut Memo,
        (subject, config): (&str, &Config),
        body: &SchemaBody,
        strictness: Strictness,
    ) -> ApiResult<Self> {
        let source = body.schema.as_deref().filter(|it| !it.trim().is_empty());
        let source = source
            .ok_or_else(|| InvalidSchema("the field `schema` is missing or empty".to_owned()))?;
        check_size(source.len())?;
        let (context, given) = (
            context_of(subject),
            body.references.as_deref().unwrap_or_default(),
        );
        let (mut references, referenced) =
            resolve_references(request, context, given, strictness == Strictness::Lenient)?;

        let is_unchanged = memo
            .referenced
            .iter()
            .map(Arc::as_ptr)
            .eq(referenced.iter().map(Arc::as_ptr));
        let parsed = match memo.parsed.clone().filter(|_| is_unchanged) {
            Some(parsed) => parsed,
            None => {
                let schema_type = body
                    .schema_type
                    .as_deref()
                    .filter(|it| !it.is_empty())
                    .unwrap_or("AVRO");
                let dependencies = dependencies(request.store, context, &references)?;
                request.memory.fit_parsing(source, &dependencies)?;
                let parse = |text: &str, strictness| {
                    Schema::parse(schema_type, text, &dependencies, strictness)
                };
                let parsed = match (strictness, config.validate_new_schemas) {
                    (Strictness::Strict, Some(false)) => {
                        // The printed text is stored, and a tolerated mistake may make it invalid.
                        let printed = parse(source, Strictness::Lenient)?.canonical();
                        parse(&printed, Strictness::Lenient)?
                    }
                    _ => parse(source, strictness)?,
                };
                let parsed = Arc::new(parsed);
                *memo = Memo {
                    referenced,
                    parsed: Some(Arc::clone(&parsed)),
                    ..Memo::default()
                };
                parsed
            }
        };

        let normalized = parsed.normalized();
        let fingerprint = identity::fingerprint(&normalized, &references);
        let is_normalized = request.target.flag("normalize") || config.normalize == Some(true);
        if is_normalized {
            references.sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
            references.dedup();
        }
        let (mut metadata, mut rule_set) = (body.metadata.clone(), body.rule_set.clone());
        metadata.iter_mut().for_each(Metadata::canonicalize);
        rule_set.iter_mut().try_for_each(RuleSet::canonicalize)?;
        Ok(Self {
            text: if is_normalized {
                normalized
            } else {
                parsed.canonical()
            },
            parsed,
            is_normalized,
            references,
            fingerprint,
            metadata,
            rule_set,
        })
    }

    /// Returns the metadata and rule set that a new version would have: inherited from `previous`
    /// if they are absent, and merged with the config's.
    fn extras(
        &self,
        config: &Config,
        previous: Option<&StoredSchema>,
    ) -> (Option<Metadata>, Option<RuleSet>) {
        let metadata = self
            .metadata
            .clone()
            .or_else(|| serde_json::from_str(previous?.metadata.as_deref()?).ok());
        let rule_set = self
            .rule_set
            .clone()
            .or_else(|| serde_json::from_str(previous?.rule_set.as_deref()?).ok());
        (
            config
                .default_metadata
                .clone()
                .merge(metadata)
                .merge(config.override_metadata.clone()),
            config
                .default_rule_set
                .clone()
                .merge(rule_set)
                .merge(config.override_rule_set.clone()),
        )
    }

    /// Returns the subject's versions that have this schema in any spelling, newest first.
    fn similar<'a>(
        &self,
        request: &Request<'a>,
        subject: &str,
        with_deleted: bool,
    ) -> Vec<&'a Version> {
        let is_similar = |it: &&'a Version| {
            (with_deleted || !it.is_deleted) && it.schema.schema_type == self.parsed.schema_type()
        };
        let with_fingerprint = |fingerprint| -> Vec<_> {
            let versions = request.store.similar(subject, fingerprint);
            versions.filter(is_similar).collect()
        };
        let found = with_fingerprint(self.fingerprint);
        let Some(text) = self.parsed.with_all_maps().filter(|_| found.is_empty()) else {
            return found;
        };

        // The stored fingerprint of a Protobuf descriptor depends on the names of its map entries.
        let wanted = identity::fingerprint(text, &self.references);
        let has_same_maps = |it: &&'a Version| {
            let parsed = request.parsed(context_of(subject), &it.schema).ok();
            let text = parsed.as_ref().and_then(|it| it.with_all_maps());
            text.is_some_and(|text| identity::fingerprint(text, &it.schema.references) == wanted)
        };
        let recent = request.store.versions(subject).rev().filter(is_similar);
        let recent = recent.take(SEARCHED_VERSIONS_MAX);
        let recent = recent.filter(|it| it.schema.text.contains("map_entry"));
        let recent = recent.take(COMPARED_VERSIONS_MAX);
        let mut found = with_fingerprint(wanted);
        found.extend(recent.filter(has_same_maps));
        found
    }

    /// Returns a recent version that is this Avro schema once its references are written out, as
    /// generated classes send it.
    fn with_references<'a>(&self, request: &Request<'a>, subject: &str) -> Option<&'a Version> {
        let is_bare =
            self.references.is_empty() && self.metadata.is_none() && self.rule_set.is_none();
        let inlined = self.parsed.inlined().filter(|_| is_bare)?;
        let recent = request
            .live_versions(subject)
            .rev()
            .take(COMPARED_VERSIONS_MAX);
        recent
            .filter(|it| !it.schema.references.is_empty())
            .find(|it| {
                let parsed = request.parsed(context_of(subject), &it.schema);
                parsed.is_ok_and(|it| it.inlined().as_ref() == Some(&inlined))
            })
    }

    /// Returns the first of the `similar` versions that has the same spelling.
    fn same<'a>(
        &self,
        request: &Request<'_>,
        subject: &str,
        similar: &[&'a Version],
    ) -> Option<&'a Version> {
        let mut versions = similar
            .iter()
            .copied()
            .filter(|it| it.schema.references == self.references);
        let exact = versions.clone().find(|it| it.schema.text == self.text);
        // Imported text is not canonical.
        let is_equivalent = |it: &&Version| {
            let parsed = request.parsed(context_of(subject), &it.schema);
            self.is_normalized || parsed.is_ok_and(|parsed| parsed.canonical() == self.text)
        };
        exact.or_else(|| versions.find(is_equivalent))
    }

    /// Returns the first of the `similar` versions that differs only in the order of Avro's custom
    /// properties.
    fn reordered<'a>(
        &self,
        request: &Request<'_>,
        subject: &str,
        similar: &[&'a Version],
    ) -> Option<&'a Version> {
        similar.iter().copied().find(|it| {
            it.schema.references == self.references
                && request
                    .parsed(context_of(subject), &it.schema)
                    .is_ok_and(|it| it.is_same_avro(&self.parsed))
        })
    }

    fn stored(
        &self,
        text: String,
        metadata: Option<&Metadata>,
        rule_set: Option<&RuleSet>,
    ) -> ApiResult<StoredSchema> {
        let schema = StoredSchema {
            schema_type: self.parsed.schema_type().to_owned(),
            guid: identity::guid(&text, &self.references, metadata, rule_set),
            text,
            references: self.references.clone(),
            metadata: metadata.map(to_json),
            rule_set: rule_set.map(to_json),
            fingerprint: self.fingerprint,
        };
        check_size(schema.size_bytes() - schema.text.len())?;
        Ok(schema)
    }
}

pub(crate) fn registered(
    request: &Request<'_>,
    subject: &str,
    version: &Version,
) -> ApiResult<Outcome> {
    reply(&SchemaResponse {
        id: Some(version.id),
        version: Some(version.number),
        ..request.describe(context_of(subject), &version.schema)?
    })
}

fn next_version(request: &Request<'_>, subject: &str) -> ApiResult<i32> {
    let last = request
        .store
        .versions(subject)
        .next_back()
        .map_or(0, |it| it.number);
    last.checked_add(1)
        .ok_or_else(|| ApiError::new(NOT_PERMITTED, "The subject has no version numbers left."))
}

fn add_version(
    request: &Request<'_>,
    subject: &str,
    (version, id): (i32, Option<i32>),
    schema: StoredSchema,
) -> ApiResult<Outcome> {
    let context = context_of(subject);
    if request
        .store
        .contexts()
        .filter(|it| ***it != *context)
        .count()
        >= CONTEXTS_MAX
        && context != DEFAULT_CONTEXT
    {
        return Err(ApiError::new(
            NOT_PERMITTED,
            format!("The registry has reached its limit of {CONTEXTS_MAX} contexts."),
        ));
    }
    if request.store.id_for(context, id, &schema).is_none() {
        let why = id.map_or("The context has no ids left.".to_owned(), |id| {
            format!("The id {id} belongs to another schema.")
        });
        return Err(ApiError::new(NOT_PERMITTED, why));
    }
    let change = SchemaChange::Registered {
        subject: subject.to_owned(),
        version,
        id,
        schema: schema.into(),
        timestamp: request.caller.context.clock.now().0,
    };
    Ok(Outcome::Change(change, None))
}

pub(crate) fn register(
    request: &Request<'_>,
    memo: &mut Memo,
    subject: &str,
) -> ApiResult<Outcome> {
    request.caller.check(Operation::Write, subject)?;
    let mut body: SchemaBody = request.body()?;
    let previous = request.live_versions(subject).next_back();
    // A request without a schema changes only the metadata or the rules.
    if let Some(Version { schema, .. }) = previous
        && body.schema.as_deref().is_none_or(str::is_empty)
        && (body.metadata.is_some() || body.rule_set.is_some())
    {
        (body.schema, body.schema_type) =
            (Some(schema.text.clone()), Some(schema.schema_type.clone()));
        body.references = Some(schema.references.iter().map(Into::into).collect());
        // An earlier attempt may have seen another latest version.
        memo.parsed = None;
    }
    let (id, number) = (
        body.id.filter(|it| *it >= 0),
        body.version.filter(|it| *it > 0),
    );
    let is_importing = settings::mode_of(request, subject) == Mode::Import;
    if let Some(id) = id.filter(|_| is_importing) {
        return import(request, memo, subject, &body, (number, id));
    }

    let config = settings::config_of(request, subject);
    // A schema that was imported with its mistakes must still be found by the producers that send it.
    let (candidate, mistake) =
        match Candidate::parse(request, memo, (subject, &config), &body, Strictness::Strict) {
            Ok(candidate) => (candidate, None),
            Err(error) if error.error_code == INVALID_SCHEMA => {
                let lenient = Candidate::parse(
                    request,
                    &mut Memo::default(),
                    (subject, &config),
                    &body,
                    Strictness::Lenient,
                );
                (lenient.map_err(|_| error.clone())?, Some(error))
            }
            Err(error) => return Err(error),
        };
    let (mut metadata, rule_set) = candidate.extras(&config, previous.map(|it| &*it.schema));
    // With version -1, only the latest version counts as already registered.
    let wanted = number.or(previous
        .map(|it| it.number)
        .filter(|_| body.version == Some(-1)));
    let mut similar = candidate.similar(request, subject, false);
    similar.retain(|it| {
        let is_as_given = !config.adds_extras()
            && has_extras(it, candidate.metadata.as_ref(), candidate.rule_set.as_ref());
        id.is_none_or(|id| id == it.id)
            && wanted.is_none_or(|number| number == it.number)
            && (is_as_given || has_extras(it, metadata.as_ref(), rule_set.as_ref()))
    });
    let is_plain = id.is_none() && wanted.is_none() && !config.adds_extras();
    let by_references = || {
        is_plain
            .then(|| candidate.with_references(request, subject))
            .flatten()
    };
    if let Some(known) = candidate
        .same(request, subject, &similar)
        .or_else(by_references)
        // This comes last, so that each spelling that has its own version keeps its id.
        .or_else(|| candidate.reordered(request, subject, &similar))
    {
        return registered(request, subject, known);
    }
    mistake.map_or(Ok(()), Err)?;

    settings::check_writable(request, subject)?;
    if is_importing || id.is_some() {
        let why = match is_importing {
            true => {
                format!("Subject '{subject}' is in IMPORT mode, in which a new schema needs an id.")
            }
            false => format!(
                "Subject '{subject}' is not in IMPORT mode, so a new schema cannot have an id."
            ),
        };
        return Err(ApiError::new(NOT_PERMITTED, why));
    }
    let version = next_version(request, subject)?;
    if number.is_some_and(|number| number != version) {
        return Err(ApiError::new(
            INVALID_SCHEMA,
            format!("The next version of subject '{subject}' is {version}."),
        ));
    }

    if body.version.is_some_and(|it| it != 0) || metadata.as_ref().is_some_and(has_version_property)
    {
        let properties = metadata
            .get_or_insert_default()
            .properties
            .get_or_insert_default();
        properties.insert(VERSION_PROPERTY.to_owned(), version.to_string().into());
    }
    let (schema, versions) = (
        (&*candidate.parsed, metadata.as_ref()),
        request.live_versions(subject).rev(),
    );
    let messages = compatibility::check(request, memo, (subject, &config), schema, versions)?;
    if !messages.is_empty() {
        let why = format!(
            "The schema is incompatible with an earlier schema of subject '{subject}': {}",
            messages.join("; ")
        );
        return Err(ApiError::new(INCOMPATIBLE, why));
    }
    let stored = candidate.stored(candidate.text.clone(), metadata.as_ref(), rule_set.as_ref())?;
    add_version(request, subject, (version, None), stored)
}

/// Stores a schema under its old id, with its text unchanged and without a compatibility check.
fn import(
    request: &Request<'_>,
    memo: &mut Memo,
    subject: &str,
    body: &SchemaBody,
    (number, id): (Option<i32>, i32),
) -> ApiResult<Outcome> {
    // Whoever chooses ids can take those that other subjects are about to import.
    request.caller.check_cluster()?;
    let candidate = Candidate::parse(
        request,
        memo,
        (subject, &Config::default()),
        body,
        Strictness::Lenient,
    )?;
    let source = body.schema.clone().unwrap_or_default();
    let is_descriptor =
        candidate.parsed.schema_type() == "PROTOBUF" && !source.contains([' ', ';']);
    let text = if is_descriptor || candidate.is_normalized {
        candidate.text.clone()
    } else {
        source
    };
    let mut stored = candidate.stored(
        text,
        candidate.metadata.as_ref(),
        candidate.rule_set.as_ref(),
    )?;
    if let Some(guid) = &body.guid {
        stored.guid = Guid::parse(guid)
            .ok_or_else(|| InvalidSchema("the field `guid` is not a UUID".to_owned()))?;
    }

    let is_same = |it: &&Version| it.id == id && it.schema.is_same(&stored);
    let known = match number {
        Some(number) => request.store.version(subject, number),
        None => request
            .store
            .similar(subject, stored.fingerprint)
            .filter(|it| !it.is_deleted)
            .find(is_same),
    };
    match known {
        Some(known) if is_same(&known) => registered(request, subject, known),
        Some(other) => {
            let why = format!(
                "Version {} of subject '{subject}' is another schema, with id {}.",
                other.number, other.id
            );
            Err(ApiError::new(NOT_PERMITTED, why))
        }
        None => {
            let version = number.map_or_else(|| next_version(request, subject), Ok)?;
            add_version(request, subject, (version, Some(id)), stored)
        }
    }
}

pub(crate) fn look_up(request: &Request<'_>, memo: &mut Memo, subject: &str) -> ApiResult<Outcome> {
    request.caller.check_read(subject)?;
    let (body, with_deleted) = (request.body()?, request.target.flag("deleted"));
    request.version(subject, VersionId::Latest, with_deleted)?;
    let config = settings::config_of(request, subject);
    let candidate = Candidate::parse(
        request,
        memo,
        (subject, &config),
        &body,
        Strictness::Lenient,
    )?;
    let mut similar = candidate.similar(request, subject, with_deleted);
    // A serializer that knows only the schema also finds the versions that have metadata or rules.
    let (metadata, rule_set) = candidate.extras(&config, None);
    similar.retain(|it| {
        candidate.metadata.is_none() && candidate.rule_set.is_none()
            || has_extras(it, candidate.metadata.as_ref(), candidate.rule_set.as_ref())
            || has_extras(it, metadata.as_ref(), rule_set.as_ref())
    });
    let found = candidate
        .same(request, subject, &similar)
        .or(similar.first().copied())
        .or_else(|| candidate.with_references(request, subject));
    let found = found.ok_or_else(|| ApiError::new(SCHEMA_NOT_FOUND, "Schema not found"))?;
    reply(&request.describe_version(subject, found)?)
}

/// Checks a schema against one version, or against all that a registration would be checked against.
pub(crate) fn check(
    request: &Request<'_>,
    memo: &mut Memo,
    subject: &str,
    version: Option<VersionId>,
) -> ApiResult<Outcome> {
    request.caller.check_read(subject)?;
    let (body, is_verbose) = (request.body()?, request.target.flag("verbose"));
    let versions: Vec<&Version> = match version {
        None => request.live_versions(subject).rev().collect(),
        Some(VersionId::Latest) => request
            .live_versions(subject)
            .next_back()
            .into_iter()
            .collect(),
        Some(id) => vec![request.version(subject, id, false)?],
    };

    let config = settings::config_of(request, subject);
    let messages =
        match Candidate::parse(request, memo, (subject, &config), &body, Strictness::Strict) {
            Ok(candidate) => {
                let (metadata, _) =
                    candidate.extras(&config, versions.first().map(|it| &*it.schema));
                let schema = (&*candidate.parsed, metadata.as_ref());
                compatibility::check(
                    request,
                    memo,
                    (subject, &config),
                    schema,
                    versions.into_iter(),
                )?
            }
            Err(error) if is_verbose && error.error_code == INVALID_SCHEMA => vec![error.message],
            Err(error) => return Err(error),
        };
    match is_verbose {
        true => reply(&json!({ "is_compatible": messages.is_empty(), "messages": messages })),
        false => reply(&json!({ "is_compatible": messages.is_empty() })),
    }
}
