//! Explores thread interleavings of recycling with appends to a segment's tail.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::sync::explore;
use shuttle::thread;

use super::test_kit::Process;
use super::test_kit::Step::{Append, Drain, Write};

fn append_during_recycling(flaws: Flaws) {
    explore(move || {
        let (mut process, mut model) = Process::first(0, flaws).unwrap();
        // A large append is written at once, so the planted bug cannot affect the file's first sync.
        let begin = [Append(0, 17 << 10), Write(&[]), Write(&[0])];
        process.run(&begin, &mut model).unwrap();

        let wal = Arc::clone(&process.wal);
        let recycler = thread::spawn(move || wal.drain().unwrap());
        process.run(&[Write(&[0])], &mut model).unwrap();
        recycler.join().unwrap();

        process.run(&[Drain], &mut model).unwrap();
        Process::recover(&process.lose_unsynced(), &mut model).unwrap();
    });
}

#[test]
fn an_append_during_recycling_survives_a_power_cut() {
    append_during_recycling(Flaws::NONE);
}

#[test]
#[should_panic(expected = "were acked")]
fn a_sync_that_skips_the_tail_is_caught() {
    append_during_recycling(Flaws::plant(Flaw::TailSyncedUnwritten));
}
