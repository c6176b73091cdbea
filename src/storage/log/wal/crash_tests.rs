//! Runs a fixed workload on three logs and the WAL, injects a fault at each disk operation in turn,
//! and compares the recovered logs with a model.
//!
//! `OTTLA_WAL_SEEDS` sets how many times each crash point is tried. Different sectors and directory
//! entries survive with each seed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::flaws::{Flaw, Flaws};

use super::test_kit::Step::{
    Append, BeginFlush, Drain, EndFlush, Erase, EraseBytes, Mark, Recycle, RecycleBytes, Remake,
    Roll, Tick, Truncate, Write,
};
use super::test_kit::{ALL, Model, Outcome, Process, Step};
use crate::disk::Disk;
use crate::disk::mem_disk::MemDisk;

const LARGE_BYTES: usize = 49 << 10;

const RUN: [&[Step]; 6] = [
    // New segment files are synced directly, as is a small append that follows a large one. The
    // first WAL file fills up.
    &[
        Write(ALL),
        Write(ALL),
        Write(&[1]),
        Append(0, LARGE_BYTES),
        Write(&[0, 1]),
        Write(ALL),
        Mark,
    ],
    // Write to the second WAL file, and roll a segment whose latest entries are durable only in the
    // WAL.
    &[
        Write(&[2]),
        Recycle,
        Write(&[0, 2]),
        Roll(0),
        Write(&[0]),
        Write(&[0, 2]),
    ],
    // Truncate durable entries while a flush is in progress. The first WAL file is reused.
    &[
        Append(2, 600),
        BeginFlush,
        Truncate(2, 2),
        EndFlush,
        Append(2, 3000),
        Write(&[2]),
        Write(ALL),
    ],
    // Write a two-block frame, then continue until both WAL files are full.
    &[
        Append(0, 5000),
        Write(&[1]),
        Write(&[1]),
        Write(&[0, 1]),
        Recycle,
    ],
    // Remove a segment that has records in the WAL. Then re-create a log so that it overwrites the
    // positions of its old records.
    &[
        Truncate(2, 3),
        Write(&[1, 2]),
        Remake(1),
        Append(1, 3000),
        Write(&[1]),
        Write(&[1, 2]),
    ],
    &[Drain, Write(&[0, 1])],
];

const PACED_RUN: [&[Step]; 4] = [
    // Log 2 is synced directly between two of its records in the first file.
    &[
        Write(ALL),
        Write(ALL),
        Append(2, LARGE_BYTES),
        Write(&[0]),
        Write(ALL),
    ],
    // The files switch by age. The first is recycled in steps, between frames.
    &[
        Tick(30),
        Write(&[0]),
        RecycleBytes(100),
        Write(&[0]),
        RecycleBytes(4096),
        Write(&[0]),
        RecycleBytes(1 << 20),
    ],
    // Frames and zeros take turns at overwriting the first file.
    &[
        Tick(60),
        Write(&[0]),
        EraseBytes(4096),
        Write(&[0]),
        EraseBytes(1 << 20),
    ],
    // A drain takes over from an unfinished step.
    &[
        RecycleBytes(100),
        Write(ALL),
        Drain,
        Write(ALL),
        RecycleBytes(1 << 20),
        Mark,
    ],
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut,
    Kill,
    FailedSync,
}

/// Returns a flag that, after a sync has failed, indicates whether it was a directory sync.
fn watch_syncs(disk: &MemDisk) -> Arc<AtomicBool> {
    let is_of_directory = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_of_directory);
    disk.skip_syncs(move |disk, path| {
        if disk.counters().failed_syncs == 0 {
            flag.store(disk.list(path).is_ok(), Ordering::Relaxed);
        }
        false
    });
    is_of_directory
}

impl Fault {
    /// Schedules the fault to occur after `after` more disk operations, or syncs in the case of
    /// `FailedSync`.
    fn arm(self, disk: &MemDisk, after: u64) {
        match self {
            Self::PowerCut => disk.cut_power_at(disk.ops() + after),
            Self::Kill => disk.kill_at(disk.ops() + after),
            Self::FailedSync => disk.fail_sync_at(disk.counters().syncs + after),
        }
    }

