//! Spawns the broker's background tasks and signals them to stop.

use std::io;

use ottla_base::sync::{Mutex, end_broker_on_panic};
use ottla_log::journal::JournalCallback;
use ottla_net::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The broker's background tasks, which are canceled at shutdown.
#[derive(Default)]
pub(crate) struct Tasks(Mutex<JoinSet<()>>);

impl Tasks {
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let mut tasks = self.0.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(end_broker_on_panic("a task of the broker", task));
    }

    /// Cancels all tasks and waits until they have ended.
    pub(super) async fn shutdown(&self) {
        let mut tasks = std::mem::take(&mut *self.0.lock());
        tasks.shutdown().await;
    }
}

pub(super) async fn stopped(stop: &mut watch::Receiver<bool>) {
    // A closed channel means that the broker was dropped, which also counts as stopped.
    drop(stop.wait_for(|stop| *stop).await.map(|_| ()));
}

/// Blocks until a write to the journal is durable.
pub(crate) fn durably(write: impl FnOnce(JournalCallback)) -> io::Result<()> {
    let (tell, done) = std::sync::mpsc::channel();
    write(Box::new(move |outcome| drop(tell.send(outcome))));
    done.recv().map_err(io::Error::other)?
}
