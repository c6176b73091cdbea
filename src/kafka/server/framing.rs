//! Reads a connection's frames within the memory limit, and writes its responses.

use crate::context::Context;
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, detect_other_protocol};
use crate::session::Session;
use bytes::{Bytes, BytesMut};
use futures::future::poll_immediate;
use ottla_net::{Reader, Writer};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::frame::SIZE_BYTES;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::ProduceRequest;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{self, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep};

/// The initial memory reservation for a frame, which grows as bytes arrive. It is small enough that
/// most of the budget stays free even if every connection announces a large frame.
const INITIAL_FRAME_BUFFER_BYTES: usize = 8 << 10;

/// The size of the stack buffer that an idle connection reads into.
const STACK_BUFFER_BYTES: usize = 4 << 10;

/// How long a connection keeps a read buffer sized for its previous frame before it frees the
/// buffer.
const BUFFER_KEEP_TIME: Duration = Duration::from_secs(1);

/// Leftover bytes of the next frame are copied to a new buffer if they are fewer than this limit.
const MOVED_BYTES_MAX: usize = 64 << 10;

/// The interval at which a frame's progress is checked. While other frames wait for memory, a frame
/// that has outgrown its initial reservation must receive [`PACE_BYTES`] per interval.
const PACE_PERIOD: Duration = Duration::from_secs(1);

/// The minimum number of bytes that a large frame must receive per [`PACE_PERIOD`] while memory is
/// scarce.
const PACE_BYTES: usize = 64 << 10;

/// The largest buffer that is allocated before the first bytes of a frame arrive.
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;

/// The maximum number of slices in one vectored write.
const SLICES_PER_WRITE: usize = 64;

/// The length of a request's prefix: the frame size and the API key.
const PREFIX_BYTES: usize = SIZE_BYTES + 2;

/// The number of extra bytes to read past the end of a frame, in case the next frame has already
/// arrived.
const READ_AHEAD: usize = 512;

/// The progress of reading a frame, used to detect slow senders.
#[derive(Default)]
struct FrameProgress {
    arrived: AtomicUsize,
    granted: AtomicUsize,
    /// Whether the read is waiting for memory rather than for the peer.
    is_starved: AtomicBool,
}

/// Splits the byte stream into request frames.
pub(super) struct FrameReader {
    reader: Reader,
    buffer: BytesMut,
    last_frame_bytes: usize,
    /// Reused for every frame, because postponing a timer does not take the runtime's timer lock.
    idle_timer: Pin<Box<Sleep>>,
}

