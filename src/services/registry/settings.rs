//! The configs and modes of subjects and contexts.

use std::sync::Arc;

use ottla_config::COMPATIBILITY_LEVELS;
use ottla_server::schemas::alias_of;
use ottla_state::access::Operation;
use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify};
use ottla_state::schemas::{Mode, Name, SchemaChange};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::error::{
    ApiError, ApiResult, INVALID_CONFIG, INVALID_MODE, NO_CONFIG, NO_MODE, NOT_PERMITTED, TOO_LARGE,
};
use crate::request::{GLOBAL_SCOPE, Outcome, Request, is_context, reply};
use crate::wire::{Metadata, RuleSet, to_json};

/// The maximum size of one scope's config.
const CONFIG_BYTES_MAX: usize = 64 << 10;

/// A scope's config, as it is stored and as GET returns it.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Config {
    alias: Option<String>,
    pub(crate) normalize: Option<bool>,
    validate_fields: Option<bool>,
    pub(crate) validate_new_schemas: Option<bool>,
    validate_rules: Option<bool>,
    /// The name of `compatibility_level` in a PUT. Python sends both.
    compatibility: Option<String>,
    pub(crate) compatibility_level: Option<String>,
    pub(crate) compatibility_policy: Option<String>,
    pub(crate) compatibility_group: Option<String>,
    pub(crate) default_metadata: Option<Metadata>,
    pub(crate) override_metadata: Option<Metadata>,
    pub(crate) default_rule_set: Option<RuleSet>,
    pub(crate) override_rule_set: Option<RuleSet>,
}

impl Config {
    /// Returns whether new versions get metadata or rules from this config.
    pub(crate) fn adds_extras(&self) -> bool {
        self.default_metadata.is_some()
            || self.override_metadata.is_some()
            || self.default_rule_set.is_some()
            || self.override_rule_set.is_some()
    }
}

type Fields = Map<String, Value>;

/// Returns the scopes whose settings apply to `scope`, in order of precedence.
fn fallbacks(scope: &str) -> [String; 3] {
    [
        scope.to_owned(),
        qualify(context_of(scope), ""),
        GLOBAL_SCOPE.to_owned(),
    ]
}

fn own_fields(request: &Request<'_>, scope: &str) -> Option<Fields> {
    serde_json::from_str(request.store.config(scope)?).ok()
}

fn effective_fields(request: &Request<'_>, scope: &str) -> Fields {
    let mut fields = Fields::from_iter([(
        "compatibilityLevel".to_owned(),
        request.default_level.into(),
    )]);
    for scope in fallbacks(scope).iter().rev() {
        fields.remove("alias");
        fields.extend(own_fields(request, scope).unwrap_or_default());
    }
    fields
}

/// Returns the config that is in effect for a subject. Each field falls back on its own.
pub(crate) fn config_of(request: &Request<'_>, subject: &str) -> Config {
    serde_json::from_value(effective_fields(request, subject).into()).unwrap_or_default()
}

/// Returns the subject that a subject in the path stands for, after following its alias.
pub(crate) fn resolve_alias(request: &Request<'_>, name: &str) -> ApiResult<String> {
    let subject = request.subject(name)?;
    alias_of(request.store, &subject).map_or(Ok(subject), |it| request.subject(&it))
}

/// Lists the scopes' own configs and modes, and each context's highest id. An export needs them,
/// and Confluent's API cannot list them.
pub(crate) fn list(request: &Request<'_>) -> ApiResult<Outcome> {
    let (store, sees) = (request.store, |scope: &str| {
        is_context(scope) || request.caller.sees(scope)
    });
    let config = |(scope, json): (&Name, &Arc<str>)| {
        (
            scope.to_string(),
            serde_json::from_str(json).unwrap_or_default(),
        )
    };
    let configs: Fields = store
        .configs()
        .filter(|it| sees(it.0))
        .map(config)
        .collect();
    let modes: Fields = store
        .modes()
        .filter(|it| sees(it.0))
        .map(|it| (it.0.to_string(), it.1.name().into()))
        .collect();
    let last_ids: Fields = store
        .contexts()
        .map(|it| (it.to_string(), store.last_id(it).into()))
        .collect();
    reply(&json!({ "configs": configs, "modes": modes, "lastIds": last_ids }))
}

