//! The limits on threads, file descriptors and memory maps of a
//! [`MmapDisk`](crate::disk::mmap::MmapDisk).

use rustix::process::Resource;

/// The limits of a [`MmapDisk`](crate::disk::mmap::MmapDisk).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MmapOptions {
    /// The maximum number of threads for syncs. At least one is always started.
    pub flush_threads: usize,
    /// The maximum number of threads for the broker's own reads, and for those of clients. At least
    /// one of each is always started.
    pub read_threads: usize,
    /// The maximum number of threads for background work. At least one is always started.
    pub background_threads: usize,
    /// The number of descriptors to keep open, not counting files with unsynced writes.
    pub open_files: usize,
    /// The number of memory maps to cache for future views, not counting evicted maps that views
    /// still use. The kernel's limit is 65,530 (`vm.max_map_count`).
    pub maps: usize,
    /// The granularity of map lengths. A growing file is remapped only once per this many bytes.
    pub map_step_bytes: usize,
}

/// Returns the maximum number of open log files: [`MmapOptions::open_files`] plus an allowance for
/// files with unsynced writes.
#[must_use]
pub fn files_max(open_files: usize) -> usize {
    const UNSYNCED_MORE: usize = 4096;
    open_files.saturating_add(open_files.min(UNSYNCED_MORE))
}

impl Default for MmapOptions {
    fn default() -> Self {
        let descriptors = rustix::process::getrlimit(Resource::Nofile)
            .current
            .unwrap_or(1 << 20);
        Self {
            flush_threads: 16,
            read_threads: 4,
            background_threads: 1,
            open_files: usize::try_from(descriptors / 4).unwrap_or(1 << 18).max(16),
            maps: 16_000,
            map_step_bytes: 64 << 20,
        }
    }
}
