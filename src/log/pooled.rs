//! Copies file data into pooled buffers, for readers that must access the bytes in user space, such
//! as TLS connections.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use ottla_base::sync::Mutex;

use crate::disk::DiskFile;

const BUFFER_BYTES: usize = 128 << 10;
/// Reads smaller than this get an exactly sized allocation instead of a pooled buffer.
const SMALL_BYTES: usize = BUFFER_BYTES / 2;
/// The maximum number of free buffers kept for reuse.
const FREE_MAX: usize = 128;
/// When more than this many bytes are in use, clients are reading slowly, so responses are made
/// smaller.
const USED_BYTES_MAX: usize = 256 << 20;
const RESPONSE_BYTES_MAX: usize = 4 << 20;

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

/// Copies `len` bytes at `pos` into buffers and appends them to `slices`. A slice never exposes
/// stale bytes of a reused buffer.
pub(super) fn copy(
    file: &dyn DiskFile,
    mut pos: u64,
    mut len: usize,
    slices: &mut Vec<Bytes>,
) -> io::Result<()> {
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
