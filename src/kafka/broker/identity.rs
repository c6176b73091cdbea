//! Manages the files that identify a data directory and record how the broker's last run ended.
//!
//! `identity.toml` is written when a broker first uses the directory, and rewritten whenever the
//! format version changes. `life.toml` is replaced at every startup and shutdown. It records the
//! kernel's boot id and whether the broker shut down cleanly. A directory that contains `topics/`
//! or a journal but no identity is never reinitialized: files have been lost, and starting over
//! would lose the remaining data.
//!
//! A failed disk may not accept any more writes. A running broker therefore keeps a synced failure
//! record next to `life.toml`, so that recording a failure only takes a rename. If the machine has
//! not rebooted, the next start sees the rename even if it never reached the device. After a
//! reboot, the page cache is considered lost anyway.

pub(crate) mod file_names;
mod renewal;

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::ids::{BASE64_URL, BrokerId, Incarnation};
use ottla_base::sync::{Mutex, order};
use ottla_log::disk::{Disk, Open};
use ottla_state::metadata::ClusterVersion;
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use serde::{Deserialize, Serialize};

/// The newest data directory format that this binary can read and write. The format version is the
/// highest cluster version whose data the directory may contain.
pub const FORMAT_VERSION: u32 = ClusterVersion::NEWEST.0;
/// Added to the stored format version while the WAL may contain records. Releases without a WAL
/// then refuse to start, instead of discarding acknowledged writes.
const WITH_WAL: u32 = 1000;
/// Added to the stored format version while files may have the temporary names of a [`renewal`].
/// Older releases then refuse to start, instead of taking those files for lost.
const RENEWING: u32 = 2000;

/// The advice printed when `identity.toml` is missing or corrupt.
const RESTORE_ADVICE: &str = "restore it from a backup; no other file identifies this broker. \
                              Unless the last shutdown was clean, add 1000 to format_version if \
                              it is below 1000, so that the write-ahead log is replayed";

/// The maximum size of the files that this module reads.
const FILE_BYTES_MAX: usize = 64 << 10;
const IDENTITY: &str = "identity.toml";
const ANNOUNCED: &str = "arriving.toml";
const RUN_RECORD: &str = "life.toml";
const RUN_RECORD_NEW: &str = "life.toml.new";
const LOCK: &str = "LOCK";

/// An error that makes a data directory unusable.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process has locked the directory.
    #[error("the data directory is in use by another process (its LOCK file is held)")]
    InUse,
    /// The directory was written by a newer version of Ottla.
    #[error(
        "the data directory has format {found}; this binary supports formats up to \
         {FORMAT_VERSION}: use a newer ottla"
    )]
    TooNew {
        /// The format version of the directory.
        found: u32,
    },
    /// The directory belongs to another broker.
    #[error("the data directory belongs to broker {found}, but broker.id is {configured}")]
    OtherBroker {
        /// The broker id stored in the directory.
        found: BrokerId,
        /// The broker id in the configuration.
        configured: BrokerId,
    },
    /// The directory belongs to another cluster.
    #[error("the data directory belongs to cluster {found:?}, but cluster.name is {configured:?}")]
    OtherCluster {
        /// The cluster name stored in the directory.
        found: String,
        /// The cluster name in the configuration.
        configured: String,
    },
    /// The directory contains data but no identity file.
    #[error(
        "the data directory contains {what} but no {IDENTITY}: refusing to reinitialize a corrupt \
         directory; run `ottla repair`"
    )]
    Lost {
        /// A description of the data that was found.
        what: &'static str,
    },
    /// A file cannot be parsed.
    #[error("{file} in the data directory is corrupt: {reason}; run `ottla repair`")]
    Damaged {
        /// The file name.
        file: &'static str,
        /// The parse error.
        reason: String,
    },
    /// Another task is already changing the directory's format version.
    #[error("another upgrade is in progress")]
    Busy,
    /// An I/O operation failed.
    #[error("{doing}: {source}")]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// A data directory's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The on-disk format version of the directory.
    pub format_version: u32,
    /// The cluster id, in Kafka's 22-character format.
    pub cluster_id: String,
    /// The cluster's configured name.
    pub cluster_name: String,
    /// The broker's id.
    pub broker_id: i32,
    /// The unique id of this directory, used to detect a copied or replaced disk.
    pub directory_id: String,
    /// The incarnation of this broker's controller replica. It is 1 on the broker that bootstrapped
    /// the cluster.
    #[serde(default = "bootstrap_incarnation")]
    pub controller_incarnation: u64,
}

