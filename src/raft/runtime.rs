//! The async runtime under openraft: tokio's, with other channels, and a note of each panic.

mod mpsc;
mod watch;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;

use crate::sync::end_broker_on_panic;

tokio::task_local! {
    /// The health of the group whose task runs here.
    static HEALTH: Arc<Health>;
}

/// Whether a task of a group has panicked. Its core does not always notice, and a panicked core says that it runs.
#[derive(Debug, Default)]
pub struct Health(AtomicBool);

impl Health {
    /// Whether no task of the group has panicked.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !self.0.load(Ordering::Relaxed)
    }

    /// Runs `work`, and watches all tasks that it spawns, and that those spawn.
    pub async fn watch<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        HEALTH.scope(self, work).await
    }

    /// As [`Health::watch`], for all that a task does: a panic in `work` itself counts, too.
    pub async fn guard<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        let _breaks = PanicGuard(Arc::clone(&self));
        self.watch(work).await
    }
}

/// Notes a panic when it is dropped at the end of a task.
struct PanicGuard(Arc<Health>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.0.store(true, Ordering::Relaxed);
        }
    }
}

/// tokio, with other channels.
#[derive(Debug)]
pub struct Ordered(TokioRuntime);

impl AsyncRuntime for Ordered {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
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
        // Each async block around it would hold room for another copy, and that of a Raft core is large.
        let future = Box::pin(future);
        let health = HEALTH.try_with(Arc::clone).ok();
        TokioRuntime::spawn(async move {
            let Some(health) = health else { return end_broker_on_panic("a Raft core", future).await };
            health.guard(future).await
        })
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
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
    async fn the_channels_do_what_openraft_asks() {
        type Suite = openraft_rt::testing::Suite<Ordered>;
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
    async fn a_group_knows_of_a_panic_in_any_of_its_tasks() {
        let health = Arc::new(Health::default());
        let fails = || Ordered::spawn(async { panic!("a planted bug") });
        let works = async { Ordered::spawn(async { 7 }).await.unwrap() };
        assert_eq!(Arc::clone(&health).watch(works).await, 7);
        assert!(health.is_whole());
        // A task of a task, like those that send entries to followers.
        let within = async { Ordered::spawn(async move { fails().await }).await.unwrap() };
        assert!(Arc::clone(&health).watch(within).await.is_err());
        assert!(!health.is_whole());
    }
}
