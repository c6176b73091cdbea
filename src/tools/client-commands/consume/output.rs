//! Writes to standard output from a detached thread, so that a slow pager cannot delay heartbeats
//! or signal handling.
//!
//! [`Output`] tracks exactly which records have been written, so that a group member commits only
//! their offsets.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_base::platform::{PIPE_BUF, is_portable, unread_bytes};
use ottla_base::sync::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::topics::PartitionKey;

/// The number of formatted bytes to buffer before passing them to the writer thread.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// How long a pipe is checked without sleeping. A timer is much slower than a waiting reader.
const DRAIN_SPIN: Duration = Duration::from_micros(200);

/// The number of bytes that the writer thread has written, and the error that stopped it, if any.
#[derive(Debug, Default)]
struct WriteProgress {
    bytes: u64,
    failed: Option<io::Error>,
}

/// Maps an output position to an offset: once `at` bytes are written, `partition` has been printed
/// up to offset `next`.
#[derive(Debug)]
struct OffsetMark {
    at: u64,
    partition: PartitionKey,
    next: i64,
}

#[derive(Debug)]
pub(super) struct Output {
    file: File,
    /// Formatted bytes that have not been passed to the writer thread yet.
    waiting: Vec<u8>,
    /// The total number of bytes passed to the writer thread.
    bytes: u64,
    marks: VecDeque<OffsetMark>,
    printed: BTreeMap<PartitionKey, i64>,
    chunks: mpsc::Sender<Vec<u8>>,
    taken: watch::Receiver<WriteProgress>,
    /// Set to false to stop further writes. The writer thread holds the lock during writes that
    /// cannot block.
    may_write: Arc<Mutex<bool>>,
}

impl Output {
    /// Starts the writer thread for standard output.
    pub(super) fn start() -> io::Result<Self> {
        Self::of(File::from(io::stdout().as_fd().try_clone_to_owned()?))
    }

    fn of(file: File) -> io::Result<Self> {
        let (chunks, to_write) = mpsc::channel();
        let (progress, taken) = watch::channel(WriteProgress::default());
        let may_write = Arc::new(Mutex::new(true));
        let (out, may_go_on) = (file.try_clone()?, Arc::clone(&may_write));
        std::thread::spawn(move || write_all(out, &to_write, &progress, &may_go_on));
        let (waiting, marks, printed) = (Vec::new(), VecDeque::new(), BTreeMap::new());
        Ok(Self {
            file,
            waiting,
            bytes: 0,
            marks,
            printed,
            chunks,
            taken,
            may_write,
        })
    }

    /// Returns the buffer to format the next record into.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.waiting
    }

    /// Records that `partition` will have been printed up to offset `next` once all bytes formatted
    /// so far are written.
    pub(super) fn mark(&mut self, partition: PartitionKey, next: i64) {
        let at = self.bytes + self.waiting.len() as u64;
        self.marks.push_back(OffsetMark {
            at,
            partition,
            next,
        });
    }

    /// Returns whether the buffer is large enough to pass to the writer thread.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= CHUNK_BYTES
    }

    /// Passes the buffered bytes to the writer thread.
    pub(super) fn submit_buffer(&mut self) {
        if !self.waiting.is_empty() {
            self.bytes += self.waiting.len() as u64;
            // If the writer thread has exited, `written` reports the error.
            let _ = self.chunks.send(std::mem::take(&mut self.waiting));
        }
    }

    /// Waits until at most `but` bytes remain to be written. This method is cancel safe.
    pub(super) async fn written(&mut self, but: usize) -> io::Result<()> {
        let enough = self.bytes.saturating_sub(but as u64);
        let taken = self
            .taken
            .wait_for(|taken| taken.failed.is_some() || taken.bytes >= enough)
            .await;
        let taken = taken.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        taken
            .failed
            .as_ref()
            .map_or(Ok(()), |error| Err(error.kind().into()))
    }

    pub(super) fn is_pipe(&self) -> bool {
        self.file
            .metadata()
            .is_ok_and(|it| it.file_type().is_fifo())
    }

    /// Returns whether the output is `/dev/null`, which Rust also opens in place of a closed one.
    pub(super) fn is_discarded(&self) -> bool {
        self.file.metadata().is_ok_and(|it| {
            it.file_type().is_char_device()
                && std::fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == it.rdev())
        })
    }

    /// Returns whether the output is a pipe from which at least one byte has been read.
    pub(super) fn has_been_read(&self) -> bool {
        // In this order, a concurrent write cannot look like a read.
        let written = self.taken.borrow().bytes;
        self.is_pipe() && unread_bytes(&self.file).is_ok_and(|unread| unread < written)
    }

    /// Waits until all bytes have been read from the pipe. This method is cancel safe.
    pub(super) async fn drained(&mut self) -> io::Result<()> {
        self.written(0).await?;
        let began = Instant::now();
        // No event reports an empty pipe.
        loop {
            // This is checked first, because the reader may empty the pipe and then close it.
            let is_closed = self.is_closed();
            let is_empty = unread_bytes(&self.file).unwrap_or(0) == 0;
            // macOS forgets the unread bytes of a closed pipe.
            if is_empty && !(is_portable() && self.is_closed()) {
                return Ok(());
            } else if is_closed {
                return Err(io::ErrorKind::BrokenPipe.into());
            } else if began.elapsed() < DRAIN_SPIN {
                std::thread::yield_now();
            } else {
                sleep(began.elapsed() / 4).await;
            }
        }
    }

    /// Stops all further writes, so that the offsets returned by [`Output::printed`] are final.
    pub(super) fn stop(&self) {
        *self.may_write.lock() = false;
    }

    /// Returns whether the read end of the pipe is closed. Without this check, a closed pipe would
    /// go unnoticed until the next write, which may be much later.
    pub(super) fn is_closed(&self) -> bool {
        // macOS reports only a hangup, and only if some event is requested.
        let mut polled = [PollFd::new(&self.file, PollFlags::OUT)];
        let _ = poll(&mut polled, Some(&Timespec::default()));
        let events = polled[0].revents();
        events.contains(PollFlags::ERR) || (events.contains(PollFlags::HUP) && self.is_pipe())
    }

    /// Returns the offset up to which each partition has been printed since [`Output::begin`].
    pub(super) fn printed(&mut self) -> &BTreeMap<PartitionKey, i64> {
        let bytes = self.taken.borrow().bytes;
        while let Some(mark) = self.marks.pop_front_if(|mark| mark.at <= bytes) {
            self.printed.insert(mark.partition, mark.next);
        }
        &self.printed
    }

    /// Resets offset tracking to a new set of partitions and their start offsets.
    pub(super) fn begin(&mut self, offsets: BTreeMap<PartitionKey, i64>) {
        self.marks.clear();
        self.printed = offsets;
    }
}

