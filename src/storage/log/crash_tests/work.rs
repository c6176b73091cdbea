//! The workload of one process run: random log operations, like those of Raft and the broker. Their
//! results are recorded in the model.

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex};
use ottla_base::sync::Mutex;

use super::Rng;
use super::model::Model;
use crate::entry::{EntryBody, NewEntry, RaftEntryKind};
use crate::journal::{Journal, JournalCallback};
use crate::mem_disk::MemDisk;
use crate::test_kit::{PARTITION, batch};
use crate::{Checkpoint, FlushPlan, Log, LogError};

/// The maximum number of steps in a run that shuts down cleanly.
const STEPS: u64 = 60;

pub(super) struct ProcessRun<'a> {
    pub(super) disk: &'a MemDisk,
    pub(super) journal: Arc<Journal>,
    pub(super) log: Log,
    pub(super) model: &'a mut Model,
    pub(super) rng: &'a mut Rng,
    pub(super) trace: bool,
}

type CallbackResult = Arc<Mutex<Option<bool>>>;

fn callback() -> (JournalCallback, CallbackResult) {
    let answer = CallbackResult::default();
    let told = Arc::clone(&answer);
    (
        Box::new(move |result| *told.lock() = Some(result.is_ok())),
        answer,
    )
}

fn is_ok(answer: &CallbackResult) -> bool {
    *answer.lock() == Some(true)
}

