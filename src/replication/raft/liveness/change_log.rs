//! A versioned map of groups, which other brokers copy incrementally.

use std::collections::{BTreeMap, VecDeque};

use ottla_base::ids::PartitionId;

/// The number of changes that are remembered. A copy that is further behind is replaced in full.
const CHANGES_MAX: usize = 4096;

/// A map that remembers which keys its latest versions have changed.
#[derive(Debug)]
pub(super) struct ChangeLog<V> {
    entries: BTreeMap<PartitionId, V>,
    version: u64,
    /// All changes after this version are in `changes`.
    floor: u64,
    changes: VecDeque<(u64, PartitionId)>,
}

impl<V> Default for ChangeLog<V> {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            version: 0,
            floor: 0,
            changes: VecDeque::new(),
        }
    }
}

/// The difference between two versions of a [`ChangeLog`].
pub(super) struct Changes<'a, V> {
    /// The version that the changes apply to, or 0 if `present` is the whole map.
    pub(super) since: u64,
    pub(super) present: Vec<(PartitionId, &'a V)>,
    pub(super) removed: Vec<PartitionId>,
}

impl<V> ChangeLog<V> {
    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) const fn entries(&self) -> &BTreeMap<PartitionId, V> {
        &self.entries
    }

    pub(super) fn get(&self, group: PartitionId) -> Option<&V> {
        self.entries.get(&group)
    }

    /// Gives access to the parts of a value that are not copied. This creates no new version.
    pub(super) fn get_mut(&mut self, group: PartitionId) -> Option<&mut V> {
        self.entries.get_mut(&group)
    }

    /// Sets or removes a value in a new version.
    pub(super) fn set(&mut self, group: PartitionId, value: Option<V>) {
        self.set_in(self.version + 1, group, value);
    }

    /// Sets or removes a value as part of `version`, which must not be below the current version.
    pub(super) fn set_in(&mut self, version: u64, group: PartitionId, value: Option<V>) {
        match value {
            Some(value) => self.entries.insert(group, value),
            None => self.entries.remove(&group),
        };
        self.version = version;
        if self.changes.len() == CHANGES_MAX
            && let Some((forgotten, _)) = self.changes.pop_front()
        {
            self.floor = forgotten;
        }
        self.changes.push_back((version, group));
    }

    /// Moves a copy to a version of the original. `is_replaced` is set if the copy was rebuilt in
    /// full, in which case the steps that led to that version are unknown.
    pub(super) fn advance_to(&mut self, version: u64, is_replaced: bool) {
        self.version = version;
        if is_replaced {
            self.floor = version;
            self.changes = VecDeque::new();
        }
    }

    /// Removes all entries in a new version.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.advance_to(self.version + 1, true);
    }

    /// Returns what a copy at `version` needs in order to become current.
    pub(super) fn since(&self, version: u64) -> Changes<'_, V> {
        if version == 0 || version < self.floor || version > self.version {
            return Changes {
                since: 0,
                present: self.entries.iter().map(|(id, it)| (*id, it)).collect(),
                removed: Vec::new(),
            };
        }

        let newer = self.changes.iter().rev();
        let newer = newer.take_while(|(at, _)| *at > version);
        let mut groups: Vec<PartitionId> = newer.map(|(_, group)| *group).collect();
        groups.sort_unstable();
        groups.dedup();
        let (mut present, mut removed) = (Vec::new(), Vec::new());
        for group in groups {
            match self.entries.get(&group) {
                Some(value) => present.push((group, value)),
                None => removed.push(group),
            }
        }
        Changes {
            since: version,
            present,
            removed,
        }
    }
}