    /// Injects the fault into `work`, then restarts and verifies the logs. Returns `false` if
    /// `work` finished before the fault occurred.
    fn check(
        self,
        disk: &MemDisk,
        at: u64,
        model: &mut Model,
        work: impl FnOnce(&mut Model) -> Outcome,
    ) -> Outcome<bool> {
        let is_of_directory = matches!(self, Self::FailedSync).then(|| watch_syncs(disk));
        self.arm(disk, at);
        let work = work(model);
        if !disk.is_cut() && disk.counters().failed_syncs == 0 {
            return work.map(|()| false);
        }

        let next = match self {
            Self::PowerCut => disk.after_power_cut(),
            // No later sync makes that directory's entries durable, so do not follow up with a
            // power failure.
            Self::FailedSync if is_of_directory.is_some_and(|it| it.load(Ordering::Relaxed)) => {
                disk.crash_process()
            }
            Self::Kill | Self::FailedSync => {
                // Follow up with a power failure, because the page cache would hide anything that
                // this recovery fails to make durable.
                let mut process = Process::recover(&disk.crash_process(), model)?;
                process.run(&[Write(&[1])], model)?;
                process.lose_unsynced()
            }
        };
        Process::recover(&next, model).map(|_| true)
    }

    /// Calls `attempt` with crash points 0, 1, 2 and so on, each with a seed, until the fault no
    /// longer occurs.
    fn sweep(self, attempt: impl Fn(u64, u64) -> Outcome<bool>) -> Outcome {
        for seed in 0..std::env::var("OTTLA_WAL_SEEDS").map_or(Ok(1_u64), |seeds| seeds.parse())? {
            let mut at = 0;
            while attempt(at, (seed << 32) + at)
                .map_err(|error| format!("{self:?} at {at}, seed {seed}: {error}"))?
            {
                at += 1;
            }
            assert!(at > 10, "{self:?} did not occur at {at}");
        }
        Ok(())
    }

    fn throughout_the_run(self, flaws: Flaws) -> Outcome {
        self.throughout(&PACED_RUN.concat(), flaws)?;
        self.throughout(&RUN.concat(), flaws)
    }

    fn throughout(self, steps: &[Step], flaws: Flaws) -> Outcome {
        self.sweep(|at, seed| {
            let (mut process, mut model) = Process::first(seed, flaws)?;
            self.check(&process.disk.clone(), at, &mut model, |model| {
                process.run(steps, model)
            })
        })
    }
}

#[test]
fn the_crash_workload_covers_wal_writes_a_full_wal_and_replay() -> Outcome {
    let (mut process, mut model) = Process::first(0, Flaws::NONE)?;
    process.run(&RUN.concat(), &mut model)?;
    assert_eq!(process.frames, (14, 1));
    assert!(
        Process::recover(&process.lose_unsynced(), &mut model)?
            .replayed
            .bytes
            > 0
    );
    Ok(())
}

#[test]
fn a_power_cut_at_any_operation_loses_nothing_acknowledged() -> Outcome {
    Fault::PowerCut.throughout_the_run(Flaws::NONE)
}

#[test]
fn a_kill_at_any_operation_loses_nothing_acknowledged() -> Outcome {
    Fault::Kill.throughout_the_run(Flaws::NONE)
}

#[test]
fn a_failure_of_any_sync_loses_nothing_acknowledged() -> Outcome {
    Fault::FailedSync.throughout_the_run(Flaws::NONE)
}

#[test]
fn a_fault_at_any_operation_of_an_erasure_loses_nothing_acknowledged() -> Outcome {
    for fault in [Fault::PowerCut, Fault::Kill, Fault::FailedSync] {
        fault.sweep(|at, seed| {
            let (mut process, mut model) = Process::first(seed, Flaws::NONE)?;
            process.run(RUN[0], &mut model)?;
            let steps = [
                Write(ALL),
                Write(&[1]),
                Erase,
                Write(ALL),
                Erase,
                Write(&[2]),
            ];
            fault.check(&process.disk.clone(), at, &mut model, |model| {
                process.run(&steps, model)
            })
        })?;
    }
    Ok(())
}

#[test]
fn a_replay_interrupted_at_any_operation_succeeds_on_the_next_startup() -> Outcome {
    let (mut process, mut model) = Process::first(0, Flaws::NONE)?;
    process.run(&RUN[..3].concat(), &mut model)?;
    for fault in [Fault::PowerCut, Fault::Kill, Fault::FailedSync] {
        fault.sweep(|at, seed| {
            let (disk, mut model) = (process.lose_unsynced().seeded(seed), model.clone());
            fault.check(&disk, at, &mut model, |model| {
                Process::start(&disk, model).map(drop)
            })
        })?;
    }
    Ok(())
}

#[test]
fn planted_bugs_are_caught() {
    for flaw in [
        Flaw::WalStaleFrameTaken,
        Flaw::WalReusedEarly,
        Flaw::WalOvertakes,
        Flaw::WalOverTruncation,
        Flaw::WalValidFrameZeroed,
        Flaw::WalEarlierSyncTrusted,
        Flaw::WritebackTakenForSync,
        Flaw::TailSyncedUnwritten,
    ] {
        let Err(why) = Fault::PowerCut.throughout_the_run(Flaws::plant(flaw)) else {
            panic!("{flaw:?} was not caught")
        };
        println!("{flaw:?}: {why}");
    }
}
