use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use ottla_base::sync::explore;
use shuttle::thread;

use super::*;

/// A socket with a send buffer of limited size.
#[derive(Clone, Default)]
struct FakeSocket(Arc<Mutex<SocketState>>);

#[derive(Default)]
struct SocketState {
    written: Vec<u8>,
    writes: usize,
    space: usize,
    waker: Option<Waker>,
}

impl FakeSocket {
    fn add_space(&self, bytes: usize) {
        let waker = {
            let mut state = self.0.lock();
            state.space += bytes;
            state.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
    }
}

impl AsyncWrite for FakeSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        let accepted = bytes.len().min(state.space);
        if accepted == 0 {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        state.written.extend(&bytes[..accepted]);
        (state.writes, state.space) = (state.writes + 1, state.space - accepted);
        Poll::Ready(Ok(accepted))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[derive(Default)]
struct WakeCounter(AtomicUsize);

impl std::task::Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// The connection's task, which is polled by hand.
struct Task {
    future: futures::future::BoxFuture<'static, io::Error>,
    wakes: Arc<WakeCounter>,
}

impl Task {
    fn start(outbox: &Arc<Outbox>, socket: &FakeSocket) -> Self {
        let (outbox, socket) = (Arc::clone(outbox), Box::new(socket.clone()));
        let mut this = Self {
            future: async move { outbox.drive(socket).await }.boxed(),
            wakes: Arc::new(WakeCounter(1.into())),
        };
        this.poll_if_woken();
        this
    }

    fn poll_if_woken(&mut self) -> bool {
        let is_woken = self.wakes.0.swap(0, Ordering::SeqCst) > 0;
        if is_woken {
            let waker = Waker::from(Arc::clone(&self.wakes));
            assert!(
                self.future
                    .poll_unpin(&mut Context::from_waker(&waker))
                    .is_pending()
            );
        }
        is_woken
    }
}

fn push(outbox: &Arc<Outbox>, body: &[u8]) {
    assert!(outbox.push(None, |frames| frames.put_bytes(body)));
}

#[test]
fn a_round_writes_its_small_frames_at_once_and_leaves_large_ones_to_the_task() {
    let (outbox, socket) = (Arc::default(), FakeSocket::default());
    socket.add_space(1 << 20);
    let mut task = Task::start(&outbox, &socket);
    round::run(|| (1..=3).for_each(|byte| push(&outbox, &[byte])));
    assert_eq!(socket.0.lock().writes, 1);
    assert!(!task.poll_if_woken());

    push(&outbox, &[0; INLINE_BYTES_MAX]);
    assert_eq!(socket.0.lock().writes, 1);
    assert!(task.poll_if_woken());
    assert_eq!(socket.0.lock().writes, 2);
}

#[test]
fn a_reservation_is_kept_until_its_frame_is_written_or_the_outbox_closes() {
    let (outbox, socket, budget) = (
        Arc::<Outbox>::default(),
        FakeSocket::default(),
        Arc::new(()),
    );
    let mut task = Task::start(&outbox, &socket);
    let push = || outbox.push(Some(budget.clone()), |frames| frames.put_bytes(&[1]));
    assert!(push() && push());
    assert_eq!(Arc::strong_count(&budget), 3);
    socket.add_space(5);
    while task.poll_if_woken() {}
    assert_eq!(Arc::strong_count(&budget), 2);
    outbox.close();
    assert!(!push());
    assert_eq!(
        (Arc::strong_count(&budget), Arc::strong_count(&socket.0)),
        (1, 1)
    );
}

#[test]
fn no_interleaving_of_writers_and_a_full_socket_loses_or_reorders_a_frame() {
    explore(|| {
        let (outbox, socket) = (Arc::<Outbox>::default(), FakeSocket::default());
        let mut task = Task::start(&outbox, &socket);
        let writers = [1, 3].map(|first| {
            let outbox = Arc::clone(&outbox);
            thread::spawn(move || (first..first + 2).for_each(|byte| push(&outbox, &[byte])))
        });
        for bytes in [3, 8, 9] {
            socket.add_space(bytes);
            task.poll_if_woken();
        }
        writers
            .into_iter()
            .for_each(|writer| writer.join().unwrap());
        while task.poll_if_woken() {}

        let written = socket.0.lock().written.clone();
        let mut bodies: Vec<u8> = written
            .chunks(5)
            .map(|frame| frame[frame.len() - 1])
            .collect();
        // A stable sort by writer keeps each writer's order.
        bodies.sort_by_key(|byte| *byte > 2);
        assert_eq!(bodies, [1, 2, 3, 4]);
    });
}
