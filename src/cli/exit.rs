//! The exit codes of all commands.

use std::process::ExitCode;

/// How a command ended, as its exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// 0: the command did what it was asked to do.
    Done = 0,
    /// 1: the command failed.
    Failed = 1,
    /// 2: the arguments or the configuration are wrong.
    Usage = 2,
    /// 3: no broker could be reached, or none answered in time.
    Unreachable = 3,
    /// 4: there is no such topic, partition, group, transactional id, user, ACL or quota.
    NotFound = 4,
    /// 70: the broker hit a bug or hung, and ended its own process (`EX_SOFTWARE`). Start it again.
    Broken = 70,
    /// 74: a write or sync failed, or the data directory is gone (`EX_IOERR`). Check the disk before the next start.
    DeviceFailed = 74,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
