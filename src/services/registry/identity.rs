//! The hashes of a schema. Both are stored, and records carry the GUID, so neither may change.

use md5::{Digest as _, Md5};
use ottla_state::schemas::{Guid, Reference};
use serde_json::Value;

use crate::wire::{Metadata, Rule, RuleSet};

/// Returns the GUID that Confluent's registry gives this schema.
pub(crate) fn guid(
    text: &str,
    references: &[Reference],
    metadata: Option<&Metadata>,
    rule_set: Option<&RuleSet>,
) -> Guid {
    let mut hash = Md5::new();
    hash.update(text);
    for reference in references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.to_be_bytes());
    }
    if let Some(metadata) = metadata {
        hash.update([1]);
        for (path, tags) in metadata.tags.iter().flatten() {
            hash.update(path);
            tags.iter().for_each(|tag| hash.update(tag));
        }
        for (name, value) in metadata.properties.iter().flatten() {
            hash.update(name);
            add_value(&mut hash, value);
        }
        metadata
            .sensitive
            .iter()
            .flatten()
            .for_each(|name| hash.update(name));
    }
    if let Some(rule_set) = rule_set {
        hash.update([1]);
        rule_set
            .lists()
            .flatten()
            .for_each(|rule| add_rule(&mut hash, rule));
        hash.update(rule_set.enable_at.as_deref().unwrap_or_default());
    }
    Guid(hash.finalize().into())
}

/// Returns the hash that all spellings of a schema share.
pub(crate) fn fingerprint(normalized: &str, references: &[Reference]) -> Guid {
    let mut references = references.to_vec();
    references.sort_unstable();
    references.dedup();
    guid(normalized, &references, None, None)
}

fn add_rule(hash: &mut Md5, rule: &Rule) {
    let field = |name: &str| rule.get(name).unwrap_or(&Value::Null);
    for name in [
        "name",
        "doc",
        "kind",
        "mode",
        "type",
        "tags",
        "params",
        "expr",
        "onSuccess",
        "onFailure",
    ] {
        add_value(hash, field(name));
    }
    if field("disabled") == true {
        hash.update([1]);
    }
}

/// Adds the strings of a value. Arrays are sets, and like objects they are hashed in order.
fn add_value(hash: &mut Md5, value: &Value) {
    match value {
        Value::Null => {}
        Value::String(text) => hash.update(text),
        Value::Array(items) => {
            let sorted: std::collections::BTreeSet<_> =
                items.iter().filter_map(Value::as_str).collect();
            sorted.into_iter().for_each(|text| hash.update(text));
        }
        Value::Object(members) => {
            for (name, value) in members {
                hash.update(name);
                add_value(hash, value);
            }
        }
        other => hash.update(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_guid_equals_the_one_observed_from_confluent() {
        let guid = super::guid("\"string\"", &[], None, None);
        assert_eq!(guid.to_string(), "095d71cf-1255-6b9d-5e33-0ad575b3df5d");
    }
}
