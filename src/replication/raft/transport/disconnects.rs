//! Detects closed connections to peers, which are the first sign that a peer has died.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_base::sync::{Mutex, MutexGuard};
use ottla_net::PeerClosed;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;

/// The minimum interval between polls, so that a request for many partitions does not poll once per
/// partition. A client that has lost its broker takes longer than this to query another one.
const LOOK_AGAIN_AFTER: Duration = Duration::from_micros(20);
/// The minimum interval between polls as a multiple of a poll's duration. This limits the fraction
/// of time spent polling.
const LOOKS_PART: u32 = 8;

/// A callback for when a connection to a broker is closed by the peer or by the network.
pub type EndedHook = Box<dyn Fn(BrokerId) + Send + Sync>;

/// Tracks the open connections and reports disconnects to the hook, once it is set.
#[derive(Clone, Default)]
pub(super) struct Ended(Arc<Inner>);

#[derive(Default)]
struct Inner {
    hook: OnceLock<EndedHook>,
    open: Mutex<Vec<Weak<Open>>>,
    look_again_at: Mutex<Option<Instant>>,
}

/// A connection that is still being read, and whether its disconnect has been reported.
struct Open {
    broker: BrokerId,
    probe: Option<PeerClosed>,
    is_told: AtomicBool,
}

impl Ended {
    /// Sets the hook. Call this only once.
    pub(super) fn set(&self, hook: EndedHook) {
        drop(self.0.hook.set(hook));
    }

    /// Polls all connections, unless they were polled very recently. Reports those that have
    /// closed, even if they still have unread data.
    pub(super) fn look(&self, now: impl Fn() -> Instant) {
        let again_at = || self.0.look_again_at.lock();
        let began = now();
        if again_at().is_some_and(|again_at| began < again_at) {
            return;
        }
        let open: Vec<Arc<Open>> = self.open().iter().filter_map(Weak::upgrade).collect();
        for connection in open {
            if connection.probe.as_ref().is_some_and(|is_over| is_over()) {
                self.tell(&connection);
            }
        }
        // Set this only after the poll, because a caller that skips its own poll relies on the
        // results of this one.
        *again_at() = Some(began + LOOK_AGAIN_AFTER.max((now() - began) * LOOKS_PART));
    }

    fn open(&self) -> MutexGuard<'_, Vec<Weak<Open>>> {
        self.0.open.lock()
    }

    fn tell(&self, connection: &Open) {
        if connection.is_told.load(Ordering::Relaxed) {
            return;
        }
        // Call the hook before setting the flag. Two threads may both call it, but once `is_told`
        // is set, the hook is guaranteed to have run.
        if let Some(hook) = self.0.hook.get() {
            hook(connection.broker);
        }
        connection.is_told.store(true, Ordering::Relaxed);
    }
}

/// Wraps the read half of a connection to a peer and reports when it closes.
pub(super) struct Watched<R> {
    inner: R,
    connection: Arc<Open>,
    ended: Ended,
}

impl<R> Watched<R> {
    pub(super) fn new(inner: R, probe: Option<PeerClosed>, broker: BrokerId, ended: Ended) -> Self {
        let connection = Arc::new(Open {
            broker,
            probe,
            is_told: AtomicBool::new(false),
        });
        {
            let mut open = ended.open();
            open.retain(|one| one.strong_count() > 0);
            open.push(Arc::downgrade(&connection));
        }
        Self {
            inner,
            connection,
            ended,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Watched<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let polled = Pin::new(&mut self.inner).poll_read(context, buffer);
        let is_over = match &polled {
            Poll::Ready(Ok(())) => room > 0 && buffer.filled().len() == before,
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        };
        if is_over {
            self.ended.tell(&self.connection);
        }
        polled
    }
}

#[cfg(test)]
mod tests {

    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn the_end_is_told_once() {
        let told = Arc::new(Mutex::<_, ottla_base::sync::order::Leaf>::new(Vec::new()));
        let (ended, noted) = (Ended::default(), Arc::clone(&told));
        ended.set(Box::new(move |broker| noted.lock().push(broker)));
        let mut watched = Watched::new(&b"something"[..], None, BrokerId(2), ended);
        let mut bytes = [0; 9];
        watched.read_exact(&mut bytes).await.unwrap();
        assert!(told.lock().is_empty());
        assert_eq!(watched.read(&mut bytes).await.unwrap(), 0);
        assert_eq!(watched.read(&mut bytes).await.unwrap(), 0);
        assert_eq!(*told.lock(), [BrokerId(2)]);
    }

    #[tokio::test]
    async fn an_end_that_was_found_is_not_told_again_when_it_is_read() {
        let (told, is_over) = (
            Arc::new(Mutex::<_, ottla_base::sync::order::Leaf>::new(Vec::new())),
            Arc::new(AtomicBool::new(false)),
        );
        let (ended, noted, asked) = (Ended::default(), Arc::clone(&told), Arc::clone(&is_over));
        ended.set(Box::new(move |broker| noted.lock().push(broker)));
        let probe: PeerClosed = Box::new(move || asked.load(Ordering::Relaxed));
        let mut watched = Watched::new(&b"unread"[..], Some(probe), BrokerId(2), ended.clone());
        let began = Instant::now();
        ended.look(|| began);
        is_over.store(true, Ordering::Relaxed);
        ended.look(|| began);
        assert!(told.lock().is_empty(), "it has just looked");
        ended.look(|| began + LOOK_AGAIN_AFTER);
        ended.look(|| began + 2 * LOOK_AGAIN_AFTER);
        assert_eq!(watched.read_to_end(&mut Vec::new()).await.unwrap(), 6);
        assert_eq!(*told.lock(), [BrokerId(2)]);
        drop(watched);
        ended.look(|| began + 3 * LOOK_AGAIN_AFTER);
        assert_eq!(
            told.lock().len(),
            1,
            "a connection that is gone is not looked at"
        );
    }
}