const fn bootstrap_incarnation() -> u64 {
    BOOTSTRAP_INCARNATION.0
}

impl Identity {
    /// Returns the directory id as 16 bytes: the low 128 bits of the base64 string.
    #[must_use]
    pub fn directory(&self) -> [u8; 16] {
        directory(&self.directory_id)
    }
}

/// Decodes a base64 directory id and returns its low 128 bits.
#[must_use]
pub fn directory(id: &str) -> [u8; 16] {
    let mut bits = 0u128;
    for character in id.bytes() {
        let letter = BASE64_URL.iter().position(|it| *it == character);
        bits = (bits << 6)
            | u128::from(
                letter.map_or(0, |at| u8::try_from(at).expect("a base64 digit fits in u8")),
            );
    }
    bits.to_be_bytes()
}

/// The identity with which an empty data directory is initialized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialIdentity {
    /// The cluster's id.
    pub cluster_id: String,
    /// The unique id of the directory.
    pub directory_id: String,
    /// The incarnation of this broker's controller replica.
    pub controller: Incarnation,
    /// The cluster version.
    pub level: ClusterVersion,
}

impl InitialIdentity {
    /// Returns the identity for the broker that bootstraps a cluster. `level` is the highest
    /// cluster version that all seeds support.
    pub(super) const fn new_cluster(
        cluster_id: String,
        directory_id: String,
        level: ClusterVersion,
    ) -> Self {
        Self {
            cluster_id,
            directory_id,
            controller: BOOTSTRAP_INCARNATION,
            level,
        }
    }
}

/// The state of one run of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    /// The broker is running, or exited without a clean shutdown.
    Running,
    /// The broker shut down cleanly: every log is synced and has a checkpoint at its end.
    Clean,
    /// A sync failed, so data in the page cache may not be on the device.
    Failed,
}

/// The record of the broker's last run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// The state in which the run was last recorded.
    pub state: RunState,
    /// The kernel's boot id during the run. If the machine has rebooted since, unsynced writes are
    /// lost.
    pub boot_id: String,
}

/// The contents of `arriving.toml`: the directory id of a broker that has not joined a cluster yet.
#[derive(Debug, Serialize, Deserialize)]
struct PendingIdentity {
    directory_id: String,
}

/// An opened data directory.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    /// The broker and cluster that the directory belongs to.
    pub identity: Identity,
    /// How the last run ended, or `None` if this is the first run.
    pub last_life: Option<LastRun>,
    /// The state of the failure record. The lock is held while `life.toml` is updated.
    failure: Mutex<FailureRecord, order::Life>,
    is_raising: AtomicBool,
    _lock: Box<dyn std::any::Any + Send + Sync>,
}

/// The state of the pre-written record that marks the current run as failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FailureRecord {
    /// No failure record is needed, because `life.toml` describes an earlier run or a clean
    /// shutdown.
    #[default]
    Unwritten,
    /// The failure record is written to [`RUN_RECORD_NEW`] and only needs to be renamed.
    Ready,
    /// The failure was recorded.
    Told,
}

fn io_error(doing: &'static str) -> impl Fn(io::Error) -> IdentityError {
    move |source| IdentityError::Io { doing, source }
}

/// A data directory locked by an offline command, with the problems found in `identity.toml` and
/// `life.toml`.
pub struct InspectedDataDir {
    /// One message for each missing or corrupt file, including how to fix it.
    pub problems: Vec<String>,
    /// Whether `life.toml` is corrupt. After [`replace_run_record`] replaces the file, the next
    /// start runs crash recovery.
    pub life_is_damaged: bool,
    _lock: Box<dyn std::any::Any + Send + Sync>,
}

