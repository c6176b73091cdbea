//! Runs random writes, compactions, purges, retention and restarts, and compares the log with a
//! model. Some tests also inject a crash at every disk operation.
//!
//! `OTTLA_CLEANER_SEEDS` multiplies the number of runs.

use std::ops::Range;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::Offset;

use super::key_map::KEY_BYTES;
use super::test_kit::{OPTIONS, Replica, TestRng};
use super::test_model::{Outcome, ensure};
use super::test_reader::Consumer;
use super::{CleanError, CleanOptions, CompactionTarget};
use crate::LogError;

fn seeds(count: u64) -> Range<u64> {
    0..count
        * std::env::var("OTTLA_CLEANER_SEEDS").map_or(1, |times| times.parse().expect("a number"))
}

struct Run {
    replica: Replica,
    dice: TestRng,
    flaws: Flaws,
    /// A consumer that fetches a little after each compaction step. If it is `None`, reads are not
    /// checked during the run.
    consumer: Option<Consumer>,
    passes: usize,
    /// The number of times the consumer has reached the end of the log.
    tables: usize,
}

impl Run {
    fn new(replica: Replica, seed: u64, flaws: Flaws) -> Self {
        Self {
            replica,
            dice: TestRng(seed),
            flaws,
            consumer: None,
            passes: 0,
            tables: 0,
        }
    }

    fn round(&mut self) -> Outcome {
        let batches = 6 + self.dice.below(10);
        self.replica.write(&mut self.dice, batches)?;
        self.decide();
        // A replica may skip a compaction, or abandon one partway through.
        while !self.replica.is_done() && !self.dice.one_in(12) {
            self.pass()?;
        }
        if !self.dice.one_in(3) {
            self.replica.purge()?;
        }
        if self.dice.one_in(6) {
            self.retain()?;
        }
        if self.dice.one_in(3) {
            self.replica.restart()?;
        }
        if self.consumer.is_some() {
            self.replica.check_every(5)?;
        }
        self.replica.check_files()
    }

    /// Runs a round without restarting, because a restart would clear the scheduled fault.
    fn round_without_restart(&mut self) -> Outcome {
        self.replica.write(&mut self.dice, 12)?;
        self.decide();
        self.replica.clean(CleanOptions {
            memory_bytes: 10 * KEY_BYTES,
            flaws: self.flaws,
            ..OPTIONS
        })?;
        self.replica.purge()?;
        if self.dice.one_in(2) {
            self.retain()
        } else {
            Ok(())
        }
    }

    fn offset_in(&mut self, first: Offset, last: Offset) -> Offset {
        Offset(self.dice.pick(&Vec::from_iter(first.0..=last.0)))
    }

    fn decide(&mut self) {
        let model = &self.replica.model;
        let (before, last_stable, high_watermark) =
            (model.cleaning, model.last_stable(), model.end());
        let ends = model
            .batches
            .iter()
            .copied()
            .filter(|at| (before.upto..last_stable).contains(at));
        let upto = self
            .dice
            .pick(&Vec::from_iter(ends.rev().take(4).chain([last_stable])));
        let limit = self.dice.pick(&[before.horizon, before.upto, upto]);
        let horizon = self.offset_in(before.horizon, limit);
        self.replica.model.cleaning = CompactionTarget {
            upto,
            horizon,
            high_watermark,
        };
    }

    fn pass(&mut self) -> Outcome {
        let mut pass = self.replica.begin(CleanOptions {
            memory_bytes: KEY_BYTES * self.dice.pick(&[0, 6, 10, 1000]),
            step_bytes: self.dice.pick(&[1, 300, 1 << 20]),
            segment_bytes: self.dice.pick(&[200, 600, 3000]),
            span_ms: self.dice.pick(&[None, None, Some(500)]),
            flaws: self.flaws,
            ..OPTIONS
        })?;
        self.passes += 1;
        loop {
            let before = self.replica.log.cleaned();
            self.consume()?;
            let goes_on = match self.replica.step(&mut pass) {
                Err(CleanError::Superseded) if self.replica.model.log_start > Offset(0) => false,
                goes_on => goes_on?,
            };
            if self.consumer.is_some() && self.replica.log.cleaned() != before {
                self.replica.check_every(37)?;
            }
            match self.dice.below(150) {
                _ if !goes_on => return Ok(()),
                0 => return Ok(()),
                1 => return self.replica.restart(),
                2 => self.retain()?,
                3..6 => self.replica.write(&mut self.dice, 1)?,
                6..12 => self.replica.purge()?,
                _ => {}
            }
        }
    }

