//! Tuning that makes WAL recycling and hibernation frequent, and counters that verify both occur.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_broker::Tuning;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::disk::{Disk, Open};
use ottla_log::wal;
use ottla_server::Context;

use crate::draw;

/// A flush with a value of this size syncs its segment.
pub const LARGE_VALUE_BYTES: usize = 49 << 10;
const _: () = assert!(LARGE_VALUE_BYTES as u64 > ottla_log::SMALL_FLUSH_BYTES);
/// WAL frames are aligned to this size.
pub const BLOCK_BYTES: u64 = 4096;
/// The maximum number of processes that write WAL frames in a short run. Each may end before its
/// first file is full.
const PROCESSES_MAX: u64 = 12;
/// The byte offset of the epoch in a WAL file.
const EPOCH_AT: u64 = 8;
/// The interval at which replicas are polled. A shorter hibernation may go uncounted.
const LOOK_EVERY: Duration = Duration::from_millis(13);

pub fn tuning(wal_file_bytes: u64, rest_after: Duration) -> Tuning {
    let mut tuning = Tuning::default();
    (tuning.wal_file_bytes, tuning.rest_after) = (wal_file_bytes, rest_after);
    tuning
}

/// Returns the tuning for a seed. One seed in eleven disables the WAL, and one uses the production
/// sizes and timeouts.
pub fn drawn(seed: u64) -> Tuning {
    let mut state = seed ^ 0x7e57;
    let rest_after = Duration::from_millis(10 * draw(&mut state, 4));
    match seed % 11 {
        6 => tuning(0, rest_after),
        9 => Tuning::default(),
        _ => tuning((32 << 10) << draw(&mut state, 4), rest_after),
    }
}

/// Returns the number of Raft shards for a broker's seed: 1, 2 or 3.
pub fn raft_shards(seed: u64) -> u16 {
    let mut state = seed ^ 0x5a4d;
    1 + u16::try_from(draw(&mut state, 3)).expect("small")
}

/// Observed broker activity, summed over all processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The number of WAL frames written. `recycled` counts how often a WAL file was reused.
    pub frames: u64,
    pub recycled: u64,
    /// The number of wake-ups from hibernation, by the replica's role while it hibernated.
    pub leaders_woken: u64,
    pub followers_woken: u64,
}

impl Activity {
    pub fn plus(self, other: Self) -> Self {
        Self {
            frames: self.frames + other.frames,
            recycled: self.recycled + other.recycled,
            leaders_woken: self.leaders_woken + other.leaders_woken,
            followers_woken: self.followers_woken + other.followers_woken,
        }
    }

    /// Asserts that the WAL was used and recycled, if the seed's tuning calls for it.
    pub fn check_wal(self, seed: u64) {
        let bytes = drawn(seed).wal_file_bytes;
        assert_eq!(self.frames > 0, bytes > 0, "seed {seed}: {self:?}");
        let may_fit = self.frames * BLOCK_BYTES <= PROCESSES_MAX * bytes;
        assert!(
            self.recycled > 0 || may_fit,
            "seed {seed}: never recycled: {self:?}"
        );
    }

    /// Asserts that leaders and, with several brokers, followers hibernated and woke, if the seed's
    /// tuning calls for it.
    pub fn check_rests(self, seed: u64, brokers: usize) {
        let have_woken = self.leaders_woken > 0 && (brokers == 1 || self.followers_woken > 0);
        let rests_late = drawn(seed).rest_after == Tuning::default().rest_after;
        assert!(
            have_woken || rests_late,
            "seed {seed}: too few rests: {self:?}"
        );
    }
}

/// Counts the activity of one broker.
#[derive(Clone, Default)]
pub struct ActivityCounter(Arc<Mutex<Activity>>);

impl ActivityCounter {
    pub fn lock(&self) -> MutexGuard<'_, Activity> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts one process's WAL syncs, without skipping any. A file's first sync only opens the
    /// file and is not counted.
    pub fn watch_disk(&self, disk: &MemDisk) {
        let (this, epochs) = (self.clone(), Mutex::new([None; wal::FILES.len()]));
        disk.skip_syncs(move |disk, path| {
            let mut epoch = [0; 8];
            if let Some(number) = wal::FILES.iter().position(|name| *name == path)
                && disk
                    .open(path, Open::ReadOnly)
                    .and_then(|file| file.read_direct(EPOCH_AT, &mut epoch))
                    .is_ok()
                && let Some(before) =
                    epochs.lock().unwrap_or_else(PoisonError::into_inner)[number].replace(epoch)
            {
                let mut activity = this.lock();
                activity.frames += u64::from(before == epoch);
                activity.recycled += u64::from(before != epoch);
            }
            false
        });
    }

    /// Counts the replicas of one process that wake from hibernation. Never returns.
    pub async fn watch_replicas(&self, running: &Context) {
        // Maps each hibernating replica to whether it is the leader.
        let mut resting: BTreeMap<PartitionId, bool> = BTreeMap::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            for replica in running
                .replicas
                .open_where(|it| it.group().is_hibernating() != resting.contains_key(&it.id()))
            {
                match resting.remove(&replica.id()) {
                    Some(true) => self.lock().leaders_woken += 1,
                    Some(false) => self.lock().followers_woken += 1,
                    None => drop(resting.insert(replica.id(), replica.group().term().is_some())),
                }
            }
        }
    }
}