impl ProcessRun<'_> {
    /// Runs random operations until the injected crash occurs or, if `stop` is set, for a limited
    /// number of steps. Returns whether the log was closed cleanly.
    pub(super) fn work(&mut self, stop: bool) -> Result<bool, String> {
        let steps = if stop {
            self.rng.below(STEPS)
        } else {
            10 * STEPS
        };
        for _ in 0..steps {
            let done = self.step();
            if self.disk.is_cut() {
                return Ok(false);
            }
            done.map_err(|error| format!("failed without an injected fault: {error}"))?;
        }
        if stop {
            self.log
                .close_cleanly()
                .map_err(|error| error.to_string())?;
            self.sync_journal();
            if let Some(last) = self.log.state().last {
                self.model.flushed(last);
            }
        }
        Ok(stop)
    }

    fn step(&mut self) -> Result<(), LogError> {
        match self.rng.below(100) {
            0..=39 => self.append(),
            40..=54 => self.flush(),
            55..=62 => self.truncate(),
            63..=70 => self.commit(),
            71..=75 => self.checkpoint(),
            76..=79 => self.log.roll(),
            80..=82 => self.purge(),
            83..=84 => self.delete(),
            85..=86 => {
                self.log.mark_flushed();
                Ok(())
            }
            87..=88 => {
                self.sync_journal();
                Ok(())
            }
            89 => self.receive(),
            90..=91 => self.log.reserve(self.rng.below(5000)),
            92..=93 => {
                self.say(|| "shrink".to_owned());
                self.log.shrink();
                Ok(())
            }
            _ => {
                self.disk.run_next();
                Ok(())
            }
        }
    }

    fn say(&self, what: impl FnOnce() -> String) {
        if self.trace {
            println!("  {}, op {}", what(), self.disk.ops());
        }
    }

    fn append(&mut self) -> Result<(), LogError> {
        let mut entries = Vec::new();
        let mut index = self
            .log
            .state()
            .last
            .map_or(RaftIndex(0), |last| last.index.next());
        let mut term = self.model.term();
        for _ in 0..=self.rng.below(6) {
            if self.rng.chance(10) {
                term = term.next();
            }
            let body = match self.rng.below(10) {
                0..=1 => EntryBody::Raft {
                    kind: RaftEntryKind::Blank,
                    body: Bytes::new(),
                },
                2 => EntryBody::Raft {
                    kind: RaftEntryKind::Command,
                    body: Bytes::from(vec![7; self.small(300)]),
                },
                3 => EntryBody::Records(batch(
                    self.rng.below(1 << 40),
                    1 + self.small(3),
                    self.small(5000),
                )),
                _ => EntryBody::Records(batch(
                    self.rng.below(1 << 40),
                    1 + self.small(2),
                    self.small(300),
                )),
            };
            entries.push(NewEntry {
                id: LogId { term, index },
                body,
            });
            index = index.next();
        }
        self.say(|| {
            format!(
                "append {} to {}",
                entries[0].id,
                entries[entries.len() - 1].id
            )
        });
        entries.iter().for_each(|entry| self.model.append(entry));
        self.log.append(&entries).map(drop)
    }

    fn small(&mut self, below: u64) -> usize {
        usize::try_from(self.rng.below(below)).expect("small")
    }

    /// Flushes the way the flusher does, randomly interleaving other operations between the steps
    /// of the flush.
    fn flush(&mut self) -> Result<(), LogError> {
        let Some(plan) = self.log.begin_flush() else {
            return Ok(());
        };
        self.say(|| format!("begin the flush of {}", plan.upto()));
        if self.rng.chance(30) {
            self.meanwhile()?;
        }
        plan.run()?;
        if self.rng.chance(30) {
            self.meanwhile()?;
        }
        self.end_flush(plan)
    }

    fn end_flush(&mut self, plan: FlushPlan) -> Result<(), LogError> {
        let flushed = self.log.end_flush(plan)?;
        self.say(|| format!("flushed {flushed:?}"));
        if let Some(flushed) = flushed {
            self.model.flushed(flushed);
        }
        Ok(())
    }

    fn meanwhile(&mut self) -> Result<(), LogError> {
        match self.rng.below(4) {
            0 => self.truncate(),
            1 => self.log.roll(),
            _ => self.append(),
        }
    }

    fn truncate(&mut self) -> Result<(), LogError> {
        let state = self.log.state();
        let Some(last) = state.last else {
            return Ok(());
        };
        let first = self
            .model
            .committed
            .max(state.purged)
            .map_or(self.model.now.first(), |kept| kept.index.next());
        if first > last.index {
            return Ok(());
        }
        let from = RaftIndex(first.0 + self.rng.below(last.index.0 - first.0 + 1));
        self.say(|| format!("truncate from {from}"));
        self.model.truncate(from);
        self.log.truncate_from(from)?;
        self.model.before.clear();
        Ok(())
    }

    /// Picks a random entry with an index in `from..=to`.
    fn pick(&mut self, from: RaftIndex, to: RaftIndex) -> Option<LogId> {
        let span = to.0.checked_sub(from.0)?;
        let index = RaftIndex(from.0 + self.rng.below(span + 1));
        self.model.now.get(index).map(|entry| entry.id)
    }

    fn commit(&mut self) -> Result<(), LogError> {
        let Some(last) = self.log.state().last else {
            return Ok(());
        };
        let from = self
            .model
            .committed
            .map_or(self.model.now.first(), |id| id.index);
        if let Some(id) = self.pick(from, last.index) {
            self.say(|| format!("commit {id}"));
            self.model.committed = self.model.committed.max(Some(id));
            self.log.save_committed(id);
        }
        Ok(())
    }

    /// Returns the last entry that is both committed and durable.
    fn stable(&self) -> Option<LogId> {
        let flushed = self.log.state().flushed?;
        self.model
            .committed
            .map(|committed| committed.min_index(flushed))
    }

    fn checkpoint(&mut self) -> Result<(), LogError> {
        let first = self
            .log
            .state()
            .purged
            .map_or(self.model.now.first(), |purged| purged.index.next());
        let Some(id) = self
            .stable()
            .and_then(|stable| self.pick(first, stable.index))
        else {
            return Ok(());
        };
        let point = self.log.point_at(id.index)?;
        let checkpoint = Checkpoint {
            id: point.id,
            membership: Bytes::from_static(b"members"),
            next_offset: point.next_offset,
            log_start: Offset(0),
            epochs: point.epochs,
            machine: Bytes::from(vec![1; self.small(8)]),
            place: Some(point.place),
            roll: point.ends_segment,
        };
        // Checkpoint indexes must increase.
        if self
            .model
            .checkpoints
            .iter()
            .any(|before| before.id.index >= id.index)
        {
            return Ok(());
        }
        self.say(|| format!("checkpoint {id}"));
        self.model.checkpoints.push(checkpoint.clone());
        let (done, told) = callback();
        self.log.put_checkpoint(checkpoint, done)?;
        if self.rng.chance(70) {
            self.disk.run_all();
        }
        if is_ok(&told) {
            self.model.described = self.model.described.max(Some(id));
        }
        Ok(())
    }

    fn purge(&mut self) -> Result<(), LogError> {
        let first = self
            .log
            .state()
            .purged
            .map_or(self.model.now.first(), |purged| purged.index.next());
        // Do not purge past the newest durable checkpoint, from which recovery starts.
        let upto = self.stable().min(self.model.described);
        let Some(id) = upto.and_then(|upto| self.pick(first, upto.index)) else {
            return Ok(());
        };
        self.say(|| format!("purge to {id}"));
        self.model.purged = Some(id);
        self.log.purge(id)
    }

    fn delete(&mut self) -> Result<(), LogError> {
        let deleted = self.log.delete_before(Offset(i64::MAX));
        self.say(|| format!("deleted {deleted:?}"));
        Ok(())
    }

    fn sync_journal(&mut self) {
        let (done, told) = callback();
        let purged = self.log.state().purged;
        self.journal.sync(done);
        self.disk.run_all();
        if is_ok(&told) {
            self.model.purged_durable = purged;
        }
    }

    /// Simulates receiving a snapshot past the end of the log, which resets the log to start after
    /// the snapshot.
    fn receive(&mut self) -> Result<(), LogError> {
        let last = self.log.state().last.unwrap_or_default();
        let id = LogId {
            term: self.model.term().next(),
            index: RaftIndex(last.index.0 + 1 + self.rng.below(20)),
        };
        let next_offset = Offset(self.log.state().log_end_offset.0 + 5);
        let checkpoint = Checkpoint {
            id,
            membership: Bytes::new(),
            next_offset,
            log_start: next_offset,
            epochs: Vec::new(),
            machine: Bytes::from_static(b"received"),
            place: None,
            roll: true,
        };
        self.say(|| format!("receive {id}"));
        self.model.checkpoints.push(checkpoint.clone());
        let (done, told) = callback();
        self.model.reset_to_snapshot(id, next_offset);
        self.model.purged = Some(id);
        self.model.committed = Some(id);
        self.journal.put_checkpoint(PARTITION, checkpoint, done);
        self.disk.run_all();
        if !is_ok(&told) {
            return Ok(());
        }
        // The snapshot is durable, so recovery would complete the purge after a crash.
        self.model.described = Some(id);
        self.model.purged_durable = self.model.purged_durable.max(Some(id));
        self.model.before.clear();
        self.log.purge(id)
    }
}
