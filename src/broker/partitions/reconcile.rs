//! Makes this broker hold the partitions that the controller gives it: opens, closes and configures them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;

use super::state::Partitions;
use super::wanted::Wanted;
use crate::broker::retry::RetryPause;
use crate::broker::tasks::stopped;
use crate::ids::{PartitionId, PartitionIndex, RaftIndex, ReplicaId, TopicId};
use crate::log::TOPICS;
use crate::log::disk::{Disk, Lane};
use crate::log::journal::Journal;
use crate::machine::controller::names::is_internal;
use crate::machine::controller::{Controller, Scope};
use crate::machine::topic_config::Durability;
use crate::raft::blocking::on_disk;
use crate::replica::set::HostedPartition;

/// Partitions opened or closed at the same time: recovery reads the disk, and elections share the journal's syncs.
const OPENING_MAX: usize = 64;

/// The first pause before files are removed again that could not be, and the longest.
const REMOVE_AGAIN_AFTER: Duration = Duration::from_secs(1);
const REMOVE_AGAIN_AFTER_MAX: Duration = Duration::from_secs(300);

/// How far this broker has followed the controller's state.
pub(crate) struct Reconciled {
    /// The version that was compared last; `None` before the first time.
    seen: Option<RaftIndex>,
    /// Deleted topics whose files are still there.
    left: BTreeSet<TopicId>,
    /// Whether topics were added to `left` since the last removal began.
    has_more_left: bool,
    /// The pause before the removal of files is retried, if some could not be removed.
    again: Option<RetryPause>,
    /// The replicas of partitions that have only one.
    only_replicas: BTreeMap<PartitionId, ReplicaId>,
    /// Told why this broker must end: the cluster removed it, or knows its id by another data directory.
    expelled: watch::Sender<Option<String>>,
}

impl Reconciled {
    /// Begins with a state that was not compared yet. `expelled` is told why this broker must end, if it must.
    pub(crate) fn new(expelled: watch::Sender<Option<String>>) -> Self {
        Self {
            seen: None,
            left: BTreeSet::new(),
            has_more_left: false,
            again: None,
            only_replicas: BTreeMap::new(),
            expelled,
        }
    }

    /// Schedules a retry unless all files were removed.
    fn removed(&mut self, all: bool) {
        if !all && self.again.is_none() {
            self.pause();
        }
    }

    /// Waits until the removal of files has to be retried; for ever if nothing is left.
    async fn is_due(&self) {
        match self.again {
            Some(pause) => tokio::time::sleep_until(pause.until).await,
            None => std::future::pending().await,
        }
    }

    /// Notes the outcome of a retry, which covered everything that was left.
    fn tried(&mut self, all: bool) {
        if all {
            self.again = None;
        } else {
            self.pause();
        }
    }

    fn pause(&mut self) {
        let limits = REMOVE_AGAIN_AFTER..=REMOVE_AGAIN_AFTER_MAX;
        self.again = Some(RetryPause::after(self.again, limits, Instant::now()));
    }
}

/// Reconciles whenever the controller has applied something, until `stop` turns true.
pub(crate) async fn run(partitions: Arc<Partitions>, mut reconciled: Reconciled, mut stop: watch::Receiver<bool>) {
    // Removes what a crash kept the last run from removing.
    reconciled.tried(partitions.remove_deleted().await);
    // Removing a large topic takes long, and must not delay the creation of others. Topic ids are never reused.
    let (mut removal, partitions) = (FuturesUnordered::new(), &*partitions);
    loop {
        if removal.is_empty() && std::mem::take(&mut reconciled.has_more_left) {
            let mut topics = std::mem::take(&mut reconciled.left);
            removal.push(async move { (partitions.remove_topics(&mut topics).await, topics) });
        }
        tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            Some((all, left)) = removal.next() => {
                reconciled.left.extend(left);
                reconciled.removed(all);
            }
            () = partitions.controller.changed() => reconcile(partitions, &mut reconciled).await,
            () = reconciled.is_due() => reconciled.tried(partitions.remove_deleted().await),
        }
    }
}

