//! The topic configs of a table.

use crate::topic_config::{Values, find};

/// The name of the topic config that enables the topic's table.
pub const ENABLE: &str = "ottla.table.enable";

/// How the values of records become columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueFormat {
    /// By their schemas if the topic has a subject or validates values, and as bytes otherwise.
    Auto,
    /// By whichever schema they name.
    Schema,
    /// As bytes.
    Binary,
}

/// The settings of a topic's table. None of them has a broker default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableConfig {
    /// `ottla.table.enable`.
    pub is_enabled: bool,
    /// `ottla.table.commit.ms`.
    pub commit_ms: u64,
    /// `ottla.table.maintenance.enable`.
    pub is_maintained: bool,
    /// `ottla.table.snapshot.retention.ms`.
    pub snapshot_retention_ms: u64,
    /// `ottla.table.value.format`.
    pub format: ValueFormat,
}

impl TableConfig {
    /// Reads the settings from a topic's validated configs.
    #[must_use]
    pub fn of(topic: &Values) -> Self {
        let text = |name: &str| {
            let default = || find(name).expect("the config is defined").default;
            topic.get(name).map_or_else(default, |it| it.trim())
        };
        let is_on = |name| text(name).eq_ignore_ascii_case("true");
        let number = |name| text(name).parse().unwrap_or(u64::MAX);
        Self {
            is_enabled: is_on(ENABLE),
            commit_ms: number("ottla.table.commit.ms"),
            is_maintained: is_on("ottla.table.maintenance.enable"),
            snapshot_retention_ms: number("ottla.table.snapshot.retention.ms"),
            format: match text("ottla.table.value.format") {
                "schema" => ValueFormat::Schema,
                "binary" => ValueFormat::Binary,
                _ => ValueFormat::Auto,
            },
        }
    }
}
