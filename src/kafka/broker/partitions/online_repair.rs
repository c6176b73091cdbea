//! Repairs corrupt ranges in this broker's logs with entries fetched from other replicas.
//!
//! Corruption found at startup is repaired before the Raft group is opened, so the replica neither
//! votes nor replicates until then. Corruption found later, by a read or by the scrub, is repaired
//! while the group keeps running, and the corrupt range is not served in the meantime. If the first
//! repair attempt fails on a leader, it transfers leadership. An open replica of a tiered partition also
//! takes entries from the object store. If neither has them, the corruption remains until the operator
//! runs `ottla repair`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_base::sync::Mutex;
use ottla_bucket::{ArchiveReader, ArchiveView};
use ottla_controller::handle::ControllerHandle;
use ottla_controller::leadership::hand_over;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_log::{CorruptRange, CorruptionHandler, Log, OnlineRepairError, RepairableRange};
use ottla_metrics::Metrics;
use ottla_raft::Node;
use ottla_raft::transport::lending::borrow;
use ottla_raft::transport::link::Link;
use ottla_replica::{Replica, ReplicaSet};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::cleaned_repair;
use crate::retry::{LoggedReason, RetryBackoff};
use crate::tasks::stopped;

/// The initial backoff before a failed repair is retried.
pub(super) const REPAIR_BACKOFF_MIN: Duration = Duration::from_millis(500);
const REPAIR_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The maximum number of logs repaired concurrently.
const MAX_CONCURRENT_REPAIRS: usize = 4;

/// Receives corruption reports and tracks which logs need a repair.
pub(crate) struct ReplicaRepair {
    due: Mutex<BTreeSet<PartitionId>>,
    wake: Notify,
    metrics: Arc<Metrics>,
    /// This broker's Raft node, used to reach the other replicas.
    node: Arc<Node>,
    controller: OnceLock<Weak<ControllerHandle>>,
    replicas: OnceLock<Weak<ReplicaSet>>,
}

/// Forwards the corruption reports of one log to `ReplicaRepair`.
struct CorruptionObserver {
    id: PartitionId,
    /// A weak reference that avoids a cycle: `ReplicaRepair` owns the node, and the node owns the
    /// log.
    replica_repair: Weak<ReplicaRepair>,
}

impl CorruptionHandler for CorruptionObserver {
    fn found(&self, damage: &CorruptRange) {
        let Some(replica_repair) = self.replica_repair.upgrade() else {
            tracing::error!(partition = %self.id, %damage, "a range of the log is corrupt; the broker has stopped");
            return;
        };
        replica_repair.metrics.corrupt_ranges.inc();
        if self.mends() {
            tracing::error!(partition = %self.id, %damage, "a range of the log is corrupt; fetching it from another replica");
            replica_repair.schedule_repair(self.id);
        } else if replica_repair.is_archived(self.id, damage) {
            tracing::error!(partition = %self.id, %damage, "a range of the log is corrupt; fetching it from the object store");
            replica_repair.schedule_repair(self.id);
        } else {
            tracing::error!(
                partition = %self.id, %damage,
                "a range of the log is corrupt and is not served; no other replica has it: run `ottla repair`"
            );
        }
    }

    fn remains(&self) {
        if let Some(replica_repair) = self.replica_repair.upgrade().filter(|_| self.mends()) {
            replica_repair.schedule_repair(self.id);
        }
    }

    fn mends(&self) -> bool {
        self.replica_repair
            .upgrade()
            .is_some_and(|replica_repair| !replica_repair.peers(self.id).is_empty())
    }
}

impl ReplicaRepair {
    pub(crate) fn new(metrics: &Arc<Metrics>, node: &Arc<Node>) -> Arc<Self> {
        let (due, wake, controller) = (Mutex::default(), Notify::new(), OnceLock::new());
        Arc::new(Self {
            due,
            wake,
            metrics: Arc::clone(metrics),
            node: Arc::clone(node),
            controller,
            replicas: OnceLock::new(),
        })
    }

    /// Sets the controller handle used to look up replica assignments, and returns it.
    pub(crate) fn set_controller(
        &self,
        controller: Arc<ControllerHandle>,
    ) -> Arc<ControllerHandle> {
        drop(self.controller.set(Arc::downgrade(&controller)));
        controller
    }

