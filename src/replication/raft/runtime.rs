//! The async runtime that openraft runs on: a group's [shard](crate::shard), with tokio's timers,
//! custom channels and per-group panic tracking.

mod mpsc;
mod select;
mod wait_list;
mod watch;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend, Select2, Select4};
use openraft_rt_tokio::TokioRuntime;
use ottla_base::sync::end_broker_on_panic;
use ottla_net::BoxFuture;
use tokio::sync::oneshot;

use crate::shard::TaskGroup;

tokio::task_local! {
    /// The Raft group that the current task belongs to.
    static SCOPE: Arc<GroupScope>;
}

/// Spawns the tasks of a Raft group and records whether any has panicked. The core does not always
/// notice a panic, and the metrics of a panicked core still show it as running.
#[derive(Debug)]
pub struct GroupScope {
    pub(crate) tasks: Arc<TaskGroup>,
    has_panicked: AtomicBool,
}

impl GroupScope {
    pub(crate) fn new(tasks: Arc<TaskGroup>) -> Arc<Self> {
        Arc::new(Self {
            tasks,
            has_panicked: AtomicBool::new(false),
        })
    }

    /// Returns `true` if none of the group's tasks has panicked.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        !self.has_panicked.load(Ordering::Relaxed)
    }

    /// Runs `work`. The tasks that it makes openraft spawn belong to this group.
    pub async fn enter<T>(self: Arc<Self>, work: impl Future<Output = T>) -> T {
        SCOPE.scope(self, work).await
    }

    /// Spawns a task of this group on its shard.
    pub fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        work: BoxFuture<'static, T>,
    ) -> JoinHandle<T> {
        let (task, handle) = joinable(work, Some(Arc::clone(self)));
        self.tasks
            .spawn(Box::pin(SCOPE.scope(Arc::clone(self), task)));
        handle
    }
}

/// Why a task ended without an output.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("the task panicked")]
    Panicked,
    #[error("the runtime has shut down")]
    Canceled,
}

/// The output of a task. Dropping the handle detaches the task.
pub struct JoinHandle<T>(oneshot::Receiver<Result<T, JoinError>>);

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let received = Pin::new(&mut self.0).poll(context);
        received.map(|output| output.unwrap_or(Err(JoinError::Canceled)))
    }
}

/// Reports a task's panic to its group and to its [`JoinHandle`].
struct PanicGuard<T> {
    output: Option<oneshot::Sender<Result<T, JoinError>>>,
    scope: Option<Arc<GroupScope>>,
}

impl<T> PanicGuard<T> {
    fn finish(&mut self, output: Result<T, JoinError>) {
        if let Some(sender) = self.output.take() {
            drop(sender.send(output));
        }
    }
}

impl<T> Drop for PanicGuard<T> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            if let Some(scope) = &self.scope {
                scope.has_panicked.store(true, Ordering::Relaxed);
            }
            self.finish(Err(JoinError::Panicked));
        }
    }
}

fn joinable<T: Send + 'static>(
    work: BoxFuture<'static, T>,
    scope: Option<Arc<GroupScope>>,
) -> (impl Future<Output = ()> + Send, JoinHandle<T>) {
    let (sender, receiver) = oneshot::channel();
    let task = async move {
        let output = Some(sender);
        let mut guard = PanicGuard { output, scope };
        guard.finish(Ok(work.await));
    };
    (task, JoinHandle(receiver))
}

/// The tokio runtime with boxed mpsc channels and deterministic watch channels.
#[derive(Debug)]
pub struct OrderedRuntime(TokioRuntime);

/// Spawns a task of a Raft core in the caller's group.
fn spawn_in_scope<T: Send + 'static>(work: BoxFuture<'static, T>) -> JoinHandle<T> {
    if let Ok(scope) = SCOPE.try_with(Arc::clone) {
        return scope.spawn(work);
    }
    let (task, handle) = joinable(work, None);
    tokio::spawn(end_broker_on_panic("a Raft core", task));
    handle
}

impl AsyncRuntime for OrderedRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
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
        spawn_in_scope(Box::pin(future))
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

    fn select2<A, B>(
        a: A,
        b: B,
    ) -> impl Future<Output = Select2<A::Output, B::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
    {
        select::FirstOf2 { a, b }
    }

    fn select4<A, B, C, D>(
        a: A,
        b: B,
        c: C,
        d: D,
    ) -> impl Future<Output = Select4<A::Output, B::Output, C::Output, D::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
        C: Future + OptionalSend,
        D: Future + OptionalSend,
    {
        select::FirstOf4 { a, b, c, d }
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        *join_error == JoinError::Panicked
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
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_mpsc_backpressure().await;
    }

    #[tokio::test]
    async fn a_panic_in_a_nested_task_marks_the_group_unhealthy() {
        let shard = crate::shard::Shard::new(tokio::runtime::Handle::current(), Default::default());
        let health = GroupScope::new(shard.task_group());
        let fails = || OrderedRuntime::spawn(async { panic!("a planted bug") });
        let works = async { OrderedRuntime::spawn(async { 7 }).await.unwrap() };
        assert_eq!(Arc::clone(&health).enter(works).await, 7);
        assert!(health.is_healthy());
        // Panic in a nested task, such as a task that replicates to a follower.
        let within = async {
            OrderedRuntime::spawn(async move { fails().await })
                .await
                .unwrap()
        };
        assert_eq!(
            Arc::clone(&health).enter(within).await,
            Err::<(), _>(JoinError::Panicked)
        );
        assert!(!health.is_healthy());
    }
}
