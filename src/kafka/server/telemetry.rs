//! The state of client telemetry (KIP-714): each connection's pushes, and the queue from which they
//! are forwarded to `admin.otlp`.

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::sync::Mutex;
use ottla_protocol::value::Text;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

const QUEUED_BYTES_MAX: usize = 32 << 20;
const QUEUED_PUSHES_MAX: usize = 4096;

/// What a connection has told the broker about its client, and its last accepted push.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientTelemetry {
    /// The software name and version from ApiVersions.
    pub(super) software: [Text; 2],
    pub(super) last_push: Option<Instant>,
    pub(super) has_terminated: bool,
}

/// An OTLP export request with one client's metrics. It uses queue capacity until it is
/// dropped.
#[derive(Debug)]
pub struct QueuedPush {
    /// The encoded request.
    pub request: Bytes,
    _room: OwnedSemaphorePermit,
}

/// The pushes that wait for the collector.
#[derive(Debug)]
pub struct TelemetryQueue {
    /// Admits one push at a time to decompression, which bounds its memory and CPU time.
    pub(super) unpacking: Semaphore,
    room: Arc<Semaphore>,
    sender: mpsc::Sender<QueuedPush>,
    receiver: Mutex<Option<mpsc::Receiver<QueuedPush>>>,
}

impl Default for TelemetryQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_PUSHES_MAX);
        Self {
            unpacking: Semaphore::new(1),
            room: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
            sender,
            receiver: Mutex::new(Some(receiver)),
        }
    }
}

impl TelemetryQueue {
    /// Queues a request, or returns `None` if the queue is full.
    pub(super) fn offer(&self, request: Bytes) -> Option<()> {
        let bytes = u32::try_from(request.len()).ok()?;
        let _room = Arc::clone(&self.room).try_acquire_many_owned(bytes).ok()?;
        self.sender.try_send(QueuedPush { request, _room }).ok()
    }

    /// Returns the receiving end to the first caller.
    pub fn take_receiver(&self) -> Option<mpsc::Receiver<QueuedPush>> {
        self.receiver.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_takes_room_until_it_has_been_forwarded() {
        let queue = TelemetryQueue::default();
        let half = Bytes::from(vec![0; QUEUED_BYTES_MAX / 2]);
        let offer = || queue.offer(half.clone()).is_some();
        assert_eq!([offer(), offer(), offer()], [true, true, false]);
        let mut receiver = queue.take_receiver().unwrap();
        let in_flight = receiver.try_recv().unwrap();
        assert!(!offer());
        drop(in_flight);
        assert!(offer());
    }
}
