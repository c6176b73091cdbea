//! Serves one client connection: reads request frames and writes replies in request order.
//!
//! The reader reserves a reply slot for each frame before it reads the next one, and the writer
//! awaits the slots in order. Several Produce requests can therefore be in flight while their
//! batches are submitted and their replies are sent in order (the protocol is strictly FIFO per
//! connection).
//!
//! A peer cannot reserve memory without sending data: a frame's buffer grows as bytes arrive, and
//! each increase is acquired from the broker's memory budget before it is allocated. A slow sender
//! is disconnected when other connections need its memory. If a peer does not read its replies, the
//! broker stops reading its requests and eventually disconnects it.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{self, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{Either, poll_immediate};
use ottla_metrics::report::SlowRequest;
use ottla_net::{Connection, Reader, Writer};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::frame::SIZE_BYTES;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::ProduceRequest;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, Sleep};

use crate::admission::AdmittedConnection;
use crate::authentication::SaslState;
use crate::context::Context;
use crate::dispatch;
use crate::dispatch::Peer;
use crate::handlers::batch_sampler::BatchSampler;
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot, detect_other_protocol};
use crate::reply_queue::ReplyQueue;
use crate::session::Session;
use crate::stop::ShutdownSignal;

/// The maximum total size of a connection's queued ready replies, excluding the reply that is being
/// written.
const REPLY_BYTES_WAITING_MAX: usize = 1 << 20;
/// Replies below this size do not count toward the limit on queued bytes, because the length
/// of the [`ReplyQueue`] already bounds them.
const REPLY_BYTES_COUNTED: usize = 4 << 10;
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
/// The threshold for recording a request as slow. APIs that wait by design (for records, for group
/// members or after a wrong password) are exempt.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_millis(100);
const LONG_POLL_APIS: [ApiKey; 5] = [
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::SaslAuthenticate,
];
const PRINCIPAL_CHARS_MAX: usize = 200;
/// The idle timeout for a librdkafka producer that may be waiting for a group coordinator. If its cached
/// one has left the metadata, or it has given up looking for one, it sends no TxnOffsetCommit until
/// one of its connections changes state.
const STRANDED_IDLE_MAX: Duration = Duration::from_secs(10);
/// librdkafka gives up after this many FindCoordinator requests.
const LOOKUPS_MAX: u64 = 3;

/// A queued reply slot, together with the memory permits that its request holds.
struct QueuedReply {
    slot: ReplySlot,
    api_key: i16,
    read_at: Instant,
    _memory: MemoryPermit,
    _waiting: Option<OwnedSemaphorePermit>,
}

/// Serves a connection until either side closes it. During broker shutdown, only requests that were
/// already read get a response.
///
/// # Errors
/// Returns the reason why the connection ended, unless the peer closed it normally.
pub(super) async fn serve(
    context: Arc<Context>,
    admitted: AdmittedConnection,
    stop: &ShutdownSignal,
) -> Result<(), ConnectionError> {
    let AdmittedConnection {
        connection,
        session,
        mut sign_in,
    } = admitted;
    let Connection {
        reader,
        writer,
        peer,
        ..
    } = connection;
    let queue = ReplyQueue::new();
    // Set to true when the peer disconnects or the broker shuts down, so that waiting fetches
    // return immediately.
    let (closing, closed) = watch::channel(false);
    let peer = Peer {
        address: peer,
        connection: context.transactions.number_connection(),
        closed,
        session,
        samples: BatchSampler::default(),
    };

    let _share_sessions = ShareSessionsGuard(&context, peer.connection);
    let mut frames = FrameReader::new(reader);
    let reading = async {
        let outcome = read_requests(&context, &peer, &mut sign_in, &mut frames, &queue, stop).await;
        queue.close();
        closing.send_replace(true);
        outcome
    };
    let writing = write_replies(&context, &peer, writer, &queue);
    tokio::pin!(reading, writing);
    let first_to_end = poll_fn(|task| {
        if let Poll::Ready(written) = writing.as_mut().poll(task) {
            return Poll::Ready(Either::Left(written));
        }
        if let Poll::Ready(outcome) = reading.as_mut().poll(task) {
            return Poll::Ready(Either::Right(outcome));
        }
        // The reader does not wake the writer when it queues a reply (see `ReplyQueue::pop`).
        writing.as_mut().poll(task).map(Either::Left)
    });
    match first_to_end.await {
        // The peer stopped reading or a reply closed the connection, so ignore any further
        // requests.
        Either::Left(written) => written,
        Either::Right(outcome) => {
            writing.await?;
            outcome
        }
    }
}

