//! The JSON bodies of requests and responses.

use std::collections::{BTreeMap, BTreeSet};

use ottla_state::schemas::{Reference, StoredSchema};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::{ApiError, ApiResult, INVALID_RULE_SET};

/// The body of a registration, a lookup or a compatibility check.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaBody {
    pub(crate) schema: Option<String>,
    pub(crate) schema_type: Option<String>,
    pub(crate) references: Option<Vec<ReferenceBody>>,
    pub(crate) metadata: Option<Metadata>,
    pub(crate) rule_set: Option<RuleSet>,
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
    /// The GUID that an imported schema had in its old registry.
    pub(crate) guid: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct ReferenceBody {
    pub(crate) name: Option<String>,
    pub(crate) subject: Option<String>,
    pub(crate) version: Option<i32>,
}

impl From<&Reference> for ReferenceBody {
    fn from(reference: &Reference) -> Self {
        Self {
            name: Some(reference.name.clone()),
            subject: Some(reference.subject.clone()),
            version: Some(reference.version),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub(crate) struct Metadata {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tags: Option<BTreeMap<String, BTreeSet<String>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) properties: Option<BTreeMap<String, Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sensitive: Option<BTreeSet<String>>,
}

/// A rule is kept as it was given, because only clients run it.
pub(crate) type Rule = Map<String, Value>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) migration_rules: Option<Vec<Rule>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) domain_rules: Option<Vec<Rule>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) encoding_rules: Option<Vec<Rule>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) enable_at: Option<String>,
}

/// Combines a default with a value that takes precedence.
pub(crate) trait Merge: Sized {
    fn merge(self, over: Self) -> Self;
}

impl<T: Merge> Merge for Option<T> {
    fn merge(self, over: Self) -> Self {
        match (self, over) {
            (Some(base), Some(over)) => Some(base.merge(over)),
            (base, over) => over.or(base),
        }
    }
}

impl<V> Merge for BTreeMap<String, V> {
    fn merge(mut self, over: Self) -> Self {
        self.extend(over);
        self
    }
}

impl Merge for BTreeSet<String> {
    fn merge(mut self, over: Self) -> Self {
        self.extend(over);
        self
    }
}

fn rule_name(rule: &Rule) -> &str {
    rule.get("name").and_then(Value::as_str).unwrap_or_default()
}

impl Merge for Vec<Rule> {
    fn merge(mut self, over: Self) -> Self {
        let replaced: BTreeSet<&str> = over.iter().map(rule_name).collect();
        self.retain(|rule| !replaced.contains(rule_name(rule)));
        self.extend(over);
        self
    }
}

impl Merge for Metadata {
    fn merge(self, over: Self) -> Self {
        Self {
            tags: self.tags.merge(over.tags),
            properties: self.properties.merge(over.properties),
            sensitive: self.sensitive.merge(over.sensitive),
        }
    }
}

impl Merge for RuleSet {
    fn merge(self, over: Self) -> Self {
        Self {
            migration_rules: self.migration_rules.merge(over.migration_rules),
            domain_rules: self.domain_rules.merge(over.domain_rules),
            encoding_rules: self.encoding_rules.merge(over.encoding_rules),
            enable_at: over.enable_at.or(self.enable_at),
        }
    }
}

impl RuleSet {
    pub(crate) fn lists(&self) -> impl Iterator<Item = &Vec<Rule>> {
        [
            &self.migration_rules,
            &self.domain_rules,
            &self.encoding_rules,
        ]
        .into_iter()
        .flatten()
    }

    /// Checks that the rules have distinct names. Clients differ in which empty and default values
    /// they send, so it also gives the rule set one form.
    pub(crate) fn canonicalize(&mut self) -> ApiResult<()> {
        for list in [
            &mut self.migration_rules,
            &mut self.domain_rules,
            &mut self.encoding_rules,
        ] {
            list.take_if(|it| it.is_empty());
            let Some(rules) = list else { continue };
            for rule in rules.iter_mut() {
                rule.retain(|_, value| !is_empty(value));
                for (name, default) in [
                    ("kind", "TRANSFORM".into()),
                    ("mode", "WRITEREAD".into()),
                    ("disabled", Value::from(false)),
                ] {
                    rule.entry(name).or_insert(default);
                }
                if let Some(Value::Array(tags)) = rule.get_mut("tags") {
                    tags.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
                }
            }
            let mut names = BTreeSet::new();
            if let Some(name) = rules
                .iter()
                .map(rule_name)
                .find(|it| it.is_empty() || !names.insert(*it))
            {
                let why =
                    format!("Invalid rule set: the rule name {name:?} is empty or used twice.");
                return Err(ApiError::new(INVALID_RULE_SET, why));
            }
        }
        Ok(())
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

impl Metadata {
    /// Drops empty collections and turns property values into strings.
    pub(crate) fn canonicalize(&mut self) {
        self.tags.take_if(|it| it.is_empty());
        self.properties.take_if(|it| it.is_empty());
        self.sensitive.take_if(|it| it.is_empty());
        for value in self
            .properties
            .iter_mut()
            .flat_map(BTreeMap::values_mut)
            .filter(|it| !it.is_string())
        {
            *value = value.to_string().into();
        }
    }
}

/// A schema in a response. Absent fields are left out, because old clients reject unknown ones.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaResponse<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) guid: Option<String>,
    pub(crate) schema_type: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) references: Vec<ReferenceBody>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) metadata: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule_set: Option<&'a RawValue>,
    pub(crate) schema: std::borrow::Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_id: Option<i32>,
    /// The context in which a lookup with `topicContext` found the id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) context: Option<&'a str>,
}

impl<'a> From<&'a StoredSchema> for SchemaResponse<'a> {
    fn from(schema: &'a StoredSchema) -> Self {
        let raw = |json: &'a Option<String>| serde_json::from_str(json.as_deref()?).ok();
        Self {
            guid: Some(schema.guid.to_string()),
            schema_type: &schema.schema_type,
            references: schema.references.iter().map(Into::into).collect(),
            metadata: raw(&schema.metadata),
            rule_set: raw(&schema.rule_set),
            schema: schema.text.as_str().into(),
            ..Self::default()
        }
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the registry's values have only string keys")
}