/// Locks a data directory and checks its identity. Modifies it only to undo the renames of a startup
/// that was interrupted after a failed sync.
///
/// # Errors
/// Returns [`IdentityError::InUse`] if a broker is running on the directory. Also fails on a disk
/// error, or if a newer version wrote the directory.
pub fn inspect(disk: &Arc<dyn Disk>) -> Result<InspectedDataDir, IdentityError> {
    let lock = lock(disk)?;
    let mut problems = Vec::new();
    match read_identity(disk) {
        Ok(Some(identity)) if identity.format_version > FORMAT_VERSION => {
            return Err(IdentityError::TooNew {
                found: identity.format_version,
            });
        }
        Ok(Some(_)) => {}
        Ok(None) => problems.push(format!("{IDENTITY} is missing: {RESTORE_ADVICE}")),
        Err(IdentityError::Damaged { reason, .. }) => {
            problems.push(format!(
                "{IDENTITY} is corrupt ({reason}): {RESTORE_ADVICE}"
            ));
        }
        Err(error) => return Err(error),
    }
    let (life, life_is_damaged) = match read::<LastRun>(disk, RUN_RECORD) {
        Ok(life) => (life, false),
        Err(IdentityError::Damaged { .. }) => (None, true),
        Err(error) => return Err(error),
    };
    if may_have_failed(life.as_ref()) {
        renewal::restore(disk.as_ref()).map_err(io_error(RENEW))?;
    }
    Ok(InspectedDataDir {
        problems,
        life_is_damaged,
        _lock: lock,
    })
}

/// Replaces a corrupt `life.toml`, keeps a copy of it, and returns the name of the copy. The new
/// record makes the next start assume an unclean shutdown followed by a reboot.
///
/// # Errors
/// Fails on a disk error.
pub fn replace_run_record(disk: &Arc<dyn Disk>) -> Result<String, IdentityError> {
    let to = format!("{RUN_RECORD}.damaged");
    let copy = || -> io::Result<()> {
        let damaged = disk.open(RUN_RECORD, Open::ReadOnly)?;
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let read = damaged.read_at(0, &mut bytes)?;
        write_bytes(disk, &to, &bytes[..read])
    };
    copy().map_err(io_error("keep a copy of the corrupt life.toml"))?;
    // Write a new record instead of deleting the file. Without one, the next start would treat the
    // directory as never used.
    write(
        disk,
        RUN_RECORD,
        &LastRun {
            state: RunState::Running,
            boot_id: String::new(),
        },
    )?;
    Ok(to)
}

/// Returns whether a sync may have failed in the last run. A first startup cannot record that.
fn may_have_failed(life: Option<&LastRun>) -> bool {
    life.is_none_or(|life| life.state == RunState::Failed)
}

fn lock(disk: &Arc<dyn Disk>) -> Result<Box<dyn std::any::Any + Send + Sync>, IdentityError> {
    disk.lock(LOCK).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => IdentityError::InUse,
        _ => IdentityError::Io {
            doing: "lock the data directory",
            source,
        },
    })
}

impl DataDir {
    /// Locks the directory and reads its identity. An empty directory is initialized with the
    /// identity in `founding`. After a failed sync, makes all directory entries durable.
    ///
    /// # Errors
    /// Fails if the directory is locked, corrupt, too new, or belongs to another broker or cluster.
    /// See [`IdentityError`].
    pub fn open(
        disk: Arc<dyn Disk>,
        broker: BrokerId,
        cluster_name: &str,
        founding: InitialIdentity,
    ) -> Result<Self, IdentityError> {
        let lock = lock(&disk)?;
        let stored = read_identity(&disk)?;
        let is_new = stored.is_none();
        let (identity, last_life) = match stored {
            Some(identity) => (identity, read::<LastRun>(&disk, RUN_RECORD)?),
            None => (
                create_identity(&disk, broker, cluster_name, founding)?,
                None,
            ),
        };

        if identity.format_version > FORMAT_VERSION {
            return Err(IdentityError::TooNew {
                found: identity.format_version,
            });
        }
        let found = BrokerId(identity.broker_id);
        if found != broker {
            return Err(IdentityError::OtherBroker {
                found,
                configured: broker,
            });
        }
        if identity.cluster_name != cluster_name {
            let (found, configured) = (identity.cluster_name, cluster_name.to_owned());
            return Err(IdentityError::OtherCluster { found, configured });
        }

        if !is_new && may_have_failed(last_life.as_ref()) {
            // The failure must be durable first, so that the next start resumes the renewal.
            if let Some(life) = &last_life {
                write(&disk, RUN_RECORD, life)?;
            }
            change_format(&disk, |format| without_renewal(format) + RENEWING)?;
            renewal::renew(disk.as_ref()).map_err(io_error(RENEW))?;
            change_format(&disk, without_renewal)?;
        }

        let is_raising = AtomicBool::new(false);
        Ok(Self {
            disk,
            identity,
            last_life,
            failure: Mutex::default(),
            is_raising,
            _lock: lock,
        })
    }

