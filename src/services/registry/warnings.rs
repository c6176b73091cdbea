//! Reports the fields and parameters of a write that have no effect. They are not refused, because
//! clients of Confluent's registry send some that Ottla does not implement.

use std::collections::BTreeMap;

use ottla_http_server::target::Target;
use ottla_notation::suggest::closest;
use serde_json::value::RawValue;

use crate::wire::to_json;

const WARNINGS_MAX: usize = 20;
/// The length to which a client's name is shortened.
const NAME_CHARS_MAX: usize = 100;

type Names = &'static [&'static str];
type Fields<'a> = BTreeMap<String, &'a RawValue>;

const SCHEMA_FIELDS: Names = &[
    "schema",
    "schemaType",
    "references",
    "metadata",
    "ruleSet",
    "id",
    "version",
    "guid",
    "subject",
];
const CONFIG_FIELDS: Names = &[
    "alias",
    "normalize",
    "validateFields",
    "validateNewSchemas",
    "validateRules",
    "compatibility",
    "compatibilityLevel",
    "compatibilityPolicy",
    "compatibilityGroup",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];

/// Returns the parameters and the body's fields of a write, or `None` for other requests.
fn accepted_names(method: &str, path: &[&str]) -> Option<(Names, Names)> {
    Some(match (method, path) {
        ("POST", ["subjects", _, "versions"]) => (&["normalize", "format"], SCHEMA_FIELDS),
        ("PUT", ["config", ..]) => (&[], CONFIG_FIELDS),
        ("PUT", ["mode", ..]) => (&["force"], &["mode"]),
        ("DELETE", ["subjects", ..]) => (&["permanent"], &[]),
        ("DELETE", _) => (&[], &[]),
        _ => return None,
    })
}

/// Returns the fields of the objects in a field, unless it has none or may have any.
fn inner_names(field: &str) -> Option<Names> {
    Some(match field {
        "references" => &["name", "subject", "version"],
        "metadata" | "defaultMetadata" | "overrideMetadata" => &["tags", "properties", "sensitive"],
        "ruleSet" | "defaultRuleSet" | "overrideRuleSet" => {
            &["migrationRules", "domainRules", "encodingRules", "enableAt"]
        }
        _ => return None,
    })
}

/// Parses one level of an object. Clients send empty values for the fields that they do not use.
fn fields_of(json: &[u8]) -> Fields<'_> {
    let mut fields: Fields<'_> = serde_json::from_slice(json).unwrap_or_default();
    fields.retain(|_, it| !matches!(it.get(), "null" | "\"\"" | "[]" | "{}"));
    fields
}

fn text_of(fields: &Fields<'_>, name: &str) -> Option<String> {
    serde_json::from_str(fields.get(name)?.get()).ok()
}

/// The warnings for one request. They are printable ASCII, so that a header can carry them.
#[derive(Default)]
pub(crate) struct Warnings(pub(crate) Vec<String>);

impl Warnings {
    /// Checks a request that succeeded with `response`.
    pub(crate) fn of(method: &str, target: &Target, body: &[u8], response: &[u8]) -> Self {
        let mut warnings = Self::default();
        let Some((parameters, fields)) = accepted_names(method, &target.path()) else {
            return warnings;
        };
        warnings.check_parameters(target, parameters);
        if method != "DELETE" {
            let given = fields_of(body);
            warnings.check_names("", &given, fields);
            warnings.check_values(&given, fields, target, response);
        } else if !matches!(body.trim_ascii(), b"" | b"{}" | b"null") {
            warnings
                .0
                .push("The body of a DELETE request has no effect.".to_owned());
        }
        warnings
    }

    /// Adds the member `warnings` to a response, if there are any and the response is an object.
    pub(crate) fn added_to(&self, response: String) -> String {
        match response.strip_suffix('}').filter(|_| !self.0.is_empty()) {
            Some(open) => {
                let comma = if open == "{" { "" } else { "," };
                format!("{open}{comma}\"warnings\":{}}}", to_json(&self.0))
            }
            None => response,
        }
    }

    fn add(&mut self, kind: &str, name: &str, why: &str) {
        let name: String = name.escape_default().take(NAME_CHARS_MAX).collect();
        let warning = format!("The {kind} '{name}' has no effect: {why}");
        if self.0.len() < WARNINGS_MAX && !self.0.contains(&warning) {
            self.0.push(warning);
        }
    }

    fn add_unknown(&mut self, kind: &str, prefix: &str, name: &str, known: Names) {
        let hint = closest(name, known.iter().copied()).map(|it| format!(" Did you mean '{it}'?"));
        let why = format!(
            "this request does not support it.{}",
            hint.unwrap_or_default()
        );
        self.add(kind, &format!("{prefix}{name}"), &why);
    }

    fn check_parameters(&mut self, target: &Target, known: Names) {
        for name in target.names() {
            let value = target.get(name).unwrap_or_default();
            if !known.contains(&name) {
                self.add_unknown("parameter", "", name, known);
            } else if target.all(name).any(|it| it != value) {
                self.add("repeated parameter", name, "only its first value is used.");
            } else if name == "format" {
                if !matches!(value, "" | "default" | "serialized") {
                    self.add("parameter", name, "only 'serialized' is supported.");
                }
            } else if !target.flag(name) && !value.eq_ignore_ascii_case("false") {
                self.add("parameter", name, "its value must be true or false.");
            }
        }
    }

    fn check_names(&mut self, prefix: &str, given: &Fields<'_>, known: Names) {
        for (name, value) in given {
            if self.0.len() >= WARNINGS_MAX {
                return;
            }
            if !known.contains(&name.as_str()) {
                self.add_unknown("field", prefix, name, known);
            } else if let Some(inner) = inner_names(name) {
                let items = serde_json::from_str(value.get()).unwrap_or_else(|_| vec![*value]);
                for item in items {
                    self.check_names(
                        &format!("{name}."),
                        &fields_of(item.get().as_bytes()),
                        inner,
                    );
                }
            }
        }
    }

    /// Finds the known fields that have no effect in this request.
    fn check_values(&mut self, given: &Fields<'_>, known: Names, target: &Target, response: &[u8]) {
        for (name, value) in known.iter().filter_map(|it| Some((*it, given.get(*it)?))) {
            let differs_from = |used: Option<String>| {
                let pair = text_of(given, name).zip(used);
                pair.is_some_and(|(text, used)| !text.eq_ignore_ascii_case(&used))
            };
            let why = match name {
                "validateFields" | "validateRules" if value.get() == "true" => {
                    "it is stored, but this check is not implemented."
                }
                "compatibilityLevel" if differs_from(text_of(given, "compatibility")) => {
                    "'compatibility' overrides it."
                }
                "references" | "schemaType" if !given.contains_key("schema") => {
                    "without 'schema', that of the latest version is used."
                }
                "subject" if text_of(given, name).as_ref() != target.segments.get(1) => {
                    "the path names the subject."
                }
                "guid" if differs_from(text_of(&fields_of(response), name)) => {
                    "only the import of a new id can choose a GUID."
                }
                _ => continue,
            };
            self.add("field", name, why);
        }
    }
}
