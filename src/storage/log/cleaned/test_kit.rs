//! A test fixture: a log on an in-memory disk that is written and compacted like a replica's log,
//! paired with a reference model.

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::Flaws;
use ottla_base::ids::{Offset, ProducerIdentity, RaftIndex, Term, Timestamp};
use ottla_base::sync::Mutex;
use ottla_protocol::batch::Attributes;
use ottla_protocol::compression::Compression;
use ottla_protocol::marker::Marker;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};

use super::test_model::{Model, Outcome, Row, ensure};
use super::{CleanError, CleanOptions, CleanerPass, CompactionTarget, SegmentSwap};
use crate::disk::Disk;
use crate::disk::mem_disk::MemDisk;
use crate::entry::{EntryBody, RaftEntryKind};
use crate::journal::Journal;
use crate::name::cleaned_directory;
use crate::test_kit::{PARTITION, entry, stamped};
use crate::{Checkpoint, Log, LogConfig, PreviousShutdown};

pub(super) const NOW: i64 = 1_800_000_000_000;
const YEAR_MS: i64 = 365 * 24 * 3_600_000;
const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// Options that compact in a single pass with many steps and several output segments.
pub(super) const OPTIONS: CleanOptions = CleanOptions {
    memory_bytes: 1 << 20,
    step_bytes: 200,
    segment_bytes: 400,
    span_ms: None,
    secret: [9; 16],
    flaws: Flaws::NONE,
};

/// A seeded `SplitMix64` random number generator.
pub(super) struct TestRng(pub(super) u64);

impl TestRng {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let word = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((word ^ (word >> 31)) % end as u64).expect("the remainder fits in usize")
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    /// Generates a random record batch or transaction marker to append at offset `at`.
    fn batch(&mut self, at: Offset) -> Bytes {
        let (id, now) = (self.pick(&[1, 2]), NOW + 10 * at.0);
        if self.one_in(4) {
            let (producer, commits) = (ProducerIdentity::new(id, 0), !self.one_in(3));
            return Marker {
                producer,
                commits,
                number: None,
                coordinator_epoch: 0,
            }
            .encode(Timestamp(now));
        }

        let (compression, log_append_time, transactional) =
            (self.pick(&CODECS), self.one_in(5), self.one_in(2));
        let attributes = Attributes {
            compression,
            log_append_time,
            transactional,
            control: false,
        };
        let id = if transactional { id } else { 3 };
        let producer = Producer {
            id,
            epoch: 0,
            base_sequence: at.0.try_into().expect("small"),
        };
        let mut batch = BatchBuilder::with_attributes(attributes).producer(producer);
        for _ in 0..=self.below(4) {
            // Skew the distribution towards a few hot keys. The empty key is a valid key, and an
            // empty value is not a tombstone.
            let keys = self.pick(&[4, 24]);
            let (key, value) = (
                "k".repeat(self.below(keys)),
                at.to_string().repeat(self.below(8)),
            );
            batch.push(&NewRecord {
                timestamp: now + self.pick(&[-YEAR_MS, -25, 0, 0, 3, 400]),
                key: (!self.one_in(20)).then_some(key.as_bytes()),
                value: (!self.one_in(4)).then_some(value.as_bytes()),
                headers: &[("trace", Some(value.as_bytes())), ("flag", None)][..self.below(3)],
            });
        }
        batch.build()
    }
}

/// Builds a batch with one record for each key.
pub(super) fn keyed<K: AsRef<[u8]>>(keys: impl IntoIterator<Item = K>, timestamp: i64) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    for key in keys {
        batch.push(&NewRecord {
            timestamp,
            key: Some(key.as_ref()),
            value: Some(b"value"),
            headers: &[],
        });
    }
    batch.build()
}

pub(super) struct Replica {
    pub(super) disk: MemDisk,
    pub(super) log: Arc<Log>,
    pub(super) model: Model,
}

