//! Plans a topic's configs during and after an import.
//!
//! Configs that would modify, reject or delete exported records are overridden until the records
//! have been verified.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::batch::BATCH_BYTES_MAX;

use super::args::Args;
use super::contents::TopicContents;
use crate::topic::archive::Configs;

const BATCH_BYTES: usize = 256 << 10;
const NO_LIMIT: &str = "9223372036854775807";
/// The configs that make a topic accept any record unmodified and retain it forever.
const IMPORT_OVERRIDES: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("message.timestamp.after.max.ms", NO_LIMIT),
    ("message.timestamp.before.max.ms", NO_LIMIT),
    ("message.timestamp.type", "CreateTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];
/// The configs that limit the size of a batch.
const SIZES: [&str; 2] = ["max.message.bytes", "segment.bytes"];

/// The effective value of a config on an existing topic, or the value that a new topic would get.
#[derive(Debug)]
pub(super) struct EffectiveConfig {
    pub(super) value: String,
    /// Whether the value is a topic-level override rather than a default.
    pub(super) is_own: bool,
}

/// A topic's effective configs by name. Empty if the cluster does not report them.
pub(super) type EffectiveConfigs = BTreeMap<String, EffectiveConfig>;

#[derive(Debug)]
pub(super) struct Plan {
    /// The topic's config overrides during the import.
    pub(super) during: Configs,
    /// The topic's config overrides after the import.
    pub(super) after: Configs,
    /// The configs that are reset to their defaults after the import.
    pub(super) unset: BTreeSet<String>,
    pub(super) batch_bytes: usize,
    /// The retention time after the import, or `None` if records do not expire.
    pub(super) retention_ms: Option<i64>,
    pub(super) notes: Vec<String>,
}

/// Returns the exported config overrides with `--skip-config` and `--config` applied.
pub(super) fn exported_overrides(args: &Args, contents: &TopicContents) -> Configs {
    let mut configs = contents.exported.configs.clone();
    configs.retain(|name, _| !args.skip_config.contains(name));
    configs.extend(args.config.iter().cloned());
    configs
}

pub(super) fn plan(args: &Args, contents: &TopicContents, known: &EffectiveConfigs) -> Plan {
    let is_known = |name: &str| known.is_empty() || known.contains_key(name);
    let default = |name: &str| {
        known
            .get(name)
            .filter(|it| !it.is_own)
            .map(|it| it.value.as_str())
    };
    let (mut after, mut notes) = (exported_overrides(args, contents), Vec::new());
    for (name, value) in &contents.exported.inherited {
        let is_decided = after.contains_key(name) || args.skip_config.contains(name);
        if !is_decided && is_known(name) && default(name) != Some(value) {
            notes.extend(default(name).map(|here| {
                format!("keeps {name}={value} from the source cluster; the default here is {here}")
            }));
            after.insert(name.clone(), value.clone());
        }
    }

    let in_force = |name: &str| {
        after
            .get(name)
            .map(String::as_str)
            .or_else(|| default(name))
    };
    let size = |name: &str| in_force(name).and_then(|value| value.trim().parse::<usize>().ok());
    // A batch can grow to twice `batch_bytes`, and compression can enlarge some records, so use a
    // third of the limit.
    let batch_bytes = SIZES
        .into_iter()
        .filter_map(size)
        .map(|limit| limit / 3)
        .fold(BATCH_BYTES, usize::min);
    let largest = contents.largest_record_bytes.max(2 * batch_bytes);
    let needed = (largest + largest / 4 + 1024).min(BATCH_BYTES_MAX as usize);

    let mut during = after.clone();
    let open = IMPORT_OVERRIDES
        .into_iter()
        .filter(|(name, value)| is_known(name) && in_force(name) != Some(value));
    during.extend(open.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let small = SIZES
        .into_iter()
        .filter(|name| size(name).is_some_and(|limit| limit < needed));
    during.extend(small.map(|name| (name.to_owned(), needed.to_string())));

    // Also reset the temporary overrides that an interrupted import may have left on the topic.
    let replaced = IMPORT_OVERRIDES
        .into_iter()
        .map(|(name, _)| name)
        .chain(SIZES);
    let is_set =
        |name: &&str| during.contains_key(*name) || known.get(*name).is_some_and(|it| it.is_own);
    let unset: BTreeSet<_> = replaced
        .filter(is_set)
        .filter(|it| !after.contains_key(*it))
        .map(str::to_owned)
        .collect();
    if !args.resume {
        let is_lost = |name: &String, value| {
            unset.contains(name) || after.get(name).is_some_and(|new| new != value)
        };
        let lost = known
            .iter()
            .filter(|(name, it)| it.is_own && is_lost(name, &it.value));
        notes.extend(lost.map(|(name, it)| {
            format!(
                "loses its override {name}={}; pass it with --config to keep it",
                it.value
            )
        }));
    }

    let expires = in_force("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
    let retention_ms = in_force("retention.ms")
        .and_then(|ms| ms.trim().parse().ok())
        .filter(|ms| expires && *ms >= 0);
    Plan {
        during,
        after,
        unset,
        batch_bytes,
        retention_ms,
        notes,
    }
}
