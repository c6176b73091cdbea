//! The settings of a link.

use regex::Regex;
use serde::{Deserialize, Serialize};

const PATTERNS_MAX: usize = 1_000;

/// A link's settings. `None` keeps the present value or the default.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Settings {
    /// The regular expressions that select topics.
    pub topics: Option<Vec<String>>,
    /// The regular expressions that exclude topics.
    pub exclude: Option<Vec<String>>,
    /// The regular expressions that select groups.
    pub groups: Option<Vec<String>>,
    /// The bytes per second that each broker may fetch, or 0 for no limit.
    pub rate: Option<u64>,
    /// Whether changes of topic configs are synced.
    pub sync_configs: Option<bool>,
    /// Whether group offsets are synced.
    pub sync_offsets: Option<bool>,
    /// Whether ACLs are synced.
    pub sync_acls: Option<bool>,
    /// Whether schemas are synced.
    pub sync_schemas: Option<bool>,
    /// Whether group configs are synced.
    pub sync_group_configs: Option<bool>,
    /// Whether quotas are synced.
    pub sync_quotas: Option<bool>,
    /// Whether synced offsets are removed once the source no longer has them.
    pub expire_offsets: Option<bool>,
    /// For how long group offsets wait for a mirror, or 0 for no limit.
    pub offset_wait_seconds: Option<u32>,
    /// The tenant that it mirrors into. It cannot be changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// Regular expressions, each of which must match a whole name.
pub struct Patterns(Vec<Regex>);

impl Patterns {
    /// Compiles the expressions, or names the first invalid one.
    pub fn new(patterns: &[String]) -> Result<Self, String> {
        if patterns.len() > PATTERNS_MAX {
            return Err(format!("there can be at most {PATTERNS_MAX} patterns"));
        }
        let compile = |it: &String| {
            ottla_state::groups::consumer::compile(it).map_err(|_| {
                format!("'{it}' is not a valid regular expression; '.*' matches every name")
            })
        };
        patterns
            .iter()
            .map(compile)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns whether any expression matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.is_match(name))
    }
}
