//! Copies file data into pooled buffers, for readers that must access the bytes in user space, such
//! as TLS connections, and for batches that are too scattered to be sent one by one.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use ottla_base::sync::Mutex;

use crate::disk::DiskFile;
use crate::index::ByteRange;

const BUFFER_BYTES: usize = 128 << 10;
/// Reads smaller than this get an exactly sized allocation instead of a pooled buffer.
const SMALL_BYTES: usize = BUFFER_BYTES / 2;
/// The maximum number of free buffers kept for reuse.
const FREE_MAX: usize = 128;
/// When more than this many bytes are in use, clients are reading slowly, so responses are made
/// smaller.
const USED_BYTES_MAX: usize = 256 << 20;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Ranges that are shorter than this, with the gap before them, are cheaper to copy together than
/// to send separately.
const FRAGMENT_BYTES: u64 = 2 << 10;

static FREE: LazyLock<Mutex<Vec<Vec<u8>>>> = LazyLock::new(Mutex::default);
static USED_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Buffer(Vec<u8>);

impl Buffer {
    /// Returns a buffer of at least `len` bytes.
    fn take(len: usize) -> Self {
        let size = if len < SMALL_BYTES { len } else { BUFFER_BYTES };
        USED_BYTES.fetch_add(size, Relaxed);
        let free = if size == BUFFER_BYTES {
            FREE.lock().pop()
        } else {
            None
        };
        Self(free.unwrap_or_else(|| vec![0; size]))
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        USED_BYTES.fetch_sub(self.0.len(), Relaxed);
        if self.0.len() == BUFFER_BYTES {
            let mut free = FREE.lock();
            if free.len() < FREE_MAX {
                free.push(std::mem::take(&mut self.0));
            }
        }
    }
}

/// Returns the maximum number of bytes that one response should copy, given the current memory
/// usage.
#[must_use]
pub fn response_bytes_max() -> usize {
    if USED_BYTES.load(Relaxed) > USED_BYTES_MAX {
        SMALL_BYTES
    } else {
        RESPONSE_BYTES_MAX
    }
}

/// Appends the bytes of ascending file ranges to `slices`. They may be views of the file unless
/// `is_copied` is set.
pub(super) fn collect(
    file: &dyn DiskFile,
    mut ranges: &[ByteRange],
    is_copied: bool,
    slices: &mut Vec<Bytes>,
) -> io::Result<()> {
    while let Some(first) = ranges.first() {
        let has_memory = is_copied || USED_BYTES.load(Relaxed) <= USED_BYTES_MAX;
        let fragments = if has_memory {
            count_fragments(ranges)
        } else {
            0
        };
        let len = length(first.from, first.to);
        match fragments {
            2.. => slices.push(gather(file, &ranges[..fragments])?),
            _ if is_copied => copy(file, first.from, len, slices)?,
            _ => slices.push(file.view(first.from, len)?),
        }
        ranges = &ranges[fragments.max(1)..];
    }
    Ok(())
}

fn length(from: u64, to: u64) -> usize {
    usize::try_from(to - from).expect("a part of a read, which fits into memory")
}

/// Returns the number of short ranges at the start of `ranges` that one buffer can hold.
fn count_fragments(ranges: &[ByteRange]) -> usize {
    let start = ranges[0].from;
    let mut end = start;
    let is_fragment = |range: &&ByteRange| {
        let previous = std::mem::replace(&mut end, range.to);
        range.to - previous < FRAGMENT_BYTES && length(start, range.to) <= BUFFER_BYTES
    };
    ranges.iter().take_while(is_fragment).count()
}

/// Reads ranges that fit into one buffer with one system call, and removes the gaps between them.
fn gather(file: &dyn DiskFile, ranges: &[ByteRange]) -> io::Result<Bytes> {
    let start = ranges[0].from;
    let mut buffer = read(file, start, length(start, ranges[ranges.len() - 1].to))?;
    let mut filled = 0;
    for range in ranges {
        let source = length(start, range.from)..length(start, range.to);
        buffer.0.copy_within(source.clone(), filled);
        filled += source.len();
    }
    Ok(Bytes::from_owner(buffer).slice(..filled))
}

fn read(file: &dyn DiskFile, pos: u64, len: usize) -> io::Result<Buffer> {
    let mut buffer = Buffer::take(len);
    if file.read_at(pos, &mut buffer.0[..len])? < len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(buffer)
}

/// Copies `len` bytes at `pos` into buffers and appends them to `slices`. A slice never exposes
/// stale bytes of a reused buffer.
fn copy(
    file: &dyn DiskFile,
    mut pos: u64,
    mut len: usize,
    slices: &mut Vec<Bytes>,
) -> io::Result<()> {
    while len > 0 {
        let part = len.min(BUFFER_BYTES);
        slices.push(Bytes::from_owner(read(file, pos, part)?).slice(..part));
        (pos, len) = (pos + part as u64, len - part);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::mem_disk::MemDisk;
    use crate::disk::{Disk, Open};

    #[test]
    fn short_ranges_share_a_slice_and_lose_their_gaps() {
        let data: Vec<u8> = (0..=250).cycle().take(400_000).collect();
        let file = MemDisk::inline().open("segment", Open::New).unwrap();
        file.write_at(0, &[io::IoSlice::new(&data)]).unwrap();
        let short = (0..1_000).map(|it| (it * 270, it * 270 + 200));
        let ranges: Vec<ByteRange> = short
            .chain([(270_000, 300_000), (300_070, 300_100), (390_000, 390_100)])
            .map(|(from, to)| ByteRange { from, to })
            .collect();
        let part = |it: &ByteRange| &data[length(0, it.from)..length(0, it.to)];
        let expected = ranges.iter().map(part).collect::<Vec<_>>().concat();

        for is_copied in [false, true] {
            let mut slices = Vec::new();
            collect(&*file, &ranges, is_copied, &mut slices).unwrap();
            assert_eq!(slices.concat(), expected);
            // Three buffers of short ranges, and three ranges that are long or far apart.
            assert_eq!(slices.len(), 6);
        }
    }
}