impl Replica {
    pub(super) fn new(seed: u64) -> Outcome<Self> {
        let disk = MemDisk::queued().seeded(seed);
        Journal::create(Arc::new(disk.clone()))?;
        Self::open(disk, Model::default())
    }

    /// Creates a log of random batches, determined by `seed`, with a compaction target at the last
    /// stable offset.
    pub(super) fn written(seed: u64, batches: usize) -> Outcome<Self> {
        let mut this = Self::new(seed)?;
        this.write(&mut TestRng(seed), batches)?;
        this.set_full_target(Offset(0));
        Ok(this)
    }

    /// Creates a log of random batches, compacts it, and purges its Raft segments.
    pub(super) fn cleaned(seed: u64, batches: usize) -> Outcome<Self> {
        let mut this = Self::written(seed, batches)?;
        this.clean(OPTIONS)?;
        this.purge()?;
        Ok(this)
    }

    /// Opens the log as after a crash, and removes from the model any unflushed records that were
    /// lost.
    pub(super) fn open(disk: MemDisk, mut model: Model) -> Outcome<Self> {
        let journal = Journal::open(Arc::new(disk.clone()))?;
        let config = LogConfig {
            segment_bytes: 700,
            ..LogConfig::default()
        };
        let (log, found) = Log::open(
            Arc::new(disk.clone()),
            journal,
            PARTITION,
            config,
            PreviousShutdown { clean: false },
        )?;
        ensure!(!found.forgotten, "the log has lost acknowledged entries");
        ensure!(found.damage.is_empty(), "{:?}", found.damage);
        let state = log.state();
        ensure!(
            state.log_end_offset >= model.flushed,
            "flushed records were lost"
        );
        ensure!(
            log.cleaned().end >= model.swapped,
            "time-travel: a completed swap was undone"
        );
        model.rows.retain(|row| row.offset() < state.log_end_offset);
        model.batches.retain(|first| *first < state.log_end_offset);
        model
            .terms
            .retain(|(term, _)| Some(*term) <= state.last.map(|last| last.term));
        Ok(Self {
            disk,
            log: Arc::new(log),
            model,
        })
    }

    pub(super) fn restart(&mut self) -> Outcome {
        *self = Self::open(self.disk.crash_process(), self.model.clone())?;
        Ok(())
    }

    fn begin_term(&mut self) -> Outcome {
        self.model
            .terms
            .push((Term(self.model.terms.len() as u64 + 1), self.model.end()));
        self.append_entry(EntryBody::Raft {
            kind: RaftEntryKind::Blank,
            body: Bytes::new(),
        })
    }

    /// Appends an entry to the log without updating the model.
    pub(super) fn append_entry(&self, body: EntryBody) -> Outcome {
        let index = self.log.state().last.map_or(0, |last| last.index.0 + 1);
        self.log
            .append(&[entry(self.model.terms.len() as u64, index, body)])?;
        Ok(())
    }

    pub(super) fn append(&mut self, batch: Bytes) -> Outcome {
        if self.model.terms.is_empty() {
            self.begin_term()?;
        }
        let (at, epoch) = (self.model.end(), self.model.terms.len().try_into()?);
        self.model
            .rows
            .extend(Row::all_of(&stamped(&batch, at.0, epoch).into())?);
        self.model.batches.push(at);
        self.append_entry(EntryBody::Records(batch))
    }

    pub(super) fn flush(&mut self) -> Outcome {
        if let Some(plan) = self.log.begin_flush() {
            plan.run()?;
            self.log.end_flush(plan)?;
        }
        self.model.flushed = self.model.end();
        self.disk.run_all();
        Ok(())
    }

    /// Appends random batches, occasionally starting a new term, and flushes them.
    pub(super) fn write(&mut self, dice: &mut TestRng, batches: usize) -> Outcome {
        for _ in 0..batches {
            while dice.one_in(8) {
                self.begin_term()?;
            }
            self.append(dice.batch(self.model.end()))?;
        }
        self.flush()
    }

