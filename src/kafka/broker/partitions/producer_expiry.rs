//! Expires the state of idle producers (`limits.producer_idle_seconds`).
//!
//! Only the leader detects idle producers, using only its own clock. It proposes a command that
//! lists each producer with its last batch. Every replica therefore expires the same producers at
//! the same log entry, and a producer that has written in the meantime is kept.
//!
//! A transactional producer is kept for at least [`TRANSACTIONAL_IDLE_MIN`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{BrokerId, Offset, PartitionId, ProducerId, Term};
use ottla_controller::handle::ControllerHandle;
use ottla_coordinator::TRANSACTIONAL_IDLE_MIN;
use ottla_replica::{Replica, ReplicaSet};
use ottla_state::broker_config::PRODUCER_EXPIRATION;
use ottla_state::partition::EXPIRED_MAX;
use ottla_state::producer_state::{ExpiredProducer, IdleProducerTracker};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::retry::STEP_TIMEOUT;
use crate::tasks::stopped;

/// The number of checks per idle timeout. With 10, a producer expires at most 10% late.
const CHECKS_PER_TIMEOUT: u32 = 10;
/// The maximum interval between checks. Matches Kafka's `producer.id.expiration.check.interval.ms`.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Expires idle producers until `stop` becomes true. `configured` is the idle time unless the
/// broker has a dynamic one. This has its own task, because it may have to wake thousands of
/// partitions, one after the other.
pub(crate) async fn run(
    replicas: Arc<ReplicaSet>,
    controller: Arc<ControllerHandle>,
    (broker, configured): (BrokerId, Duration),
    mut stop: watch::Receiver<bool>,
) {
    let idle = || {
        let dynamic = controller.read(|it| it.dynamic_configs(broker).number(PRODUCER_EXPIRATION));
        dynamic.map_or(configured, Duration::from_millis)
    };
    let (began, mut producers) = (Instant::now(), IdleProducers::new(configured));
    let checks = async {
        let mut decided = controller.decided();
        tokio::time::sleep(CHECK_INTERVAL_MIN).await;
        loop {
            producers.idle = idle();
            producers.expire(&replicas, began.elapsed()).await;
            let interval =
                (producers.idle / CHECKS_PER_TIMEOUT).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
            let has_changed = async {
                while idle() == producers.idle {
                    if decided.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            };
            drop(tokio::time::timeout(interval, has_changed).await);
        }
    };
    tokio::select! {
        biased;
        () = stopped(&mut stop) => {}
        () = checks => {}
    }
}

/// One value for a partition's idempotent producers, and one for its transactional producers.
#[derive(Debug, Default)]
struct ByKind<T> {
    idempotent: T,
    transactional: T,
}

/// The producers that may expire, each with the offset of its last batch or marker.
type LastBatches = ByKind<Vec<(ProducerId, Offset)>>;

impl LastBatches {
    fn of(replica: &Replica) -> Self {
        let machine = replica.machine().lock();
        let (transactional, idempotent) = machine
            .expirable()
            .into_iter()
            .partition(|(id, _)| machine.transactions().producer(*id).is_some());
        Self {
            idempotent,
            transactional,
        }
    }

    fn is_empty(&self) -> bool {
        self.idempotent.is_empty() && self.transactional.is_empty()
    }
}

/// Tracks how long each producer has been idle.
#[derive(Debug)]
struct IdleProducers {
    idle: Duration,
    watches: BTreeMap<PartitionId, (Term, ByKind<IdleProducerTracker>)>,
}

impl IdleProducers {
    /// Creates a tracker that expires producers after `idle` without a write.
    fn new(idle: Duration) -> Self {
        Self {
            idle,
            watches: BTreeMap::new(),
        }
    }

    /// Expires idle producers in every partition that this broker leads. `now` must be monotonic.
    async fn expire(&mut self, replicas: &ReplicaSet, now: Duration) {
        let mut before = std::mem::take(&mut self.watches);
        for replica in replicas.open() {
            tokio::task::coop::consume_budget().await;
            // Work on a copy of the producer list, so that the comparison does not block the
            // leader.
            let producers = LastBatches::of(&replica);
            if producers.is_empty() {
                continue;
            }
            let Some(term) = replica.term() else {
                continue;
            };
            let watch = before.remove(&replica.id());
            let expired = self.find_expired(replica.id(), term, watch, producers, now);
            if expired.is_empty() {
                continue;
            }

            let count = expired.len();
            let Ok(outcome) =
                tokio::time::timeout(STEP_TIMEOUT, replica.expire_producers(expired)).await
            else {
                tracing::warn!(partition = %replica.id(), "timed out expiring idle producers; will retry");
                continue;
            };
            match outcome {
                Ok(()) => {
                    tracing::debug!(partition = %replica.id(), count, "expired idle producers")
                }
                Err(error) => {
                    tracing::warn!(partition = %replica.id(), %error, "failed to expire idle producers; will retry")
                }
            }
        }
    }

    /// Returns the producers whose idle timeout has passed. A new term resets the timeout of every
    /// producer.
    fn find_expired(
        &mut self,
        id: PartitionId,
        term: Term,
        watch: Option<(Term, ByKind<IdleProducerTracker>)>,
        producers: LastBatches,
        now: Duration,
    ) -> Vec<ExpiredProducer> {
        if producers.is_empty() {
            return Vec::new();
        }
        let mut watch = watch
            .filter(|(watched, _)| *watched == term)
            .map(|(_, watch)| watch)
            .unwrap_or_default();
        let ByKind {
            idempotent,
            transactional,
        } = &mut watch;
        let mut expired = idempotent.find_idle(producers.idempotent, now, self.idle, EXPIRED_MAX);
        let (idle, limit) = (
            self.idle.max(TRANSACTIONAL_IDLE_MIN),
            EXPIRED_MAX - expired.len(),
        );
        expired.extend(transactional.find_idle(producers.transactional, now, idle, limit));
        self.watches.insert(id, (term, watch));
        expired
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_transactional_producer_expires_only_after_the_minimum_idle_time() {
        let (id, second) = (PartitionId::CONTROLLER, Duration::from_secs(1));
        let mut idle = IdleProducers::new(second);
        let expired = [Duration::ZERO, second, TRANSACTIONAL_IDLE_MIN].map(|now| {
            let producers = LastBatches {
                idempotent: vec![(ProducerId(5), Offset(0))],
                transactional: vec![(ProducerId(6), Offset(1))],
            };
            let watch = idle.watches.remove(&id);
            let expired = idle.find_expired(id, Term(1), watch, producers, now);
            Vec::from_iter(expired.iter().map(|it| it.producer.0))
        });
        assert_eq!(expired, [vec![], vec![5], vec![5, 6]]);
    }

    #[test]
    fn a_new_term_resets_the_producer_idle_timeout() {
        let id = PartitionId {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let hour = Duration::from_secs(3600);
        let mut idle = IdleProducers::new(hour);
        let mut look = |term, now: u32, last| {
            let watch = idle.watches.remove(&id);
            let found = idle.find_expired(
                id,
                Term(term),
                watch,
                LastBatches {
                    idempotent: vec![(ProducerId(5), Offset(last))],
                    transactional: Vec::new(),
                },
                hour * now,
            );
            found.len()
        };
        assert_eq!((look(1, 0, 7), look(1, 1, 7)), (0, 1), "idle for an hour");
        assert_eq!(
            (look(2, 2, 7), look(2, 3, 7)),
            (0, 1),
            "a new term resets the timeout"
        );
        assert_eq!(
            (look(2, 4, 9), look(2, 5, 9)),
            (0, 1),
            "a write resets the timeout"
        );
        assert_eq!(
            look(2, 6, 9),
            1,
            "expiry is proposed again until the producer is removed"
        );
        let watch = idle.watches.remove(&id);
        assert!(
            idle.find_expired(id, Term(2), watch, LastBatches::default(), hour * 7)
                .is_empty()
        );
        assert!(
            idle.watches.is_empty(),
            "no state is kept for a partition without producers"
        );
    }
}
