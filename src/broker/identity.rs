//! Whose data directory this is, and how the broker's last run on it ended.
//!
//! `identity.toml` is written when a broker first uses the directory, and again whenever its format changes.
//! `life.toml` is replaced at each start and stop. It says under which boot of the kernel the broker ran, and whether
//! it stopped cleanly. A directory with `topics/` or a journal but without an identity never gets a new one: something
//! was lost, and starting over would lose the rest.
//!
//! A disk that has failed may take no more bytes. So while a broker runs, a synced file beside `life.toml` already says
//! that this run has failed, and only has to be renamed. A start under the same kernel finds the new name, even if the
//! device never received it. Under another kernel the page cache counts as lost anyway.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::ids::{BASE64_URL, BrokerId, Incarnation};
use crate::log::disk::{Disk, Open};
use crate::machine::controller::Level;
use crate::machine::controller::brokers::FOUNDER;
use crate::sync::{Mutex, order};

/// The newest format of a data directory that this binary reads and writes. A directory's format is the level of what
/// may be in it.
pub const FORMAT_VERSION: u32 = Level::NEWEST.0;
/// Added to the stored format while the write-ahead log may have records. Versions without one then refuse to start:
/// they would cut off what it has acknowledged.
const WITH_WAL: u32 = 1000;

/// What to do about an identity that is lost.
const PUT_BACK: &str = "put back a copy of it; nothing else says which broker this is. Unless the last stop was clean, \
                        add 1000 to a format_version below that, so that the write-ahead log is replayed";

/// No file of this module is larger.
const FILE_BYTES_MAX: usize = 64 << 10;
const IDENTITY: &str = "identity.toml";
const ANNOUNCED: &str = "arriving.toml";
const LIFE: &str = "life.toml";
const LIFE_NEW: &str = "life.toml.new";
const LOCK: &str = "LOCK";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process uses it.
    #[error("the data directory is in use by another process (its LOCK file is held)")]
    InUse,
    /// It is of a newer version.
    #[error(
        "the data directory has format {found}; this binary knows formats up to {FORMAT_VERSION}: use a newer ottla"
    )]
    TooNew {
        /// The directory's format.
        found: u32,
    },
    /// It belongs to another broker.
    #[error("the data directory belongs to broker {found}, but broker.id is {configured}")]
    OtherBroker {
        /// The directory's broker.
        found: BrokerId,
        /// The configured one.
        configured: BrokerId,
    },
    /// It belongs to another cluster.
    #[error("the data directory belongs to cluster {found:?}, but cluster.name is {configured:?}")]
    OtherCluster {
        /// The directory's cluster name.
        found: String,
        /// The configured one.
        configured: String,
    },
    /// Data without an identity.
    #[error(
        "the data directory holds {what} but no {IDENTITY}: it is damaged and is not founded anew; run `ottla repair`"
    )]
    Lost {
        /// What was found.
        what: &'static str,
    },
    /// A file that cannot be read.
    #[error("{file} in the data directory is damaged: {reason}; run `ottla repair`")]
    Damaged {
        /// The file.
        file: &'static str,
        /// What is wrong.
        reason: String,
    },
    /// Its format is being raised already.
    #[error("another upgrade is under way")]
    Busy,
    /// The operating system's error.
    #[error("{doing}: {source}")]
    Io {
        /// What was being done.
        doing: &'static str,
        /// The cause.
        source: io::Error,
    },
}

/// A data directory's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The format of everything in the directory.
    pub format_version: u32,
    /// The cluster's id: 22 characters, as Kafka prints it.
    pub cluster_id: String,
    /// The cluster's configured name.
    pub cluster_name: String,
    /// The broker's id.
    pub broker_id: i32,
    /// The directory's own id: a copied or replaced disk is noticed by it.
    pub directory_id: String,
    /// The incarnation of this broker's replica of the controller's group. The broker that created the cluster has 1.
    #[serde(default = "founder")]
    pub controller_incarnation: u64,
}

const fn founder() -> u64 {
    FOUNDER.0
}

impl Identity {
    /// The directory's id as bytes: the low 128 bits of its text.
    #[must_use]
    pub fn directory(&self) -> [u8; 16] {
        directory(&self.directory_id)
    }
}

/// A directory's id as bytes: the low 128 bits of its text.
#[must_use]
pub fn directory(id: &str) -> [u8; 16] {
    let mut bits = 0u128;
    for character in id.bytes() {
        let letter = BASE64_URL.iter().position(|it| *it == character);
        bits = (bits << 6) | u128::from(letter.map_or(0, |at| u8::try_from(at).expect("64 letters")));
    }
    bits.to_be_bytes()
}