impl FrameReader {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            last_frame_bytes: 0,
            idle_timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
        }
    }

    /// Returns the next frame without its size prefix, together with its memory permit. Returns
    /// `None` if the peer closed the connection.
    pub(super) async fn next(
        &mut self,
        context: &Context,
        session: &Session,
        idle: Duration,
    ) -> Result<Option<(Bytes, MemoryPermit)>, ConnectionError> {
        if self.buffer.is_empty() {
            let read = self.first_bytes(idle).await?;
            if read == 0 {
                return Ok(None);
            }
            context.metrics.received(read);
        }

        session.mute_if_over_quota(context, &self.buffer);
        // Throttle after the first bytes arrive, because a pending fetch may have exhausted a quota
        // in the meantime, and before any memory is reserved.
        let mut was_muted = false;
        while let Some(time) = session.muted_for(|| api_of(&self.buffer)) {
            was_muted = true;
            tokio::time::sleep(time).await;
        }

        let (frame, memory) = self.paced_frame(context, session).await?;
        // A client that gave up waiting has reported a failure, and may have sent the request again.
        if was_muted && self.has_peer_left().await && expects_response(&frame) {
            return Ok(None);
        }
        Ok(Some((frame, memory)))
    }

    /// Returns whether the stream is known to end after the frames that were read.
    async fn has_peer_left(&mut self) -> bool {
        if !self.buffer.is_empty() {
            return false;
        }
        match poll_immediate(poll_fn(|task| poll_read_available(&mut self.reader, task))).await {
            Some(Ok(read)) => {
                self.buffer = read;
                self.buffer.is_empty()
            }
            Some(Err(_)) => true,
            None => false,
        }
    }

    /// Reads the rest of a frame, and fails if the peer sends it too slowly.
    async fn paced_frame(
        &mut self,
        context: &Context,
        session: &Session,
    ) -> Result<(Bytes, MemoryPermit), ConnectionError> {
        let progress = FrameProgress::default();
        let frame = self.frame(context, session, &progress);
        tokio::pin!(frame);
        // A small frame has usually arrived in full, and needs no timer.
        if let Some(outcome) = poll_immediate(&mut frame).await {
            return outcome;
        }

        let (limit, began) = (context.limits.frame, Instant::now());
        let (mut look, mut before) = (began, 0);
        loop {
            look = (look + PACE_PERIOD).min(began + limit);
            if let Ok(outcome) = tokio::time::timeout_at(look, &mut frame).await {
                return outcome;
            }
            let (arrived, granted) = (
                progress.arrived.load(Relaxed),
                progress.granted.load(Relaxed),
            );
            match progress.is_starved.load(Relaxed) {
                true if look >= began + limit => return Err(ConnectionError::Starved(limit)),
                false if look >= began + limit => return Err(ConnectionError::SlowFrame(limit)),
                false
                    if arrived - before < PACE_BYTES
                        && granted > INITIAL_FRAME_BUFFER_BYTES
                        && context.request_memory.is_short() =>
                {
                    return Err(ConnectionError::SlowWhileShort { arrived });
                }
                _ => before = arrived,
            }
        }
    }

    /// Waits for the first bytes of a frame. Returns the number of bytes read, or 0 if the peer
    /// closed the connection.
    async fn first_bytes(&mut self, idle: Duration) -> Result<usize, ConnectionError> {
        let began = Instant::now();
        // Size the buffer for the previous frame, so that a similar frame arrives in one read and
        // is never copied.
        let expected = (self.last_frame_bytes + PREFIX_BYTES).min(READ_AHEAD_BYTES_MAX);
        if expected > STACK_BUFFER_BYTES {
            self.buffer = BytesMut::with_capacity(expected);
            let until = began + idle.min(BUFFER_KEEP_TIME);
            self.idle_timer.as_mut().reset(until);
            tokio::select! {
                biased;
                read = self.reader.read_buf(&mut self.buffer) => return Ok(read?),
                () = &mut self.idle_timer => {}
            }
        }

        self.buffer = BytesMut::new();
        self.idle_timer.as_mut().reset(began + idle);
        self.buffer = tokio::select! {
            biased;
            read = poll_fn(|task| poll_read_available(&mut self.reader, task)) => read?,
            () = &mut self.idle_timer => return Err(ConnectionError::Idle),
        };
        Ok(self.buffer.len())
    }

    /// Reads the rest of a frame whose first bytes are in the buffer.
    async fn frame(
        &mut self,
        context: &Context,
        session: &Session,
        progress: &FrameProgress,
    ) -> Result<(Bytes, MemoryPermit), ConnectionError> {
        while self.buffer.len() < PREFIX_BYTES {
            // Reject a frame that is too short to hold an API key now, instead of waiting for bytes
            // that will never arrive.
            if let Some(size) = self.buffer.first_chunk() {
                frame::check_min_size(*size)?;
            }
            self.buffer.reserve(PREFIX_BYTES);
            match self.reader.read_buf(&mut self.buffer).await? {
                0 => return Err(ConnectionError::CutShort),
                read => context.metrics.received(read),
            }
        }

        let front = self
            .buffer
            .first_chunk()
            .expect("the loop has read this much");
        let size = frame::request_size(*front, context.limits.request_bytes);
        let whole = SIZE_BYTES
            + size.map_err(|error| {
                detect_other_protocol(front).map_or_else(|| error.into(), ConnectionError::Foreign)
            })?;

        let memory = session.tenant().map(|it| MemoryPermit::within(&it.memory));
        let (mut memory, mut granted) = (memory.unwrap_or_default(), 0);
        while granted < whole || self.buffer.len() < whole {
            // Reserve at most twice the bytes received so far, so that a frame that is announced
            // but never sent costs little memory.
            let wanted = whole.min((self.buffer.len() * 2).max(INITIAL_FRAME_BUFFER_BYTES));
            if granted < wanted {
                progress.is_starved.store(true, Relaxed);
                context
                    .request_memory
                    .grow(&mut memory, wanted - granted, whole)
                    .await?;
                progress.is_starved.store(false, Relaxed);
                granted = wanted;
                progress.granted.store(granted, Relaxed);
            }
            if self.buffer.len() < whole {
                self.buffer.reserve(wanted - self.buffer.len());
                let room = wanted - self.buffer.len();
                let mut limited =
                    (&mut self.reader).take(u64::try_from(room + READ_AHEAD).unwrap_or(u64::MAX));
                match limited.read_buf(&mut self.buffer).await? {
                    0 => return Err(ConnectionError::CutShort),
                    read => context.metrics.received(read),
                }
                progress.arrived.store(self.buffer.len(), Relaxed);
            }
        }

        self.last_frame_bytes = whole;
        let mut frame = self.buffer.split_to(whole);
        if self.buffer.len() < MOVED_BYTES_MAX {
            // Copy the start of the next frame to a new buffer, so that this frame's buffer is
            // freed once its reply is sent.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        let body = frame.split_off(SIZE_BYTES);
        Ok((body.freeze(), memory))
    }
}

/// Returns the API of the request that starts with `front`, if enough of it has arrived.
fn api_of(front: &[u8]) -> Option<ApiKey> {
    let key = front.get(SIZE_BYTES..)?.first_chunk()?;
    ApiKey::from_key(i16::from_be_bytes(*key))
}

/// Returns `false` for a Produce request with `acks=0`.
fn expects_response(frame: &Bytes) -> bool {
    let Ok((header, body)) = RequestHeader::decode(frame.clone()) else {
        return true;
    };
    header.api != ApiKey::Produce
        || !frame::decode_request::<ProduceRequest>(body, header.version)
            .is_ok_and(|it| it.acks == 0)
}