    /// Advances the log start offset. Raft segments and cleaned segments may be deleted in either
    /// order.
    fn retain(&mut self) -> Outcome {
        let log_start = self.offset_in(
            self.replica.model.log_start,
            self.replica.model.last_stable(),
        );
        self.replica.model.log_start = log_start;
        self.consumer
            .iter_mut()
            .for_each(|consumer| *consumer = Consumer::at(log_start));
        if self.dice.one_in(2) {
            self.replica.purge()?;
        }
        if let Some(swap) = self
            .replica
            .log
            .cleaned_before(log_start)
            .filter(|_| !self.dice.one_in(3))
        {
            self.replica.swap(swap)?;
        }
        Ok(())
    }

    fn consume(&mut self) -> Outcome {
        let (Some(consumer), Replica { log, model, .. }) = (&mut self.consumer, &self.replica)
        else {
            return Ok(());
        };
        // A consumer that falls behind the tombstone horizon may miss tombstones, so it restarts
        // from the beginning.
        if consumer.position.max(log.cleaned().horizon) >= model.cleaning.horizon {
            consumer.poll(log, model.last_stable(), 300)?;
            if consumer.position < model.last_stable() {
                return Ok(());
            }
            model.check_consumed(&consumer.rows)?;
            self.tables += 1;
        }
        *consumer = Consumer::at(model.log_start);
        Ok(())
    }
}

fn random_runs(flaws: Flaws) -> Outcome {
    let (mut passes, mut tables) = (0, 0);
    for seed in seeds(24) {
        let mut run = Run {
            consumer: Some(Consumer::default()),
            ..Run::new(Replica::new(seed)?, seed, flaws)
        };
        let mut work = || {
            (0..6).try_for_each(|_| run.round())?;
            run.replica.clean(OPTIONS)?;
            run.replica.check()
        };
        work().map_err(|error| format!("seed {seed}: {error}"))?;
        (passes, tables) = (passes + run.passes, tables + run.tables);
    }
    println!("{passes} passes, {tables} concurrent reads of the whole log");
    assert!(passes > 150 && tables > 24);
    Ok(())
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut,
    /// Kills the process, then cuts the power after the restart. Until then, the page cache hides
    /// any data that recovery fails to sync.
    Kill,
}

impl Fault {
    /// Injects this fault at disk operation `at` of a round, restarts, and completes the
    /// compaction. Returns the replica if the round finished before reaching that operation.
    fn inject(
        self,
        before: &Replica,
        seed: u64,
        at: u64,
        flaws: Flaws,
    ) -> Outcome<Option<Replica>> {
        let disk = before.disk.after_power_cut().seeded((seed << 32) + at);
        let mut run = Run::new(
            Replica::open(disk.clone(), before.model.clone())?,
            seed,
            flaws,
        );
        match self {
            Self::PowerCut => disk.cut_power_at(disk.ops() + at),
            Self::Kill => disk.kill_at(disk.ops() + at),
        }
        let work = run.round_without_restart();
        if !disk.is_cut() {
            return work.map(|()| Some(run.replica));
        }

        let mut replica = run.replica;
        if matches!(self, Self::Kill) {
            replica.restart()?;
            replica.model.swapped = replica.log.cleaned().end;
        }
        let mut replica = Replica::open(replica.disk.after_power_cut(), replica.model)?;
        replica.check_files()?;
        replica.check_every(37)?;
        replica.clean(OPTIONS)?;
        replica.check_every(37).map(|()| None)
    }

