use std::sync::atomic::AtomicUsize;

use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::*;
use crate::commit_wakeups::CommitWakeups;

/// Long enough for a shard to run all tasks that are ready. The clock is simulated.
const MOMENT: Duration = Duration::from_millis(1);

fn shard(flaws: Flaws) -> Arc<Shard> {
    Shard::new(Handle::current(), flaws)
}

/// A task that counts the messages it has received.
struct Counter {
    sender: mpsc::UnboundedSender<()>,
    received: Arc<AtomicUsize>,
}

impl Counter {
    async fn start(group: &Arc<TaskGroup>) -> Self {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let received = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&received);
        group.spawn(Box::pin(async move {
            while receiver.recv().await.is_some() {
                count.fetch_add(1, Relaxed);
            }
        }));
        sleep(MOMENT).await;
        Self { sender, received }
    }

    fn send(&self) {
        self.sender.send(()).unwrap();
    }

    async fn received(&self) -> usize {
        sleep(MOMENT).await;
        self.received.load(Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_run_in_order_and_share_the_end_of_their_round() {
    let (group, events) = (
        shard(Flaws::NONE).task_group(),
        Arc::<Mutex<Vec<u8>>>::default(),
    );
    for number in [1, 2] {
        let events = Arc::clone(&events);
        group.spawn(Box::pin(async move {
            events.lock().push(number);
            round::at_end(move || events.lock().push(10 * number));
        }));
    }
    sleep(MOMENT).await;
    assert_eq!(*events.lock(), [1, 2, 10, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_ends_only_its_task_and_reaches_the_caller() {
    let group = shard(Flaws::NONE).task_group();
    let counter = Counter::start(&group).await;
    group.spawn(Box::pin(async { panic!("a planted bug") }));
    let panics = AssertUnwindSafe(group.run(async { panic!("a planted bug") }));
    let panicked: Result<(), _> = panics.catch_unwind().await;
    assert!(panicked.is_err());
    counter.send();
    assert_eq!(counter.received().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_shard_without_tasks_has_no_driver_and_starts_a_new_one() {
    let group = shard(Flaws::NONE).task_group();
    let (mut alive, kept) = oneshot::channel::<()>();
    drop(group.run(kept));
    alive.closed().await;
    sleep(MOMENT).await;
    assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
    assert_eq!(group.run(async { 7 }).await, 7);
}

#[tokio::test]
async fn a_task_that_is_always_ready_does_not_block_the_runtime() {
    let (shard, is_done) = (shard(Flaws::NONE), Arc::<AtomicBool>::default());
    let sets_done = Arc::clone(&is_done);
    let spinning = shard.task_group().run(poll_fn(move |context| {
        context.waker().wake_by_ref();
        if is_done.load(Relaxed) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }));
    tokio::spawn(async move { sets_done.store(true, Relaxed) });
    spinning.await;
    assert_eq!(shard.polls() / POLLS_PER_ROUND, 1);
}

#[test]
fn a_runtime_that_shuts_down_drops_the_tasks() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let group = Shard::new(runtime.handle().clone(), Flaws::NONE).task_group();
    let counter = runtime.block_on(Counter::start(&group));
    group.hold(|| counter.send());
    drop(runtime);
    group.spawn(Box::pin(async {}));
    assert!(counter.sender.is_closed());
    assert_eq!(Arc::strong_count(&group), 1);
}

#[tokio::test(start_paused = true)]
async fn a_held_wakeup_is_delivered_by_the_next_poll_in_its_own_group() {
    let shard = shard(Flaws::NONE);
    let (group, other_group) = (shard.task_group(), shard.task_group());
    let held = Counter::start(&group).await;
    let (neighbor, other) = (
        Counter::start(&group).await,
        Counter::start(&other_group).await,
    );
    group.hold(|| [&held, &other].into_iter().for_each(Counter::send));
    assert_eq!((held.received().await, other.received().await), (0, 1));
    neighbor.send();
    assert_eq!(held.received().await, 1);
}

async fn is_swept(flaws: Flaws) -> bool {
    let group = shard(flaws).task_group();
    let counter = Counter::start(&group).await;
    for sent in 1..=3 {
        group.hold(|| counter.send());
        sleep(2 * SWEEP_INTERVAL).await;
        if counter.received().await < sent {
            return false;
        }
    }
    true
}

#[tokio::test(start_paused = true)]
async fn a_held_wakeup_is_delivered_within_two_sweep_intervals() {
    assert!(is_swept(Flaws::NONE).await);
    assert!(!is_swept(Flaws::plant(Flaw::HeldWakeupsNotSwept)).await);
}

#[tokio::test(start_paused = true)]
async fn only_events_that_cannot_commit_an_entry_are_held() {
    let group = shard(Flaws::NONE).task_group();
    let (core, wakeups) = (Counter::start(&group).await, CommitWakeups::new(group));
    wakeups.flushed(Some(1), || core.send());
    assert_eq!(core.received().await, 1, "a single voter commits alone");

    wakeups.set_needs_followers(true);
    wakeups.flushed(Some(2), || core.send());
    assert_eq!(core.received().await, 1);
    wakeups.responded(Some(2), false, || core.send());
    assert_eq!(core.received().await, 3);

    wakeups.responded(Some(3), false, || core.send());
    wakeups.flushed(Some(3), || core.send());
    assert_eq!(core.received().await, 5, "the follower was faster");

    wakeups.set_committed(3);
    wakeups.responded(Some(3), false, || core.send());
    assert_eq!(core.received().await, 5);
    let _watch = wakeups.watch_progress();
    assert_eq!(core.received().await, 6);
    wakeups.responded(Some(3), false, || core.send());
    assert_eq!(core.received().await, 7);
}

type Event = fn(&TaskGroup);

/// Returns how many messages the core has received after each of two routine and two urgent polls.
async fn received_after_polls(urgent: Event, flaws: Flaws) -> Vec<usize> {
    let group = shard(flaws).task_group();
    let core = Counter::start(&group).await;
    let (events, mut received) = mpsc::unbounded_channel::<Event>();
    let (own, to_core) = (Arc::clone(&group), core.sender.clone());
    group.spawn(Box::pin(async move {
        while let Some(event) = received.recv().await {
            event(&own);
            note_event(true);
            to_core.send(()).unwrap();
        }
    }));

    let (routine, mut counts): (Event, _) = (|_| (), Vec::new());
    for event in [routine, routine, urgent, urgent] {
        events.send(event).unwrap();
        counts.push(core.received().await);
    }
    counts
}

#[tokio::test(start_paused = true)]
async fn a_wakeup_stays_held_across_polls_until_anything_is_urgent() {
    let urgent_events: [Event; 3] = [
        |_| note_event(false),
        |group| group.hurry(|| ()),
        |group| group.watchers.store(1, SeqCst),
    ];
    for urgent in urgent_events {
        assert_eq!(
            received_after_polls(urgent, Flaws::NONE).await,
            [0, 0, 3, 4]
        );
    }
    let planted = Flaws::plant(Flaw::UrgentWakeupHeld);
    assert_eq!(
        received_after_polls(urgent_events[0], planted).await,
        [0; 4]
    );
}

#[tokio::test(start_paused = true)]
async fn a_held_core_runs_once_after_the_tasks_that_report_to_it() {
    let shard = shard(Flaws::NONE);
    let group = shard.task_group();
    let core = Counter::start(&group).await;
    let [flush, session] = [(); 2].map(|()| {
        let ((events, mut received), to_core) = (mpsc::unbounded_channel(), core.sender.clone());
        group.spawn(Box::pin(async move {
            while let Some(event) = received.recv().await {
                to_core.send(event).unwrap();
            }
        }));
        events
    });
    sleep(MOMENT).await;

    let before = shard.polls();
    group.hold(|| core.send());
    group.hold(|| flush.send(()).unwrap());
    CommitWakeups::new(group).responded(Some(1), false, || session.send(()).unwrap());
    assert_eq!((core.received().await, shard.polls() - before), (3, 3));
}
