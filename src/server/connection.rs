//! One client's connection: frames in, replies out in the order of their requests.
//!
//! The reading half reserves the slot of a frame's reply before it reads the next frame. The writing half waits for the
//! slots in order. So several Produce requests can be in flight, their batches are submitted in order, and no reply
//! overtakes another (the protocol is strictly FIFO per connection).
//!
//! A peer cannot take memory that it does not fill: room for a frame grows as bytes arrive, and is taken from the
//! broker's budget before it is allocated. A peer that sends slowly is disconnected when others need its memory. A peer
//! that does not read its replies is not read from any more, and is disconnected after a while.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::poll_immediate;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Instant;

use super::admission::Admitted;
use super::context::Context;
use super::dispatch::{self, Peer};
use super::handlers::batch_sampler::BatchSampler;
use super::memory::MemoryPermit;
use super::reply::{ConnectionError, Reply, Slot, other_protocol};
use super::session::Session;
use super::sign_in::SignIn;
use super::stop::Stop;
use crate::metrics::report::SlowRequest;
use crate::net::{Connection, Reader, Writer};
use crate::protocol::api::ApiKey;
use crate::protocol::frame::{self, SIZE_BYTES};

/// Replies that may wait in a connection. The client's further requests wait in the socket.
const REPLIES_WAITING_MAX: usize = 64;
/// Bytes of ready replies that may wait in a connection, beside the reply that is being written.
const REPLY_BYTES_WAITING_MAX: usize = 1 << 20;
/// Smaller replies do not count towards that limit: there are at most [`REPLIES_WAITING_MAX`].
const REPLY_BYTES_COUNTED: usize = 4 << 10;
/// The first room for a frame; more is added as bytes arrive. So small that all connections together leave most of the
/// budget free, whatever they announce.
const FIRST_ROOM_BYTES: usize = 8 << 10;
/// The buffer of an idle connection.
const IDLE_ROOM_BYTES: usize = 4 << 10;
/// How long a connection keeps room for another frame as large as its last one.
const ROOM_KEPT: Duration = Duration::from_secs(1);
/// Bytes of the next frame move to a buffer of their own if they are fewer than this.
const MOVED_BYTES_MAX: usize = 64 << 10;
/// While others wait for memory, a frame beyond its first room must grow by [`PACE_BYTES`] in each such period.
const PACE_PERIOD: Duration = Duration::from_secs(1);
/// See [`PACE_PERIOD`].
const PACE_BYTES: usize = 64 << 10;
/// The largest buffer that is allocated before the first bytes of a frame arrive.
const READ_AHEAD_BYTES_MAX: usize = 256 << 10;
/// Slices given to one vectored write.
const SLICES_PER_WRITE: usize = 64;
/// A request that takes this long is remembered, unless it waits for records, for other members or after a wrong password.
const SLOW: Duration = Duration::from_millis(100);
const MEANT_TO_WAIT: [ApiKey; 4] = [ApiKey::Fetch, ApiKey::JoinGroup, ApiKey::SyncGroup, ApiKey::SaslAuthenticate];
const PRINCIPAL_CHARS_MAX: usize = 200;

/// A reply's slot with the memory that its request holds.
struct Queued {
    slot: Slot,
    api_key: i16,
    read_at: Instant,
    _memory: MemoryPermit,
    _waiting: Option<OwnedSemaphorePermit>,
}

