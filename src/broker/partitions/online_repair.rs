//! Mends damage in this broker's logs: puts in its place the entries that other replicas hold.
//!
//! Damage that a start finds is mended before the group is opened. Until then the replica takes part in nothing. Damage
//! that a reader or the scrub finds later is mended while the group goes on, and is not served meanwhile. If it cannot
//! be mended at once, a leader hands over. Without another replica, it stays until the operator runs `ottla repair`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::cleaned_repair;
use crate::broker::retry::{LoggedReason, RetryPause};
use crate::broker::tasks::stopped;
use crate::controller::handle::ControllerHandle;
use crate::controller::leadership::hand_over;
use crate::ids::{BrokerId, PartitionId};
use crate::log::disk::Lane;
use crate::log::{Damage, DamageHandler, Gap, Log, MendError};
use crate::metrics::Metrics;
use crate::raft::Node;
use crate::raft::blocking::on_disk;
use crate::raft::transport::lending::borrow;
use crate::raft::transport::link::Link;
use crate::replica::ReplicaSet;
use crate::sync::Mutex;

/// The first pause before damage is mended again, and the longest.
pub(super) const AGAIN_AFTER: Duration = Duration::from_millis(500);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(30);
/// Groups that are mended at the same time.
const AT_ONCE: usize = 4;

/// Is told of damage, and remembers which logs have some.
pub(crate) struct ReplicaRepair {
    due: Mutex<BTreeSet<PartitionId>>,
    wake: Notify,
    metrics: Arc<Metrics>,
    /// This broker's node in the cluster; `None` if there are to be no others.
    node: Arc<Node>,
    controller: OnceLock<Weak<ControllerHandle>>,
}

/// Tells the replica repair of one log's damage.
struct DamageObserver {
    id: PartitionId,
    /// The node that the repair works with holds the log.
    replica_repair: Weak<ReplicaRepair>,
}

impl DamageHandler for DamageObserver {
    fn found(&self, damage: &Damage) {
        let Some(replica_repair) = self.replica_repair.upgrade() else {
            tracing::error!(partition = %self.id, %damage, "a range of the log is damaged; the broker has stopped");
            return;
        };
        replica_repair.metrics.corrupt_ranges.inc();
        if self.mends() {
            tracing::error!(partition = %self.id, %damage, "a range of the log is damaged; it is fetched from another replica");
            replica_repair.add_due(self.id);
        } else {
            tracing::error!(
                partition = %self.id, %damage,
                "a range of the log is damaged and is not served; no other replica has it: run `ottla repair`"
            );
        }
    }

    fn remains(&self) {
        if let Some(replica_repair) = self.replica_repair.upgrade().filter(|_| self.mends()) {
            replica_repair.add_due(self.id);
        }
    }

    fn mends(&self) -> bool {
        self.replica_repair.upgrade().is_some_and(|replica_repair| !replica_repair.peers(self.id).is_empty())
    }
}

impl ReplicaRepair {
    pub(crate) fn new(metrics: &Arc<Metrics>, node: &Arc<Node>) -> Arc<Self> {
        let (due, wake, controller) = (Mutex::default(), Notify::new(), OnceLock::new());
        Arc::new(Self { due, wake, metrics: Arc::clone(metrics), node: Arc::clone(node), controller })
    }

    /// Sets the controller, which knows where replicas are.
    pub(crate) fn set_controller(&self, controller: Arc<ControllerHandle>) -> Arc<ControllerHandle> {
        drop(self.controller.set(Arc::downgrade(&controller)));
        controller
    }

    /// Mends damage that is found in a log from now on, and lets other brokers borrow from it.
    pub(crate) fn watch(self: &Arc<Self>, log: &Arc<Log>) {
        log.set_damage_handler(Box::new(DamageObserver { id: log.id(), replica_repair: Arc::downgrade(self) }));
        self.node.groups().lend(log);
        let cleaned = log.cleaned_damage();
        cleaned
            .iter()
            .for_each(|damage| tracing::error!(partition = %log.id(), %damage, "a range of the log is damaged"));
        let known = log.damage().len() + cleaned.len();
        self.metrics.corrupt_ranges.inc_by(u64::try_from(known).expect("a count fits"));
        if known > 0 && !log.mends_damage() {
            tracing::error!(partition = %log.id(), "what is damaged is not served, and no other replica has it; run `ottla repair`");
        }
    }

