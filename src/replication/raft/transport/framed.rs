//! A framed append stream: a connection to the inter-broker port that carries only AppendEntries
//! requests and responses, without HTTP/2 (decision 18).
//!
//! The leader sends [`PREFACE`] and a frame with its cluster id. The follower responds with a frame
//! that has its broker id, followed by the reason if it rejects the stream. The leader sends
//! requests only after it has verified that id.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use ottla_base::ids::BrokerId;
use ottla_flush::round;
use ottla_net::{Connection, Reader, Writer};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

use super::frames::{FrameEncoder, FrameReader};
use super::outbox::Outbox;
use super::{HELLO_TIMEOUT, KEEP_ALIVE, MESSAGE_BYTES_MAX};

/// The first bytes of a stream. The first byte differs from that of the HTTP/2 preface.
const PREFACE: &[u8; 8] = b"OTTLA-A1";
const HANDSHAKE_BYTES_MAX: usize = 4 << 10;
/// A stream is closed after this many keep-alive intervals without a received byte. Intervals are
/// counted instead of measuring time, because this process may have been suspended.
const SILENT_INTERVALS_MAX: u32 = 3;
/// A reader that is always ready yields after this many bytes, because a task that it has woken
/// cannot move to another thread until then.
const BYTES_PER_YIELD: usize = 256 << 10;

/// Returns whether a connection is a framed append stream. The returned connection replays the byte
/// that this has read.
pub(super) async fn is_framed(mut connection: Connection) -> io::Result<(Connection, bool)> {
    let mut first = vec![0];
    let read = connection.reader.read(&mut first).await?;
    first.truncate(read);
    let is_framed = first == PREFACE[..1];
    connection.reader = Box::new(io::Cursor::new(first).chain(connection.reader));
    Ok((connection, is_framed))
}

/// A connection whose handshake has completed.
pub(super) struct FramedConnection {
    frames: FrameReader,
    writer: Writer,
}

impl FramedConnection {
    fn new(reader: Reader, writer: Writer) -> Self {
        let frames = FrameReader::new(reader, HANDSHAKE_BYTES_MAX);
        Self { frames, writer }
    }

    async fn send(&mut self, preface: &[u8], body: &[u8]) -> io::Result<()> {
        let (mut encoder, mut chunks) = (FrameEncoder::default(), VecDeque::new());
        chunks.push_back(Bytes::copy_from_slice(preface));
        encoder.put_bytes(body);
        encoder.take_into(&mut chunks);
        self.writer.write_all(&Vec::from(chunks).concat()).await?;
        self.writer.flush().await
    }

    /// Performs the leader's side of the handshake. Returns the id of the broker that responded.
    pub(super) async fn open(
        connection: Connection,
        cluster: &[u8],
    ) -> io::Result<(Self, BrokerId)> {
        let mut this = Self::new(connection.reader, connection.writer);
        let handshake = async {
            this.send(PREFACE, cluster).await?;
            this.frames.next().await
        };
        match timeout(HELLO_TIMEOUT, handshake)
            .await??
            .split_first_chunk()
        {
            Some((broker, [])) => Ok((this, BrokerId(i32::from_be_bytes(*broker)))),
            Some((_, reason)) => Err(io::Error::other(String::from_utf8_lossy(reason))),
            None => Err(invalid("the handshake response is too short")),
        }
    }

    /// Performs the follower's side of the handshake. `check` receives the leader's cluster id, and
    /// returns this broker's id or the reason for rejecting the stream.
    pub(super) async fn accept(
        mut connection: Connection,
        check: impl FnOnce(&[u8]) -> Result<BrokerId, String>,
    ) -> io::Result<Self> {
        let handshake = async {
            let mut preface = [0; PREFACE.len()];
            connection.reader.read_exact(&mut preface).await?;
            if preface != *PREFACE {
                return Err(invalid(
                    "the connection is neither HTTP/2 nor an append stream",
                ));
            }
            let mut this = Self::new(connection.reader, connection.writer);
            match check(&this.frames.next().await?) {
                Ok(broker) => this.send(&[], &broker.0.to_be_bytes()).await.map(|()| this),
                Err(reason) => {
                    let response = [&(-1i32).to_be_bytes(), reason.as_bytes()].concat();
                    this.send(&[], &response).await?;
                    Err(io::Error::other(reason))
                }
            }
        };
        timeout(HELLO_TIMEOUT, handshake).await?
    }

    /// Returns two futures that must both run. The first decodes the incoming messages and passes
    /// them to `handle`. The second writes `outbox` and the keep-alives. When one of them ends, the
    /// connection has failed.
    pub(super) fn run<M: Message + Default>(
        self,
        outbox: Arc<Outbox>,
        handle: impl FnMut(M),
    ) -> (
        impl Future<Output = io::Error>,
        impl Future<Output = io::Error>,
    ) {
        let Self { mut frames, writer } = self;
        frames.limit = MESSAGE_BYTES_MAX;
        let reading = read_messages(frames, handle);
        let reading = async move {
            let Err(error) = reading.await;
            error
        };
        let writing = async move {
            tokio::select! {
                biased;
                error = outbox.drive(writer) => error,
                never = send_keep_alives(&outbox) => match never {},
            }
        };
        (reading, writing)
    }
}

async fn read_messages<M: Message + Default>(
    mut frames: FrameReader,
    mut handle: impl FnMut(M),
) -> io::Result<Infallible> {
    // The reader measures the silence itself, so that its own stalls do not count.
    let mut checks = interval_at(Instant::now() + KEEP_ALIVE, KEEP_ALIVE);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut silent_intervals, mut unyielded) = (0, 0);
    loop {
        round::run(|| {
            while let Some(frame) = frames.buffered()? {
                unyielded += frame.len();
                handle(M::decode(frame).map_err(invalid)?);
            }
            io::Result::Ok(())
        })?;
        if unyielded >= BYTES_PER_YIELD {
            unyielded = 0;
            yield_to_queue().await;
        }

        tokio::select! {
            biased;
            filled = frames.fill() => {
                filled?;
                silent_intervals = 0;
            }
            _ = checks.tick() => silent_intervals += 1,
        }
        // The first check may come right after the last byte.
        if silent_intervals > SILENT_INTERVALS_MAX {
            let text = "the peer has stopped responding";
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
    }
}

/// Moves the task to the back of its run queue. tokio's `yield_now` would also wait for all other
/// tasks on this thread, even if another thread is idle.
async fn yield_to_queue() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

async fn send_keep_alives(outbox: &Arc<Outbox>) -> Infallible {
    loop {
        sleep(KEEP_ALIVE).await;
        outbox.push(None, |frames| frames.put_bytes(&[]));
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests;