/// The identity that an empty data directory gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The cluster's id.
    pub cluster_id: String,
    /// The directory's own id.
    pub directory_id: String,
    /// The incarnation of this broker's replica of the controller's group.
    pub controller: Incarnation,
    /// The cluster's level.
    pub level: Level,
}

impl Founding {
    /// Returns the identity of a cluster's first broker. `level` is the highest that all seeds know.
    pub(super) const fn new_cluster(cluster_id: String, directory_id: String, level: Level) -> Self {
        Self { cluster_id, directory_id, controller: FOUNDER, level }
    }
}

/// The state of one run of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LifeState {
    /// The broker runs, or ended without a clean stop.
    Running,
    /// It stopped cleanly: all logs are synced and have a checkpoint at their ends.
    Clean,
    /// A sync failed: what the page cache shows may not be on the device.
    Failed,
}

/// The record of the broker's last run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// The state of that run.
    pub state: LifeState,
    /// The kernel's boot id during the run: after another boot, unsynced writes are gone.
    pub boot_id: String,
}

/// The id of a directory whose broker has not joined a cluster yet.
#[derive(Debug, Serialize, Deserialize)]
struct Announced {
    directory_id: String,
}

/// An opened data directory.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    /// Whose directory it is.
    pub identity: Identity,
    /// How the last run ended; `None` if this is the first.
    pub last_life: Option<LastRun>,
    /// Held while the record of this run is changed.
    failure: Mutex<Failure, order::Life>,
    is_raising: AtomicBool,
    _lock: Box<dyn std::any::Any + Send + Sync>,
}

/// Whether the record can still come to say that this run has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Failure {
    /// There is nothing to record: `life.toml` is about an earlier run or a clean stop.
    #[default]
    Unwritten,
    /// The record of a failure lies ready as [`LIFE_NEW`].
    Ready,
    /// The failure was recorded.
    Told,
}

fn io_error(doing: &'static str) -> impl Fn(io::Error) -> IdentityError {
    move |source| IdentityError::Io { doing, source }
}

/// A data directory that an offline command has locked, and what is wrong with its own files.
pub struct Inspected {
    /// Files that cannot be read or are missing, and what to do about each.
    pub problems: Vec<String>,
    /// Whether the record of the last run cannot be read. After [`replace_life`] the next start reads back what it
    /// must.
    pub life_is_damaged: bool,
    _lock: Box<dyn std::any::Any + Send + Sync>,
}

/// Locks a data directory and checks its identity. Writes nothing.
///
/// # Errors
/// [`IdentityError::InUse`] while a broker runs on it. If the disk fails, or a newer version has written the directory.
pub fn inspect(disk: &Arc<dyn Disk>) -> Result<Inspected, IdentityError> {
    let lock = lock(disk)?;
    let mut problems = Vec::new();
    match read_identity(disk) {
        Ok(Some(identity)) if identity.format_version > FORMAT_VERSION => {
            return Err(IdentityError::TooNew { found: identity.format_version });
        }
        Ok(Some(_)) => {}
        Ok(None) => problems.push(format!("{IDENTITY} is missing: {PUT_BACK}")),
        Err(IdentityError::Damaged { reason, .. }) => {
            problems.push(format!("{IDENTITY} is damaged ({reason}): {PUT_BACK}"));
        }
        Err(error) => return Err(error),
    }
    let life_is_damaged = match read::<LastRun>(disk, LIFE) {
        Ok(_) => false,
        Err(IdentityError::Damaged { .. }) => true,
        Err(error) => return Err(error),
    };
    Ok(Inspected { problems, life_is_damaged, _lock: lock })
}

/// Replaces a damaged record of the last run, and keeps a copy. The new record promises neither a clean stop nor a
/// kernel whose page cache could still be there. Returns the copy's name.
///
/// # Errors
/// If the disk fails.
pub fn replace_life(disk: &Arc<dyn Disk>) -> Result<String, IdentityError> {
    let to = format!("{LIFE}.damaged");
    let copy = || -> io::Result<()> {
        let damaged = disk.open(LIFE, Open::ReadOnly)?;
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let read = damaged.read_at(0, &mut bytes)?;
        write_bytes(disk, &to, &bytes[..read])
    };
    copy().map_err(io_error("keep the damaged record of the last life"))?;
    // The record must exist: without one, the next start would take the directory for one that was never used.
    write(disk, LIFE, &LastRun { state: LifeState::Running, boot_id: String::new() })?;
    Ok(to)
}