/// Serves a connection until either side ends it. Once the broker stops, it only answers the requests that it has read.
///
/// # Errors
/// Why the connection ended, unless the peer just closed it.
pub(super) async fn serve(context: Arc<Context>, admitted: Admitted, stop: &Stop) -> Result<(), ConnectionError> {
    let Admitted { connection, session, sign_in } = admitted;
    let Connection { reader, writer, peer, .. } = connection;
    let (slots, queue) = mpsc::channel(REPLIES_WAITING_MAX);
    // Turns true when the peer has gone or the broker stops: waiting fetches then answer with what they have.
    let (closing, closed) = watch::channel(false);
    let peer = Peer {
        address: peer,
        connection: context.transactions.number_connection(),
        closed,
        session,
        samples: BatchSampler::default(),
    };
    let mut frames = Frames::new(reader);
    let reading = async {
        let outcome = read_requests(&context, &peer, sign_in, &mut frames, &slots, stop).await;
        drop(slots);
        closing.send_replace(true);
        outcome
    };
    let writing = write_replies(&context, &peer, writer, queue);
    tokio::pin!(reading, writing);
    tokio::select! {
        biased;
        // The peer stopped reading, or a reply closes the connection: what the peer still sends is not read.
        written = &mut writing => written,
        outcome = &mut reading => {
            writing.await?;
            outcome
        }
    }
}

async fn read_requests(
    context: &Arc<Context>,
    peer: &Peer,
    mut sign_in: SignIn,
    frames: &mut Frames,
    slots: &mpsc::Sender<Queued>,
    stop: &Stop,
) -> Result<(), ConnectionError> {
    let room = Arc::new(Semaphore::new(REPLY_BYTES_WAITING_MAX));
    let mut stopped = pin!(stop.wait());
    // A stop never interrupts `dispatch`: some batches may be written by then, and the producer must be told.
    while !stop.has_begun() {
        let next = tokio::select! {
            biased;
            next = frames.next(context, &peer.session) => next?,
            () = &mut stopped => None,
        };
        let Some((frame, mut memory)) = next else { break };
        let api_key = i16::from_be_bytes(*frame.first_chunk().expect("no request is shorter"));
        let read_at = Instant::now();
        let slot = dispatch::dispatch(context, peer, &mut sign_in, frame, &mut memory).await?;
        // What the client has sent behind a request that ends its connection is not carried out.
        let is_last = matches!(slot, Slot::Ready(Reply::Last(_)));
        if let Slot::Ready(_) = slot {
            note_answer(context, peer, api_key, read_at);
        }
        let waiting = match queued_bytes(&slot) {
            0 => None,
            bytes => Arc::clone(&room).acquire_many_owned(bytes).await.ok(),
        };
        // The writer has ended if the peer stopped reading or a reply closed the connection.
        let queued = Queued { slot, api_key, read_at, _memory: memory, _waiting: waiting };
        if slots.send(queued).await.is_err() || is_last {
            break;
        }
    }
    Ok(())
}

/// Counts the time that a request took, and remembers the request if it was slow.
fn note_answer(context: &Context, peer: &Peer, api_key: i16, read_at: Instant) {
    let took = read_at.elapsed();
    context.metrics.answered(api_key, took);
    if took < SLOW {
        return;
    }
    let Some(api) = ApiKey::from_key(api_key).filter(|api| !MEANT_TO_WAIT.contains(api)) else { return };
    context.metrics.history().note_slow(SlowRequest {
        time_ms: context.clock.now().0,
        api: api.to_string(),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        address: peer.address.to_string(),
        principal: peer.session.principal.name().chars().take(PRINCIPAL_CHARS_MAX).collect(),
    });
}

/// Returns how many bytes a ready reply counts; at most the limit, or it would wait forever.
fn queued_bytes(slot: &Slot) -> u32 {
    let Slot::Ready(Reply::Frame(slices)) = slot else { return 0 };
    match slices.iter().map(Bytes::len).sum::<usize>() {
        ..REPLY_BYTES_COUNTED => 0,
        bytes => u32::try_from(bytes.min(REPLY_BYTES_WAITING_MAX)).expect("at most 1 MiB"),
    }
}

/// How far a frame has come, for the watch on its time.
#[derive(Default)]
struct Progress {
    arrived: AtomicUsize,
    granted: AtomicUsize,
    /// Whether it waits for memory and not for the peer.
    is_starved: AtomicBool,
}

/// Cuts the byte stream into frames.
struct Frames {
    reader: Reader,
    buffer: BytesMut,
    last_frame_bytes: usize,
}

