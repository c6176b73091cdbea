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

use crate::framing::{FrameReader, write_all};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, poll_immediate};
use ottla_metrics::report::SlowRequest;
use ottla_net::{Connection, Writer};
use ottla_protocol::api::ApiKey;
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use crate::admission::AdmittedConnection;
use crate::authentication::SaslState;
use crate::context::Context;
use crate::dispatch;
use crate::dispatch::Peer;
use crate::handlers::batch_sampler::BatchSampler;
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot};
use crate::reply_queue::ReplyQueue;
use crate::session::Session;
use crate::stop::ShutdownSignal;

/// The maximum total size of a connection's queued ready replies, excluding the reply that is being
/// written.
const REPLY_BYTES_WAITING_MAX: usize = 1 << 20;
/// Replies below this size do not count toward the limit on queued bytes, because the length
/// of the [`ReplyQueue`] already bounds them.
const REPLY_BYTES_COUNTED: usize = 4 << 10;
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
        mut writer,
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
    {
        let reading = async {
            let outcome =
                read_requests(&context, &peer, &mut sign_in, &mut frames, &queue, stop).await;
            queue.close();
            closing.send_replace(true);
            outcome
        };
        let writing = write_replies(&context, &peer, &mut writer, &queue);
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
        }?;
    }
    if peer.session.is_multiplexed.load(Relaxed) {
        let streams = (&mut frames, &mut writer);
        Box::pin(crate::multiplex::serve(
            &context,
            &peer,
            &mut sign_in,
            streams,
            stop,
        ))
        .await?;
    }
    Ok(())
}

/// Closes a connection's share sessions and claims when it ends, which releases their locks.
struct ShareSessionsGuard<'a>(&'a Context, u64);

impl Drop for ShareSessionsGuard<'_> {
    fn drop(&mut self) {
        self.0.queues.close_connection(self.1);
        if let Some(amqp) = self.0.amqp.get().and_then(std::sync::Weak::upgrade) {
            amqp.close_connection(self.1);
        }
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
        if is_last || peer.session.is_multiplexed.load(Relaxed) {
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

async fn write_replies(
    context: &Context,
    peer: &Peer,
    writer: &mut Writer,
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
                        write_all(context, writer, std::mem::take(&mut gathered)).await?;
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
            write_all(context, writer, std::mem::take(&mut gathered)).await?;
        }
        if is_last {
            break;
        }
    }

    if peer.session.is_multiplexed.load(Relaxed) {
        return Ok(());
    }
    // Closing a TLS stream writes a close_notify message, which can block if the peer is not
    // reading.
    Ok(
        tokio::time::timeout(context.limits.frame, writer.shutdown())
            .await
            .unwrap_or(Ok(()))?,
    )
}
