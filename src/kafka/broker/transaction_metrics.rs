//! Collects transaction metrics on each scrape of `/metrics`.
//!
//! A hanging transaction is unknown to every coordinator, and its record timestamps are set by the
//! producer. The time for which a last stable offset has been stuck is therefore measured from the
//! first scrape that saw that offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::ids::{Offset, PartitionId};
use ottla_coordinator::Transactions;
use ottla_metrics::{Metrics, TransactionStats};
use ottla_replica::ReplicaSet;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout};

/// How long to wait for a coordinator's counts. On timeout, its previous counts are exported.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects the transaction metrics.
pub(super) struct TransactionMetricsCollector {
    pub(super) transactions: Arc<Transactions>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) last: Mutex<ScrapeState>,
}

/// The state carried from one scrape to the next.
#[derive(Default)]
pub(super) struct ScrapeState {
    coordinators: BTreeMap<PartitionId, TransactionCounts>,
    /// The time at which each partition's oldest open transaction was first seen to be the oldest.
    held: BTreeMap<(PartitionId, Offset), Instant>,
}

/// The transaction counts of one coordinator.
struct TransactionCounts {
    at: Instant,
    ids: usize,
    open: usize,
    oldest_age: Option<Duration>,
}

impl TransactionMetricsCollector {
    pub(super) async fn count(&self) {
        let mut last = self.last.lock().await;
        let (mut seen, mut figures) = (ScrapeState::default(), TransactionStats::default());
        let ids = self.transactions.coordinators.ids().into_iter();
        let asked: JoinSet<_> = ids
            .map(|id| query_coordinator(Arc::clone(&self.transactions), id))
            .collect();
        for (id, counted) in asked.join_all().await {
            let Some(census) = counted.or_else(|| last.coordinators.remove(&id)) else {
                continue;
            };
            figures.ids += census.ids;
            figures.open += census.open;
            let age = census
                .oldest_age
                .map_or(Duration::ZERO, |age| age + census.at.elapsed());
            figures.oldest_age = figures.oldest_age.max(age);
            seen.coordinators.insert(id, census);
        }

        let now = Instant::now();
        for replica in self.replicas.open() {
            // Most partitions have no open transaction, so skip the lease check for them.
            if replica.first_open_transaction().is_none() {
                continue;
            }
            let marks = replica.watermarks();
            let Some(first) = marks.transactions.first_open else {
                continue;
            };
            // Followers track the time too, so that it does not reset after a leader change.
            let since = last
                .held
                .get(&(replica.id(), first))
                .copied()
                .unwrap_or(now);
            seen.held.insert((replica.id(), first), since);
            if marks.term.is_some() {
                figures.lag_max = figures
                    .lag_max
                    .max(marks.high_watermark.0 - marks.last_stable().0);
                figures.held_max = figures.held_max.max(now - since);
            }
        }

        *last = seen;
        self.metrics.show_transactions(figures);
    }
}

async fn query_coordinator(
    transactions: Arc<Transactions>,
    id: PartitionId,
) -> (PartitionId, Option<TransactionCounts>) {
    let counted = transactions.coordinators.inspect(id, |turn| {
        let began = turn
            .shard
            .open()
            .filter_map(|transaction| transaction.began)
            .min();
        let age_ms =
            began.map(|began| u64::try_from(turn.now.wall.0.saturating_sub(began.0)).unwrap_or(0));
        let (ids, open) = (turn.shard.all().len(), turn.shard.open().count());
        TransactionCounts {
            at: Instant::now(),
            ids,
            open,
            oldest_age: age_ms.map(Duration::from_millis),
        }
    });
    (
        id,
        timeout(COUNT_TIMEOUT, counted)
            .await
            .ok()
            .and_then(Result::ok),
    )
}