    /// Sets a compaction target that covers everything below the last stable offset.
    pub(super) fn set_full_target(&mut self, horizon: Offset) {
        self.model.cleaning = CompactionTarget {
            upto: self.model.last_stable(),
            horizon,
            high_watermark: self.model.end(),
        };
    }

    pub(super) fn begin(&self, options: CleanOptions) -> Result<CleanerPass, CleanError> {
        CleanerPass::begin(&self.log, self.model.cleaning, options)
    }

    pub(super) fn is_done(&self) -> bool {
        self.model.cleaning.is_done(self.log.cleaned())
    }

    pub(super) fn swap(&mut self, swap: SegmentSwap) -> Result<(), CleanError> {
        let result = Arc::new(Mutex::<_>::new(None));
        let slot = Arc::clone(&result);
        self.log
            .swap(swap, Box::new(move |done| *slot.lock() = Some(done)));
        self.disk.run_all();
        let done = result.lock().take();
        done.unwrap_or_else(|| Err(std::io::Error::other("the swap never completed").into()))?;
        self.model.swapped = self.log.cleaned().end;
        Ok(())
    }

    /// Runs one step of the pass and applies its swap. Returns whether the pass has more steps.
    pub(super) fn step(&mut self, pass: &mut CleanerPass) -> Result<bool, CleanError> {
        let step = pass.step()?;
        step.swap.map(|swap| self.swap(swap)).transpose()?;
        Ok(!step.is_last)
    }

    /// Runs compaction passes until the target is reached, and returns the number of passes.
    pub(super) fn clean(&mut self, options: CleanOptions) -> Result<usize, CleanError> {
        for passes in 0..1000 {
            if self.is_done() {
                return Ok(passes);
            }
            let mut pass = self.begin(options)?;
            while self.step(&mut pass)? {}
        }
        panic!("compaction did not terminate");
    }

    /// Writes a checkpoint, then purges the Raft segments below the cleaned end offset or the log
    /// start offset, whichever is higher.
    pub(super) fn purge(&self) -> Outcome {
        let limit = self.log.cleaned().end.max(self.model.log_start);
        let Some(last) = self
            .log
            .segments()
            .into_iter()
            .rfind(|it| it.sealed && it.next_offset <= limit)
        else {
            return Ok(());
        };
        let point = self.log.point_at(RaftIndex(last.next_index.0 - 1))?;
        let checkpoint = Checkpoint {
            id: point.id,
            membership: Bytes::new(),
            next_offset: point.next_offset,
            log_start: self.model.log_start,
            epochs: point.epochs,
            machine: Bytes::new(),
            place: Some(point.place),
            roll: true,
        };
        self.log.put_checkpoint(checkpoint, Box::new(drop))?;
        self.disk.run_all();
        self.log.purge(point.id)?;
        self.log.delete_before(Offset(i64::MAX));
        self.disk.run_all();
        Ok(())
    }

    /// Scrubs the whole log and returns the number of entries that were rewritten.
    pub(super) fn scrub(&self) -> Outcome<u64> {
        let (mut from, mut rewritten) = (None, 0);
        loop {
            let step = self.log.scrub(from, 300, true)?;
            (from, rewritten) = (step.next, rewritten + step.rewritten);
            if from.is_none() {
                return Ok(rewritten);
            }
        }
    }

    /// Returns the paths of the cleaned segments, oldest first.
    pub(super) fn cleaned_paths(&self) -> Vec<String> {
        self.log
            .shared()
            .cleaned
            .segments
            .iter()
            .map(|segment| segment.path())
            .collect()
    }

    /// Returns the paths of all files in the log's `cleaned` directory.
    pub(super) fn cleaned_files(&self) -> Vec<String> {
        let dir = cleaned_directory(PARTITION);
        self.disk
            .list(&dir)
            .unwrap_or_default()
            .iter()
            .map(|entry| format!("{dir}/{}", entry.name))
            .collect()
    }
}
