//! A test fixture with three logs and a WAL on an in-memory disk, and a model of the appended and
//! acknowledged entries.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{LogId, PartitionId, PartitionIndex, RaftIndex};

use super::{FILES, Wal, WalReplayReport, replay};
use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, Open};
use crate::entry::EntryBody;
use crate::journal::Journal;
use crate::name::{directory, parents};
use crate::test_kit::{PARTITION, batch, entry};
use crate::{FlushPlan, Log, LogConfig, LogRecoveryReport, PreviousShutdown};

pub(super) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A WAL file size that fits the headers and four one-block frames.
pub(super) const TINY_FILE_BYTES: u64 = 24 << 10;
pub(super) const ALL: &[usize] = &[0, 1, 2];
/// The length of the batch prefix that contains the offset and epoch. The bytes after it are stored
/// unchanged.
const STAMP_BYTES: usize = 16;

/// An action of the simulated broker. Logs are identified by number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Appends a small batch to each of these logs, and flushes all logs.
    Write(&'static [usize]),
    /// Appends a record of the given size to a log.
    Append(usize, usize),
    BeginFlush,
    EndFlush,
    Roll(usize),
    /// Truncates the given number of entries from the end of a log.
    Truncate(usize, usize),
    /// Removes a log and re-creates it with the same file names.
    Remake(usize),
    /// Stores the flushed marks in the journal.
    Mark,
    Recycle,
    Drain,
    Erase,
    /// Sets the WAL's clock to this many seconds.
    Tick(u64),
    RecycleBytes(u64),
    EraseBytes(u64),
}

/// The expected contents of a log after a crash: a prefix of `entries` that is at least `acked`
/// long.
#[derive(Clone, Default)]
pub(super) struct Expected {
    entries: Vec<(LogId, Bytes)>,
    pub(super) acked: usize,
    /// Whether the log's removal has started. If so, the next startup completes it.
    is_removed: bool,
}

impl Expected {
    /// Verifies a recovered log against the expected entries. All recovered entries count as
    /// durable from then on.
    pub(super) fn check(&mut self, log: &Log) -> Outcome {
        let (id, held) = (log.id(), count(log.state().last));
        if !(self.acked..=self.entries.len()).contains(&held) {
            return Err(format!(
                "{id} has {held} entries of {}, {} were acked",
                self.entries.len(),
                self.acked
            )
            .into());
        }
        let mut stored = Vec::new();
        while stored.len() < held {
            stored.extend(log.read_entries(
                RaftIndex(stored.len() as u64)..RaftIndex(held as u64),
                u64::MAX,
            )?);
        }
        for (stored, (entry, given)) in stored.iter().zip(&self.entries) {
            let is_same = matches!(&stored.body, EntryBody::Records(it) if it[STAMP_BYTES..] == given[STAMP_BYTES..]);
            if stored.id != *entry || !is_same {
                return Err(format!("{id} has a different entry in place of {entry}").into());
            }
        }
        self.entries.truncate(held);
        self.acked = held;
        Ok(())
    }
}

/// The test state that persists across process restarts.
#[derive(Clone, Default)]
pub(super) struct Model {
    pub(super) logs: [Expected; 3],
    pub(super) is_below_version_17: bool,
    flaws: Flaws,
    /// Whether the WAL is in use. A real broker records this in its data directory.
    uses_wal: bool,
    starts: u64,
    truncations: u64,
    batches: usize,
}

/// One run of a simulated broker process.
pub(super) struct Process {
    pub(super) disk: MemDisk,
    journal: Arc<Journal>,
    pub(super) wal: Arc<Wal>,
    pub(super) logs: Vec<Log>,
    pub(super) replayed: WalReplayReport,
    pub(super) recovered: Vec<LogRecoveryReport>,
    flushes: Vec<(usize, FlushPlan)>,
    /// The number of frames that the WAL accepted, and the number that it had no space for.
    pub(super) frames: (u32, u32),
}

