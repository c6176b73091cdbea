//! Sizes and times under which the write-ahead log is recycled and groups rest all the time, and
//! counts that show it.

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
pub const LARGE_VALUE_BYTES: usize = 33 << 10;
const _: () = assert!(LARGE_VALUE_BYTES as u64 > ottla_log::SMALL_FLUSH_BYTES);
/// Frames of the write-ahead log begin at multiples of this.
pub const BLOCK_BYTES: u64 = 4096;
/// The most processes that share the frames of a short run. Each may end before its first file is
/// full.
const PROCESSES_MAX: u64 = 12;
/// Where a file of the write-ahead log has its epoch.
const EPOCH_AT: u64 = 8;
/// How often replicas are looked at. A shorter rest may not be counted.
const LOOK_EVERY: Duration = Duration::from_millis(13);

pub fn tuning(wal_file_bytes: u64, rest_after: Duration) -> Tuning {
    let mut tuning = Tuning::default();
    (tuning.wal_file_bytes, tuning.rest_after) = (wal_file_bytes, rest_after);
    tuning
}

/// Returns a seed's tuning. Of eleven seeds, one does without the write-ahead log, and one runs as
/// brokers ship.
pub fn drawn(seed: u64) -> Tuning {
    let mut state = seed ^ 0x7e57;
    let rest_after = Duration::from_millis(10 * draw(&mut state, 4));
    match seed % 11 {
        6 => tuning(0, rest_after),
        9 => Tuning::default(),
        _ => tuning((32 << 10) << draw(&mut state, 4), rest_after),
    }
}

/// What brokers were seen to do, over all their processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// Frames of the write-ahead log, and how often one of its files was emptied to be used again.
    pub frames: u64,
    pub recycled: u64,
    /// Rests that have ended, by what the replica was meanwhile.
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

    /// Checks that the write-ahead log was used and recycled, as far as the seed's tuning is meant
    /// to have it.
    pub fn check_wal(self, seed: u64) {
        let bytes = drawn(seed).wal_file_bytes;
        assert_eq!(self.frames > 0, bytes > 0, "seed {seed}: {self:?}");
        let may_fit = self.frames * BLOCK_BYTES <= PROCESSES_MAX * bytes;
        assert!(
            self.recycled > 0 || may_fit,
            "seed {seed}: never recycled: {self:?}"
        );
    }

    /// Checks the same for the rests of leaders and, with several brokers, of followers.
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

    /// Counts the syncs of one process's write-ahead log, and skips none. A file's first sync opens
    /// it.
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

    /// Counts the replicas of one process that wake, forever.
    pub async fn watch_replicas(&self, running: &Context) {
        // Those that rest, and whether they lead.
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