pub(crate) fn mode_of(request: &Request<'_>, scope: &str) -> Mode {
    let modes = fallbacks(scope).map(|it| request.store.mode(&it));
    match modes.contains(&Some(Mode::ReadOnlyOverride)) {
        true => Mode::ReadOnlyOverride,
        false => modes
            .into_iter()
            .flatten()
            .next()
            .unwrap_or(Mode::ReadWrite),
    }
}

/// Returns the scope's mode if it allows changes.
pub(crate) fn check_writable(request: &Request<'_>, scope: &str) -> ApiResult<Mode> {
    match mode_of(request, scope) {
        mode @ (Mode::ReadWrite | Mode::Import) => Ok(mode),
        mode => Err(ApiError::new(
            NOT_PERMITTED,
            format!("{} is in {} mode.", describe(scope), mode.name()),
        )),
    }
}

fn describe(scope: &str) -> String {
    match is_context(scope) {
        true => format!("Context '{}'", context_of(scope)),
        false => format!("Subject '{scope}'"),
    }
}

/// A context's settings are needed by every client, so anyone may read them.
fn check_read(request: &Request<'_>, scope: &str) -> ApiResult<()> {
    if is_context(scope) {
        Ok(())
    } else {
        request.caller.check_read(scope)
    }
}

fn check_alter(request: &Request<'_>, scope: &str) -> ApiResult<()> {
    match is_context(scope) {
        true => request.caller.check_cluster(),
        false => request.caller.check(Operation::AlterConfigs, scope),
    }
}

fn not_set(code: u32, scope: &str, what: &str) -> ApiError {
    ApiError::new(
        code,
        format!("{} does not have its own {what}.", describe(scope)),
    )
}

fn always_has_settings(scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL_SCOPE
}

pub(crate) fn get_config(request: &Request<'_>, scope: &str) -> ApiResult<Outcome> {
    check_read(request, scope)?;
    let mut effective = effective_fields(request, scope);
    if always_has_settings(scope) || request.target.flag("defaultToGlobal") {
        return reply(&effective);
    }
    let mut own = own_fields(request, scope).ok_or_else(|| not_set(NO_CONFIG, scope, "config"))?;
    own.extend(effective.remove_entry("compatibilityLevel"));
    reply(&own)
}

pub(crate) fn put_config(request: &Request<'_>, scope: &str) -> ApiResult<Outcome> {
    check_alter(request, scope)?;
    let mut config: Config = request.body()?;
    config.compatibility_level = config.compatibility.take().or(config.compatibility_level);
    [&mut config.default_metadata, &mut config.override_metadata]
        .into_iter()
        .flatten()
        .for_each(Metadata::canonicalize);
    check_word(
        "compatibility level",
        &mut config.compatibility_level,
        &COMPATIBILITY_LEVELS,
    )?;
    check_word(
        "compatibility policy",
        &mut config.compatibility_policy,
        &["STRICT", "LENIENT"],
    )?;
    for rule_set in [&mut config.default_rule_set, &mut config.override_rule_set]
        .into_iter()
        .flatten()
    {
        rule_set.canonicalize()?;
    }
    check_writable(request, scope)?;

    let mut given: Fields = serde_json::from_str(&to_json(&config)).unwrap_or_default();
    given.retain(|_, value| !value.is_null());
    let mut merged = own_fields(request, scope).unwrap_or_default();
    merged.extend(given.clone());
    let merged = to_json(&merged);
    if merged.len() > CONFIG_BYTES_MAX {
        return Err(ApiError::new(
            TOO_LARGE,
            format!("A config may have at most {CONFIG_BYTES_MAX} bytes."),
        ));
    }
    if let Some(level) = given.remove("compatibilityLevel") {
        given.insert("compatibility".to_owned(), level);
    }
    Ok(Outcome::Change(
        SchemaChange::Configured(scope.to_owned(), Some(merged)),
        Some(to_json(&given)),
    ))
}