    /// Returns the other brokers that have a group's log, those that are heard first.
    pub(super) fn peers(&self, id: PartitionId) -> Vec<BrokerId> {
        let Some(controller) = self.controller.get().and_then(Weak::upgrade) else { return Vec::new() };
        let me = self.node.me();
        let mut peers: Vec<BrokerId> = controller.read(|controller| match id {
            PartitionId::CONTROLLER => controller.brokers().map(|(broker, _)| broker).collect(),
            _ => {
                let removing = controller.pending_move(id).map(|moving| moving.removing.as_slice()).unwrap_or_default();
                let all = controller.replicas(id).unwrap_or_default().iter().chain(removing);
                all.map(|replica| replica.broker).collect()
            }
        });
        peers.retain(|peer| *peer != me);
        peers.sort_by_key(|peer| (!self.node.is_alive(*peer), *peer));
        peers
    }

    /// Returns those of [`Self::peers`] that are heard.
    pub(super) fn heard(&self, id: PartitionId) -> BTreeSet<BrokerId> {
        self.peers(id).into_iter().filter(|peer| self.node.is_alive(*peer)).collect()
    }

    fn links(&self, id: PartitionId) -> Vec<Arc<Link>> {
        self.peers(id).into_iter().filter_map(|peer| self.node.peers().link(peer)).collect()
    }

    /// Has a group's log mended soon.
    pub(super) fn add_due(&self, id: PartitionId) {
        self.due.lock().insert(id);
        self.wake.notify_one();
    }

    /// Mends all damage of a log that can be mended. The error says what is left, and why.
    pub(crate) async fn mend(&self, log: &Arc<Log>) -> Result<(), String> {
        let links = self.links(log.id());
        self.mend_by(log, &links).await
    }

    /// Like [`Self::mend`], with the entries that these peers hold.
    pub(crate) async fn mend_by(&self, log: &Arc<Log>, links: &[Arc<Link>]) -> Result<(), String> {
        loop {
            let (disk, looked_at) = (log.disk(), Arc::clone(log));
            let found =
                on_disk(&disk, Lane::Read, move || looked_at.gaps()).await.map_err(|error| error.to_string())?;
            let found = found.map_err(|error| error.to_string())?;
            let mut left: Vec<String> = Vec::new();
            left.extend(
                found.unproven.iter().map(|damage| format!("{damage}: nothing says which entries stood there")),
            );
            let mut has_mended = false;
            for gap in found.gaps {
                let damage = gap.damage();
                match fill(log, gap, links).await {
                    Ok(from) => {
                        has_mended = true;
                        self.metrics.mended_ranges.inc();
                        tracing::warn!(partition = %log.id(), %damage, %from, "a damaged range is whole again");
                    }
                    Err(why) => left.push(format!("{damage}: {why}")),
                }
            }
            if left.is_empty() {
                return Ok(());
            }
            if !has_mended {
                return Err(left.join("; "));
            }
        }
    }
}

/// Fills a gap with the entries of one peer after the other. Returns the peer that had the last of them.
async fn fill(log: &Arc<Log>, mut gap: Gap, links: &[Arc<Link>]) -> Result<String, String> {
    let mut refusals = Vec::new();
    for link in links {
        loop {
            let lent = match borrow(link, log.id(), gap.wanted(), gap.witness).await {
                Ok(lent) => lent,
                Err(why) => {
                    refusals.push(why);
                    break;
                }
            };
            let (disk, log) = (log.disk(), Arc::clone(log));
            let work = move || {
                let mended = log.mend(&mut gap, &lent);
                (gap, mended)
            };
            let mended;
            (gap, mended) = on_disk(&disk, Lane::Read, work).await.map_err(|error| error.to_string())?;
            match mended {
                Ok(true) | Err(MendError::Gone) => return Ok(format!("{link:?}")),
                Ok(false) => {}
                Err(why) => {
                    refusals.push(format!("{link:?}: {why}"));
                    break;
                }
            }
        }
    }
    Err(if refusals.is_empty() { "no other replica can be reached".to_owned() } else { refusals.join("; ") })
}

