//! A file of a [`MemDisk`](crate::disk::mem_disk::MemDisk). It has two images: the contents that
//! readers currently see, and the contents stored on the device.
//!
//! # Invariants
//! - A sector that differs between the two images is either in `dirty` (the next sync will write
//!   it) or in `lost` (a failed sync marked it clean), never in both.
//! - The bytes of `now` beyond its length are zero. The device image may hold data beyond its
//!   length, if the new length was not synced.
//! - Every length that the file has had since its length was last synced is within `low..=high`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::args::to_file_len;
use crate::disk::mem_disk::random::{Rng, Survival};

/// The size of an atomic device write.
pub(super) const SECTOR_BYTES: u64 = 512;
/// The size of a page in the page cache and of a filesystem allocation block.
pub(super) const BLOCK_BYTES: u64 = 4096;

const SECTORS_PER_BLOCK: u64 = BLOCK_BYTES / SECTOR_BYTES;
const SECTOR: usize = 512;

type Sector = Arc<[u8; SECTOR]>;

/// The contents of a file, in the page cache or on the device. Missing sectors read as zeros.
#[derive(Clone, Debug, Default)]
struct Image {
    len: u64,
    sectors: BTreeMap<u64, Sector>,
}

impl Image {
    fn sector(&self, n: u64) -> [u8; SECTOR] {
        self.sectors.get(&n).map_or([0; SECTOR], |sector| **sector)
    }

    fn copy_sector(&mut self, n: u64, from: &Self) {
        match from.sectors.get(&n) {
            Some(sector) => self.sectors.insert(n, Arc::clone(sector)),
            None => self.sectors.remove(&n),
        };
    }

    /// Truncates the image to `len` bytes and returns the sectors that changed.
    fn cut(&mut self, len: u64) -> BTreeSet<u64> {
        self.len = len;
        let mut changed: BTreeSet<u64> = self
            .sectors
            .split_off(&len.div_ceil(SECTOR_BYTES))
            .into_keys()
            .collect();
        let tail = to_buffer_index(len % SECTOR_BYTES);
        if tail > 0
            && let Some(sector) = self.sectors.get_mut(&(len / SECTOR_BYTES))
            && sector[tail..].iter().any(|&byte| byte != 0)
        {
            Arc::make_mut(sector)[tail..].fill(0);
            changed.insert(len / SECTOR_BYTES);
        }
        changed
    }
}

impl Image {
    fn flip_bit(&mut self, pos: u64, bit: u32) {
        let n = pos / SECTOR_BYTES;
        let mut sector = self.sector(n);
        sector[to_buffer_index(pos % SECTOR_BYTES)] ^= 1 << bit;
        self.sectors.insert(n, Arc::new(sector));
    }
}

/// A set of blocks, stored as intervals.
#[derive(Clone, Debug, Default)]
struct Blocks(BTreeMap<u64, u64>);

impl Blocks {
    fn contains(&self, block: u64) -> bool {
        self.0
            .range(..=block)
            .next_back()
            .is_some_and(|(_, &end)| block < end)
    }

    fn insert(&mut self, blocks: Range<u64>) {
        let (mut start, mut end) = (blocks.start, blocks.end);
        if start >= end {
            return;
        }
        while let Some((&s, &e)) = self
            .0
            .range(..=end)
            .next_back()
            .filter(|&(_, &e)| e >= start)
        {
            self.0.remove(&s);
            start = start.min(s);
            end = end.max(e);
        }
        self.0.insert(start, end);
    }

    fn cut(&mut self, from: u64) {
        drop(self.0.split_off(&from));
        if let Some(mut last) = self.0.last_entry() {
            let end = (*last.get()).min(from);
            last.insert(end);
        }
    }

    fn count(&self) -> u64 {
        self.0.iter().map(|(start, end)| end - start).sum()
    }

    fn count_in(&self, blocks: &Range<u64>) -> u64 {
        self.0
            .iter()
            .map(|(&start, &end)| end.min(blocks.end).saturating_sub(start.max(blocks.start)))
            .sum()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct FileNode {
    now: Image,
    device: Image,
    dirty: BTreeSet<u64>,
    lost: BTreeSet<u64>,
    low: u64,
    high: u64,
    blocks: Blocks,
    device_blocks: Blocks,
    cold: BTreeSet<u64>,
    /// The number of open handles. An unlinked file exists until its last handle is closed.
    pub(super) opens: u64,
}

/// Converts a position within a sector or buffer to `usize`.
fn to_buffer_index(n: u64) -> usize {
    usize::try_from(n).expect("a position within a buffer fits usize")
}

fn blocks_of(bytes: Range<u64>) -> Range<u64> {
    bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES)
}

impl FileNode {
    pub(crate) fn len(&self) -> u64 {
        self.now.len
    }

