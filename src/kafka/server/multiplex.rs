//! Serves a connection whose requests run concurrently, and are answered in any order (decision 51).

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use ottla_base::sync::Mutex;
use ottla_net::Writer;
use ottla_protocol::api::ApiKey;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages::OttlaMultiplexRequest;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::authentication::SaslState;
use crate::call::Call;
use crate::context::Context;
use crate::dispatch::{Peer, run_handler};
use crate::framing::{FrameReader, write_all};
use crate::handlers::batch_sampler::BatchSampler;
use crate::handlers::{self, share};
use crate::memory::MemoryPermit;
use crate::reply::{ConnectionError, Reply, ReplySlot};
use crate::stop::ShutdownSignal;

/// The silence after which the client counts as hung. It sends a request every few seconds.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// The connection is closed if more responses than this wait for the client to read them.
const UNREAD_BYTES_MAX: usize = 512 << 20;

#[derive(Default)]
struct Shared {
    receivers: share::receive::Receivers,
    /// The requests that may wait, by correlation id.
    waiting: Mutex<BTreeMap<i32, watch::Sender<bool>>>,
    samples: BatchSampler,
    unread_bytes: AtomicUsize,
    keeps_locks: AtomicBool,
}

impl Drop for Shared {
    fn drop(&mut self) {
        if self.keeps_locks.load(Relaxed) {
            self.receivers.abandon();
        }
    }
}

fn reply_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Frame(slices) | Reply::Last(slices) => slices.iter().map(Bytes::len).sum(),
        Reply::Nothing | Reply::Close => 0,
    }
}

/// Serves the connection until it ends. Requests that were read are still answered.
pub(crate) async fn serve(
    context: &Arc<Context>,
    peer: &Peer,
    sign_in: &mut SaslState,
    (frames, writer): (&mut FrameReader, &mut Writer),
    stop: &ShutdownSignal,
) -> Result<(), ConnectionError> {
    let (shared, mut tasks) = (Arc::<Shared>::default(), JoinSet::new());
    // The slots and `UNREAD_BYTES_MAX` bound it.
    let (replies, mut queue) = mpsc::unbounded_channel();
    let read = async {
        let (replies, mut stopped) = (replies, pin!(stop.wait()));
        let mut deleted = peer.session.tenant().map(|it| Box::pin(it.deletion.wait()));
        loop {
            let next = tokio::select! {
                biased;
                () = &mut stopped => None,
                Some(()) = futures::future::OptionFuture::from(deleted.as_mut()) => return Err(ConnectionError::TenantDeleted),
                next = frames.next(context, &peer.session, IDLE_MAX) => next?,
            };
            let Some((frame, memory)) = next else {
                return Ok(());
            };
            while tasks.try_join_next().is_some() {}
            let (call, body) = admit(context, peer, sign_in, frame)?;
            let slot = context
                .multiplex_slots
                .take(call.namespace(), 1)
                .map_err(ConnectionError::Refused)?;
            if shared.unread_bytes.load(Relaxed) > UNREAD_BYTES_MAX {
                return Err(ConnectionError::Unread(IDLE_MAX));
            }
            let (id, (cancel, canceled)) = (call.header.correlation_id, watch::channel(false));
            match call.header.api {
                // A cancellation must not overtake its request, so neither is left to a task.
                ApiKey::Fetch | ApiKey::OttlaReceive => {
                    drop(shared.waiting.lock().insert(id, cancel))
                }
                ApiKey::OttlaMultiplex => shared.control(&call.decode(body.clone())?),
                _ => {}
            }
            let (shared, replies) = (Arc::clone(&shared), replies.clone());
            tasks.spawn(async move {
                let mut handling = pin!(
                    std::panic::AssertUnwindSafe(handle(&call, body, memory, &shared, canceled))
                        .catch_unwind()
                );
                let reply =
                    poll_fn(|task| call.session.timed(|| handling.as_mut().poll(task))).await;
                let reply = reply.unwrap_or(Ok(Reply::Close));
                shared.waiting.lock().remove(&id);
                shared
                    .unread_bytes
                    .fetch_add(reply.as_ref().map_or(0, reply_bytes), Relaxed);
                drop(replies.send((reply, slot)));
            });
        }
    };
    let reading = async {
        let outcome = read.await;
        let waiting = std::mem::take(&mut *shared.waiting.lock());
        waiting.values().for_each(|it| _ = it.send_replace(true));
        outcome
    };
    let writing = async {
        let mut ready = Vec::new();
        while queue.recv_many(&mut ready, 256).await > 0 {
            let (mut slices, mut bytes) = (Vec::new(), 0);
            for (reply, _) in ready.drain(..) {
                let reply = reply?;
                bytes += reply_bytes(&reply);
                match reply {
                    Reply::Frame(frame) => slices.extend(frame),
                    Reply::Nothing => {}
                    Reply::Last(_) | Reply::Close => return Ok(()),
                }
            }
            let written =
                tokio::time::timeout(IDLE_MAX * 4, write_all(context, writer, slices)).await;
            written.map_err(|_| ConnectionError::Unread(IDLE_MAX * 4))??;
            shared.unread_bytes.fetch_sub(bytes, Relaxed);
        }
        Ok(())
    };
    let (mut reading, mut writing) = (pin!(reading), pin!(writing));
    tokio::select! {
        biased;
        written = &mut writing => written,
        outcome = &mut reading => {
            // A client that has hung or broken a rule must not keep its locks any longer.
            outcome?;
            writing.await
        }
    }
}

