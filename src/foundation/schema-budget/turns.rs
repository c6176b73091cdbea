//! Limits the threads that one topic's work occupies, so that other topics always find a free one.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_base::sync::Mutex;
use tokio::sync::Semaphore;

#[derive(Default)]
pub(crate) struct Turns(Mutex<Topics>);

#[derive(Default)]
struct Topics {
    semaphores: BTreeMap<TopicId, Arc<Semaphore>>,
    /// The size at which idle topics are removed. It doubles, so the cost per call is constant.
    prune_at: usize,
}

impl Turns {
    pub(crate) fn semaphore(&self, topic: TopicId, threads: usize) -> Arc<Semaphore> {
        let mut topics = self.0.lock();
        if topics.semaphores.len() > topics.prune_at {
            topics.semaphores.retain(|_, it| Arc::strong_count(it) > 1);
            topics.prune_at = 2 * topics.semaphores.len() + 16;
        }
        let semaphore = topics.semaphores.entry(topic);
        Arc::clone(semaphore.or_insert_with(|| Semaphore::new(threads).into()))
    }
}