    /// Returns the number of bytes allocated to the file.
    pub(super) fn space_bytes(&self) -> u64 {
        self.blocks.count() * BLOCK_BYTES
    }

    /// Returns the additional space that must be allocated to cover the range `bytes`.
    pub(super) fn missing_bytes(&self, bytes: Range<u64>) -> u64 {
        let blocks = blocks_of(bytes);
        ((blocks.end - blocks.start) - self.blocks.count_in(&blocks)) * BLOCK_BYTES
    }

    /// Returns how many of the `len` bytes starting at `pos` can be written if the filesystem has
    /// `free` bytes left.
    pub(super) fn bytes_that_fit(&self, pos: u64, len: usize, free: u64) -> usize {
        let mut left = free / BLOCK_BYTES;
        for block in blocks_of(pos..pos + to_file_len(len)) {
            if !self.blocks.contains(block) {
                if left == 0 {
                    return to_buffer_index((block * BLOCK_BYTES).saturating_sub(pos));
                }
                left -= 1;
            }
        }
        len
    }

    pub(super) fn allocate(&mut self, bytes: Range<u64>) {
        self.blocks.insert(blocks_of(bytes));
    }

    /// Writes the sectors of `data` for which `keep` returns `true`. The file is extended to cover
    /// the last sector written.
    pub(super) fn write(
        &mut self,
        pos: u64,
        data: &[u8],
        rng: &mut Rng,
        mut keep: impl FnMut() -> bool,
    ) {
        let mut at = 0;
        while at < data.len() {
            let start = pos + to_file_len(at);
            let (n, offset) = (start / SECTOR_BYTES, to_buffer_index(start % SECTOR_BYTES));
            let part = (SECTOR - offset).min(data.len() - at);
            if keep() {
                self.mark_dirty(n, rng);
                let mut sector = if part == SECTOR {
                    [0; SECTOR]
                } else {
                    self.now.sector(n)
                };
                sector[offset..offset + part].copy_from_slice(&data[at..at + part]);
                self.now.sectors.insert(n, Arc::new(sector));
                self.now.len = self.now.len.max(start + to_file_len(part));
                self.blocks
                    .insert(blocks_of(start..start + to_file_len(part)));
                self.cold.remove(&(n / SECTORS_PER_BLOCK));
            }
            at += part;
        }
        self.bound_len();
    }

    /// Marks a sector dirty. If it was already dirty, this may first write back its previous
    /// contents, as the kernel could have done.
    fn mark_dirty(&mut self, n: u64, rng: &mut Rng) {
        self.lost.remove(&n);
        if !self.dirty.insert(n) && rng.coin() {
            self.device.copy_sector(n, &self.now);
        }
    }

    fn bound_len(&mut self) {
        self.low = self.low.min(self.now.len);
        self.high = self.high.max(self.now.len);
    }

    /// Reads into `buf`, stopping at the end of the file, and marks the pages read as cached.
    pub(super) fn read(&mut self, pos: u64, buf: &mut [u8]) -> usize {
        let len = to_buffer_index(self.now.len.saturating_sub(pos).min(to_file_len(buf.len())));
        self.copy_to(pos, &mut buf[..len]);
        if len > 0 && !self.cold.is_empty() {
            for block in blocks_of(pos..pos + to_file_len(len)) {
                self.cold.remove(&block);
            }
        }
        len
    }

    /// Reads from the device image without marking any page as cached. Dirty sectors are read as if
    /// they had been written back.
    pub(super) fn read_device(&self, pos: u64, buf: &mut [u8]) -> usize {
        let len = to_buffer_index(self.now.len.saturating_sub(pos).min(to_file_len(buf.len())));
        let mut at = 0;
        while at < len {
            let start = pos + to_file_len(at);
            let (n, offset) = (start / SECTOR_BYTES, to_buffer_index(start % SECTOR_BYTES));
            let part = (SECTOR - offset).min(len - at);
            let image = if self.dirty.contains(&n) {
                &self.now
            } else {
                &self.device
            };
            buf[at..at + part].copy_from_slice(&image.sector(n)[offset..offset + part]);
            at += part;
        }
        len
    }

    /// Returns a copy of a byte range, which must be within the file.
    pub(super) fn copy(&self, pos: u64, len: usize) -> Bytes {
        let mut bytes = vec![0; len];
        self.copy_to(pos, &mut bytes);
        bytes.into()
    }