/// Returns the number of entries in a log whose last entry is `last`.
pub(super) fn count(last: Option<LogId>) -> usize {
    last.map_or(0, |last| usize::try_from(last.index.0 + 1).expect("small"))
}

pub(super) fn partition(log: usize) -> PartitionId {
    PartitionId {
        partition: PartitionIndex(i32::try_from(log).expect("small")),
        ..PARTITION
    }
}

pub(super) fn contents(disk: &MemDisk, path: &str) -> Outcome<Vec<u8>> {
    let file = disk.open(path, Open::ReadOnly)?;
    let mut bytes = vec![0; usize::try_from(file.len()?)?];
    file.read_at(0, &mut bytes)?;
    Ok(bytes)
}

impl Process {
    /// Starts the first process on a new disk.
    pub(super) fn first(seed: u64, flaws: Flaws) -> Outcome<(Self, Model)> {
        let (disk, mut model) = (
            MemDisk::queued().seeded(seed),
            Model {
                flaws,
                ..Model::default()
            },
        );
        Journal::create(Arc::new(disk.clone()))?;
        Ok((Self::start(&disk, &mut model)?, model))
    }

    /// Starts a process in the same order as a broker: replays the WAL, opens it empty, then opens
    /// the logs.
    pub(super) fn start(disk: &MemDisk, model: &mut Model) -> Outcome<Self> {
        let journal = Journal::open(Arc::new(disk.clone()))?;
        let replayed = if model.uses_wal {
            replay(disk, &journal, model.flaws)?
        } else {
            WalReplayReport::default()
        };
        (model.uses_wal, model.starts) = (false, model.starts + 1);
        let wal = Wal::open(
            Arc::new(disk.clone()),
            TINY_FILE_BYTES,
            model.starts << 32,
            model.flaws,
        )?;
        model.uses_wal = true;
        if !model.is_below_version_17 {
            wal.record_lengths();
        }

        let (logs, recovered, flushes) = (Vec::new(), Vec::new(), Vec::new());
        let mut this = Self {
            disk: disk.clone(),
            journal,
            wal: Arc::new(wal),
            logs,
            replayed,
            recovered,
            flushes,
            frames: (0, 0),
        };
        for log in ALL {
            let (log, recovered) = this.open(*log, model)?;
            this.logs.push(log);
            this.recovered.push(recovered);
        }
        Ok(this)
    }

    /// Starts a process, and verifies that the logs match the model and that no corruption is
    /// reported.
    pub(super) fn recover(disk: &MemDisk, model: &mut Model) -> Outcome<Self> {
        let this = Self::start(disk, model)?;
        this.logs
            .iter()
            .zip(&mut model.logs)
            .try_for_each(|(log, expected)| expected.check(log))?;
        if this
            .recovered
            .iter()
            .any(|it| it.forgotten || !it.damage.is_empty())
            || !this.replayed.damage.is_empty()
        {
            return Err(format!("a false alarm: {:?}, {:?}", this.replayed, this.recovered).into());
        }
        Ok(this)
    }

    fn open(&self, log: usize, model: &mut Model) -> Outcome<(Log, LogRecoveryReport)> {
        let id = partition(log);
        if model.logs[log].is_removed {
            self.journal.remove_group(id, Box::new(drop));
            self.run_jobs()?;
            match self.disk.remove_dir_all(&directory(id)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed?,
            }
            self.disk.sync_dir(&parents(id)[0])?;
            model.logs[log] = Expected::default();
        }
        let (disk, journal) = (Arc::new(self.disk.clone()), Arc::clone(&self.journal));
        let (log, recovered) = Log::open(
            disk,
            journal,
            id,
            LogConfig::default(),
            PreviousShutdown { clean: false },
        )?;
        log.allow_small_flushes(true, model.flaws);
        log.buffer_appends(Some(Arc::clone(self.wal.tails())));
        Ok((log, recovered))
    }

    fn run_jobs(&self) -> io::Result<()> {
        self.disk.run_all();
        if self.journal.has_failed() {
            Err(io::Error::other("the journal has failed"))
        } else {
            Ok(())
        }
    }

