//! A tokio mpsc channel that boxes each message.
//!
//! A tokio channel allocates at least 32 slots and cycles through them. openraft's messages are
//! large, so storing them inline would take 24 KB per channel per group, and every send would write
//! to memory that is not in the CPU cache.

use openraft_rt::OptionalSend;
use openraft_rt::mpsc::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use tokio::sync::mpsc;

pub struct BoxedMpsc;
pub struct Sender<T>(mpsc::Sender<Box<T>>);
pub struct WeakSender<T>(mpsc::WeakSender<Box<T>>);
pub struct Receiver<T>(mpsc::Receiver<Box<T>>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl Mpsc for BoxedMpsc {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(buffer: usize) -> (Sender<T>, Receiver<T>) {
        let (sender, receiver) = mpsc::channel(buffer);
        (Sender(sender), Receiver(receiver))
    }
}

impl<T: OptionalSend> MpscSender<BoxedMpsc, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + OptionalSend {
        let message = Box::new(message);
        async move {
            let Err(refused) = self.0.try_send(message) else {
                return Ok(());
            };
            // Waiting is rare, and its large future would be copied along with every caller's.
            Box::pin(self.0.send(refused.into_inner()))
                .await
                .map_err(|error| SendError(*error.0))
        }
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.downgrade())
    }
}

impl<T: OptionalSend> MpscWeakSender<BoxedMpsc, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        self.0.upgrade().map(Sender)
    }
}

impl<T: OptionalSend> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + OptionalSend {
        std::future::poll_fn(|context| {
            self.0
                .poll_recv(context)
                .map(|it| it.map(|message| *message))
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0
            .try_recv()
            .map(|message| *message)
            .map_err(|error| match error {
                mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
                mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
            })
    }
}