/// Reconciles once: the partitions that were decided about since the last time, or all.
pub(crate) async fn reconcile(partitions: &Partitions, reconciled: &mut Reconciled) {
    let again = partitions.controller.take_again();
    let (version, touched) = partitions
        .controller
        .read(|controller| (controller.version(), controller.partitions_changed_since(reconciled.seen)));
    let mut scope = touched.and(again);
    if let Some(why) = partitions.expulsion() {
        tracing::error!(why, "this broker serves nothing any more");
        reconciled.expelled.send_replace(Some(why));
        scope = Scope::all();
    }
    partitions.forget_deleted(&scope);
    partitions.forget_replaced(&scope, &mut reconciled.only_replicas);
    let mut wanted = partitions.wanted(&scope);
    let gone: Vec<PartitionId> =
        partitions.replicas.ids_in(&scope).into_iter().filter(|id| !wanted.contains_key(id)).collect();
    partitions.metrics.compared(wanted.len() + gone.len());
    let has_dropped = !gone.is_empty();
    let dropped = futures::stream::iter(gone).map(|id| partitions.drop_partition(id)).buffer_unordered(OPENING_MAX);
    reconciled.removed(dropped.fold(true, |all, removed| std::future::ready(all && removed)).await);
    partitions.page_cache_topics.note(&mut wanted).await;
    partitions.hold(wanted).await;
    partitions.forget_page_cache(&scope).await;
    partitions.count_partitions();
    partitions.controller.served();
    if !scope.is_all() {
        reconciled.left.extend(scope.topics());
        reconciled.has_more_left = !reconciled.left.is_empty();
    } else if has_dropped {
        reconciled.removed(partitions.remove_deleted().await);
    }
    reconciled.seen = Some(version);
}

impl Partitions {
    /// Opens partitions that are not open, and gives the others their new configs.
    async fn hold(&self, wanted: BTreeMap<PartitionId, Wanted>) {
        let mut new = Vec::new();
        for (id, mut wanted) in wanted {
            match self.replicas.held(id) {
                Some(HostedPartition::Online(replica)) if replica.group().me() == wanted.me => {
                    self.node.set_order(id, &wanted.order);
                    replica.configure(wanted.config);
                }
                // A new incarnation has replaced this one, and begins with the same files.
                Some(HostedPartition::Online(_)) => {
                    self.close_partition(id).await;
                    new.push((id, wanted));
                }
                Some(HostedPartition::Offline(_)) => {
                    if let Some(damage) = self.ended.take(id) {
                        wanted.damage = damage;
                        new.push((id, wanted));
                    }
                }
                None => new.push((id, wanted)),
            }
        }
        let count = new.len();
        let opening = futures::stream::iter(new)
            .for_each_concurrent(OPENING_MAX, |(id, wanted)| self.open_partition(id, wanted, count));
        opening.await;
    }

    /// Returns the partitions of a scope that this broker should hold.
    pub(crate) fn wanted(&self, scope: &Scope) -> BTreeMap<PartitionId, Wanted> {
        if self.expulsion().is_some() {
            return BTreeMap::new();
        }
        self.controller.read(|controller| {
            let mut wanted = BTreeMap::new();
            for (topic, first, partitions) in controller.partitions_in(scope) {
                let mut config = self.controller.topic_config(controller, &topic.configs);
                if is_internal(&topic.name) {
                    // No config may change this: what a coordinator has acknowledged must stay.
                    config.durability = Durability::Fsync;
                }
                let config = Arc::new(config);
                for (partition, replicas) in (first.0..).zip(partitions) {
                    let id = PartitionId { topic: topic.id, partition: PartitionIndex(partition) };
                    // A replica that is to go is kept until its group does without it.
                    let removing =
                        controller.pending_move(id).map(|moving| moving.removing.as_slice()).unwrap_or_default();
                    let mut all = replicas.iter().chain(removing);
                    if let Some(me) = all.find(|replica| replica.broker == self.node.me()) {
                        let (name, config) = (topic.name.clone(), Arc::clone(&config));
                        let founders = controller.initial_replicas(id).unwrap_or_default().to_vec();
                        let order = replicas.iter().map(|replica| replica.broker).collect();
                        // The brokers that the group counts on can fill this replica.
                        let is_shared = controller.holders(id).iter().any(|holder| *holder != self.node.me());
                        let damage = Vec::new();
                        wanted.insert(id, Wanted { name, me: *me, founders, order, is_shared, config, damage });
                    }
                }
            }
            wanted
        })
    }

