//! OS users, and checks of their access to files based on mode bits.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::Gid;

const READ: u32 = 0o4;
const WRITE: u32 = 0o2;
const ENTER: u32 = 0o1;

/// An OS user, identified by uid and group ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) id: u32,
    /// The user's group ids, or `None` if they are unknown, in which case the user is assumed to be
    /// in any group.
    pub(crate) groups: Option<Vec<u32>>,
}

impl User {
    /// A user that owns nothing and is in no group.
    pub(crate) const NOBODY: Self = Self {
        id: u32::MAX,
        groups: Some(Vec::new()),
    };

    /// Returns the user with this uid. The groups are known only if `/etc/passwd` lists the user.
    pub(crate) fn of(id: u32) -> Self {
        let groups = row("/etc/passwd", 2, &id.to_string()).map(|own| {
            let is_member =
                |group: &Vec<String>| group[3].split(',').any(|member| member == own[0]);
            let others = rows("/etc/group")
                .into_iter()
                .filter(is_member)
                .map(|group| group[2].parse());
            others.chain([own[3].parse()]).flatten().collect()
        });
        Self { id, groups }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(Self::of(row("/etc/passwd", 0, name)?[2].parse().ok()?))
    }

    /// Returns the user that is running this command.
    pub(crate) fn current() -> Self {
        let others = rustix::process::getgroups().ok();
        let groups = others.map(|others| {
            others
                .into_iter()
                .chain([rustix::process::getegid()])
                .map(Gid::as_raw)
                .collect()
        });
        Self {
            id: rustix::process::geteuid().as_raw(),
            groups,
        }
    }

    pub(crate) const fn is_root(&self) -> bool {
        self.id == 0
    }

    /// Returns the user name, or the uid if the user has no name. `chown` accepts both.
    pub(crate) fn name(&self) -> String {
        let id = self.id.to_string();
        row("/etc/passwd", 2, &id).map_or(id, |mut own| own.swap_remove(0))
    }

    /// Returns whether the modes of a file and its parent directories let the user read it, or
    /// `None` if the modes cannot be read.
    pub(crate) fn may_read(&self, file: &Path) -> Option<bool> {
        let file = fs::canonicalize(file).ok()?;
        let mut may = self.may(&file, READ)?;
        for directory in file.ancestors().skip(1) {
            may &= self.may(directory, ENTER)?;
        }
        Some(may)
    }

    /// Returns whether the mode of a directory lets the user create files in it, or `None` if the
    /// mode cannot be read.
    pub(crate) fn may_write_in(&self, directory: &Path) -> Option<bool> {
        self.may(directory, WRITE | ENTER)
    }

    fn may(&self, path: &Path, rights: u32) -> Option<bool> {
        let file = fs::metadata(path).ok()?;
        let [owner, group, others] =
            [6, 3, 0].map(|shift| (file.mode() >> shift) & rights == rights);
        // A POSIX ACL may grant the user access. The mode reflects such an ACL only in its group
        // bits.
        let has_list =
            || rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0]).is_ok();
        Some(match &self.groups {
            _ if self.is_root() => true,
            _ if file.uid() == self.id => owner,
            Some(groups) if groups.contains(&file.gid()) => group,
            Some(_) if *self == Self::NOBODY || !has_list() => others,
            _ => group || others,
        })
    }
}

/// Parses `/etc/passwd` or `/etc/group` into rows of fields. Skips lines with fewer than four
/// fields.
fn rows(file: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let rows = text
        .lines()
        .map(|line| line.split(':').map(str::to_owned).collect::<Vec<_>>());
    rows.filter(|row| row.len() >= 4).collect()
}

fn row(file: &str, field: usize, value: &str) -> Option<Vec<String>> {
    rows(file).into_iter().find(|row| row[field] == value)
}
