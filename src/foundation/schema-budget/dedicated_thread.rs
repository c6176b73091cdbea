//! One thread for the largest work. Allocators keep freed memory for the thread that used it, so
//! work that moved among the threads of a pool would occupy its size once for each of them.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

const IDLE_MAX: Duration = Duration::from_secs(3_600);

/// A thread that is started when it is first needed.
#[derive(Default)]
pub(crate) struct DedicatedThread(OnceLock<Option<Runtime>>);

impl DedicatedThread {
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let runtime = self.0.get_or_init(|| {
            Builder::new_current_thread()
                .max_blocking_threads(1)
                .thread_keep_alive(IDLE_MAX)
                .thread_name("large-records")
                .build()
                .ok()
        });
        match runtime {
            Some(runtime) => runtime.spawn_blocking(work),
            None => tokio::task::spawn_blocking(work),
        }
    }
}

impl Drop for DedicatedThread {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take().flatten() {
            runtime.shutdown_background();
        }
    }
}