    /// Forgets which brokers led partitions that were deleted.
    pub(crate) fn forget_deleted(&self, scope: &Scope) {
        let mut deleted = self.node.ever_led(scope);
        // These two locks are never held together, since other threads take them in either order.
        self.controller.read(|controller| {
            deleted.retain(|id| *id != PartitionId::CONTROLLER && controller.replicas(*id).is_none());
        });
        self.node.forget(&deleted);
    }

    /// Forgets which brokers led partitions whose only replica was replaced: their groups begin with the first term.
    /// `known` has the replicas of partitions that had only one before.
    fn forget_replaced(&self, scope: &Scope, known: &mut BTreeMap<PartitionId, ReplicaId>) {
        let present: BTreeMap<PartitionId, ReplicaId> = self.controller.read(|controller| {
            let all = controller.partitions_in(scope).flat_map(|(topic, first, partitions)| {
                let id = |at| PartitionId { topic: topic.id, partition: PartitionIndex(at) };
                (first.0..).zip(partitions).map(move |(at, replicas)| (id(at), replicas))
            });
            all.filter(|(_, replicas)| replicas.len() == 1).map(|(id, replicas)| (id, replicas[0])).collect()
        });
        let before = scope.take_from(known);
        let is_other = |(id, replica): &(PartitionId, ReplicaId)| present.get(id).is_some_and(|new| new != replica);
        known.extend(&present);
        let replaced: Vec<PartitionId> = before.into_iter().filter(is_other).map(|(id, _)| id).collect();
        self.node.forget(&replaced);
    }

    /// Returns why this broker does not belong to the cluster any more, if it does not.
    fn expulsion(&self) -> Option<String> {
        let known = self.controller.read(|controller| controller.broker(self.node.me()).map(|broker| broker.directory));
        match known {
            Some(known) if known == self.directory => None,
            Some(_) => Some("another data directory has taken this broker's place in the cluster".to_owned()),
            None => Some("this broker was removed from the cluster".to_owned()),
        }
    }

    /// Closes a partition that this broker should not hold any more: its topic was deleted, or other brokers have it.
    /// Returns whether all is removed that is to be removed now.
    async fn drop_partition(&self, id: PartitionId) -> bool {
        self.close_partition(id).await;
        if self.expulsion().is_some() {
            return true;
        }
        // The files are removed next, here or with those of the topic.
        self.let_go(id).await;
        if self.controller.has_partition(id) {
            tracing::info!(partition = %id, "this broker's replica has gone to others: its files are removed");
            // Those of a deleted topic are removed later, all together.
            self.remove_replica_files(id).await
        } else {
            self.journal.remove_group(id, Box::new(drop));
            true
        }
    }

    async fn close_partition(&self, id: PartitionId) {
        self.stop_coordinator(id);
        self.ended.forget(id);
        if let Some(HostedPartition::Online(replica)) = self.replicas.remove(id) {
            replica.close().await;
        }
    }

