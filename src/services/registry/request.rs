//! One attempt at a request: what its handlers read, and what they return.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_http_server::target::Target;
use ottla_schema::{Budget, Incompatibility, Schema};
use ottla_schema_budget::Reservation;
use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify, split};
use ottla_state::schemas::{SchemaChange, SchemaStore, StoredSchema, Version};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::Caller;
use crate::error::{
    ApiError, ApiResult, BAD_REQUEST, INVALID_SUBJECT, INVALID_VERSION, VERSION_NOT_FOUND,
};
use crate::wire::{SchemaResponse, to_json};

/// The maximum length of a subject, including its context.
const SUBJECT_BYTES_MAX: usize = 1_000;
/// The scope whose settings apply to all contexts.
pub(crate) const GLOBAL_SCOPE: &str = ":.__GLOBAL:";

/// What a handler decided.
pub(crate) enum Outcome {
    /// The response body.
    Reply(String),
    /// A change to commit. A registration has no response yet, because its id is assigned by the commit.
    Change(SchemaChange, Option<String>),
}

pub(crate) fn reply(value: &impl Serialize) -> ApiResult<Outcome> {
    Ok(Outcome::Reply(to_json(value)))
}

/// The address of the old schema, whether it is the reader, and whether the policy is lenient.
type Comparison = (usize, bool, bool);

/// The expensive results that later attempts at the same request reuse.
#[derive(Default)]
pub(crate) struct Memo {
    /// The schemas that the request's references led to. The rest is valid only for these.
    pub(crate) referenced: Vec<Arc<StoredSchema>>,
    pub(crate) parsed: Option<Arc<Schema>>,
    /// The verdicts, each of which keeps its old schema alive.
    pub(crate) verdicts: BTreeMap<Comparison, (Arc<StoredSchema>, Vec<Incompatibility>)>,
    pub(crate) budget: Budget,
}

/// A request with a snapshot of the store.
pub(crate) struct Request<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) store: &'a SchemaStore,
    pub(crate) target: &'a Target,
    /// The context that the path names.
    pub(crate) context: &'a str,
    pub(crate) default_level: &'static str,
    /// The memory for parsing. If it cannot grow, the attempt is repeated.
    pub(crate) memory: &'a Reservation,
}

/// A version in a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionId {
    Latest,
    Number(i32),
}

impl VersionId {
    pub(crate) fn parse(text: &str) -> ApiResult<Self> {
        match text.parse() {
            Ok(-1) => Ok(Self::Latest),
            Ok(number) if number > 0 => Ok(Self::Number(number)),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(ApiError::new(
                INVALID_VERSION,
                format!("The version '{text}' is not a positive 32-bit integer or \"latest\"."),
            )),
        }
    }
}

/// Returns the context that a request's target names, and the rest of the target.
pub(crate) fn split_target(text: &str) -> ApiResult<(String, Target)> {
    let mut target =
        Target::parse(text).ok_or_else(|| ApiError::new(BAD_REQUEST, "The path is not UTF-8."))?;
    let mut context = DEFAULT_CONTEXT.to_owned();
    if let ["contexts", name, _, ..] = target.path()[..] {
        context += name.trim_matches(':').trim_start_matches('.');
        target.segments.drain(..2);
    }
    if context.contains(':') {
        return Err(ApiError::new(
            BAD_REQUEST,
            "A context's name cannot contain a colon.",
        ));
    }
    Ok((context, target))
}

/// Returns whether a scope is a whole context instead of a subject.
pub(crate) fn is_context(scope: &str) -> bool {
    split(scope).1.is_empty()
}

impl<'a> Request<'a> {
    /// Returns the stored form of a subject or context in the path.
    pub(crate) fn scope(&self, name: &str) -> ApiResult<String> {
        let scope = qualify(self.context, name);
        // A subject of the default context that looked like a context would be listed in that one.
        let is_ambiguous = name.starts_with(":.::.");
        if scope.len() > SUBJECT_BYTES_MAX || scope.contains(char::is_control) || is_ambiguous {
            let why = format!(
                "A subject must have at most {SUBJECT_BYTES_MAX} bytes, one context and no control characters."
            );
            return Err(ApiError::new(INVALID_SUBJECT, why));
        }
        Ok(scope)
    }

