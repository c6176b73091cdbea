//! The exit codes of all commands.

use std::process::ExitCode;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// 0: the command succeeded.
    Done = 0,
    /// 1: the command failed.
    Failed = 1,
    /// 2: the arguments or the configuration are invalid.
    Usage = 2,
    /// 3: no broker was reachable, or none responded in time.
    Unreachable = 3,
    /// 4: the topic, partition, group, transactional id, user, ACL, quota or schema is missing.
    NotFound = 4,
    /// 5: a check found no problem, but could not read everything.
    Incomplete = 5,
    /// 6: a dry run of `ottla apply` found differences.
    Drift = 6,
    /// 70: the broker hit a bug or hung, and terminated itself (`EX_SOFTWARE`). Restart the broker.
    Broken = 70,
    /// 74: a write or sync failed, or the data directory is gone (`EX_IOERR`). Check the disk
    /// before the next start.
    DeviceFailed = 74,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
