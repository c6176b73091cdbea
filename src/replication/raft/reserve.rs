//! Reserves disk space for entries. This runs on the disk's thread pool, because creating a file or
//! allocating space can take as long as a sync.

use std::sync::Arc;

use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::{Log, LogError, has_reserve_left};

/// The kind of entry that disk space is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Client records, which must leave part of the disk free for commands.
    Records,
    /// State machine commands, including those that free space on a full disk.
    Commands,
}

/// Reserves space for `bytes` bytes of entries at the end of a log ([`Log::reserve`],
/// [`Log::reserve_command`]). Returns immediately if enough space is already reserved, which is the
/// common case.
///
/// # Errors
/// Fails if the disk is full or the log is closed or has failed.
pub async fn reserve(log: &Arc<Log>, bytes: u64, what: Purpose) -> Result<(), LogError> {
    if log.has_reserved(bytes) {
        return Ok(());
    }
    let own = Arc::clone(log);
    let make = move || match what {
        Purpose::Records => own.reserve(bytes),
        Purpose::Commands => own.reserve_command(bytes),
    };
    on_disk(&log.disk(), Lane::Write, make)
        .await
        .unwrap_or(Err(LogError::Closed))
}

/// Reserves space for a coordinator's records on a follower whose disk is full, using the disk's
/// emergency reserve if enough of it is left.
pub(super) async fn reserve_for_coordinator(log: &Arc<Log>, bytes: u64) -> Result<(), LogError> {
    let own = Arc::clone(log);
    let make = move || match has_reserve_left(own.disk().space()?, bytes) {
        true => own.reserve_command(bytes),
        false => Err(LogError::Full),
    };
    on_disk(&log.disk(), Lane::Write, make)
        .await
        .unwrap_or(Err(LogError::Closed))
}