fn write_all(
    mut out: File,
    chunks: &mpsc::Receiver<Vec<u8>>,
    progress: &watch::Sender<WriteProgress>,
    may_write: &Mutex<bool>,
) {
    let kind = out.metadata().map(|it| it.file_type());
    let (is_pipe, is_file) = kind.map_or((false, false), |kind| (kind.is_fifo(), kind.is_file()));
    for chunk in chunks {
        let piece = if is_pipe { PIPE_BUF } else { chunk.len() };
        for piece in chunk.chunks(piece) {
            if is_pipe {
                // A writable pipe accepts `PIPE_BUF` without blocking. Poll errors are ignored
                // because the write reports them too.
                let _ = poll(&mut [PollFd::new(&out, PollFlags::OUT)], None);
            }
            let may_write = may_write.lock();
            if !*may_write {
                return;
            }
            // A write to a terminal may block indefinitely, so the lock is not held during it.
            let _held = (is_pipe || is_file).then_some(may_write);
            if let Err(error) = out.write_all(piece) {
                progress.send_modify(|taken| taken.failed = Some(error));
                return;
            }
            progress.send_modify(|taken| taken.bytes += piece.len() as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn only_the_null_device_counts_as_discarded() {
        let is_discarded = |file: File| Output::of(file).unwrap().is_discarded();
        assert!(is_discarded(File::open("/dev/null").unwrap()));
        assert!(!is_discarded(File::open("/dev/urandom").unwrap()));
        assert!(!is_discarded(tempfile::tempfile().unwrap()));
    }

    #[tokio::test]
    async fn a_part_of_a_record_counts_as_a_read() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut out = Output::of(File::from(std::os::fd::OwnedFd::from(writer))).unwrap();
        out.buffer().extend_from_slice(b"job");
        out.submit_buffer();
        out.written(0).await.unwrap();
        assert!(!out.has_been_read());
        reader.read_exact(&mut [0]).unwrap();
        assert!(out.has_been_read());
    }

    #[tokio::test]
    async fn only_records_written_to_the_pipe_count_as_printed() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut out = Output::of(File::from(std::os::fd::OwnedFd::from(writer))).unwrap();
        out.begin(BTreeMap::from([((0, 0), 10), ((0, 1), 0)]));
        out.buffer().extend_from_slice(b"ten\n");
        out.mark((0, 0), 11);
        assert_eq!(
            out.printed(),
            &BTreeMap::from([((0, 0), 10), ((0, 1), 0)]),
            "the record is formatted but not written yet"
        );
        out.submit_buffer();
        out.written(0).await.unwrap();
        assert_eq!(out.printed()[&(0, 0)], 11);

        // Write more than the pipe can buffer while nothing reads from it.
        for next in 12..=1_011 {
            out.buffer().extend_from_slice(&[b'x'; 1_024]);
            out.mark((0, 0), next);
        }
        out.submit_buffer();
        out.written(960 << 10).await.unwrap();
        assert!(!out.is_closed());
        out.stop();
        let printed = out.printed()[&(0, 0)];
        assert!((11 + 30..1_011).contains(&printed), "{printed}");
        let mut taken = vec![0; 4 + 1_024 * usize::try_from(printed - 11).unwrap()];
        reader.read_exact(&mut taken).unwrap();
        drop(reader);
        assert_eq!(
            out.written(0).await.unwrap_err().kind(),
            io::ErrorKind::BrokenPipe
        );
        assert!(out.is_closed());
        assert_eq!(out.printed()[&(0, 0)], printed);
    }
}
