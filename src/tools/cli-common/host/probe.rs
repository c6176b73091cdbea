//! Measures disk performance with a broker's I/O patterns. The files are unnamed, so the kernel
//! removes them however the process exits.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, thread};

use ottla_base::platform::{self, create_unnamed_file};
use rand::Rng as _;

use super::volume::Volume;
use ottla_notation::units::in_units;

/// The size of a small write, and the alignment of direct reads.
const PAGE_BYTES: usize = 4096;
/// The size of a large write or read.
const BLOCK_BYTES: usize = 1 << 20;
/// The number of large writes between syncs. Syncing periodically keeps the final sync short on a
/// slow disk.
const BLOCKS_PER_SYNC: u64 = 8;
/// The free space that a measurement never uses: four times the broker's own reserve.
const KEPT_FREE_BYTES: u64 = 64 << 20;
/// The minimum space needed for a meaningful measurement.
const SPACE_BYTES_MIN: u64 = 8 << 20;

/// The size and time limits of a measurement, which ends when it reaches either.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The maximum number of bytes to transfer.
    pub bytes: u64,
    /// The maximum duration.
    pub time: Duration,
}

impl Bounds {
    /// Caps the size limit at a quarter of the volume's spare space. Fails if that is too little to
    /// measure.
    pub fn within(self, volume: &Volume) -> Result<Self, String> {
        match volume.free_bytes.saturating_sub(KEPT_FREE_BYTES) / 4 {
            buffer @ SPACE_BYTES_MIN.. => Ok(Self {
                bytes: self.bytes.min(buffer),
                ..self
            }),
            _ => Err(format!(
                "only {} are free, but a measurement needs {} to avoid filling the disk",
                in_units(volume.free_bytes),
                in_units(KEPT_FREE_BYTES + 4 * SPACE_BYTES_MIN)
            )),
        }
    }
}

/// A throughput measurement: the bytes transferred and the time taken.
#[derive(Clone, Copy, Debug)]
pub struct Speed {
    /// The number of bytes transferred.
    pub bytes: u64,
    /// The time taken.
    pub time: Duration,
}

impl Speed {
    /// Returns the throughput in MB/s, where 1 MB is 10^6 bytes.
    pub fn megabytes_per_second(self) -> f64 {
        self.bytes as f64 / 1e6 / self.time.as_secs_f64().max(1e-9)
    }
}

/// The latencies of small writes, each followed by a sync.
#[derive(Clone, Debug)]
pub struct SyncLatencies {
    /// The latency of each write and its sync, in ascending order.
    each: Vec<Duration>,
    time: Duration,
}

impl SyncLatencies {
    /// Returns the number of measured syncs.
    pub fn count(&self) -> usize {
        self.each.len()
    }

    /// Returns the number of syncs per second.
    pub fn per_second(&self) -> f64 {
        self.each.len() as f64 / self.time.as_secs_f64().max(1e-9)
    }

    /// Returns the latency at the given percentile, in milliseconds.
    pub fn ms(&self, percent: usize) -> f64 {
        let at = (self.each.len() * percent).div_ceil(100).saturating_sub(1);
        self.each
            .get(at)
            .map_or(0.0, |time| time.as_secs_f64() * 1e3)
    }
}

/// The file produced by a sequential write measurement, and the measured throughput.
pub struct WrittenFile {
    file: File,
    /// The measured write throughput.
    pub speed: Speed,
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    rand::rng().fill_bytes(&mut noise);
    noise
}

/// Makes each page unique, so that deduplicating storage cannot skew the measurement.
fn stamp(pages: &mut [u8], position: u64) {
    pages
        .chunks_mut(PAGE_BYTES)
        .for_each(|page| page[..8].copy_from_slice(&position.to_le_bytes()));
}

/// Measures the throughput of writing one file sequentially and syncing it.
pub fn write(directory: &Path, bounds: Bounds) -> io::Result<WrittenFile> {
    let (file, mut block) = (create_unnamed_file(directory)?, noise(BLOCK_BYTES));
    let (blocks, started) = ((bounds.bytes / BLOCK_BYTES as u64).max(1), Instant::now());
    let mut bytes = 0;
    for number in 1..=blocks {
        stamp(&mut block, bytes);
        file.write_all_at(&block, bytes)?;
        bytes += BLOCK_BYTES as u64;
        if number % BLOCKS_PER_SYNC == 0 || number == blocks {
            file.sync_data()?;
            if started.elapsed() >= bounds.time {
                break;
            }
        }
    }
    Ok(WrittenFile {
        file,
        speed: Speed {
            bytes,
            time: started.elapsed(),
        },
    })
}

impl WrittenFile {
    /// Measures the throughput of reading the file from the device, for at most `time`, and then
    /// frees its space.
    pub fn read(self, time: Duration) -> io::Result<Speed> {
        // Drop the cached pages, so that reads hit the device even if the file system does not
        // support direct I/O.
        platform::evict(&self.file, 0, None)?;
        let _ = rustix::fs::fcntl_setfl(&self.file, platform::direct_io_flag()?);
        let mut buffer = vec![0; BLOCK_BYTES + PAGE_BYTES];
        let start = buffer.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        let (mut bytes, started) = (0, Instant::now());
        while bytes < self.speed.bytes && (bytes == 0 || started.elapsed() < time) {
            self.file
                .read_exact_at(&mut buffer[start..start + BLOCK_BYTES], bytes)?;
            bytes += BLOCK_BYTES as u64;
        }
        Ok(Speed {
            bytes,
            time: started.elapsed(),
        })
    }
}

/// Measures sync latency with `threads` threads, each appending pages to its own file and syncing
/// after every page.
pub fn sync(directory: &Path, bounds: Bounds, threads: u16) -> io::Result<SyncLatencies> {
    let file_bytes = (bounds.bytes / u64::from(threads.max(1))).max(PAGE_BYTES as u64);
    let files = (0..threads)
        .map(|_| reserved(directory, file_bytes))
        .collect::<io::Result<Vec<File>>>()?;
    let started = Instant::now();
    let mut each = thread::scope(|scope| {
        let start = |file| {
            thread::Builder::new().spawn_scoped(scope, move || {
                append(file, file_bytes, started + bounds.time)
            })
        };
        let mut each = Vec::new();
        for thread in files.iter().map(start).collect::<io::Result<Vec<_>>>()? {
            each.extend(
                thread
                    .join()
                    .map_err(|_| io::Error::other("a measurement thread panicked"))??,
            );
        }
        io::Result::Ok(each)
    })?;
    let time = started.elapsed();
    each.sort_unstable();
    Ok(SyncLatencies { each, time })
}

/// Creates an unnamed file with preallocated space, like a log segment.
fn reserved(directory: &Path, bytes: u64) -> io::Result<File> {
    let file = create_unnamed_file(directory)?;
    match platform::allocate(&file, 0, bytes) {
        Ok(()) => file.set_len(bytes)?,
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
        Err(error) => return Err(error),
    }
    file.sync_all().map(|()| file)
}

fn append(file: &File, bytes: u64, deadline: Instant) -> io::Result<Vec<Duration>> {
    let (mut page, mut times) = (noise(PAGE_BYTES), Vec::new());
    for position in (0..bytes / PAGE_BYTES as u64).map(|number| number * PAGE_BYTES as u64) {
        stamp(&mut page, position);
        let started = Instant::now();
        file.write_all_at(&page, position)?;
        file.sync_data()?;
        times.push(started.elapsed());
        if Instant::now() >= deadline {
            break;
        }
    }
    Ok(times)
}
