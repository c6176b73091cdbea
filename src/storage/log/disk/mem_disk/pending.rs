//! Reports deferred jobs as pending I/O. Jobs of the flush lane count as syncs, and all others as
//! transfers.

use std::collections::BTreeSet;

use crate::disk::{Lane, PendingIo};

#[derive(Default)]
pub(super) struct PendingJobs {
    started: u64,
    transfers: BTreeSet<u64>,
    syncs: BTreeSet<u64>,
    finished_syncs: u64,
}

impl PendingJobs {
    /// Records a new job and returns its number.
    pub(super) fn start(&mut self, lane: Lane) -> u64 {
        self.started += 1;
        match lane {
            Lane::Flush => self.syncs.insert(self.started),
            Lane::Read | Lane::Write | Lane::Background => self.transfers.insert(self.started),
        };
        self.started
    }

    pub(super) fn finish(&mut self, number: u64) {
        self.transfers.remove(&number);
        self.finished_syncs += u64::from(self.syncs.remove(&number));
    }

    /// Transfers make progress when the oldest one finishes, and syncs when any one does.
    pub(super) fn tokens(&self) -> PendingIo {
        PendingIo {
            transfers: self.transfers.first().copied(),
            syncs: (!self.syncs.is_empty()).then_some(self.finished_syncs),
            oldest_sync: self.syncs.first().copied(),
        }
    }
}