    /// Returns whether the last run shut down cleanly, in which case the logs need no crash
    /// recovery.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.last_life
            .as_ref()
            .is_some_and(|life| life.state == RunState::Clean)
    }

    /// Returns whether unsynced writes from the last run may be lost. That is the case after a
    /// failed sync, or after an unclean shutdown followed by a reboot.
    #[must_use]
    pub fn lost_page_cache(&self, boot_id: &str) -> bool {
        self.last_life
            .as_ref()
            .is_some_and(|life| match life.state {
                RunState::Clean => false,
                RunState::Running => life.boot_id != boot_id,
                RunState::Failed => true,
            })
    }

    /// Durably raises the directory's format to the cluster version `to`. Releases that do not
    /// support that version then refuse to start. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails on a disk error, or with [`IdentityError::Busy`] if another format change is in
    /// progress.
    pub fn raise(&self, to: ClusterVersion) -> Result<(), IdentityError> {
        self.with_identity_lock(|disk| {
            change_format(disk, |format| {
                format + to.0.saturating_sub(without_wal(format))
            })
        })
    }

    /// Calls [`note_wal`] on a running broker, guarding against concurrent format changes.
    pub(super) fn set_wal_in_use(&self, is_used: bool) -> Result<(), IdentityError> {
        self.with_identity_lock(|disk| note_wal(disk, is_used))
    }

    /// Runs `change` with exclusive access to the identity file, because two concurrent writers
    /// would corrupt it.
    fn with_identity_lock(
        &self,
        change: impl FnOnce(&Arc<dyn Disk>) -> Result<(), IdentityError>,
    ) -> Result<(), IdentityError> {
        if self.is_raising.swap(true, Ordering::SeqCst) {
            return Err(IdentityError::Busy);
        }
        let changed = change(&self.disk);
        self.is_raising.store(false, Ordering::SeqCst);
        changed
    }

    /// Durably records the state of this run in `life.toml`. For a running broker, also pre-writes
    /// the failure record.
    ///
    /// # Errors
    /// Fails on a disk error, or if a sync has already failed in this run.
    pub fn record(&self, state: RunState, boot_id: &str) -> Result<(), IdentityError> {
        let mut failure = self.failure.lock();
        if *failure == FailureRecord::Told {
            let source = io::Error::other("a sync has failed since the broker was started");
            return Err(IdentityError::Io {
                doing: "record the broker's run state",
                source,
            });
        }
        *failure = FailureRecord::Unwritten;
        write(
            &self.disk,
            RUN_RECORD,
            &LastRun {
                state,
                boot_id: boot_id.to_owned(),
            },
        )?;
        if state == RunState::Running {
            *failure = self.write_failure_record(boot_id)?;
        }
        Ok(())
    }

    /// After a crash, pre-writes the failure record, because recovery syncs directories before
    /// [`Self::record`] is called.
    pub(super) fn prepare_recovery(&self, boot_id: &str) -> Result<(), IdentityError> {
        if self.last_life.as_ref().map(|life| life.state) == Some(RunState::Running) {
            let ready = self.write_failure_record(boot_id)?;
            *self.failure.lock() = ready;
        }
        Ok(())
    }

    fn write_failure_record(&self, boot_id: &str) -> Result<FailureRecord, IdentityError> {
        let failed = toml(&LastRun {
            state: RunState::Failed,
            boot_id: boot_id.to_owned(),
        });
        write_synced_file(&self.disk, RUN_RECORD_NEW, failed.as_bytes())
            .map_err(io_error(WRITE))?;
        Ok(FailureRecord::Ready)
    }

    /// Records the failure if a step of startup or shutdown failed because of a sync. Blocks.
    pub(super) fn record_if_sync_failed(&self) {
        // After a failed sync, the disk rejects all others.
        if self.disk.sync_dir("").is_err() {
            drop(self.record_failure());
        }
    }

    /// Records that a sync has failed in this run. This is best effort, because the device is
    /// failing.
    ///
    /// # Errors
    /// Fails if the failure record cannot be renamed into place.
    pub fn record_failure(&self) -> Result<(), IdentityError> {
        let mut failure = self.failure.lock();
        match std::mem::replace(&mut *failure, FailureRecord::Told) {
            FailureRecord::Ready => {
                match self.disk.rename_after_failure(RUN_RECORD_NEW, RUN_RECORD) {
                    // The data directory was deleted, so there is nothing left to mark as failed.
                    Err(error)
                        if error.kind() == io::ErrorKind::NotFound
                            && self.disk.open(RUN_RECORD, Open::ReadOnly).is_err() =>
                    {
                        Ok(())
                    }
                    noted => noted.map_err(io_error(WRITE)),
                }
            }
            // Nothing to record. Until this run first writes `life.toml`, the previous run is
            // either already treated as failed or left no unsynced data. After a clean shutdown,
            // all data is synced.
            FailureRecord::Unwritten | FailureRecord::Told => Ok(()),
        }
    }
}