fn lock(disk: &Arc<dyn Disk>) -> Result<Box<dyn std::any::Any + Send + Sync>, IdentityError> {
    disk.lock(LOCK).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => IdentityError::InUse,
        _ => IdentityError::Io { doing: "lock the data directory", source },
    })
}

impl DataDir {
    /// Locks the directory and reads its identity. An empty directory gets the identity `founding`.
    ///
    /// # Errors
    /// See [`IdentityError`]: each says what is wrong and what to do.
    pub fn open(
        disk: Arc<dyn Disk>,
        broker: BrokerId,
        cluster_name: &str,
        founding: Founding,
    ) -> Result<Self, IdentityError> {
        let lock = lock(&disk)?;
        let (identity, last_life) = match read_identity(&disk)? {
            Some(identity) => (identity, read::<LastRun>(&disk, LIFE)?),
            None => (found(&disk, broker, cluster_name, founding)?, None),
        };
        if identity.format_version > FORMAT_VERSION {
            return Err(IdentityError::TooNew { found: identity.format_version });
        }
        let found = BrokerId(identity.broker_id);
        if found != broker {
            return Err(IdentityError::OtherBroker { found, configured: broker });
        }
        if identity.cluster_name != cluster_name {
            let (found, configured) = (identity.cluster_name, cluster_name.to_owned());
            return Err(IdentityError::OtherCluster { found, configured });
        }
        let is_raising = AtomicBool::new(false);
        Ok(Self { disk, identity, last_life, failure: Mutex::default(), is_raising, _lock: lock })
    }

    /// Returns whether the last run ended cleanly. Then no log has to be read back.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.last_life.as_ref().is_some_and(|life| life.state == LifeState::Clean)
    }

    /// Returns whether unsynced writes of the last run may be gone: the kernel has booted since a stop that was not
    /// clean, or a sync failed.
    #[must_use]
    pub fn lost_page_cache(&self, boot_id: &str) -> bool {
        self.last_life.as_ref().is_some_and(|life| match life.state {
            LifeState::Clean => false,
            LifeState::Running => life.boot_id != boot_id,
            LifeState::Failed => true,
        })
    }

    /// Records durably that the directory may hold what a level adds. Versions that do not know it then refuse to
    /// start. Blocks.
    ///
    /// # Errors
    /// If the disk fails; [`IdentityError::Busy`] while another call is under way.
    pub fn raise(&self, to: Level) -> Result<(), IdentityError> {
        self.alone(|disk| change_format(disk, |format| format + to.0.saturating_sub(without_wal(format))))
    }

    /// As [`note_wal`], while the broker runs.
    pub(super) fn note_wal(&self, is_used: bool) -> Result<(), IdentityError> {
        self.alone(|disk| note_wal(disk, is_used))
    }

    /// Changes the identity. Two concurrent writers of the file would leave half of each.
    fn alone(&self, change: impl FnOnce(&Arc<dyn Disk>) -> Result<(), IdentityError>) -> Result<(), IdentityError> {
        if self.is_raising.swap(true, Ordering::SeqCst) {
            return Err(IdentityError::Busy);
        }
        let changed = change(&self.disk);
        self.is_raising.store(false, Ordering::SeqCst);
        changed
    }

    /// Records the state of this run durably. While the broker runs, the record of a failure lies ready as well.
    ///
    /// # Errors
    /// If the disk fails, or a sync has failed in this run.
    pub fn record(&self, state: LifeState, boot_id: &str) -> Result<(), IdentityError> {
        let mut failure = self.failure.lock();
        if *failure == Failure::Told {
            let source = io::Error::other("a sync has failed since the broker was started");
            return Err(IdentityError::Io { doing: "record how the broker ends", source });
        }
        *failure = Failure::Unwritten;
        write(&self.disk, LIFE, &LastRun { state, boot_id: boot_id.to_owned() })?;
        if state == LifeState::Running {
            let failed = toml(&LastRun { state: LifeState::Failed, boot_id: boot_id.to_owned() });
            write_beside(&self.disk, LIFE_NEW, failed.as_bytes()).map_err(io_error(WRITE))?;
            *failure = Failure::Ready;
        }
        Ok(())
    }

    /// Records that a sync has failed in this run, as well as a failing device allows.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn record_failure(&self) -> Result<(), IdentityError> {
        let mut failure = self.failure.lock();
        match std::mem::replace(&mut *failure, Failure::Told) {
            Failure::Ready => match self.disk.rename_after_failure(LIFE_NEW, LIFE) {
                // The directory was removed, and the record with it.
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && self.disk.open(LIFE, Open::ReadOnly).is_err() =>
                {
                    Ok(())
                }
                noted => noted.map_err(io_error(WRITE)),
            },
            // Before this run's first record, the last run counts as failed or left nothing unsynced. After a clean
            // stop, all is synced.
            Failure::Unwritten | Failure::Told => Ok(()),
        }
    }
}

