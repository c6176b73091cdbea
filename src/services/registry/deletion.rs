//! Soft and permanent deletion of subjects and versions.

use ottla_state::access::Operation;
use ottla_state::schemas::SchemaChange;
use ottla_state::schemas::names::{context_of, qualify};

use crate::error::{
    ApiError, ApiResult, CONTEXT_NOT_EMPTY, REFERENCED, SUBJECT_NOT_SOFT_DELETED,
    SUBJECT_SOFT_DELETED, VERSION_NOT_SOFT_DELETED, VERSION_SOFT_DELETED,
};
use crate::request::{Outcome, Request, VersionId};
use crate::settings;
use crate::wire::to_json;

pub(crate) fn delete_subject(request: &Request<'_>, subject: &str) -> ApiResult<Outcome> {
    request.caller.check(Operation::Delete, subject)?;
    request.version(subject, VersionId::Latest, true)?;
    let live: Vec<i32> = request.live_versions(subject).map(|it| it.number).collect();
    let versions = match (request.target.flag("permanent"), live.is_empty()) {
        (false, false) => live,
        (true, true) => request
            .store
            .versions(subject)
            .map(|it| it.number)
            .collect(),
        (false, true) => {
            let why = format!(
                "Subject '{subject}' is already soft-deleted. Use permanent=true to remove it."
            );
            return Err(ApiError::new(SUBJECT_SOFT_DELETED, why));
        }
        (true, false) => {
            let why = format!(
                "Subject '{subject}' must be soft-deleted before it is deleted permanently."
            );
            return Err(ApiError::new(SUBJECT_NOT_SOFT_DELETED, why));
        }
    };
    let response = to_json(&versions);
    delete(request, subject, versions, response)
}

pub(crate) fn delete_version(
    request: &Request<'_>,
    subject: &str,
    id: VersionId,
) -> ApiResult<Outcome> {
    request.caller.check(Operation::Delete, subject)?;
    let is_permanent = request.target.flag("permanent");
    let version = request.version(subject, id, is_permanent || id != VersionId::Latest)?;
    let name = format!("Version {} of subject '{subject}'", version.number);
    match (is_permanent, version.is_deleted) {
        (false, true) => Err(ApiError::new(
            VERSION_SOFT_DELETED,
            format!("{name} is already soft-deleted. Use permanent=true to remove it."),
        )),
        (true, false) => Err(ApiError::new(
            VERSION_NOT_SOFT_DELETED,
            format!("{name} must be soft-deleted before it is deleted permanently."),
        )),
        _ => delete(
            request,
            subject,
            vec![version.number],
            version.number.to_string(),
        ),
    }
}

/// Succeeds if a context is empty. It is then no longer listed, but its ids are never used again.
pub(crate) fn delete_context(request: &Request<'_>, name: &str) -> ApiResult<Outcome> {
    request.caller.check_cluster()?;
    let context = format!(".{}", name.trim_matches(':').trim_start_matches('.'));
    let prefix = qualify(&context, "");
    match request
        .store
        .subjects(&prefix)
        .any(|it| context_of(it) == context)
    {
        true => Err(ApiError::new(
            CONTEXT_NOT_EMPTY,
            format!("Context '{context}' still has subjects."),
        )),
        false => Ok(Outcome::Reply("{}".to_owned())),
    }
}

fn delete(
    request: &Request<'_>,
    subject: &str,
    versions: Vec<i32>,
    response: String,
) -> ApiResult<Outcome> {
    settings::check_writable(request, subject)?;
    let is_permanent = request.target.flag("permanent");
    if let Some((other, version)) =
        request
            .store
            .blocking_referrer(subject, &versions, is_permanent)
    {
        let referrer = match request.caller.sees(other) {
            true => format!("version {} of subject '{other}'", version.number),
            false => format!("the schema with id {}", version.id),
        };
        let how = if is_permanent { "permanently " } else { "" };
        let why = format!(
            "Subject '{subject}' is referenced by {referrer}, which must be {how}deleted first."
        );
        return Err(ApiError::new(REFERENCED, why));
    }
    let subject = subject.to_owned();
    Ok(Outcome::Change(
        SchemaChange::Deleted {
            subject,
            versions,
            is_permanent,
        },
        Some(response),
    ))
}