fn create_identity(
    disk: &Arc<dyn Disk>,
    broker: BrokerId,
    cluster_name: &str,
    founding: InitialIdentity,
) -> Result<Identity, IdentityError> {
    check_empty(disk)?;
    let identity = Identity {
        format_version: founding.level.0,
        cluster_id: founding.cluster_id,
        cluster_name: cluster_name.to_owned(),
        broker_id: broker.0,
        directory_id: founding.directory_id,
        controller_incarnation: founding.controller.0,
    };
    write(disk, IDENTITY, &identity)?;
    // The directory id is now stored in `identity.toml`.
    drop(disk.remove_file(ANNOUNCED));
    Ok(identity)
}

/// Returns the identity of a data directory, or `None` if the directory is empty. Does not modify
/// the directory.
///
/// # Errors
/// Fails on a disk error, if the identity file is corrupt, or if the directory has data but no
/// identity.
pub fn stored(disk: &Arc<dyn Disk>) -> Result<Option<Identity>, IdentityError> {
    let identity = read_identity(disk)?;
    if identity.is_none() {
        check_empty(disk)?;
    }
    Ok(identity)
}

/// Returns the id for a directory that has no identity yet: the id generated by an earlier start if
/// there is one, otherwise `drawn`.
///
/// The id is made durable before it is sent to other brokers, so a broker that restarts during a
/// join retries with the same id.
///
/// # Errors
/// Fails on a disk error, or if `arriving.toml` is corrupt.
pub fn announce(disk: &Arc<dyn Disk>, drawn: &str) -> Result<String, IdentityError> {
    if let Some(earlier) = read::<PendingIdentity>(disk, ANNOUNCED)? {
        return Ok(earlier.directory_id);
    }
    write(
        disk,
        ANNOUNCED,
        &PendingIdentity {
            directory_id: drawn.to_owned(),
        },
    )?;
    Ok(drawn.to_owned())
}

/// Replaces the identity of a data directory.
///
/// # Errors
/// Fails on a disk error.
pub fn replace(disk: &Arc<dyn Disk>, identity: &Identity) -> Result<(), IdentityError> {
    write(disk, IDENTITY, identity)
}

/// Durably changes the incarnation of the broker's controller replica.
pub(super) fn set_controller_incarnation(
    disk: &Arc<dyn Disk>,
    incarnation: Incarnation,
) -> Result<(), IdentityError> {
    let stored = read::<Identity>(disk, IDENTITY)?.ok_or(IdentityError::Lost { what: "data" })?;
    let controller_incarnation = incarnation.0;
    write(
        disk,
        IDENTITY,
        &Identity {
            controller_incarnation,
            ..stored
        },
    )
}

/// Returns whether the write-ahead log may have records.
pub(super) fn uses_wal(disk: &Arc<dyn Disk>) -> Result<bool, IdentityError> {
    let stored = read::<Identity>(disk, IDENTITY)?.ok_or(IdentityError::Lost { what: "data" })?;
    Ok(without_renewal(stored.format_version) > WITH_WAL)
}