    /// Removes the files of those topics that were deleted. Leaves only the topics in the set that still have files
    /// here. Returns whether no removal has failed.
    async fn remove_topics(&self, topics: &mut BTreeSet<TopicId>) -> bool {
        // The controller's log is never removed.
        let is_deleted = |controller: &Controller, topic: TopicId| {
            topic != TopicId::CONTROLLER && controller.topic_by_id(topic).is_none()
        };
        self.controller.read(|controller| topics.retain(|topic| is_deleted(controller, *topic)));
        // A topic that was deleted since the last comparison has its turn when its replicas are closed.
        let is_closed = |topic: &TopicId| self.replicas.ids_in(&Scope::topic(*topic)).is_empty();
        let over: Vec<TopicId> = topics.iter().copied().filter(is_closed).collect();
        if over.is_empty() || self.expulsion().is_some() {
            return true;
        }
        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let removed = on_disk(&self.disk, Lane::Background, move || {
            let remove = |topic: TopicId| (topic, remove_topic(disk.as_ref(), &journal, topic));
            over.into_iter().map(remove).collect::<Vec<_>>()
        });
        let mut all = true;
        for (topic, removed) in removed.await.unwrap_or_default() {
            match removed {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    tracing::error!(%topic, %error, "could not remove the files of a deleted topic; it is tried again");
                    all = false;
                }
                Ok(()) | Err(_) => drop(topics.remove(&topic)),
            }
        }
        all
    }

    /// Removes the files of deleted topics, and of replicas that moved to other brokers while this one was away.
    /// Nothing else can be in their place: a topic's id is never used twice, and what a broker should hold is committed
    /// before its first file is made. Returns whether nothing is left.
    async fn remove_deleted(&self) -> bool {
        if self.expulsion().is_some() {
            return true;
        }
        let mut known: BTreeSet<TopicId> =
            self.controller.read(|controller| controller.topics().map(|topic| topic.id).collect());
        let mut held: BTreeSet<PartitionId> = self.wanted(&Scope::all()).into_keys().collect();
        // A topic that was deleted since has its turn when its replicas are closed.
        held.extend(self.replicas.all().into_iter().map(|(id, _)| id));
        known.extend(held.iter().map(|id| id.topic));
        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let removed = on_disk(&self.disk, Lane::Background, move || {
            let (mut count, mut outcome) = (0, Ok(()));
            for entry in disk.list(TOPICS)? {
                let Some(topic) = TopicId::parse(&entry.name).filter(|topic| *topic != TopicId::CONTROLLER) else {
                    continue;
                };
                let removed = if known.contains(&topic) {
                    remove_strays(disk.as_ref(), &journal, topic, &held)
                } else {
                    let groups = journal.groups().into_iter().filter(|id| id.topic == topic);
                    groups.for_each(|id| journal.remove_group(id, Box::new(drop)));
                    disk.remove_dir_all(&format!("{TOPICS}/{}", entry.name)).map(|()| count += 1)
                };
                // One failure does not keep the other files from being removed.
                outcome = outcome.and(removed);
            }
            if count > 0 {
                tracing::info!(count, "removed the files of deleted topics");
            }
            outcome
        });
        match removed.await {
            Ok(Err(error)) => {
                tracing::error!(%error, "could not remove all files of deleted topics, and of replicas that went to others; it is tried again");
                false
            }
            Ok(Ok(())) | Err(_) => true,
        }
    }
}

/// Removes the files of a topic, and its partitions from the journal: some may never have been open in this run.
fn remove_topic(disk: &dyn Disk, journal: &Arc<Journal>, topic: TopicId) -> std::io::Result<()> {
    let directory = format!("{TOPICS}/{topic}");
    for partition in disk.list(&directory)?.iter().filter_map(|entry| entry.name.parse().ok()) {
        journal.remove_group(PartitionId { topic, partition: PartitionIndex(partition) }, Box::new(drop));
    }
    disk.remove_dir_all(&directory)
}

/// Removes the files of a topic's partitions that this broker does not hold.
fn remove_strays(
    disk: &dyn Disk,
    journal: &Arc<Journal>,
    topic: TopicId,
    held: &BTreeSet<PartitionId>,
) -> std::io::Result<()> {
    let mut outcome = Ok(());
    for entry in disk.list(&format!("{TOPICS}/{topic}"))? {
        let Ok(partition) = entry.name.parse::<i32>() else { continue };
        let id = PartitionId { topic, partition: PartitionIndex(partition) };
        if partition >= 0 && !held.contains(&id) {
            tracing::info!(partition = %id, "removing the files of a replica that went to others");
            journal.remove_group(id, Box::new(drop));
            outcome = outcome.and(disk.remove_dir_all(&crate::log::directory(id)));
        }
    }
    outcome
}