    fn replica(&self, id: PartitionId) -> Option<Arc<Replica>> {
        self.replicas.get()?.upgrade()?.get(id)
    }

    /// Returns whether the object store has the start of a corrupt range.
    fn is_archived(&self, id: PartitionId, damage: &CorruptRange) -> bool {
        self.replica(id).and_then(|it| it.tiered_end()) > Some(damage.offsets.start)
    }

    /// Registers a log, so that corruption found in it is repaired and other brokers can fetch
    /// entries from it for their own repairs.
    pub(crate) fn watch(self: &Arc<Self>, log: &Arc<Log>) {
        log.set_damage_handler(Box::new(CorruptionObserver {
            id: log.id(),
            replica_repair: Arc::downgrade(self),
        }));
        self.node.groups().lend(log);

        let cleaned = log.cleaned_damage();
        cleaned
            .iter()
            .for_each(|damage| tracing::error!(partition = %log.id(), %damage, "a range of the log is corrupt"));
        let known = log.damage().len() + cleaned.len();
        self.metrics
            .corrupt_ranges
            .inc_by(u64::try_from(known).expect("a count fits in u64"));
        if known > 0 && !log.repairs_corruption() {
            tracing::error!(partition = %log.id(), "corrupt ranges are not served, and no other replica has them; run `ottla repair`");
        }
    }

    /// Returns the other brokers that host a replica of the partition, with reachable brokers
    /// first.
    pub(super) fn peers(&self, id: PartitionId) -> Vec<BrokerId> {
        let Some(controller) = self.controller.get().and_then(Weak::upgrade) else {
            return Vec::new();
        };
        let me = self.node.me();
        let mut peers: Vec<BrokerId> = controller.read(|controller| match id {
            PartitionId::CONTROLLER => controller.brokers().map(|(broker, _)| broker).collect(),
            _ => {
                let removing = controller
                    .pending_reassignment(id)
                    .map(|moving| moving.removing.as_slice())
                    .unwrap_or_default();
                let all = controller
                    .replicas(id)
                    .unwrap_or_default()
                    .iter()
                    .chain(removing);
                all.map(|replica| replica.broker).collect()
            }
        });
        peers.retain(|peer| *peer != me);
        peers.sort_by_key(|peer| (!self.node.is_alive(*peer), *peer));
        peers
    }

    /// Returns the reachable brokers among [`Self::peers`].
    pub(super) fn reachable_peers(&self, id: PartitionId) -> BTreeSet<BrokerId> {
        self.peers(id)
            .into_iter()
            .filter(|peer| self.node.is_alive(*peer))
            .collect()
    }

    fn links(&self, id: PartitionId) -> Vec<Arc<Link>> {
        self.peers(id)
            .into_iter()
            .filter_map(|peer| self.node.peers().link(peer))
            .collect()
    }

    /// Schedules a repair of the partition's log.
    pub(super) fn schedule_repair(&self, id: PartitionId) {
        self.due.lock().insert(id);
        self.wake.notify_one();
    }

    /// Repairs as many corrupt ranges of a log as possible. The error lists the remaining ranges,
    /// with the reasons.
    pub(crate) async fn repair_log(&self, log: &Arc<Log>) -> Result<(), String> {
        let links = self.links(log.id());
        self.repair_log_from(log, &links).await
    }

    /// Repairs a log like [`Self::repair_log`], but fetches the entries from the peers in `links`.
    pub(crate) async fn repair_log_from(
        &self,
        log: &Arc<Log>,
        links: &[Arc<Link>],
    ) -> Result<(), String> {
        loop {
            let (disk, looked_at) = (log.disk(), Arc::clone(log));
            let found = on_disk(&disk, Lane::Read, move || looked_at.gaps())
                .await
                .map_err(|error| error.to_string())?;
            let found = found.map_err(|error| error.to_string())?;

            let mut left: Vec<String> = Vec::new();
            left.extend(found.unproven.iter().map(|damage| {
                format!("{damage}: cannot determine which entries the range contained")
            }));
            let mut has_repaired = false;
            for gap in found.gaps {
                let damage = gap.damage();
                match fill_gap(log, gap, links, self.replica(log.id()).as_deref()).await {
                    Ok(from) => {
                        has_repaired = true;
                        self.metrics.mended_ranges.inc();
                        tracing::warn!(partition = %log.id(), %damage, %from, "repaired a corrupt range");
                    }
                    Err(why) => left.push(format!("{damage}: {why}")),
                }
            }

            if left.is_empty() {
                return Ok(());
            }
            if !has_repaired {
                return Err(left.join("; "));
            }
        }
    }
}