/// Durably records whether the write-ahead log may contain records.
pub(super) fn note_wal(disk: &Arc<dyn Disk>, is_used: bool) -> Result<(), IdentityError> {
    change_format(disk, |format| {
        without_wal(format) + if is_used { WITH_WAL } else { 0 }
    })
}

/// Updates the format version in `identity.toml`. The file is rewritten even if the version is
/// unchanged, because after `kill -9` its directory entry may exist only in the page cache.
fn change_format(
    disk: &Arc<dyn Disk>,
    change: impl FnOnce(u32) -> u32,
) -> Result<(), IdentityError> {
    let stored = read::<Identity>(disk, IDENTITY)?.ok_or(IdentityError::Lost {
        what: "a running broker's data",
    })?;
    write(
        disk,
        IDENTITY,
        &Identity {
            format_version: change(stored.format_version),
            ..stored
        },
    )?;
    // Reserve a disk block that the next update frees before writing, so that the broker can start
    // and stop on a full disk.
    let spare = disk.open(&format!("{IDENTITY}.new"), Open::New);
    drop(spare.and_then(|spare| spare.allocate(0, 1)));
    Ok(())
}

const fn without_renewal(format: u32) -> u32 {
    if format > RENEWING {
        format - RENEWING
    } else {
        format
    }
}

const fn without_wal(format: u32) -> u32 {
    let format = without_renewal(format);
    if format > WITH_WAL {
        format - WITH_WAL
    } else {
        format
    }
}

fn read_identity(disk: &Arc<dyn Disk>) -> Result<Option<Identity>, IdentityError> {
    let stored = read::<Identity>(disk, IDENTITY)?;
    Ok(stored.map(|stored| Identity {
        format_version: without_wal(stored.format_version),
        ..stored
    }))
}

/// Fails if a directory without an identity holds data.
fn check_empty(disk: &Arc<dyn Disk>) -> Result<(), IdentityError> {
    let names = disk.list("").map_err(io_error("list the data directory"))?;
    for (name, what) in [
        ("topics", "topics"),
        (ottla_log::journal::JOURNAL, "a journal"),
    ] {
        if names.iter().any(|entry| entry.name == name) {
            return Err(IdentityError::Lost { what });
        }
    }
    Ok(())
}

pub(super) fn read<T: for<'a> Deserialize<'a>>(
    disk: &Arc<dyn Disk>,
    file: &'static str,
) -> Result<Option<T>, IdentityError> {
    let damaged = |reason: String| IdentityError::Damaged { file, reason };
    let handle = match disk.open(file, Open::ReadOnly) {
        Ok(handle) => handle,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(IdentityError::Io {
                doing: "open the data directory's identity",
                source,
            });
        }
    };
    let mut bytes = vec![0; FILE_BYTES_MAX];
    let length = handle
        .read_at(0, &mut bytes)
        .map_err(io_error("read the data directory's identity"))?;
    bytes.truncate(length);
    let text = String::from_utf8(bytes).map_err(|error| damaged(error.to_string()))?;
    toml::from_str(&text)
        .map(Some)
        .map_err(|error| damaged(error.message().to_owned()))
}

const WRITE: &str = "write the data directory's identity";
const RENEW: &str = "rewrite the directory entries after a failed sync";

fn toml<T: Serialize>(value: &T) -> String {
    toml::to_string(value).expect("a plain struct serializes to TOML")
}

/// Atomically replaces a TOML file: after a power loss, either the old or the new version exists.
fn write<T: Serialize>(
    disk: &Arc<dyn Disk>,
    file: &'static str,
    value: &T,
) -> Result<(), IdentityError> {
    write_bytes(disk, file, toml(value).as_bytes()).map_err(io_error(WRITE))
}

/// Atomically and durably replaces the contents of a file.
pub(super) fn write_bytes(disk: &Arc<dyn Disk>, file: &str, bytes: &[u8]) -> io::Result<()> {
    let new = format!("{file}.new");
    write_synced_file(disk, &new, bytes)?;
    disk.rename(&new, file)?;
    disk.sync_dir("")
}

