//! The write-ahead log at a start, and for commands that work on a data directory: it is replayed before a log is read.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::error::BrokerError;
use super::identity::{self, DataDir, IdentityError};
use super::tasks::stopped;
use crate::flaws::Flaws;
use crate::log::disk::{Disk, Lane};
use crate::log::journal::Journal;
use crate::log::wal::{self, Replayed, Wal};
use crate::raft::Flusher;
use crate::raft::blocking::on_disk;

/// Replays the write-ahead log if the last run has left records in it, and notes that it has none. Blocks.
pub(super) fn replay(disk: &Arc<dyn Disk>, journal: &Journal, flaws: Flaws) -> Result<Replayed, IdentityError> {
    if !identity::uses_wal(disk)? {
        return Ok(Replayed::default());
    }
    let replayed = wal::replay(disk.as_ref(), journal, flaws);
    let replayed = replayed.map_err(|source| IdentityError::Io { doing: "replay the write-ahead log", source })?;
    // Before a log is opened, which may cut its files and give their places to other entries.
    identity::note_wal(disk, false)?;
    for damage in &replayed.damage {
        tracing::error!(
            damage,
            "the write-ahead log is damaged; each partition that lacks entries is named when it is read"
        );
    }
    Ok(replayed)
}

/// Opens the write-ahead log after [`replay`], paused until [`activate`]. On a full disk the broker does without it. Blocks.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    file_bytes: u64,
    epoch: u64,
    flaws: Flaws,
) -> Result<Option<Wal>, IdentityError> {
    let opened = Wal::open(Arc::clone(disk), file_bytes, epoch, flaws);
    let opened = opened.map_err(|source| IdentityError::Io { doing: "open the write-ahead log", source });
    unless_full(opened.inspect(|wal| wal.set_paused(true)))
}

/// Marks the data directory as one with a write-ahead log, and lets that accept frames. This is the last step of a start,
/// so that a start that fails leaves a directory that versions without a write-ahead log can open.
pub(super) async fn activate(disk: &Arc<dyn Disk>, home: &Arc<DataDir>, flusher: &Flusher) -> Result<(), BrokerError> {
    let Some(wal) = flusher.wal() else { return Ok(()) };
    loop {
        let home = Arc::clone(home);
        match unless_full(on_disk(disk, Lane::Read, move || home.note_wal(true)).await?) {
            // Another broker is raising the cluster's level.
            Err(IdentityError::Busy) => tokio::time::sleep(Duration::from_millis(10)).await,
            noted => break wal.set_paused(noted?.is_none()),
        }
    }
    Ok(())
}

fn unless_full<T>(outcome: Result<T, IdentityError>) -> Result<Option<T>, IdentityError> {
    match outcome {
        Err(error) if is_full(&error) => {
            tracing::warn!("the disk has no room for the write-ahead log: small writes are slower until a restart");
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}

pub(super) fn is_full(error: &IdentityError) -> bool {
    matches!(error, IdentityError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
}

/// Has its own timer, because the bound on erasure must hold while housekeeping is slow.
pub(super) async fn keep_tidy(flusher: Arc<Flusher>, mut stop: watch::Receiver<bool>) {
    while tokio::time::timeout(Duration::from_secs(1), stopped(&mut stop)).await.is_err() {
        flusher.tidy_wal();
    }
}