/// Where the entries for a repair come from.
enum Source<'a> {
    Peer(&'a Arc<Link>),
    Archive(&'a ArchiveReader, &'a ArchiveView),
}

impl Source<'_> {
    fn name(&self) -> String {
        match self {
            Self::Peer(link) => format!("{link:?}"),
            Self::Archive(..) => "the object store".to_owned(),
        }
    }

    async fn entries(&self, id: PartitionId, gap: &RepairableRange) -> Result<Bytes, String> {
        match self {
            Self::Peer(link) => borrow(link, id, gap.wanted(), gap.witness).await,
            // This replica has applied the upload, so the object holds entries of its own log.
            Self::Archive(reader, view) => {
                let from = gap.damage().offsets.start;
                match reader.entries(view, from, gap.wanted()).await {
                    Ok(entries) if entries.is_empty() => {
                        Err("the range is not uploaded yet".to_owned())
                    }
                    entries => entries.map_err(|error| error.to_string()),
                }
            }
        }
    }
}

/// Fills a gap in the log with entries fetched from each peer in turn, and then from the archive
/// of `replica`. Returns the source of the last entries.
async fn fill_gap(
    log: &Arc<Log>,
    mut gap: RepairableRange,
    links: &[Arc<Link>],
    replica: Option<&Replica>,
) -> Result<String, String> {
    let archive = replica.filter(|it| Arc::ptr_eq(it.log(), log));
    let archive = archive.and_then(Replica::tiered_view);
    let mut sources: Vec<_> = links.iter().map(Source::Peer).collect();
    sources.extend(
        archive
            .iter()
            .map(|(reader, view)| Source::Archive(reader, view)),
    );

    let mut refusals = Vec::new();
    for source in sources {
        loop {
            let entries = match source.entries(log.id(), &gap).await {
                Ok(entries) => entries,
                Err(why) => {
                    refusals.push(why);
                    break;
                }
            };
            let (disk, log) = (log.disk(), Arc::clone(log));
            let work = move || {
                let outcome = log.repair_range(&mut gap, &entries);
                (gap, outcome)
            };
            let outcome;
            (gap, outcome) = on_disk(&disk, Lane::Read, work)
                .await
                .map_err(|error| error.to_string())?;
            match outcome {
                Ok(true) | Err(OnlineRepairError::Gone) => return Ok(source.name()),
                Ok(false) => {}
                Err(why) => {
                    refusals.push(format!("{}: {why}", source.name()));
                    break;
                }
            }
        }
    }
    Err(if refusals.is_empty() {
        "no other replica can be reached".to_owned()
    } else {
        refusals.join("; ")
    })
}

/// The backoff state for repairing one log.
pub(super) struct RepairBackoff {
    /// The current backoff. It is reset to `None` when a peer comes back online.
    pause: Option<RetryBackoff>,
    logged: LoggedReason,
    /// The peers hosting this log that were reachable at the last check.
    pub(super) reachable: BTreeSet<BrokerId>,
}

impl RepairBackoff {
    pub(super) fn new() -> Self {
        Self {
            pause: None,
            logged: LoggedReason::default(),
            reachable: BTreeSet::new(),
        }
    }

    /// Returns whether to retry the repair now, either because the backoff has expired or because a
    /// peer that may have the missing entries is back online. Call this once every
    /// [`REPAIR_BACKOFF_MIN`].
    pub(super) fn is_due(&mut self, reachable: BTreeSet<BrokerId>) -> bool {
        let is_new = !reachable.is_subset(&self.reachable);
        if is_new {
            self.pause = None;
        }
        self.reachable = reachable;
        is_new || self.pause.is_none_or(|pause| pause.until <= Instant::now())
    }