fn found(
    disk: &Arc<dyn Disk>,
    broker: BrokerId,
    cluster_name: &str,
    founding: Founding,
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
    // The id is in the identity now.
    drop(disk.remove_file(ANNOUNCED));
    Ok(identity)
}

/// Returns the identity of a data directory, if it has one. Writes nothing.
///
/// # Errors
/// If the disk fails, the identity is damaged, or there is data without one.
pub fn stored(disk: &Arc<dyn Disk>) -> Result<Option<Identity>, IdentityError> {
    let identity = read_identity(disk)?;
    if identity.is_none() {
        check_empty(disk)?;
    }
    Ok(identity)
}

/// Returns the id of a directory that has no identity yet: the one that an earlier start has drawn, or else `drawn`.
/// The id is durable before another broker hears it. So a broker that restarts while its request to join is under way
/// asks again as the same.
///
/// # Errors
/// If the disk fails, or the file is damaged.
pub fn announce(disk: &Arc<dyn Disk>, drawn: &str) -> Result<String, IdentityError> {
    if let Some(earlier) = read::<Announced>(disk, ANNOUNCED)? {
        return Ok(earlier.directory_id);
    }
    write(disk, ANNOUNCED, &Announced { directory_id: drawn.to_owned() })?;
    Ok(drawn.to_owned())
}

/// Replaces the identity of a data directory.
///
/// # Errors
/// If the disk fails.
pub fn replace(disk: &Arc<dyn Disk>, identity: &Identity) -> Result<(), IdentityError> {
    write(disk, IDENTITY, identity)
}

/// Returns whether the write-ahead log may have records.
pub(super) fn uses_wal(disk: &Arc<dyn Disk>) -> Result<bool, IdentityError> {
    Ok(read::<Identity>(disk, IDENTITY)?.ok_or(IdentityError::Lost { what: "data" })?.format_version > WITH_WAL)
}

/// Records durably whether the write-ahead log may have records.
pub(super) fn note_wal(disk: &Arc<dyn Disk>, is_used: bool) -> Result<(), IdentityError> {
    change_format(disk, |format| without_wal(format) + if is_used { WITH_WAL } else { 0 })
}

/// Writes the identity even if it is the same: after kill -9, its name may be in the page cache only.
fn change_format(disk: &Arc<dyn Disk>, change: impl FnOnce(u32) -> u32) -> Result<(), IdentityError> {
    let stored = read::<Identity>(disk, IDENTITY)?.ok_or(IdentityError::Lost { what: "a running broker's data" })?;
    write(disk, IDENTITY, &Identity { format_version: change(stored.format_version), ..stored })?;
    // Keeps a block for the next change, which frees it first: a broker must start and stop on a full disk, too.
    let spare = disk.open(&format!("{IDENTITY}.new"), Open::New);
    drop(spare.and_then(|spare| spare.allocate(0, 1)));
    Ok(())
}

const fn without_wal(format: u32) -> u32 {
    if format > WITH_WAL { format - WITH_WAL } else { format }
}

fn read_identity(disk: &Arc<dyn Disk>) -> Result<Option<Identity>, IdentityError> {
    let stored = read::<Identity>(disk, IDENTITY)?;
    Ok(stored.map(|stored| Identity { format_version: without_wal(stored.format_version), ..stored }))
}

/// Fails if a directory without an identity holds data.
fn check_empty(disk: &Arc<dyn Disk>) -> Result<(), IdentityError> {
    let names = disk.list("").map_err(io_error("list the data directory"))?;
    for (name, what) in [("topics", "topics"), (crate::log::journal::JOURNAL, "a journal")] {
        if names.iter().any(|entry| entry.name == name) {
            return Err(IdentityError::Lost { what });
        }
    }
    Ok(())
}

fn read<T: for<'a> Deserialize<'a>>(disk: &Arc<dyn Disk>, file: &'static str) -> Result<Option<T>, IdentityError> {
    let damaged = |reason: String| IdentityError::Damaged { file, reason };
    let handle = match disk.open(file, Open::ReadOnly) {
        Ok(handle) => handle,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(IdentityError::Io { doing: "open the data directory's identity", source }),
    };
    let mut bytes = vec![0; FILE_BYTES_MAX];
    let length = handle.read_at(0, &mut bytes).map_err(io_error("read the data directory's identity"))?;
    bytes.truncate(length);
    let text = String::from_utf8(bytes).map_err(|error| damaged(error.to_string()))?;
    toml::from_str(&text).map(Some).map_err(|error| damaged(error.message().to_owned()))
}