/// When to try again to mend a log.
pub(super) struct RetryState {
    /// The last pause; none if a broker has come back since.
    pause: Option<RetryPause>,
    logged: LoggedReason,
    /// The other brokers with that log that were heard at the last check.
    pub(super) heard: BTreeSet<BrokerId>,
}

impl RetryState {
    pub(super) fn new() -> Self {
        Self { pause: None, logged: LoggedReason::default(), heard: BTreeSet::new() }
    }

    /// Returns whether to try again: the pause is over, or a broker is back that may have what is missing. To be asked
    /// each [`AGAIN_AFTER`].
    pub(super) fn is_due(&mut self, heard: BTreeSet<BrokerId>) -> bool {
        let is_new = !heard.is_subset(&self.heard);
        if is_new {
            self.pause = None;
        }
        self.heard = heard;
        is_new || self.pause.is_none_or(|pause| pause.until <= Instant::now())
    }

    /// Lengthens the pause, since damage is left. Each reason is logged once.
    pub(super) fn failed(&mut self, id: PartitionId, why: &str) {
        if self.logged.is_news(why) {
            tracing::error!(partition = %id, why, "damage could not be mended; it is tried again");
        }
        self.pause = Some(RetryPause::after(self.pause, AGAIN_AFTER..=AGAIN_AFTER_MAX, Instant::now()));
    }
}

/// Mends what is found, until `stop` turns true.
pub(crate) async fn run(
    repair: Arc<ReplicaRepair>,
    controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    mut stop: watch::Receiver<bool>,
) {
    let mut again: BTreeMap<PartitionId, RetryState> = BTreeMap::new();
    // A copy of cleaned segments can take long. Other groups do not wait for it.
    let (mut due, mut under_way, mut mending) = (VecDeque::new(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        let mut found = std::mem::take(&mut *repair.due.lock());
        for (id, again) in again.iter_mut().filter(|(id, _)| !under_way.contains(*id)) {
            if again.is_due(repair.heard(*id)) {
                found.insert(*id);
            }
        }
        for id in &due {
            found.remove(id);
        }
        due.extend(found);
        while under_way.len() < AT_ONCE
            && let Some(id) = due.iter().position(|id| !under_way.contains(id)).and_then(|at| due.remove(at))
        {
            let (repair, controller, replicas, is_first) = (&repair, &controller, &replicas, !again.contains_key(&id));
            under_way.insert(id);
            mending.push(async move { (id, repair.mend_group(controller, replicas, id, is_first).await) });
        }
        let rests = if again.is_empty() { AGAIN_AFTER_MAX } else { AGAIN_AFTER };
        tokio::select! {
            biased;
            () = stopped(&mut stop) => break,
            Some((id, mended)) = mending.next() => {
                under_way.remove(&id);
                match mended {
                    Ok(()) => drop(again.remove(&id)),
                    Err(why) => again.entry(id).or_insert_with(RetryState::new).failed(id, &why),
                }
            }
            () = repair.wake.notified() => {}
            () = tokio::time::sleep(rests) => {}
        }
    }
    // What has begun to write is not cut short.
    mending.count().await;
}

impl ReplicaRepair {
    /// Mends a group's log. If the first attempt fails, a leader hands over to another replica.
    async fn mend_group(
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
        let mut mended = self.mend(&log).await;
        if let Some(replica) = &replica {
            if mended.is_err() {
                cleaned_repair::copy_past_damage(&self.node, replica).await;
            }
            mended = cleaned_repair::mend(&self.node, replica, &self.metrics).await.and(mended);
        }
        if log.is_closed() {
            // What is left is mended when the log is opened again.
            return Ok(());
        }
        if mended.is_err() && is_first {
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
        mended
    }
}