impl Frames {
    fn new(reader: Reader) -> Self {
        Self { reader, buffer: BytesMut::new(), last_frame_bytes: 0 }
    }

    /// Returns the next frame without its size, and the memory that it holds; `None` if the peer closed the connection.
    async fn next(
        &mut self,
        context: &Context,
        session: &Session,
    ) -> Result<Option<(Bytes, MemoryPermit)>, ConnectionError> {
        if self.buffer.is_empty() {
            let read = self.first_bytes(context.limits.idle).await?;
            if read == 0 {
                return Ok(None);
            }
            context.metrics.received(read);
        }
        session.take_over_debt(context, &self.buffer);
        // After the first bytes, since a waiting fetch may use up a quota meanwhile; before any memory is taken.
        while let Some(time) = session.muted_for() {
            tokio::time::sleep(time).await;
        }
        let (limit, began, progress) = (context.limits.frame, Instant::now(), Progress::default());
        let frame = self.frame(context, &progress);
        tokio::pin!(frame);
        let (mut look, mut before) = (began, 0);
        loop {
            look = (look + PACE_PERIOD).min(began + limit);
            if let Ok(outcome) = tokio::time::timeout_at(look, &mut frame).await {
                return outcome.map(Some);
            }
            let (arrived, granted) = (progress.arrived.load(Relaxed), progress.granted.load(Relaxed));
            match progress.is_starved.load(Relaxed) {
                true if look >= began + limit => return Err(ConnectionError::Starved(limit)),
                false if look >= began + limit => return Err(ConnectionError::SlowFrame(limit)),
                false
                    if arrived - before < PACE_BYTES
                        && granted > FIRST_ROOM_BYTES
                        && context.request_memory.is_short() =>
                {
                    return Err(ConnectionError::SlowWhileShort { arrived });
                }
                _ => before = arrived,
            }
        }
    }

    /// Waits for the first bytes of a frame and returns their number; 0 if the peer closed the connection.
    async fn first_bytes(&mut self, idle: Duration) -> Result<usize, ConnectionError> {
        let began = Instant::now();
        // Room for a frame like the last one, so that the next one arrives in one read and is never moved.
        let mut room = (self.last_frame_bytes + FRONT_BYTES).clamp(IDLE_ROOM_BYTES, READ_AHEAD_BYTES_MAX);
        loop {
            self.buffer = BytesMut::with_capacity(room);
            let until = if room > IDLE_ROOM_BYTES { idle.min(ROOM_KEPT) } else { idle };
            match tokio::time::timeout_at(began + until, self.reader.read_buf(&mut self.buffer)).await {
                Ok(read) => return Ok(read?),
                Err(_) if until == idle => return Err(ConnectionError::Idle),
                Err(_) => room = IDLE_ROOM_BYTES,
            }
        }
    }

