//! Replays and opens the write-ahead log (WAL). Both startup and the offline commands must replay
//! it before they read any log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::flaws::Flaws;
use ottla_flush::Flusher;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::Journal;
use ottla_log::wal;
use ottla_log::wal::{Wal, WalReplayReport};
use ottla_log::witness::Witness;
use tokio::sync::watch;

use crate::error::BrokerError;
use crate::identity;
use crate::identity::{DataDir, IdentityError};
use crate::tasks::{durably, stopped};

fn replay_error(source: io::Error) -> IdentityError {
    IdentityError::Io {
        doing: "replay the write-ahead log",
        source,
    }
}

/// Fails if the last run left records in the WAL, and one of its files is incomplete. No log shows
/// what it lacks then. Blocks on disk I/O.
pub(super) fn check_files(disk: &Arc<dyn Disk>) -> Result<(), IdentityError> {
    if !identity::uses_wal(disk)? {
        return Ok(());
    }
    let files = wal::incomplete_files(disk.as_ref()).map_err(replay_error)?;
    let Some(problem) = files.first() else {
        return Ok(());
    };
    Err(replay_error(io::Error::other(format!(
        "{problem}; the original may have the only copy of acknowledged records: put \
         it back, or accept their loss with `ottla repair --apply`"
    ))))
}

/// Replays the WAL if the last run left records in it, then marks it as empty. Blocks on disk I/O.
pub(super) fn replay(
    disk: &Arc<dyn Disk>,
    journal: &Journal,
    flaws: Flaws,
) -> Result<WalReplayReport, IdentityError> {
    check_files(disk)?;
    replay_present_files(disk, journal, flaws)
}

/// Like [`replay`], but accepts the loss of a file.
pub(super) fn replay_accepting_loss(
    disk: &Arc<dyn Disk>,
    journal: &Arc<Journal>,
) -> Result<WalReplayReport, IdentityError> {
    let files = wal::incomplete_files(disk.as_ref()).map_err(replay_error)?;
    let has_peers = |it: &Arc<Witness>| it.all_seen().next().is_some();
    // The replicas must not vote as if they had forgotten nothing (`reverted-votes`).
    if let Some(witness) = (journal.witness()).filter(|it| !files.is_empty() && has_peers(it)) {
        let mut witness = Arc::unwrap_or_clone(witness);
        witness.note_lost_entry();
        durably(|done| journal.put_witness(witness, done)).map_err(replay_error)?;
    }
    replay_present_files(disk, journal, Flaws::NONE)
}

fn replay_present_files(
    disk: &Arc<dyn Disk>,
    journal: &Journal,
    flaws: Flaws,
) -> Result<WalReplayReport, IdentityError> {
    if !identity::uses_wal(disk)? {
        return Ok(WalReplayReport::default());
    }
    let replayed = wal::replay(disk.as_ref(), journal, flaws).map_err(replay_error)?;
    // Mark the WAL as empty before any log is opened. A log may then be truncated and rewritten,
    // and a second replay would overwrite the new entries.
    identity::note_wal(disk, false)?;
    for damage in &replayed.damage {
        tracing::error!(
            damage,
            "the write-ahead log is corrupt; each partition with missing entries is reported when \
             its log is read"
        );
    }
    Ok(replayed)
}

/// Opens the WAL after [`replay`]. It stays paused until [`activate`] is called. Returns `None` if
/// the disk is full, in which case the broker runs without a WAL. Blocks on disk I/O.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    file_bytes: u64,
    epoch: u64,
    flaws: Flaws,
) -> Result<Option<Wal>, IdentityError> {
    let opened = Wal::open(Arc::clone(disk), file_bytes, epoch, flaws);
    let opened = opened.map_err(|source| IdentityError::Io {
        doing: "open the write-ahead log",
        source,
    });
    unless_full(opened.inspect(|wal| wal.set_paused(true)))
}

/// Marks the data directory as using the WAL, and unpauses the WAL. This is the last step of
/// startup, so that an older release can still open the directory until its migration.
pub(super) async fn activate(
    disk: &Arc<dyn Disk>,
    home: &Arc<DataDir>,
    flusher: &Flusher,
) -> Result<(), BrokerError> {
    let Some(wal) = flusher.wal() else {
        return Ok(());
    };
    wal.record_lengths();
    loop {
        let home = Arc::clone(home);
        match unless_full(on_disk(disk, Lane::Read, move || home.set_wal_in_use(true)).await?) {
            // A cluster version upgrade, started by another broker, is changing the identity file.
            Err(IdentityError::Busy) => tokio::time::sleep(Duration::from_millis(10)).await,
            noted => break wal.set_paused(noted?.is_none()),
        }
    }
    Ok(())
}

fn unless_full<T>(outcome: Result<T, IdentityError>) -> Result<Option<T>, IdentityError> {
    match outcome {
        Err(error) if is_full(&error) => {
            tracing::warn!(
                "not enough disk space for the write-ahead log: small writes will be slower until \
                 the broker restarts"
            );
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}

pub(super) fn is_full(error: &IdentityError) -> bool {
    matches!(error, IdentityError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
}

/// Ticks the pacer once per second. This has its own timer, so that deleted data is erased from
/// the WAL in time even when housekeeping is slow.
pub(super) async fn run_cleanup(flusher: Arc<Flusher>, mut stop: watch::Receiver<bool>) {
    while tokio::time::timeout(Duration::from_secs(1), stopped(&mut stop))
        .await
        .is_err()
    {
        flusher.tidy_wal();
    }
}