    fn copy_to(&self, pos: u64, buf: &mut [u8]) {
        let (mut at, len) = (0, buf.len());
        while at < len {
            let start = pos + to_file_len(at);
            let (n, offset) = (start / SECTOR_BYTES, to_buffer_index(start % SECTOR_BYTES));
            let part = (SECTOR - offset).min(len - at);
            match self.now.sectors.get(&n) {
                Some(sector) => buf[at..at + part].copy_from_slice(&sector[offset..offset + part]),
                None => buf[at..at + part].fill(0),
            }
            at += part;
        }
    }

    pub(super) fn set_len(&mut self, len: u64, rng: &mut Rng) {
        if len <= self.now.len {
            // If the file is extended later, this range reads as zeros. The zeros reach the device
            // sector by sector, like any other write.
            let mut gone = self.now.clone().cut(len);
            gone.extend(
                self.device
                    .sectors
                    .range(len.div_ceil(SECTOR_BYTES)..)
                    .map(|(&n, _)| n),
            );
            for n in gone {
                self.mark_dirty(n, rng);
            }
            self.now.cut(len);
            self.blocks.cut(len.div_ceil(BLOCK_BYTES));
        } else {
            self.now.len = len;
        }
        self.bound_len();
    }

    pub(super) fn resident(&self, bytes: Range<u64>) -> bool {
        bytes.is_empty() || self.cold.range(blocks_of(bytes)).next().is_none()
    }

    /// Marks all pages of the file as cold, without losing any data.
    pub(super) fn mark_cold(&mut self) {
        self.cold = blocks_of(0..self.now.len).collect();
    }

    /// Evicts clean pages. Any data that a failed sync did not write is lost at this point.
    pub(super) fn evict(&mut self) {
        for block in blocks_of(0..self.now.len) {
            let sectors = block * SECTORS_PER_BLOCK..(block + 1) * SECTORS_PER_BLOCK;
            if self.dirty.range(sectors.clone()).next().is_none() {
                self.cold.insert(block);
                let lost: Vec<u64> = self.lost.range(sectors).copied().collect();
                for n in lost {
                    self.lost.remove(&n);
                    self.now.copy_sector(n, &self.device);
                }
            }
        }
    }

    pub(super) fn sync(&mut self) {
        for n in std::mem::take(&mut self.dirty) {
            self.device.copy_sector(n, &self.now);
        }
        self.device.len = self.now.len;
        (self.low, self.high) = (self.now.len, self.now.len);
        self.device_blocks = self.blocks.clone();
    }

    /// Simulates a failed sync on Linux: only some dirty sectors are written, but all of them are
    /// marked clean.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        let written = Survival::Some.survivors(rng, self.dirty.len());
        for (n, written) in std::mem::take(&mut self.dirty).into_iter().zip(written) {
            if written {
                self.device.copy_sector(n, &self.now);
            } else {
                self.lost.insert(n);
            }
        }
    }

    /// Returns a possible state of the file after a power failure, with no cached pages and no
    /// unsynced data.
    pub(super) fn after_power_cut(&self, mercy: Survival, rng: &mut Rng) -> Self {
        let mut image = self.device.clone();
        let kept = mercy.survivors(rng, self.dirty.len());
        for (&n, _) in self.dirty.iter().zip(kept).filter(|&(_, kept)| kept) {
            image.copy_sector(n, &self.now);
        }

        let any = self.low + rng.below(self.high - self.low + 1);
        let len = match (mercy, rng.below(3)) {
            (Survival::Nothing, _) | (Survival::Some, 0) => self.device.len,
            (Survival::Everything, _) | (Survival::Some, 1) => self.now.len,
            (Survival::Some, _) => any,
        };
        image.cut(len);

        let mut blocks = if mercy.keeps(rng) {
            self.blocks.clone()
        } else {
            self.device_blocks.clone()
        };
        for &n in image.sectors.keys() {
            blocks.insert(n / SECTORS_PER_BLOCK..n / SECTORS_PER_BLOCK + 1);
        }
        let mut file = Self {
            low: len,
            high: len,
            device: image.clone(),
            now: image,
            device_blocks: blocks.clone(),
            blocks,
            ..Self::default()
        };
        file.mark_cold();
        file
    }

    /// Flips one bit, both on the device and in the page cache.
    pub(super) fn flip_bit(&mut self, pos: u64, bit: u32) {
        self.now.flip_bit(pos, bit);
        self.device.flip_bit(pos, bit);
    }

    /// Flips one bit on the device only. The page cache keeps the original byte.
    pub(super) fn rot_bit(&mut self, pos: u64, bit: u32) {
        self.device.flip_bit(pos, bit);
    }
}