    /// Reads the rest of a frame whose first bytes are in the buffer.
    async fn frame(
        &mut self,
        context: &Context,
        progress: &Progress,
    ) -> Result<(Bytes, MemoryPermit), ConnectionError> {
        while self.buffer.len() < FRONT_BYTES {
            // A frame too short for an API key is refused now: no more bytes would come.
            if let Some(size) = self.buffer.first_chunk() {
                frame::check_least_size(*size)?;
            }
            self.buffer.reserve(FRONT_BYTES);
            match self.reader.read_buf(&mut self.buffer).await? {
                0 => return Err(ConnectionError::CutShort),
                read => context.metrics.received(read),
            }
        }
        let front = self.buffer.first_chunk().expect("the loop has read this much");
        let size = frame::request_size(*front, context.limits.request_bytes);
        let whole = SIZE_BYTES
            + size.map_err(|error| other_protocol(front).map_or_else(|| error.into(), ConnectionError::Foreign))?;
        let (mut memory, mut granted) = (MemoryPermit::default(), 0);
        while granted < whole || self.buffer.len() < whole {
            // At most twice what has arrived, so that a frame that is announced and never sent costs little.
            let wanted = whole.min((self.buffer.len() * 2).max(FIRST_ROOM_BYTES));
            if granted < wanted {
                progress.is_starved.store(true, Relaxed);
                context.request_memory.grow(&mut memory, wanted - granted, whole).await?;
                progress.is_starved.store(false, Relaxed);
                granted = wanted;
                progress.granted.store(granted, Relaxed);
            }
            if self.buffer.len() < whole {
                self.buffer.reserve(wanted - self.buffer.len());
                let room = wanted - self.buffer.len();
                let mut limited = (&mut self.reader).take(u64::try_from(room + READ_AHEAD).unwrap_or(u64::MAX));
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
            // Bytes of the next frame move to a buffer of their own, so that this one is freed with the reply.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        let body = frame.split_off(SIZE_BYTES);
        Ok((body.freeze(), memory))
    }
}

/// The size and API key, with which a request begins.
const FRONT_BYTES: usize = SIZE_BYTES + 2;
/// Bytes read beyond a frame, since the next one may have arrived too.
const READ_AHEAD: usize = 512;

async fn write_replies(
    context: &Context,
    peer: &Peer,
    mut writer: Writer,
    mut queue: mpsc::Receiver<Queued>,
) -> Result<(), ConnectionError> {
    // Small answers to Produce that are ready. One sync ends several at a time, which then share a write.
    let mut gathered: Vec<Bytes> = Vec::new();
    while let Some(queued) = queue.recv().await {
        let is_produce = queued.api_key == ApiKey::Produce.key();
        let reply = match queued.slot {
            Slot::Ready(reply) => reply,
            Slot::Later(mut future) => {
                let ready = if is_produce && !gathered.is_empty() { poll_immediate(&mut future).await } else { None };
                let reply = match ready {
                    Some(reply) => reply,
                    None => {
                        write_all(context, &mut writer, std::mem::take(&mut gathered)).await?;
                        future.await
                    }
                };
                note_answer(context, peer, queued.api_key, queued.read_at);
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
    // The end of TLS is a message, which a peer may leave unread.
    Ok(tokio::time::timeout(context.limits.frame, writer.shutdown()).await.unwrap_or(Ok(()))?)
}

/// Writes all slices with as few system calls as possible. The peer must read some of them within each idle time.
async fn write_all(context: &Context, writer: &mut Writer, slices: Vec<Bytes>) -> Result<(), ConnectionError> {
    let (patience, mut first, mut skip) = (context.limits.idle, 0, 0);
    while first < slices.len() {
        let end = slices.len().min(first + SLICES_PER_WRITE);
        let write = async {
            if let [slice] = &slices[..] {
                return writer.write(&slice[skip..]).await;
            }
            let mut parts = Vec::with_capacity(end - first);
            parts.push(io::IoSlice::new(&slices[first][skip..]));
            parts.extend(slices[first + 1..end].iter().map(|slice| io::IoSlice::new(slice)));
            writer.write_vectored(&parts).await
        };
        let Ok(written) = tokio::time::timeout(patience, write).await else {
            return Err(ConnectionError::Unread(patience));
        };
        let mut written = written?;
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
    // TLS may keep the last bytes back.
    match poll_immediate(writer.flush()).await {
        Some(flushed) => Ok(flushed?),
        None => Ok(tokio::time::timeout(patience, writer.flush())
            .await
            .map_err(|_| ConnectionError::Unread(patience))??),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_are_named_and_none_of_them_is_a_frame() {
        let said = |front: &[u8; FRONT_BYTES]| other_protocol(front).unwrap_or("a frame");
        for (front, what) in [
            (b"GET / ", "an HTTP request"),
            (b"PRI * ", "an HTTP request"),
            (b"\x16\x03\x01\0\xf4\x01", "a TLS handshake"),
        ] {
            assert!(said(front).starts_with(what), "{}", said(front));
            assert!(frame::request_size(*front, 100 << 20).is_err());
        }
        assert_eq!(said(b"\0\0\0\x16\0\x03"), "a frame");
    }
}
