//! Copies of a file's bytes in buffers that are used again, for readers that look at them: TLS has to.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

use super::disk::DiskFile;
use crate::sync::Mutex;

const BUFFER_BYTES: usize = 128 << 10;
/// Less than this gets memory of its own size.
const SMALL_BYTES: usize = BUFFER_BYTES / 2;
/// Buffers that are kept for later.
const FREE_MAX: usize = 128;
/// With more than this in use, answers are made small: their clients read slowly.
const USED_BYTES_MAX: usize = 256 << 20;
const ANSWER_BYTES_MAX: usize = 4 << 20;

static FREE: LazyLock<Mutex<Vec<Vec<u8>>>> = LazyLock::new(Mutex::default);
static USED_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Buffer(Vec<u8>);

impl Buffer {
    /// A buffer of at least `len` bytes.
    fn take(len: usize) -> Self {
        let size = if len < SMALL_BYTES { len } else { BUFFER_BYTES };
        USED_BYTES.fetch_add(size, Relaxed);
        let free = if size == BUFFER_BYTES { FREE.lock().pop() } else { None };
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

/// How many bytes one answer should copy now.
#[must_use]
pub fn answer_bytes_max() -> usize {
    if USED_BYTES.load(Relaxed) > USED_BYTES_MAX { SMALL_BYTES } else { ANSWER_BYTES_MAX }
}

/// Adds a copy of `len` bytes from `pos` to `slices`. A slice shows only what was read into it.
pub(super) fn copy(file: &dyn DiskFile, mut pos: u64, mut len: usize, slices: &mut Vec<Bytes>) -> io::Result<()> {
    while len > 0 {
        let part = len.min(BUFFER_BYTES);
        let mut buffer = Buffer::take(part);
        if file.read_at(pos, &mut buffer.0[..part])? < part {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        slices.push(Bytes::from_owner(buffer).slice(..part));
        (pos, len) = (pos + part as u64, len - part);
    }
    Ok(())
}