const WRITE: &str = "write the data directory's identity";

fn toml<T: Serialize>(value: &T) -> String {
    toml::to_string(value).expect("plain structs have a TOML form")
}

/// Replaces a file as a whole: a power cut leaves the old one or the new one.
fn write<T: Serialize>(disk: &Arc<dyn Disk>, file: &'static str, value: &T) -> Result<(), IdentityError> {
    write_bytes(disk, file, toml(value).as_bytes()).map_err(io_error(WRITE))
}

/// Replaces a file as a whole, durably.
pub(super) fn write_bytes(disk: &Arc<dyn Disk>, file: &str, bytes: &[u8]) -> io::Result<()> {
    let new = format!("{file}.new");
    write_beside(disk, &new, bytes)?;
    disk.rename(&new, file)?;
    disk.sync_dir("")
}

/// Writes a new file whose bytes are durable, though not its name.
fn write_beside(disk: &Arc<dyn Disk>, new: &str, bytes: &[u8]) -> io::Result<()> {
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
    use super::*;
    use crate::ids::Incarnation;
    use crate::log::disk::mem_disk::MemDisk;

    #[test]
    fn who_starts_again_before_it_has_a_place_asks_for_it_as_the_same() {
        let memory = MemDisk::inline();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        assert_eq!(announce(&disk, "first").unwrap(), "first");
        memory.cut_power_now();
        let disk: Arc<dyn Disk> = Arc::new(memory.after_power_cut());
        let directory_id = announce(&disk, "second").unwrap();
        assert_eq!(directory_id, "first", "durable before it is told");
        let founding =
            Founding { cluster_id: "c".to_owned(), directory_id, controller: Incarnation(7), level: Level::FIRST };
        let home = DataDir::open(Arc::clone(&disk), BrokerId(1), "", founding).unwrap();
        assert_eq!(home.identity.directory_id, "first");
        let names = disk.list("").unwrap();
        assert!(names.iter().all(|entry| entry.name != ANNOUNCED), "it has a name now");
    }

    #[test]
    fn a_directory_whose_format_is_raising_stays_so_after_a_power_cut() {
        let memory = MemDisk::inline();
        let open = |disk: Arc<dyn Disk>, level| {
            let (cluster_id, directory_id) = ("c".to_owned(), "d".to_owned());
            DataDir::open(disk, BrokerId(1), "", Founding { cluster_id, directory_id, controller: FOUNDER, level })
        };
        let home = open(Arc::new(memory.clone()), Level::FIRST).unwrap();
        assert_eq!(home.identity.format_version, 1, "the first released version opens it");
        home.raise(Level(2)).unwrap();
        home.raise(Level(1)).unwrap();
        memory.cut_power_now();
        let disk: Arc<dyn Disk> = Arc::new(memory.after_power_cut());
        let raised = open(Arc::clone(&disk), Level::FIRST).unwrap();
        assert_eq!(raised.identity, Identity { format_version: 2, ..home.identity.clone() });
        drop(raised);
        write(&disk, IDENTITY, &Identity { format_version: FORMAT_VERSION + 1, ..home.identity.clone() }).unwrap();
        assert!(matches!(open(disk, Level::FIRST), Err(IdentityError::TooNew { .. })), "as an older version would");
    }

    fn open_first(memory: &MemDisk) -> Result<DataDir, IdentityError> {
        let founding = Founding::new_cluster("c".to_owned(), "d".to_owned(), Level::FIRST);
        DataDir::open(Arc::new(memory.clone()), BrokerId(1), "", founding)
    }

    #[test]
    fn the_format_keeps_older_versions_out_while_the_wal_is_used() -> Result<(), IdentityError> {
        let mut memory = MemDisk::inline();
        for (note, level, format) in [(true, 1, 1001), (true, 2, 1002), (true, 1, 1002), (false, 1, 2), (false, 2, 2)] {
            let home = open_first(&memory)?;
            home.note_wal(note)?;
            home.raise(Level(level))?;
            memory = memory.after_power_cut();
            let home = open_first(&memory)?;
            assert_eq!(read::<Identity>(&home.disk, IDENTITY)?.map(|it| it.format_version), Some(format));
            assert_eq!((uses_wal(&home.disk)?, home.identity.format_version), (note, format % 1000));
        }
        open_first(&memory).and_then(|home| change_format(&home.disk, |_| WITH_WAL + FORMAT_VERSION + 1))?;
        assert!(matches!(open_first(&memory), Err(IdentityError::TooNew { found }) if found == FORMAT_VERSION + 1));
        Ok(())
    }
}