    /// Records a failed repair and increases the backoff. The reason is logged only when it
    /// changes.
    pub(super) fn failed(&mut self, id: PartitionId, why: &str) {
        if self.logged.should_log(why) {
            tracing::error!(partition = %id, why, "failed to repair a corrupt log; will retry");
        }
        self.pause = Some(RetryBackoff::after(
            self.pause,
            REPAIR_BACKOFF_MIN..=REPAIR_BACKOFF_MAX,
            Instant::now(),
        ));
    }
}

/// Repairs reported corruption until `stop` becomes true.
pub(crate) async fn run(
    repair: Arc<ReplicaRepair>,
    controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    mut stop: watch::Receiver<bool>,
) {
    drop(repair.replicas.set(Arc::downgrade(&replicas)));
    let mut again: BTreeMap<PartitionId, RepairBackoff> = BTreeMap::new();
    // Repair several logs concurrently, so that a slow copy of cleaned segments does not delay
    // other partitions.
    let (mut due, mut under_way, mut repairs) =
        (VecDeque::new(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        let mut found = std::mem::take(&mut *repair.due.lock());
        for (id, again) in again.iter_mut().filter(|(id, _)| !under_way.contains(*id)) {
            if again.is_due(repair.reachable_peers(*id)) {
                found.insert(*id);
            }
        }
        for id in &due {
            found.remove(id);
        }
        due.extend(found);

        while under_way.len() < MAX_CONCURRENT_REPAIRS
            && let Some(id) = due
                .iter()
                .position(|id| !under_way.contains(id))
                .and_then(|at| due.remove(at))
        {
            let (repair, controller, replicas, is_first) =
                (&repair, &controller, &replicas, !again.contains_key(&id));
            under_way.insert(id);
            repairs.push(async move {
                (
                    id,
                    repair
                        .repair_group(controller, replicas, id, is_first)
                        .await,
                )
            });
        }

        let poll_interval = if again.is_empty() {
            REPAIR_BACKOFF_MAX
        } else {
            REPAIR_BACKOFF_MIN
        };
        tokio::select! {
            biased;
            () = stopped(&mut stop) => break,
            Some((id, outcome)) = repairs.next() => {
                under_way.remove(&id);
                match outcome {
                    Ok(()) => drop(again.remove(&id)),
                    Err(why) => again.entry(id).or_insert_with(RepairBackoff::new).failed(id, &why),
                }
            }
            () = repair.wake.notified() => {}
            () = tokio::time::sleep(poll_interval) => {}
        }
    }

    // Let the repairs in progress finish, so that no write is interrupted.
    repairs.count().await;
}

impl ReplicaRepair {
    /// Repairs the log of one Raft group. If the first attempt fails and this replica is the
    /// leader, transfers leadership to another replica.
    async fn repair_group(
        &self,
        controller: &ControllerHandle,
        replicas: &ReplicaSet,
        id: PartitionId,
        is_first: bool,
    ) -> Result<(), String> {
        let replica = replicas.get(id);
        let log = match (&replica, id) {
            (Some(replica), _) => Arc::clone(replica.log()),
            (None, PartitionId::CONTROLLER) => Arc::clone(controller.log()),
            (None, _) => return Ok(()),
        };

        let mut outcome = self.repair_log(&log).await;
        if let Some(replica) = &replica {
            if outcome.is_err() {
                cleaned_repair::copy_past_corruption(&self.node, replica).await;
            }
            outcome = cleaned_repair::repair_cleaned_segments(&self.node, replica, &self.metrics)
                .await
                .and(outcome);
        }

        if log.is_closed() {
            // Any remaining corruption is repaired when the log is reopened.
            return Ok(());
        }
        if outcome.is_err() && is_first {
            match &replica {
                Some(replica) if replica.term().is_some() => {
                    hand_over(&self.node, replica.group(), None).await;
                }
                None if controller.leads() => {
                    hand_over(&self.node, controller.group(), None).await;
                }
                _ => {}
            }
        }
        outcome
    }
}
