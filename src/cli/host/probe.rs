//! Measures a disk as a broker uses it, in files without a name: the kernel removes them however this process ends.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rand::RngCore as _;
use rustix::fs::{Advice, FallocateFlags, Mode, OFlags};

use super::units::in_units;
use super::volume::Volume;

/// The size of a small write, and what direct reads are aligned to.
const PAGE_BYTES: usize = 4096;
/// The size of a large write or read.
const BLOCK_BYTES: usize = 1 << 20;
/// Large writes are synced after so many, so that a slow disk cannot keep the last sync waiting for long.
const BLOCKS_PER_SYNC: u64 = 8;
/// What a measurement never touches of the free room: four times what a broker keeps for itself.
const KEPT_FREE_BYTES: u64 = 64 << 20;
/// With less room there is nothing to measure.
const ROOM_BYTES_MIN: u64 = 8 << 20;

/// A measurement ends at the first of these.
#[derive(Clone, Copy, Debug)]
pub(in crate::cli) struct Bounds {
    pub(in crate::cli) bytes: u64,
    pub(in crate::cli) time: Duration,
}

impl Bounds {
    /// Lowers the bytes to a quarter of the room that a broker on the volume can spare.
    pub(in crate::cli) fn within(self, volume: &Volume) -> Result<Self, String> {
        match volume.free_bytes.saturating_sub(KEPT_FREE_BYTES) / 4 {
            room @ ROOM_BYTES_MIN.. => Ok(Self { bytes: self.bytes.min(room), ..self }),
            _ => Err(format!(
                "only {} are free, and a measurement needs {} so as not to fill the disk",
                in_units(volume.free_bytes),
                in_units(KEPT_FREE_BYTES + 4 * ROOM_BYTES_MIN)
            )),
        }
    }
}

/// So many bytes in so much time.
#[derive(Clone, Copy, Debug)]
pub(in crate::cli) struct Speed {
    pub(in crate::cli) bytes: u64,
    pub(in crate::cli) time: Duration,
}

impl Speed {
    /// Megabytes are 10^6 bytes.
    pub(in crate::cli) fn megabytes_per_second(self) -> f64 {
        self.bytes as f64 / 1e6 / self.time.as_secs_f64().max(1e-9)
    }
}

/// The times of small writes, each with its sync.
#[derive(Clone, Debug)]
pub(in crate::cli) struct Syncs {
    /// Sorted.
    each: Vec<Duration>,
    time: Duration,
}

impl Syncs {
    pub(in crate::cli) fn count(&self) -> usize {
        self.each.len()
    }

    pub(in crate::cli) fn per_second(&self) -> f64 {
        self.each.len() as f64 / self.time.as_secs_f64().max(1e-9)
    }

    /// The milliseconds that so many of a hundred took at most.
    pub(in crate::cli) fn ms(&self, percent: usize) -> f64 {
        let at = (self.each.len() * percent).div_ceil(100).saturating_sub(1);
        self.each.get(at).map_or(0.0, |time| time.as_secs_f64() * 1e3)
    }
}

/// A file that large writes have filled.
pub(in crate::cli) struct Written {
    file: File,
    pub(in crate::cli) speed: Speed,
}

fn nameless(directory: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    if let Ok(file) = rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR) {
        return Ok(file.into());
    }
    // NFS and some others have no such files. A broker passes over names that it does not know.
    let path = directory.join(format!(".ottla-probe-{:016x}", rand::random::<u64>()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(&path).map(|()| file)
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    rand::rng().fill_bytes(&mut noise);
    noise
}

/// Makes each page differ from all before it, so that storage which looks for duplicates finds none.
fn stamp(pages: &mut [u8], position: u64) {
    pages.chunks_mut(PAGE_BYTES).for_each(|page| page[..8].copy_from_slice(&position.to_le_bytes()));
}

/// Writes one file from its beginning, and syncs it.
pub(in crate::cli) fn write(directory: &Path, bounds: Bounds) -> io::Result<Written> {
    let (file, mut block) = (nameless(directory)?, noise(BLOCK_BYTES));
    let (blocks, began) = ((bounds.bytes / BLOCK_BYTES as u64).max(1), Instant::now());
    let mut bytes = 0;
    for number in 1..=blocks {
        stamp(&mut block, bytes);
        file.write_all_at(&block, bytes)?;
        bytes += BLOCK_BYTES as u64;
        if number % BLOCKS_PER_SYNC == 0 || number == blocks {
            file.sync_data()?;
            if began.elapsed() >= bounds.time {
                break;
            }
        }
    }
    Ok(Written { file, speed: Speed { bytes, time: began.elapsed() } })
}

impl Written {
    /// Reads the file from the device, for `time` at most, and gives its room back.
    pub(in crate::cli) fn read(self, time: Duration) -> io::Result<Speed> {
        // Where a file system has no direct reads, the pages that are dropped here come from the device all the same.
        rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed)?;
        let _ = rustix::fs::fcntl_setfl(&self.file, OFlags::DIRECT);
        let mut room = vec![0; BLOCK_BYTES + PAGE_BYTES];
        let start = room.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        let (mut bytes, began) = (0, Instant::now());
        while bytes < self.speed.bytes && (bytes == 0 || began.elapsed() < time) {
            self.file.read_exact_at(&mut room[start..start + BLOCK_BYTES], bytes)?;
            bytes += BLOCK_BYTES as u64;
        }
        Ok(Speed { bytes, time: began.elapsed() })
    }
}

/// Has so many threads append pages to a file each, with a sync after every page.
pub(in crate::cli) fn sync(directory: &Path, bounds: Bounds, threads: u16) -> io::Result<Syncs> {
    let share = (bounds.bytes / u64::from(threads.max(1))).max(PAGE_BYTES as u64);
    let files = (0..threads).map(|_| reserved(directory, share)).collect::<io::Result<Vec<File>>>()?;
    let began = Instant::now();
    let mut each = thread::scope(|scope| {
        let start = |file| thread::Builder::new().spawn_scoped(scope, move || append(file, share, began + bounds.time));
        let mut each = Vec::new();
        for thread in files.iter().map(start).collect::<io::Result<Vec<_>>>()? {
            each.extend(thread.join().map_err(|_| io::Error::other("a thread that measures has failed"))??);
        }
        io::Result::Ok(each)
    })?;
    let time = began.elapsed();
    each.sort_unstable();
    Ok(Syncs { each, time })
}

/// A file with its space reserved, as a log has it.
fn reserved(directory: &Path, bytes: u64) -> io::Result<File> {
    let file = nameless(directory)?;
    match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => file.sync_all().map(|()| file),
        Err(error) => Err(error.into()),
    }
}

fn append(file: &File, bytes: u64, until: Instant) -> io::Result<Vec<Duration>> {
    let (mut page, mut times) = (noise(PAGE_BYTES), Vec::new());
    for position in (0..bytes / PAGE_BYTES as u64).map(|number| number * PAGE_BYTES as u64) {
        stamp(&mut page, position);
        let began = Instant::now();
        file.write_all_at(&page, position)?;
        file.sync_data()?;
        times.push(began.elapsed());
        if Instant::now() >= until {
            break;
        }
    }
    Ok(times)
}
