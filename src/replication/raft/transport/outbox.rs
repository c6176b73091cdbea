//! The sending side of a framed connection.
//!
//! Any thread can queue frames. It writes them to the socket itself at the end of its
//! [round], so that a small frame wakes no other task. The connection's task
//! takes over if there is a lot to write or the socket is full.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes};
use ottla_base::sync::{Mutex, order};
use ottla_flush::round;
use ottla_net::Writer;
use tokio::io::AsyncWrite;

use super::frames::FrameEncoder;

/// Larger writes are left to the connection's task, so that they can use another core.
const INLINE_BYTES_MAX: usize = 32 << 10;
const SLICES_PER_WRITE: usize = 16;

/// A value that is kept until its frame has been written, such as a memory budget.
pub(super) type Reservation = Arc<dyn Send + Sync>;

/// The queue of a connection's outgoing frames.
#[derive(Default)]
pub(super) struct Outbox(Mutex<State, order::Outbox>);

#[derive(Default)]
struct State {
    queued: FrameEncoder,
    reservations: Vec<Reservation>,
    /// `None` before the connection is open, and while a thread is writing.
    socket: Option<Socket>,
    /// The waker of the connection's task.
    task: Option<Waker>,
    /// The thread whose round will write the queue. Other threads do not wait for that round.
    scheduled_by: Option<usize>,
    /// Set if a thread found the socket in use. The socket may have become writable since.
    must_retry: bool,
    is_closed: bool,
    error: Option<io::Error>,
}

/// The socket, with the bytes that have left the queue but are not yet written.
struct Socket {
    writer: Writer,
    unsent: VecDeque<Bytes>,
    reservations: Vec<Reservation>,
    is_flushed: bool,
}

impl Socket {
    fn poll_write_all(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES_PER_WRITE];
            let count = self.unsent.len().min(SLICES_PER_WRITE);
            for (slice, chunk) in slices.iter_mut().zip(&self.unsent) {
                *slice = IoSlice::new(chunk);
            }
            let writer = Pin::new(&mut self.writer);
            let mut written = ready!(match &slices[..count] {
                [slice] => writer.poll_write(context, slice),
                slices => writer.poll_write_vectored(context, slices),
            })?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            while let Some(chunk) = self.unsent.pop_front_if(|chunk| chunk.len() <= written) {
                written -= chunk.len();
            }
            if let Some(chunk) = self.unsent.front_mut() {
                chunk.advance(written);
            }
        }
        self.reservations.clear();
        // TLS may still be buffering the last bytes.
        Pin::new(&mut self.writer).poll_flush(context)
    }
}

impl Outbox {
    /// Queues the frames that `encode` writes. Returns `false` if the connection has closed.
    pub(super) fn push(
        self: &Arc<Self>,
        reservation: Option<Reservation>,
        encode: impl FnOnce(&mut FrameEncoder),
    ) -> bool {
        let was_scheduled = {
            let mut state = self.0.lock();
            if state.is_closed {
                return false;
            }
            encode(&mut state.queued);
            state.reservations.extend(reservation);
            let me = round::thread_key();
            state.scheduled_by.replace(me) == Some(me)
        };
        if !was_scheduled {
            let this = Arc::clone(self);
            round::at_end(move || this.flush());
        }
        true
    }

    /// Like [`Outbox::push`], but leaves the write to the connection's task. Destructors use this,
    /// because they may run after the network has shut down.
    pub(super) fn push_later(&self, encode: impl FnOnce(&mut FrameEncoder)) {
        let task = {
            let mut state = self.0.lock();
            encode(&mut state.queued);
            state.task.clone()
        };
        task.into_iter().for_each(Waker::wake);
    }

    fn flush(&self) {
        let (task, bytes) = {
            let mut state = self.0.lock();
            state.scheduled_by = None;
            (state.task.clone(), state.queued.bytes())
        };
        match task {
            _ if bytes == 0 => {}
            Some(task) if bytes <= INLINE_BYTES_MAX => self.write(&task),
            Some(task) => task.wake(),
            // The task writes the queue when the connection opens.
            None => {}
        }
    }

    /// Writes what the socket accepts. `task` is woken to write the rest, or to report an error.
    fn write(&self, task: &Waker) {
        let mut socket = {
            let mut state = self.0.lock();
            let Some(mut socket) = state.socket.take() else {
                state.must_retry = true;
                return;
            };
            state.take_queued(&mut socket);
            socket
        };
        let written = socket.poll_write_all(&mut Context::from_waker(task));
        socket.is_flushed = written.is_ready();

        let mut state = self.0.lock();
        if state.is_closed {
            return drop(state);
        }
        state.socket = Some(socket);
        let needs_task = match written {
            Poll::Ready(Err(error)) => {
                state.error = Some(error);
                true
            }
            Poll::Ready(Ok(())) => state.must_retry || state.queued.bytes() > 0,
            Poll::Pending => state.must_retry,
        };
        drop(state);
        if needs_task {
            task.wake_by_ref();
        }
    }

    /// Writes the queued frames to `writer` until that fails. The caller must
    /// [close](Outbox::close) the outbox afterward.
    pub(super) async fn drive(&self, writer: Writer) -> io::Error {
        self.0.lock().socket = Some(Socket {
            writer,
            unsent: VecDeque::new(),
            reservations: Vec::new(),
            is_flushed: true,
        });
        poll_fn(|context| {
            let has_work = {
                let mut state = self.0.lock();
                if let Some(error) = state.error.take() {
                    return Poll::Ready(error);
                }
                state.task = Some(context.waker().clone());
                state.has_work()
            };
            if has_work {
                self.write(context.waker());
            }
            Poll::Pending
        })
        .await
    }

    /// Drops the socket and the queued frames, and rejects later frames.
    pub(super) fn close(&self) {
        let closed = State {
            is_closed: true,
            ..State::default()
        };
        // Unlock first, because dropping a reservation can wake tasks.
        let before = std::mem::replace(&mut *self.0.lock(), closed);
        drop(before);
    }
}

impl State {
    /// Takes more bytes only once the earlier ones are written, so that their reservations are
    /// released even if the queue never runs empty.
    fn take_queued(&mut self, socket: &mut Socket) {
        self.must_retry = false;
        if socket.unsent.is_empty() {
            self.queued.take_into(&mut socket.unsent);
            socket.reservations.append(&mut self.reservations);
        }
    }

    fn has_work(&self) -> bool {
        self.socket.as_ref().is_none_or(|socket| !socket.is_flushed) || self.queued.bytes() > 0
    }
}

#[cfg(test)]
mod tests;
