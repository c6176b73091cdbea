//! Tests under thread interleavings that a wakeup is never lost while a fetch ends.

use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_base::ids::{PartitionIndex, TopicId};
use ottla_base::sync::explore;
use shuttle::thread;

use super::*;

const ID: PartitionId = PartitionId {
    topic: TopicId([9; 16]),
    partition: PartitionIndex(0),
};

#[test]
fn an_accepted_wakeup_is_either_used_or_handed_back() {
    explore(|| {
        let (mailbox, handled) = (Arc::new(Mailbox::default()), Arc::new(AtomicUsize::new(0)));
        let fetcher = thread::spawn({
            let (mailbox, handled) = (Arc::clone(&mailbox), Arc::clone(&handled));
            move || {
                let handed_back = Arc::clone(&handled);
                let hand_back = move |_| {
                    handed_back.fetch_add(1, Ordering::Relaxed);
                };
                let mut fetch = PendingFetch::new(Arc::clone(&mailbox), Box::new(hand_back));
                if let Some(id) = fetch.next_partition() {
                    mailbox.use_wakeup(id);
                    handled.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        let is_accepted = mailbox.wake(ID);
        fetcher.join().expect("the fetch ends");

        let handled = handled.load(Ordering::Relaxed);
        assert!(handled <= 1 && (handled == 1 || !is_accepted));
        assert!(handled == 1 || mailbox.state.lock().listed.contains(&ID));
    });
}