/// Creates a file and syncs its contents, but not its directory entry.
fn write_synced_file(disk: &Arc<dyn Disk>, new: &str, bytes: &[u8]) -> io::Result<()> {
    match disk.remove_file(new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let handle = disk.open(new, Open::New)?;
    handle.write_at(0, &[IoSlice::new(bytes)])?;
    handle.sync()
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::Incarnation;
    use ottla_log::disk::mem_disk::MemDisk;

    use super::*;

    #[test]
    fn a_broker_that_restarts_before_joining_keeps_its_directory_id() {
        let memory = MemDisk::inline();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        assert_eq!(announce(&disk, "first").unwrap(), "first");
        memory.cut_power_now();
        let disk: Arc<dyn Disk> = Arc::new(memory.after_power_cut());
        let directory_id = announce(&disk, "second").unwrap();
        assert_eq!(
            directory_id, "first",
            "the id must be durable before it is returned"
        );
        let founding = InitialIdentity {
            cluster_id: "c".to_owned(),
            directory_id,
            controller: Incarnation(7),
            level: ClusterVersion::FIRST,
        };
        let home = DataDir::open(Arc::clone(&disk), BrokerId(1), "", founding).unwrap();
        assert_eq!(home.identity.directory_id, "first");
        let names = disk.list("").unwrap();
        assert!(
            names.iter().all(|entry| entry.name != ANNOUNCED),
            "arriving.toml must be removed once the identity exists"
        );
    }

    #[test]
    fn a_format_version_upgrade_survives_a_power_failure() {
        let memory = MemDisk::inline();
        let open = |disk: Arc<dyn Disk>, level| {
            let (cluster_id, directory_id) = ("c".to_owned(), "d".to_owned());
            DataDir::open(
                disk,
                BrokerId(1),
                "",
                InitialIdentity {
                    cluster_id,
                    directory_id,
                    controller: BOOTSTRAP_INCARNATION,
                    level,
                },
            )
        };
        let home = open(Arc::new(memory.clone()), ClusterVersion::FIRST).unwrap();
        assert_eq!(
            home.identity.format_version, 1,
            "the first release must be able to open the directory"
        );
        home.raise(ClusterVersion(2)).unwrap();
        home.raise(ClusterVersion(1)).unwrap();
        memory.cut_power_now();
        let disk: Arc<dyn Disk> = Arc::new(memory.after_power_cut());
        let raised = open(Arc::clone(&disk), ClusterVersion::FIRST).unwrap();
        assert_eq!(
            raised.identity,
            Identity {
                format_version: 2,
                ..home.identity.clone()
            }
        );
        drop(raised);
        write(
            &disk,
            IDENTITY,
            &Identity {
                format_version: FORMAT_VERSION + 1,
                ..home.identity.clone()
            },
        )
        .unwrap();
        assert!(
            matches!(
                open(disk, ClusterVersion::FIRST),
                Err(IdentityError::TooNew { .. })
            ),
            "a newer format must be rejected"
        );
    }

    fn open_first(memory: &MemDisk) -> Result<DataDir, IdentityError> {
        let founding =
            InitialIdentity::new_cluster("c".to_owned(), "d".to_owned(), ClusterVersion::FIRST);
        DataDir::open(Arc::new(memory.clone()), BrokerId(1), "", founding)
    }

    #[test]
    fn the_format_version_locks_out_older_releases_while_the_wal_is_in_use()
    -> Result<(), IdentityError> {
        let mut memory = MemDisk::inline();
        for (note, level, format) in [
            (true, 1, 1001),
            (true, 2, 1002),
            (true, 1, 1002),
            (false, 1, 2),
            (false, 2, 2),
        ] {
            let home = open_first(&memory)?;
            home.set_wal_in_use(note)?;
            home.raise(ClusterVersion(level))?;
            memory = memory.after_power_cut();
            let home = open_first(&memory)?;
            assert_eq!(
                read::<Identity>(&home.disk, IDENTITY)?.map(|it| it.format_version),
                Some(format)
            );
            assert_eq!(
                (uses_wal(&home.disk)?, home.identity.format_version),
                (note, format % 1000)
            );
        }
        open_first(&memory)
            .and_then(|home| change_format(&home.disk, |_| WITH_WAL + FORMAT_VERSION + 1))?;
        assert!(
            matches!(open_first(&memory), Err(IdentityError::TooNew { found }) if found == FORMAT_VERSION + 1)
        );
        Ok(())
    }
}
