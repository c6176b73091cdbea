//! Reserves disk space for entries, on the disk's threads: a new file, or more space, may take as long as a sync.

use std::sync::Arc;

use super::blocking::on_disk;
use crate::log::disk::Lane;
use crate::log::{Log, LogError, has_reserve_left};

/// What the space is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Clients' records. They leave some of the disk to commands.
    Records,
    /// Commands alone. Those that free space on a full disk are among them.
    Commands,
}

/// Reserves space for `bytes` bytes of entries at a log's end ([`Log::reserve`], [`Log::reserve_command`]). Returns at
/// once if the space is there already, as it is for nearly every entry.
///
/// # Errors
/// Those of the log.
pub async fn reserve(log: &Arc<Log>, bytes: u64, what: Purpose) -> Result<(), LogError> {
    if log.has_reserved(bytes) {
        return Ok(());
    }
    let own = Arc::clone(log);
    let make = move || match what {
        Purpose::Records => own.reserve(bytes),
        Purpose::Commands => own.reserve_command(bytes),
    };
    on_disk(&log.disk(), Lane::Write, make).await.unwrap_or(Err(LogError::Closed))
}

/// Reserves space on a follower for a coordinator's records that found none, if enough of the reserve is left.
pub(super) async fn reserve_for_coordinator(log: &Arc<Log>, bytes: u64) -> Result<(), LogError> {
    let own = Arc::clone(log);
    let make = move || match has_reserve_left(own.disk().space()?, bytes) {
        true => own.reserve_command(bytes),
        false => Err(LogError::Full),
    };
    on_disk(&log.disk(), Lane::Write, make).await.unwrap_or(Err(LogError::Closed))
}