/// Closes a connection's share sessions when the connection ends, which releases their locks.
struct ShareSessionsGuard<'a>(&'a Context, u64);

impl Drop for ShareSessionsGuard<'_> {
    fn drop(&mut self) {
        self.0.queues.close_connection(self.1);
    }
}

fn may_be_stranded(session: &Session, api_key: i16) -> bool {
    let has_given_up = || session.failed_lookups.load(Relaxed) >= LOOKUPS_MAX;
    session.is_librdkafka.load(Relaxed)
        && (api_key == ApiKey::AddOffsetsToTxn.key()
            || (api_key == ApiKey::FindCoordinator.key() && has_given_up()))
}

async fn read_requests(
    context: &Arc<Context>,
    peer: &Peer,
    sign_in: &mut SaslState,
    frames: &mut FrameReader,
    queue: &ReplyQueue<QueuedReply>,
    stop: &ShutdownSignal,
) -> Result<(), ConnectionError> {
    let room = Arc::new(Semaphore::new(REPLY_BYTES_WAITING_MAX));
    let mut stopped = pin!(stop.wait());
    let mut deleted = peer.session.tenant().map(|it| Box::pin(it.deletion.wait()));
    let mut idle = context.limits.idle;
    // Shutdown must not cancel `dispatch`: some batches may already be written, and the producer
    // needs their result.
    while !stop.has_begun() {
        let next = tokio::select! {
            biased;
            next = frames.next(context, &peer.session, idle) => next?,
            () = &mut stopped => None,
            Some(()) = futures::future::OptionFuture::from(deleted.as_mut()) => return Err(ConnectionError::TenantDeleted),
        };
        let Some((frame, mut memory)) = next else {
            break;
        };
        let api_key = i16::from_be_bytes(
            *frame
                .first_chunk()
                .expect("every frame contains an API key"),
        );
        let read_at = Instant::now();
        let slot = dispatch::dispatch(context, peer, sign_in, frame, &mut memory).await?;
        idle = context.limits.idle;
        if may_be_stranded(&peer.session, api_key) {
            idle = idle.min(STRANDED_IDLE_MAX);
        }

        // Do not execute requests that were pipelined after a request that closes the connection.
        let is_last = matches!(slot, ReplySlot::Ready(Reply::Last(_)));
        if let ReplySlot::Ready(_) = slot {
            record_latency(context, peer, api_key, read_at);
        }
        let waiting = match queued_bytes(&slot) {
            0 => None,
            bytes => Arc::clone(&room).acquire_many_owned(bytes).await.ok(),
        };
        let queued = QueuedReply {
            slot,
            api_key,
            read_at,
            _memory: memory,
            _waiting: waiting,
        };
        queue.push(queued).await;
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Records a request's latency, and adds the request to the slow request history if it was slow.
fn record_latency(context: &Context, peer: &Peer, api_key: i16, read_at: Instant) {
    let took = read_at.elapsed();
    context.metrics.answered(api_key, took);
    if took < SLOW_REQUEST_THRESHOLD {
        return;
    }
    let Some(api) = ApiKey::from_key(api_key).filter(|api| !LONG_POLL_APIS.contains(api)) else {
        return;
    };
    context.metrics.history().note_slow(SlowRequest {
        time_ms: context.clock.now().0,
        api: api.to_string(),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        address: peer.address.to_string(),
        principal: peer
            .session
            .principal
            .name()
            .chars()
            .take(PRINCIPAL_CHARS_MAX)
            .collect(),
    });
}

/// Returns the number of bytes that a ready reply counts toward the queue limit. The result is
/// capped at the limit, or a larger reply would wait forever.
fn queued_bytes(slot: &ReplySlot) -> u32 {
    let ReplySlot::Ready(Reply::Frame(slices)) = slot else {
        return 0;
    };
    match slices.iter().map(Bytes::len).sum::<usize>() {
        ..REPLY_BYTES_COUNTED => 0,
        bytes => u32::try_from(bytes.min(REPLY_BYTES_WAITING_MAX)).expect("at most 1 MiB"),
    }
}

/// The progress of reading a frame, used to detect slow senders.
#[derive(Default)]
struct FrameProgress {
    arrived: AtomicUsize,
    granted: AtomicUsize,
    /// Whether the read is waiting for memory rather than for the peer.
    is_starved: AtomicBool,
}

/// Splits the byte stream into request frames.
struct FrameReader {
    reader: Reader,
    buffer: BytesMut,
    last_frame_bytes: usize,
    /// Reused for every frame, because postponing a timer does not take the runtime's timer lock.
    idle_timer: Pin<Box<Sleep>>,
}

impl FrameReader {
    fn new(reader: Reader) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            last_frame_bytes: 0,
            idle_timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
        }
    }

    /// Returns the next frame without its size prefix, together with its memory permit. Returns
    /// `None` if the peer closed the connection.
    async fn next(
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

/// The length of a request's prefix: the frame size and the API key.
const PREFIX_BYTES: usize = SIZE_BYTES + 2;
/// The number of extra bytes to read past the end of a frame, in case the next frame has already
/// arrived.
const READ_AHEAD: usize = 512;

async fn write_replies(
    context: &Context,
    peer: &Peer,
    mut writer: Writer,
    queue: &ReplyQueue<QueuedReply>,
) -> Result<(), ConnectionError> {
    // Small Produce responses that are ready to send. One fsync often completes several requests,
    // so their responses share one write.
    let mut gathered: Vec<Bytes> = Vec::new();
    while let Some(queued) = queue.pop().await {
        let is_produce = queued.api_key == ApiKey::Produce.key();
        let reply = match queued.slot {
            ReplySlot::Ready(reply) => reply,
            ReplySlot::Later(mut future) => {
                let ready = if is_produce && !gathered.is_empty() {
                    poll_immediate(&mut future).await
                } else {
                    None
                };
                let reply = match ready {
                    Some(reply) => reply,
                    None => {
                        write_all(context, &mut writer, std::mem::take(&mut gathered)).await?;
                        future.await
                    }
                };
                record_latency(context, peer, queued.api_key, queued.read_at);
                reply
            }
        };

        let is_last = matches!(reply, Reply::Last(_) | Reply::Close);
        if let Reply::Frame(slices) | Reply::Last(slices) = reply {
            gathered.extend(slices);
        }
        let is_small = || gathered.iter().map(Bytes::len).sum::<usize>() < REPLY_BYTES_COUNTED;
        if is_last || queue.is_empty() || !is_produce || !is_small() {
            write_all(context, &mut writer, std::mem::take(&mut gathered)).await?;
        }
        if is_last {
            break;
        }
    }

    // Closing a TLS stream writes a close_notify message, which can block if the peer is not
    // reading.
    Ok(
        tokio::time::timeout(context.limits.frame, writer.shutdown())
            .await
            .unwrap_or(Ok(()))?,
    )
}

/// Writes all slices with as few system calls as possible. Fails if the peer reads nothing for the
/// idle timeout.
async fn write_all(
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
