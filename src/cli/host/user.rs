//! A user of this machine, and which files the modes let it read.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const READ: u32 = 0o4;
const ENTER: u32 = 0o1;

/// A user, by its numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct User {
    pub(in crate::cli) id: u32,
    /// `None` if they are unknown: the user may then be in any group.
    pub(in crate::cli) groups: Option<Vec<u32>>,
}

impl User {
    /// A user that owns nothing and is in no group.
    pub(in crate::cli) const STRANGER: Self = Self { id: u32::MAX, groups: Some(Vec::new()) };

    pub(in crate::cli) const fn of(id: u32) -> Self {
        Self { id, groups: None }
    }

    /// The user that runs this command.
    pub(in crate::cli) fn this() -> Self {
        Self::of(rustix::process::geteuid().as_raw())
    }

    pub(in crate::cli) const fn is_root(&self) -> bool {
        self.id == 0
    }

    /// Its name, or its number if it has none: `chown` takes both.
    pub(in crate::cli) fn name(&self) -> String {
        let (id, all) = (self.id.to_string(), fs::read_to_string("/etc/passwd").unwrap_or_default());
        let line = all.lines().find(|line| line.split(':').nth(2) == Some(&id));
        line.and_then(|line| line.split(':').next()).map_or(id.clone(), str::to_owned)
    }

    /// Whether the modes of a file and the directories above it let the user read it. `None` if they cannot be seen.
    pub(in crate::cli) fn may_read(&self, file: &Path) -> Option<bool> {
        let file = fs::canonicalize(file).ok()?;
        let mut may = self.may(&fs::metadata(&file).ok()?, READ);
        for directory in file.ancestors().skip(1) {
            may &= self.may(&fs::metadata(directory).ok()?, ENTER);
        }
        Some(may)
    }

    fn may(&self, file: &fs::Metadata, right: u32) -> bool {
        let [owner, group, others] = [6, 3, 0].map(|shift| (file.mode() >> shift) & right != 0);
        match &self.groups {
            _ if self.is_root() => true,
            _ if file.uid() == self.id => owner,
            Some(groups) if groups.contains(&file.gid()) => group,
            Some(_) => others,
            None => group || others,
        }
    }
}