    /// Returns the stored form of a subject in the path.
    pub(crate) fn subject(&self, name: &str) -> ApiResult<String> {
        let subject = self.scope(name)?;
        if is_context(&subject) || subject.starts_with(GLOBAL_SCOPE) {
            return Err(ApiError::new(
                INVALID_SUBJECT,
                format!("'{name}' is not a valid subject."),
            ));
        }
        Ok(subject)
    }

    /// Returns the subject itself if it exists or names a context, and otherwise the first subject
    /// with its name in another context.
    pub(crate) fn in_any_context(&self, subject: String) -> String {
        let exists = |subject: &str| self.store.versions(subject).next().is_some();
        if exists(&subject) {
            return subject;
        }
        let found = self
            .store
            .contexts()
            .map(|it| qualify(it, &subject))
            .find(|it| exists(it));
        found.unwrap_or(subject)
    }

    pub(crate) fn body<T: DeserializeOwned>(&self) -> ApiResult<T> {
        serde_json::from_slice(&self.caller.request.body).map_err(|error| {
            ApiError::new(
                BAD_REQUEST,
                format!("The request body is not valid: {error}"),
            )
        })
    }

    /// Returns whether the `deleted` and `deletedOnly` parameters select something in this state.
    pub(crate) fn selects(&self, is_deleted: bool) -> bool {
        match self.target.flag("deletedOnly") {
            true => is_deleted,
            false => !is_deleted || self.target.flag("deleted"),
        }
    }

    /// Applies the `offset` and `limit` parameters.
    pub(crate) fn page<T>(&self, items: impl Iterator<Item = T>) -> ApiResult<Vec<T>> {
        let number = |name| {
            let given = self
                .target
                .number::<i64>(name)
                .map_err(|why| ApiError::new(BAD_REQUEST, why))?;
            ApiResult::Ok(given.and_then(|it| usize::try_from(it).ok()))
        };
        Ok(items
            .skip(number("offset")?.unwrap_or(0))
            .take(number("limit")?.unwrap_or(usize::MAX))
            .collect())
    }

    pub(crate) fn live_versions(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.store.versions(subject).filter(|it| !it.is_deleted)
    }

    /// Finds a version. `latest` is soft-deleted only if `with_deleted` is set.
    pub(crate) fn version(
        &self,
        subject: &str,
        id: VersionId,
        with_deleted: bool,
    ) -> ApiResult<&'a Version> {
        let is_visible = |it: &&Version| with_deleted || !it.is_deleted;
        let latest = || {
            self.store
                .versions(subject)
                .rfind(is_visible)
                .ok_or_else(|| ApiError::no_subject(subject))
        };
        let VersionId::Number(number) = id else {
            return latest();
        };
        match self.store.version(subject, number).filter(is_visible) {
            Some(version) => Ok(version),
            None => latest().and(Err(ApiError::new(
                VERSION_NOT_FOUND,
                format!("Version {number} not found."),
            ))),
        }
    }

    pub(crate) fn parsed(
        &self,
        context: &str,
        schema: &Arc<StoredSchema>,
    ) -> ApiResult<Arc<Schema>> {
        let parsed = &self.caller.context.schemas.parsed;
        Ok(parsed.load(self.store, context, schema, self.memory)?.0)
    }

    /// Describes a schema in the form that the `format` parameter asks for.
    pub(crate) fn describe(
        &self,
        context: &str,
        schema: &'a Arc<StoredSchema>,
    ) -> ApiResult<SchemaResponse<'a>> {
        let mut response = SchemaResponse::from(&**schema);
        if self.target.get("format") == Some("serialized") && schema.schema_type == "PROTOBUF" {
            response.schema = self
                .parsed(context, schema)?
                .serialized()
                .unwrap_or_default()
                .into();
        }
        Ok(response)
    }

    pub(crate) fn describe_version(
        &self,
        subject: &'a str,
        version: &'a Version,
    ) -> ApiResult<SchemaResponse<'a>> {
        Ok(SchemaResponse {
            subject: Some(subject),
            version: Some(version.number),
            id: Some(version.id),
            ts: Some(version.timestamp),
            deleted: Some(version.is_deleted),
            ..self.describe(context_of(subject), &version.schema)?
        })
    }
}
