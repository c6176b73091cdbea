//! Decides how group configs and quotas follow the source. Pure.
//!
//! As with ACLs, a link changes only what it has copied, and removes only what it has added.

use std::collections::{BTreeMap, BTreeSet};

use ottla_state::links::{Link, MirrorPhase, SettingKind, SourceChange, SyncedSetting};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::topic_config::Values;

use crate::source_records;

/// How much of the source's changes a link may copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Everything,
    /// This cluster was the source before, so its own settings are the outdated ones.
    Reversed,
    /// Applications have begun to move here, and the source may be being dismantled.
    NoRemovals,
    /// They all have moved. If the source now follows this cluster, a removal here would come back.
    Nothing,
}

impl Reach {
    pub(super) fn of(metadata: &ClusterMetadata, link: &Link) -> Self {
        let is_promoted = |phase| matches!(phase, MirrorPhase::Promoting | MirrorPhase::Promoted);
        let mirrors = || metadata.links().mirrors_of(&link.name);
        let is_reversed = mirrors().any(|(_, it)| it.reversal.is_some() && !it.is_placeholder);
        let promoted = mirrors().map(|(_, it)| is_promoted(it.phase()));
        let promoted = BTreeSet::from_iter(promoted.chain(link.retired.iter().map(|_| true)));
        match (promoted.contains(&true), promoted.contains(&false)) {
            (false, _) if is_reversed => Self::Reversed,
            (false, _) => Self::Everything,
            (true, true) => Self::NoRemovals,
            (true, false) => Self::Nothing,
        }
    }
}

/// The changes to one group or entity.
#[derive(Default)]
pub(super) struct Plan {
    /// The new values here. `None` removes one.
    pub(super) changes: BTreeMap<String, Option<String>>,
    /// The settings that an operator has given another value here.
    pub(super) kept: Vec<String>,
    synced: Vec<SyncedSetting>,
}

/// Returns the subjects of which a link has copied a setting, each with those settings by name.
pub(super) fn synced(
    metadata: &ClusterMetadata,
    link: &Link,
    kind: SettingKind,
) -> BTreeMap<String, BTreeMap<String, SyncedSetting>> {
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    let records = metadata.links().source(&link.name).into_iter();
    for setting in records.flat_map(|it| it.settings(kind)) {
        let subject = all.entry(setting.subject.clone()).or_default();
        subject.insert(setting.name.clone(), setting.clone());
    }
    all
}

impl Plan {
    pub(super) fn new(
        (kind, subject): (SettingKind, &str),
        [source, local]: [&Values; 2],
        synced: &BTreeMap<String, SyncedSetting>,
        reach: Reach,
    ) -> Self {
        let mut plan = Self::default();
        for name in BTreeSet::from_iter(source.keys().chain(synced.keys())) {
            let (theirs, ours, before) = (source.get(name), local.get(name), synced.get(name));
            let is_untouched = before.and_then(|it| it.value.as_ref()) == ours;
            let is_added = before.map_or(ours.is_none(), |it| it.is_added);
            let is_removed_here = ours.is_none() && !is_untouched;
            let is_outdated = reach == Reach::Reversed && before.is_none();
            match (reach, before) {
                (Reach::Nothing, _) => continue,
                (Reach::NoRemovals, Some(_)) if theirs.is_none() || is_removed_here => continue,
                _ if theirs == ours => {}
                _ if theirs.is_none() && !(is_added && is_untouched) => {}
                // As with an ACL, what is removed here on a standby comes back.
                _ if is_untouched || ours.is_none() || is_outdated => {
                    _ = plan.changes.insert(name.clone(), theirs.cloned())
                }
                _ => {
                    plan.kept.push(name.clone());
                    continue;
                }
            }
            let after = SyncedSetting {
                kind: kind.into(),
                subject: subject.to_owned(),
                name: name.clone(),
                value: theirs.cloned(),
                is_added,
            };
            if before != Some(&after) {
                plan.synced.push(after);
            }
        }
        plan
    }

    /// Returns the record that remembers the plan.
    pub(super) fn into_record(self, link: &Link) -> Option<Record> {
        let change = SourceChange {
            settings: self.synced,
            ..Default::default()
        };
        (!change.settings.is_empty()).then(|| source_records::change(&link.name, change))
    }
}

#[cfg(test)]
mod tests {
    use Reach::{Everything, NoRemovals, Nothing, Reversed};

    use super::*;

    #[test]
    fn a_link_changes_what_it_has_copied_and_removes_what_it_has_added() {
        let (added, adopted) = (Some(("1", true)), Some(("1", false)));
        for (reach, source, local, synced, expected) in [
            (Everything, Some("1"), None, None, "set 1, remember"),
            (Everything, Some("1"), Some("1"), None, "remember"),
            (Everything, Some("1"), Some("1"), added, ""),
            (Everything, Some("2"), Some("1"), adopted, "set 2, remember"),
            (Everything, Some("2"), Some("1"), None, "keep"),
            (Everything, Some("2"), Some("3"), added, "keep"),
            (Everything, Some("1"), None, added, "set 1"),
            (Everything, None, Some("1"), added, "remove, remember"),
            (Everything, None, Some("1"), adopted, "remember"),
            (Everything, None, Some("3"), added, "remember"),
            (NoRemovals, Some("1"), None, None, "set 1, remember"),
            (NoRemovals, Some("1"), None, added, ""),
            (NoRemovals, Some("2"), Some("1"), added, "set 2, remember"),
            (NoRemovals, Some("2"), Some("3"), added, "keep"),
            (NoRemovals, None, Some("1"), added, ""),
            (Reversed, Some("2"), Some("1"), None, "set 2, remember"),
            (Reversed, Some("2"), Some("3"), added, "keep"),
            (Nothing, Some("1"), None, None, ""),
        ] {
            let values =
                |it: Option<&str>| Values::from_iter(it.map(|it| (String::new(), it.to_owned())));
            let before = synced.map(|(value, is_added)| SyncedSetting {
                value: Some(value.to_owned()),
                is_added,
                ..Default::default()
            });
            let before = BTreeMap::from_iter(before.map(|it| (String::new(), it)));
            let subject = (SettingKind::GroupConfig, "");
            let plan = Plan::new(subject, [&values(source), &values(local)], &before, reach);
            let changes = plan.changes.values();
            let steps = (changes.map(|it| {
                it.as_ref()
                    .map_or("remove".to_owned(), |it| format!("set {it}"))
            }))
            .chain(plan.kept.iter().map(|_| "keep".to_owned()))
            .chain(plan.synced.iter().map(|_| "remember".to_owned()));
            let steps = Vec::from_iter(steps).join(", ");
            assert_eq!(
                steps, expected,
                "{reach:?}, {source:?}, {local:?}, {synced:?}"
            );
        }
    }
}
