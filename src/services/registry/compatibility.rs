//! Checks a new schema against the versions that a compatibility level selects.

use std::sync::Arc;

use ottla_schema::{Policy, Schema};
use ottla_state::schemas::Version;
use ottla_state::schemas::names::context_of;
use serde_json::Value;

use crate::error::ApiResult;
use crate::request::{Memo, Request};
use crate::settings::Config;
use crate::wire::Metadata;

/// Returns the messages for the newest of `versions` that the schema is incompatible with.
/// `versions` are the candidates, newest first.
pub(crate) fn check<'a>(
    request: &Request<'_>,
    memo: &mut Memo,
    (subject, config): (&str, &Config),
    (schema, metadata): (&Schema, Option<&Metadata>),
    versions: impl Iterator<Item = &'a Version>,
) -> ApiResult<Vec<String>> {
    let level = config.compatibility_level.as_deref().unwrap_or_default();
    let old_is_reader: &[bool] = match level.trim_end_matches("_TRANSITIVE") {
        "BACKWARD" => &[false],
        "FORWARD" => &[true],
        "FULL" => &[false, true],
        _ => return Ok(Vec::new()),
    };
    let count = if level.ends_with("_TRANSITIVE") {
        usize::MAX
    } else {
        1
    };
    let is_lenient = config.compatibility_policy.as_deref() == Some("LENIENT");
    let policy = if is_lenient {
        Policy::Lenient
    } else {
        Policy::Strict
    };

    // Versions of another compatibility group, such as another major version, are not compared.
    let group_of = |metadata: Option<&Metadata>| -> Option<Value> {
        metadata?
            .properties
            .as_ref()?
            .get(config.compatibility_group.as_ref()?)
            .cloned()
    };
    let group = group_of(metadata);
    let is_in_group = |version: &&Version| {
        let metadata = || serde_json::from_str(version.schema.metadata.as_deref()?).ok();
        config.compatibility_group.is_none() || group_of(metadata().as_ref()) == group
    };

    for version in versions.filter(is_in_group).take(count) {
        let mut messages = Vec::new();
        for old_is_reader in old_is_reader.iter().copied() {
            let key = (
                Arc::as_ptr(&version.schema).addr(),
                old_is_reader,
                is_lenient,
            );
            if !memo.verdicts.contains_key(&key) {
                let old = request.parsed(context_of(subject), &version.schema)?;
                let (reader, writer) = if old_is_reader {
                    (&*old, schema)
                } else {
                    (schema, &*old)
                };
                let found = reader.incompatibilities(writer, policy, &mut memo.budget)?;
                memo.verdicts
                    .insert(key, (Arc::clone(&version.schema), found));
            }
            let (old, new) = (
                format!("version {}", version.number),
                "the new schema".to_owned(),
            );
            let (reader, writer) = if old_is_reader {
                (old, new)
            } else {
                (new, old)
            };
            messages.extend(memo.verdicts[&key].1.iter().map(|it| {
                format!(
                    "{} at {}: {} (reader: {reader}, writer: {writer}, level: {level})",
                    it.error_type,
                    it.path,
                    it.reason.trim_end_matches('.')
                )
            }));
        }
        if !messages.is_empty() {
            return Ok(messages);
        }
    }
    Ok(Vec::new())
}