/// Reads the available bytes into a buffer of exactly their size. A connection therefore holds no
/// buffer while it waits for a request, and a waiting fetch holds only its own frame.
fn poll_read_available(
    reader: &mut Reader,
    task: &mut task::Context<'_>,
) -> Poll<io::Result<BytesMut>> {
    let mut stack = [const { MaybeUninit::uninit() }; STACK_BUFFER_BYTES];
    let mut buffer = ReadBuf::uninit(&mut stack);
    ready!(Pin::new(reader).poll_read(task, &mut buffer))?;
    Poll::Ready(Ok(BytesMut::from(buffer.filled())))
}

/// Writes all slices with as few system calls as possible. Fails if the peer reads nothing for the
/// idle timeout.
pub(super) async fn write_all(
    context: &Context,
    writer: &mut Writer,
    slices: Vec<Bytes>,
) -> Result<(), ConnectionError> {
    let (patience, mut first, mut skip) = (context.limits.idle, 0, 0);
    while first < slices.len() {
        let end = slices.len().min(first + SLICES_PER_WRITE);
        let write = async {
            if let [slice] = &slices[..] {
                return writer.write(&slice[skip..]).await;
            }
            let mut parts = Vec::with_capacity(end - first);
            parts.push(io::IoSlice::new(&slices[first][skip..]));
            parts.extend(
                slices[first + 1..end]
                    .iter()
                    .map(|slice| io::IoSlice::new(slice)),
            );
            writer.write_vectored(&parts).await
        };
        let mut written = finish_write(patience, write).await?;
        context.metrics.sent(written);
        if written == 0 && slices[first..end].iter().any(|slice| !slice.is_empty()) {
            return Err(io::Error::from(io::ErrorKind::WriteZero).into());
        }
        while first < slices.len() && written >= slices[first].len() - skip {
            written -= slices[first].len() - skip;
            (first, skip) = (first + 1, 0);
        }
        skip += written;
    }

    // Flush, because TLS may still be buffering the last bytes.
    finish_write(patience, writer.flush()).await
}

/// Waits up to `patience` for a write. Creates no timer if the write completes at once.
async fn finish_write<T>(
    patience: Duration,
    write: impl Future<Output = io::Result<T>>,
) -> Result<T, ConnectionError> {
    let mut write = pin!(write);
    match poll_immediate(&mut write).await {
        Some(written) => Ok(written?),
        None => Ok(tokio::time::timeout(patience, write)
            .await
            .map_err(|_| ConnectionError::Unread(patience))??),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_idle_timeout_restarts_with_every_frame() {
        const IDLE: Duration = Duration::from_secs(10);
        let (mut client, server) = tokio::io::duplex(64);
        let mut frames = FrameReader::new(Box::new(server));
        for last_frame_bytes in [0, 2 * STACK_BUFFER_BYTES, 0] {
            frames.last_frame_bytes = last_frame_bytes;
            let send = async {
                tokio::time::advance(IDLE * 3 / 4).await;
                client.write_all(b"x").await.unwrap();
            };
            let (read, ()) = futures::future::join(frames.first_bytes(IDLE), send).await;
            assert_eq!(read.unwrap(), 1);
        }

        let began = Instant::now();
        let read = frames.first_bytes(IDLE).await;
        assert!(matches!(read, Err(ConnectionError::Idle)));
        assert_eq!(began.elapsed().as_secs(), IDLE.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_holds_no_read_buffer() {
        const IDLE: Duration = Duration::from_secs(10);
        let (mut client, server) = tokio::io::duplex(64);
        let mut frames = FrameReader::new(Box::new(server));
        for last_frame_bytes in [0, 2 * STACK_BUFFER_BYTES] {
            frames.last_frame_bytes = last_frame_bytes;
            let waited = tokio::time::timeout(IDLE / 2, frames.first_bytes(IDLE)).await;
            assert!(waited.is_err());
            assert_eq!(frames.buffer.capacity(), 0);
        }

        frames.last_frame_bytes = 0;
        client.write_all(&[0; 50]).await.unwrap();
        assert_eq!(frames.first_bytes(IDLE).await.unwrap(), 50);
        assert_eq!(frames.buffer.capacity(), 50);
    }

    #[test]
    fn http_and_tls_prefixes_are_detected_and_are_not_valid_frames() {
        let said = |front: &[u8; PREFIX_BYTES]| detect_other_protocol(front).unwrap_or("a frame");
        for (front, what) in [
            (b"GET / ", "received an HTTP request"),
            (b"PRI * ", "received an HTTP request"),
            (b"\x16\x03\x01\0\xf4\x01", "received a TLS handshake"),
        ] {
            assert!(said(front).starts_with(what), "{}", said(front));
            assert!(frame::request_size(*front, 100 << 20).is_err());
        }
        assert_eq!(said(b"\0\0\0\x16\0\x03"), "a frame");
    }
}
