//! The async runtime that openraft runs on: tokio with custom channels and per-group panic
//! tracking.

mod mpsc;
mod watch;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use ottla_base::sync::end_broker_on_panic;
use ottla_net::BoxFuture;
use tokio::task::JoinHandle;

tokio::task_local! {
    /// The health of the Raft group that the current task belongs to.
    static HEALTH: Arc<Health>;
}

/// Records whether any task of a Raft group has panicked. The core does not always notice a panic,
/// and the metrics of a panicked core still show it as running.
#[derive(Debug, Default)]
pub struct Health(AtomicBool);

impl Health {
    /// Returns `true` if none of the group's tasks has panicked.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.0.load(Ordering::Relaxed)
    }

    /// Runs `work` and records a panic in any task that it spawns, directly or indirectly.
    pub async fn watch<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        HEALTH.scope(self, work).await
    }

    /// Like [`Health::watch`], but also records a panic in `work` itself. Use this to wrap a whole
    /// task.
    pub async fn guard<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        let _breaks = PanicGuard(Arc::clone(&self));
        self.watch(work).await
    }
}

/// Marks the group as unhealthy if it is dropped during a panic.
struct PanicGuard(Arc<Health>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.0.store(true, Ordering::Relaxed);
        }
    }
}

/// The tokio runtime with boxed mpsc channels and deterministic watch channels.
#[derive(Debug)]
pub struct OrderedRuntime(TokioRuntime);

/// Spawns a task of a Raft core, whose panic is reported to the core's [`Health`].
fn spawn_guarded<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    let health = HEALTH.try_with(Arc::clone).ok();
    tokio::spawn(async move {
        let Some(health) = health else {
            return end_broker_on_panic("a Raft core", future).await;
        };
        health.guard(future).await
    })
}

impl AsyncRuntime for OrderedRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = mpsc::BoxedMpsc;
    type Watch = watch::OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Box the future, because each enclosing async block would reserve space for another copy
        // of it and a Raft core's future is large.
        spawn_guarded(Box::pin(future))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_channels_pass_the_openraft_runtime_test_suite() {
        type Suite = openraft_rt::testing::Suite<OrderedRuntime>;
        Suite::test_mpsc_recv_empty().await;
        Suite::test_mpsc_recv_channel_closed().await;
        Suite::test_mpsc_weak_sender_wont_prevent_channel_close().await;
        Suite::test_mpsc_weak_sender_upgrade().await;
        Suite::test_mpsc_send_to_closed_channel().await;
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }

    #[tokio::test]
    async fn a_panic_in_a_nested_task_marks_the_group_unhealthy() {
        let health = Arc::new(Health::default());
        let fails = || OrderedRuntime::spawn(async { panic!("a planted bug") });
        let works = async { OrderedRuntime::spawn(async { 7 }).await.unwrap() };
        assert_eq!(Arc::clone(&health).watch(works).await, 7);
        assert!(health.is_healthy());
        // Panic in a nested task, such as a task that replicates to a follower.
        let within = async {
            OrderedRuntime::spawn(async move { fails().await })
                .await
                .unwrap()
        };
        assert!(Arc::clone(&health).watch(within).await.is_err());
        assert!(!health.is_healthy());
    }
}
