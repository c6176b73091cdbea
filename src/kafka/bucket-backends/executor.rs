//! The threads that run the store's requests, so that HTTP, TLS, hashing and file I/O do not delay
//! the broker's own runtime.

use std::io;

use ottla_bucket::StoreError;
use rustix::process::getpriority_process;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

const WORKERS_MAX: usize = 2;
/// The limit on threads for DNS lookups and the directory store's file I/O.
const BLOCKING_THREADS_MAX: usize = 16;
/// Gives these threads a third of a normal thread's weight. With less, uploads would time out on a
/// saturated host, and its disk would fill.
const NICENESS: i32 = 5;

pub(crate) struct Executor {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl Executor {
    pub(crate) fn start() -> io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let niceness = getpriority_process(None).unwrap_or(0) + NICENESS;
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, WORKERS_MAX))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("ottla-store")
            // If this fails, the priority stays.
            .on_thread_start(move || {
                let _ = ottla_base::platform::set_thread_niceness(niceness);
            })
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Runs a request. Dropping the returned future aborts it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let mut task = JoinSet::new();
        task.spawn_on(request, &self.handle);
        join(task).await
    }

    /// Runs blocking work. Dropping the returned future cancels it only if it has not started.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let mut task = JoinSet::new();
        task.spawn_blocking_on(work, &self.handle);
        join(task).await
    }
}

async fn join<T: 'static>(mut task: JoinSet<Result<T, StoreError>>) -> Result<T, StoreError> {
    match task.join_next().await {
        Some(Ok(outcome)) => outcome,
        _ => Err(StoreError::Unavailable(
            "the object store's client panicked: see the broker's log".to_owned(),
        )),
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        // A plain drop blocks, which panics in an asynchronous context.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