fn check_word(what: &str, word: &mut Option<String>, valid: &[&str]) -> ApiResult<()> {
    let Some(word) = word else { return Ok(()) };
    word.make_ascii_uppercase();
    if valid.contains(&word.as_str()) {
        return Ok(());
    }
    Err(ApiError::new(
        INVALID_CONFIG,
        format!("Invalid {what}. Valid values are {}.", valid.join(", ")),
    ))
}

pub(crate) fn delete_config(request: &Request<'_>, scope: &str) -> ApiResult<Outcome> {
    check_alter(request, scope)?;
    check_writable(request, scope)?;
    let old = match own_fields(request, scope) {
        Some(own) => own,
        None if always_has_settings(scope) => effective_fields(request, scope),
        None => return Err(ApiError::no_subject(scope)),
    };
    Ok(Outcome::Change(
        SchemaChange::Configured(scope.to_owned(), None),
        Some(to_json(&old)),
    ))
}

fn mode_json(mode: Mode) -> String {
    json!({ "mode": mode.name() }).to_string()
}

pub(crate) fn get_mode(request: &Request<'_>, scope: &str) -> ApiResult<Outcome> {
    check_read(request, scope)?;
    let mode = match always_has_settings(scope) || request.target.flag("defaultToGlobal") {
        true => mode_of(request, scope),
        false => request
            .store
            .mode(scope)
            .ok_or_else(|| not_set(NO_MODE, scope, "mode"))?,
    };
    Ok(Outcome::Reply(mode_json(mode)))
}

pub(crate) fn put_mode(request: &Request<'_>, scope: &str) -> ApiResult<Outcome> {
    #[derive(Deserialize)]
    struct ModeBody {
        mode: Option<String>,
    }
    let name = request.body::<ModeBody>()?.mode.unwrap_or_default();
    let mode = Mode::ALL
        .into_iter()
        .find(|it| it.name().eq_ignore_ascii_case(&name))
        .ok_or_else(|| {
            let valid = Mode::ALL.map(Mode::name).join(", ");
            ApiError::new(
                INVALID_MODE,
                format!("Invalid mode. Valid values are {valid}."),
            )
        })?;
    // An import chooses ids, which all subjects of the context share.
    match mode {
        Mode::Import => request.caller.check_cluster()?,
        _ => check_alter(request, scope)?,
    }

    let is_within = |subject: &str| match scope {
        GLOBAL_SCOPE => true,
        "" => context_of(subject) == DEFAULT_CONTEXT,
        _ => is_context(scope) || subject == scope,
    };
    let prefix = if scope == GLOBAL_SCOPE { "" } else { scope };
    let mut subjects = request.store.subjects(prefix).filter(|it| is_within(it));
    if mode == Mode::Import
        && mode_of(request, scope) != Mode::Import
        && !request.target.flag("force")
        && subjects.any(|it| request.live_versions(it).next().is_some())
    {
        let why = format!(
            "{} already has schemas. Use force=true to import anyway.",
            describe(scope)
        );
        return Err(ApiError::new(NOT_PERMITTED, why));
    }
    Ok(Outcome::Change(
        SchemaChange::ModeSet(scope.to_owned(), Some(mode)),
        Some(mode_json(mode)),
    ))
}

pub(crate) fn delete_mode(request: &Request<'_>, scope: &str) -> ApiResult<Outcome> {
    check_alter(request, scope)?;
    let old = match request.store.mode(scope) {
        None if always_has_settings(scope) => mode_of(request, scope),
        own => own.ok_or_else(|| ApiError::no_subject(scope))?,
    };
    Ok(Outcome::Change(
        SchemaChange::ModeSet(scope.to_owned(), None),
        Some(mode_json(old)),
    ))
}