    /// Runs the steps, stopping at the first error.
    pub(super) fn run(&mut self, steps: &[Step], model: &mut Model) -> Outcome {
        for step in steps {
            self.step(*step, model)?;
            self.run_jobs()?;
        }
        Ok(())
    }

    fn step(&mut self, step: Step, model: &mut Model) -> Outcome {
        match step {
            Step::Write(logs) => {
                logs.iter()
                    .try_for_each(|log| self.append(*log, 20 + model.batches * 67 % 300, model))?;
                self.run(&[Step::BeginFlush, Step::EndFlush], model)?;
            }
            Step::Append(log, bytes) => self.append(log, bytes, model)?,
            Step::BeginFlush => {
                self.flushes = ALL
                    .iter()
                    .filter_map(|log| Some((*log, self.logs[*log].begin_flush()?)))
                    .collect();
            }
            Step::EndFlush => self.end_flushes(model)?,
            Step::Roll(log) => self.logs[log].roll()?,
            Step::Truncate(log, entries) => {
                let expected = &mut model.logs[log];
                let kept = expected.entries.len() - entries;
                expected.acked = expected.acked.min(kept);
                model.truncations += 1;
                self.logs[log].truncate_from(RaftIndex(kept as u64))?;
                expected.entries.truncate(kept);
            }
            Step::Remake(log) => {
                self.logs[log].close();
                if self.wal.has_records_of(partition(log)) {
                    self.wal.drain()?;
                }
                model.logs[log].is_removed = true;
                self.logs[log] = self.open(log, model)?.0;
            }
            Step::Mark => {
                self.logs.iter().for_each(Log::mark_flushed);
                self.journal.sync(Box::new(drop));
            }
            Step::Recycle => {
                self.wal.forget_removed();
                self.wal.recycle()?;
            }
            Step::Tick(seconds) => drop(self.wal.tick(std::time::Duration::from_secs(seconds))),
            Step::RecycleBytes(bytes) => self.wal.recycle_step(bytes)?,
            Step::EraseBytes(bytes) => self.wal.erase_step(bytes)?,
            Step::Drain => self.wal.drain()?,
            Step::Erase => self.wal.erase()?,
        }
        Ok(())
    }

    fn append(&self, log: usize, bytes: usize, model: &mut Model) -> Outcome {
        model.batches += 1;
        let (batch, entries) = (
            batch(model.batches as u64, 1, bytes),
            &mut model.logs[log].entries,
        );
        let new = entry(
            1 + model.truncations,
            entries.len() as u64,
            EntryBody::Records(batch.clone()),
        );
        entries.push((new.id, batch));
        self.logs[log].append(&[new])?;
        Ok(())
    }

    fn end_flushes(&mut self, model: &mut Model) -> Outcome {
        let (mut small, large): (Vec<_>, Vec<_>) = self
            .flushes
            .drain(..)
            .partition(|(_, plan)| plan.is_small());
        let mut plans: Vec<_> = small.iter_mut().map(|(_, plan)| plan).collect();
        let is_written = !plans.is_empty() && self.wal.write(&mut plans)?;
        self.frames.0 += u32::from(is_written);
        self.frames.1 += u32::from(!is_written && !small.is_empty());
        for (log, plan) in small.into_iter().chain(large) {
            if !(is_written && plan.is_small()) {
                plan.run()?;
            }
            model.logs[log].acked = count(self.logs[log].end_flush(plan)?);
        }
        for name in FILES {
            assert!(
                self.disk.open(name, Open::ReadOnly)?.len()? <= TINY_FILE_BYTES,
                "{name} has grown past its size"
            );
        }
        Ok(())
    }

    /// Simulates a power failure and returns a disk that contains only the synced data.
    pub(super) fn lose_unsynced(&self) -> MemDisk {
        self.disk.set_lose_all_unsynced(true);
        let next = self.disk.after_power_cut();
        next.set_lose_all_unsynced(false);
        next
    }
}