    fn at_every_operation(self, runs: u64, flaws: Flaws) -> Outcome {
        let mut faults = 0;
        for seed in seeds(runs) {
            let mut replica = Replica::new(seed)?;
            for round in 0..3 {
                for at in 0.. {
                    let ended = self.inject(&replica, 3 * seed + round, at, flaws);
                    if let Some(next) = ended
                        .map_err(|why| format!("seed {seed}, round {round}, at {at}: {why}"))?
                    {
                        replica = next;
                        break;
                    }
                    faults += 1;
                }
            }
        }
        println!("{self:?} at {faults} operations");
        assert!(faults > 100);
        Ok(())
    }
}

/// Flips a bit in data that compaction must read, and flips it back after the cleaner has hit the
/// corruption.
fn corruption_runs(flaws: Flaws) -> Outcome {
    for seed in seeds(24) {
        let (mut replica, mut dice) = (Replica::cleaned(seed, 15)?, TestRng(!seed));
        while replica.is_done() {
            replica.write(&mut dice, 20)?;
            replica.set_full_target(Offset(0));
        }

        let (end, upto) = (replica.log.cleaned().end, replica.model.cleaning.upto);
        let mut read: Vec<_> = replica
            .log
            .shared()
            .readable_from(Offset(0))
            .cloned()
            .collect();
        read.retain(|it| {
            it.cleaned.is_some() || (it.name.first_offset >= end && it.lock().end.offset <= upto)
        });
        let Some(segment) = read.get(dice.below(read.len().max(1))) else {
            continue;
        };
        // The cleaner does not read Raft-internal entries before the first batch or after the last
        // one.
        let last = Offset(segment.lock().end.offset.0 - 1);
        let first = replica
            .log
            .find_offset(segment, segment.name.first_offset)?
            .pos;
        let pos = dice.pick(&Vec::from_iter(
            first..replica.log.find_offset(segment, last)?.pos + 61,
        ));
        let bit = dice.below(8).try_into()?;
        replica.disk.flip_bit(&segment.path(), pos, bit)?;

        let stopped = replica.clean(CleanOptions { flaws, ..OPTIONS });
        let is_refused = replica.begin(OPTIONS).is_err();
        // A cleaner that ignored the corruption may have removed the file.
        drop(replica.disk.flip_bit(&segment.path(), pos, bit));
        replica.restart()?;
        replica.clean(OPTIONS)?;
        replica.check_every(37)?;
        let is_damaged = matches!(stopped, Err(CleanError::Log(LogError::Damaged(_))));
        ensure!(
            is_damaged && is_refused,
            "seed {seed}: {stopped:?} despite byte {pos} of {segment:?}"
        );
    }
    Ok(())
}

#[test]
fn reads_match_the_model_in_random_runs() -> Outcome {
    random_runs(Flaws::NONE)
}

#[test]
fn a_power_failure_at_any_operation_leaves_either_the_old_or_the_new_segments() -> Outcome {
    Fault::PowerCut.at_every_operation(2, Flaws::NONE)
}

#[test]
fn a_kill_at_any_operation_leaves_either_the_old_or_the_new_segments() -> Outcome {
    Fault::Kill.at_every_operation(1, Flaws::NONE)
}

#[test]
fn corruption_stops_the_cleaner_until_it_is_repaired() -> Outcome {
    corruption_runs(Flaws::NONE)
}

#[test]
fn planted_bugs_are_caught() {
    let caught = |flaw: Flaw, by: fn(Flaws) -> Outcome| match by(Flaws::plant(flaw)) {
        Ok(()) => panic!("{flaw:?} was not caught"),
        Err(why) => println!("{flaw:?}: {why}"),
    };
    for flaw in [
        Flaw::CleanerKeepsAborted,
        Flaw::TombstoneDroppedEarly,
        Flaw::MarkerDroppedEarly,
    ] {
        caught(flaw, random_runs);
    }
    for flaw in [Flaw::CleanedBytesUnsynced, Flaw::CleanedNameUnsynced] {
        caught(flaw, |flaws| Fault::PowerCut.at_every_operation(2, flaws));
    }
    caught(Flaw::CleanerSkipsDamage, corruption_runs);
}