fn admit(
    context: &Arc<Context>,
    peer: &Peer,
    sign_in: &mut SaslState,
    frame: Bytes,
) -> Result<(Call, Bytes), ConnectionError> {
    // A request that waits must not keep the connection's read buffer alive.
    let frame = if frame.len() < 4 << 10 {
        Bytes::copy_from_slice(&frame)
    } else {
        frame
    };
    let (header, body) = RequestHeader::decode(frame)?;
    context.metrics.request(header.api.key());
    let call = Call::new(
        context,
        header,
        (peer.address, peer.connection),
        &peer.session,
    );
    if call.tenant.is_none() && peer.session.tenant().is_some() {
        return Err(ConnectionError::TenantDeleted);
    }
    if sign_in.intercepts(call.header.api) || sign_in.is_revoked(context) {
        return Err(ConnectionError::SessionOver);
    }
    Ok((call, body))
}

impl Shared {
    fn control(&self, request: &OttlaMultiplexRequest) {
        self.keeps_locks.fetch_or(request.keeps_locks, Relaxed);
        for id in &request.canceled {
            let cancel = self.waiting.lock().remove(id);
            cancel.iter().for_each(|it| _ = it.send_replace(true));
        }
    }
}

async fn handle(
    call: &Call,
    body: Bytes,
    mut memory: MemoryPermit,
    shared: &Shared,
    canceled: watch::Receiver<bool>,
) -> Result<Reply, ConnectionError> {
    if !matches!(call.header.api, ApiKey::Produce | ApiKey::Fetch) {
        Box::pin(
            call.context
                .request_memory
                .grow_for_lists(&mut memory, body.len()),
        )
        .await?;
    }
    let slot = match call.header.api {
        ApiKey::Produce => {
            Box::pin(handlers::produce::handle(
                call,
                body,
                &mut memory,
                &shared.samples,
            ))
            .await
        }
        ApiKey::Fetch => Box::pin(handlers::fetch::handle(call, body, &mut memory, canceled)).await,
        ApiKey::OttlaReceive => {
            let handle = async |call: &Call, it| {
                share::receive::handle(call, it, &shared.receivers, canceled).await
            };
            run_handler(call, body, handle).await
        }
        ApiKey::OttlaAcknowledge => run_handler(call, body, share::acknowledge::for_session).await,
        ApiKey::OttlaAmqp => run_handler(call, body, handlers::amqp::handle).await,
        ApiKey::OttlaMultiplex => run_handler(call, body, handlers::amqp::multiplex).await,
        ApiKey::Metadata => run_handler(call, body, handlers::metadata::handle).await,
        ApiKey::ListOffsets => run_handler(call, body, handlers::list_offsets::handle).await,
        ApiKey::InitProducerId => run_handler(call, body, handlers::init_producer_id::handle).await,
        ApiKey::FindCoordinator => {
            run_handler(call, body, handlers::find_coordinator::handle).await
        }
        ApiKey::ShareGroupHeartbeat => run_handler(call, body, share::heartbeat::handle).await,
        api => Err(ConnectionError::Refused(format!(
            "{api} cannot be sent on a multiplexed connection"
        ))),
    };
    Ok(match slot? {
        ReplySlot::Ready(reply) => reply,
        ReplySlot::Later(reply) => reply.await,
    })
}
