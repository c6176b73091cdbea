//! Reconciles the local replicas with the controller's assignments by opening, closing and
//! reconfiguring partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ottla_base::ids::{Incarnation, PartitionId, PartitionIndex, RaftIndex, ReplicaId, TopicId};
use ottla_flush::blocking::on_disk;
use ottla_log::TOPICS;
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::Journal;
use ottla_replica::set::HostedPartition;
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::{ClusterMetadata, PartitionScope};
use ottla_state::topic_config::Durability;
use tokio::sync::watch;
use tokio::time::Instant;

use super::assignment::AssignedPartition;
use super::state::Partitions;
use crate::retry::RetryBackoff;
use crate::tasks::stopped;

/// The maximum number of partitions opened or closed concurrently. Concurrency helps because
/// recovery waits for disk reads, and elections can share journal syncs.
const OPENING_MAX: usize = 64;
/// The limit for partitions that the journal already knows. They open without a Raft core, and a
/// single broker's startup takes one journal sync for this many of them.
const REOPENING_MAX: usize = 1024;

/// The initial backoff before a failed file deletion is retried.
const REMOVE_BACKOFF_MIN: Duration = Duration::from_secs(1);
const REMOVE_BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The reconciler's progress in applying the cluster metadata to this broker.
pub(crate) struct ReconcilerState {
    /// The last metadata version reconciled, or `None` before the first run.
    seen: Option<RaftIndex>,
    /// The deleted topics whose files have not been removed yet.
    left: BTreeSet<TopicId>,
    /// Whether topics were added to `left` since the last removal began.
    has_more_left: bool,
    /// The backoff before file deletion is retried, or `None` if no deletion has failed.
    again: Option<RetryBackoff>,
    /// The replica id of each partition that has exactly one replica.
    only_replicas: BTreeMap<PartitionId, ReplicaId>,
    /// The first incarnation that the metadata at `seen` had not allocated.
    next_incarnation: Option<Incarnation>,
    /// Whether the directory was known to be reverted in the last run.
    was_reverted: bool,
    /// Publishes the reason why this broker must shut down: it was removed from the cluster, or its
    /// id is registered with a different data directory.
    pub(crate) expelled: watch::Sender<Option<String>>,
}

impl ReconcilerState {
    /// Creates the initial reconciler state. If the cluster removes or replaces this broker, the
    /// reason is sent to `expelled`.
    pub(crate) fn new(expelled: watch::Sender<Option<String>>) -> Self {
        Self {
            seen: None,
            left: BTreeSet::new(),
            has_more_left: false,
            again: None,
            only_replicas: BTreeMap::new(),
            next_incarnation: None,
            was_reverted: false,
            expelled,
        }
    }

    /// Schedules a retry unless all files were removed.
    fn record_removal(&mut self, all: bool) {
        if !all && self.again.is_none() {
            self.back_off();
        }
    }

    /// Waits until the next file deletion retry is due. Never completes if no retry is pending.
    async fn wait_for_retry(&self) {
        match self.again {
            Some(pause) => tokio::time::sleep_until(pause.until).await,
            None => std::future::pending().await,
        }
    }

    /// Records the outcome of an attempt to delete all leftover files, and resets or increases the
    /// backoff.
    fn record_retry(&mut self, all: bool) {
        if all {
            self.again = None;
        } else {
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        let limits = REMOVE_BACKOFF_MIN..=REMOVE_BACKOFF_MAX;
        self.again = Some(RetryBackoff::after(self.again, limits, Instant::now()));
    }
}

/// Reconciles after every change to the cluster metadata, until `stop` becomes true.
pub(crate) async fn run(
    partitions: Arc<Partitions>,
    mut reconciled: ReconcilerState,
    mut stop: watch::Receiver<bool>,
) {
    // Finish any deletions that a crash interrupted in the previous run.
    reconciled.record_retry(partitions.remove_deleted().await);

    // Delete topic files concurrently with reconciliation, so that deleting a large topic does not
    // delay creating others. This is safe because topic ids are never reused.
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
                reconciled.record_removal(all);
            }
            () = partitions.controller.changed() => reconcile(partitions, &mut reconciled).await,
            () = reconciled.wait_for_retry() => reconciled.record_retry(partitions.remove_deleted().await),
        }
    }
}

/// Reconciles the partitions whose metadata has changed since the last call. The first call
/// reconciles all partitions.
pub async fn reconcile(partitions: &Partitions, reconciled: &mut ReconcilerState) {
    let again = partitions.controller.take_reconcile_requests();
    let (version, touched, next_incarnation) = partitions.controller.read(|controller| {
        (
            controller.version(),
            controller.partitions_changed_since(reconciled.seen),
            controller.next_incarnation(),
        )
    });
    let mut scope = touched.and(again);
    let is_reverted = partitions.directories.witness.is_reverted();
    if std::mem::replace(&mut reconciled.was_reverted, is_reverted) != is_reverted {
        scope = PartitionScope::all();
    }
    if let Some(why) = partitions.removal_reason() {
        tracing::error!(why, "this broker no longer serves any partitions");
        reconciled.expelled.send_replace(Some(why));
        scope = PartitionScope::all();
    }

    // In this order, a deleted topic's name is dropped only after its terms are recorded.
    let topics: Vec<_> = partitions.controller.read(|controller| {
        let topics = controller.partitions_in(&scope);
        topics.map(|(it, ..)| (it.id, it.name.clone())).collect()
    });
    partitions.clear_deleted_leaders(&scope);
    partitions.deleted_terms.lock().set_topics(&scope, topics);
    partitions.clear_replaced_leaders(&scope, &mut reconciled.only_replicas);
    if let Some(first_new) = reconciled.next_incarnation.replace(next_incarnation) {
        partitions.clear_recovered_leaders(&scope, first_new);
    }
    let mut wanted = partitions.assigned_partitions(&scope);
    let gone: Vec<PartitionId> = partitions
        .replicas
        .ids_in(&scope)
        .into_iter()
        .filter(|id| !wanted.contains_key(id))
        .collect();
    partitions.metrics.compared(wanted.len() + gone.len());
    let has_dropped = !gone.is_empty();
    let dropped = futures::stream::iter(gone)
        .map(|id| partitions.drop_partition(id))
        .buffer_unordered(OPENING_MAX);
    reconciled.record_removal(
        dropped
            .fold(true, |all, removed| std::future::ready(all && removed))
            .await,
    );

    partitions.page_cache_topics.add_topics(&mut wanted).await;
    partitions.open_assigned(wanted).await;
    partitions.prune_page_cache_topics(&scope).await;
    partitions.count_partitions();
    partitions.controller.served();
    partitions.controller.set_reconciled(version);

    if !scope.is_all() {
        reconciled.left.extend(scope.topics());
        reconciled.has_more_left = !reconciled.left.is_empty();
    } else if has_dropped {
        reconciled.record_removal(partitions.remove_deleted().await);
    }
    reconciled.seen = Some(version);
}

impl Partitions {
    /// Opens the assigned partitions that are not open yet, and updates the configs of the open
    /// ones.
    async fn open_assigned(&self, wanted: BTreeMap<PartitionId, AssignedPartition>) {
        let mut new = Vec::new();
        for (id, mut wanted) in wanted {
            match self.replicas.held(id) {
                Some(_) if wanted.is_missing => self.close_partition(id).await,
                None if wanted.is_missing => {}
                Some(HostedPartition::Online(replica)) if replica.group().me() == wanted.me => {
                    self.node.set_order(id, &wanted.order);
                    replica.configure(wanted.config);
                }
                // The replica has a new incarnation, so reopen it with the same files.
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
        // Coordinators go first, because every consumer group and transaction depends on them.
        new.sort_by_key(|(_, wanted)| !is_internal(&wanted.name));
        let is_known = |(id, _): &(PartitionId, _)| self.journal.group(*id).vote.is_some();
        let known = new.iter().take(REOPENING_MAX).filter(|it| is_known(it));
        let limit = known.count().max(OPENING_MAX);
        let opening = futures::stream::iter(new)
            .for_each_concurrent(limit, |(id, wanted)| self.open_partition(id, wanted, count));
        opening.await;
    }

    /// Returns the partitions in `scope` that are assigned to this broker.
    pub(crate) fn assigned_partitions(
        &self,
        scope: &PartitionScope,
    ) -> BTreeMap<PartitionId, AssignedPartition> {
        if self.removal_reason().is_some() {
            return BTreeMap::new();
        }
        let is_reverted = self.directories.witness.is_reverted();
        self.controller.read(|controller| {
            let mut wanted = BTreeMap::new();
            for (topic, first, partitions) in controller.partitions_in(scope) {
                let mut config = self.controller.topic_config(controller, &topic.configs);
                if is_internal(&topic.name) {
                    // Internal topics always use `fsync`, regardless of their config, because
                    // coordinators must not lose acknowledged writes.
                    config.durability = Durability::Fsync;
                }
                let config = Arc::new(config);
                for (partition, replicas) in (first.0..).zip(partitions) {
                    let id = PartitionId {
                        topic: topic.id,
                        partition: PartitionIndex(partition),
                    };
                    // A replica that is being removed stays assigned until it has left its Raft
                    // group.
                    let removing = controller
                        .pending_reassignment(id)
                        .map(|moving| moving.removing.as_slice())
                        .unwrap_or_default();
                    let mut all = replicas.iter().chain(removing);
                    if let Some(me) = all.find(|replica| replica.broker == self.node.me()) {
                        let (name, config) = (topic.name.clone(), Arc::clone(&config));
                        let founders = controller.initial_replicas(id).unwrap_or_default().to_vec();
                        let order = replicas.iter().map(|replica| replica.broker).collect();
                        // Only brokers that already have the partition's data can be used to
                        // rebuild this replica.
                        let is_shared = controller
                            .iter_holders(id)
                            .any(|it| it != me.broker && !controller.is_missing(id, it));
                        let damage = Vec::new();
                        wanted.insert(
                            id,
                            AssignedPartition {
                                name,
                                me: *me,
                                founders,
                                order,
                                is_shared,
                                is_missing: is_reverted || controller.is_missing(id, me.broker),
                                config,
                                damage,
                            },
                        );
                    }
                }
            }
            wanted
        })
    }

    /// Clears the cached leaders of deleted partitions, and records their last terms.
    pub(crate) fn clear_deleted_leaders(&self, scope: &PartitionScope) {
        let mut deleted = self.node.groups_with_seen_leader(scope);
        // Never hold the node lock and the controller lock together, because other threads acquire
        // them in either order.
        self.controller.read(|controller| {
            deleted
                .retain(|id| *id != PartitionId::CONTROLLER && controller.replicas(*id).is_none());
        });
        for id in &deleted {
            if let Some(term) = self.node.latest_term(*id) {
                self.deleted_terms.lock().record(id.topic, term);
            }
        }
        self.node.forget(&deleted);
    }

    /// Clears the cached leaders of partitions whose only replica was replaced, because their Raft
    /// groups restart from the first term. `known` holds the previous replica of each
    /// single-replica partition, and is updated.
    fn clear_replaced_leaders(
        &self,
        scope: &PartitionScope,
        known: &mut BTreeMap<PartitionId, ReplicaId>,
    ) {
        let present: BTreeMap<PartitionId, ReplicaId> = self.controller.read(|controller| {
            let all = controller
                .partitions_in(scope)
                .flat_map(|(topic, first, partitions)| {
                    let id = |at| PartitionId {
                        topic: topic.id,
                        partition: PartitionIndex(at),
                    };
                    (first.0..)
                        .zip(partitions)
                        .map(move |(at, replicas)| (id(at), replicas))
                });
            all.filter(|(_, replicas)| replicas.len() == 1)
                .map(|(id, replicas)| (id, replicas[0]))
                .collect()
        });
        let before = scope.take_from(known);
        let is_other = |(id, replica): &(PartitionId, ReplicaId)| {
            present.get(id).is_some_and(|new| new != replica)
        };
        known.extend(&present);
        let replaced: Vec<PartitionId> = before
            .into_iter()
            .filter(is_other)
            .map(|(id, _)| id)
            .collect();
        self.node.forget(&replaced);
    }

    /// Clears the cached leaders of partitions that were just recovered, because an empty copy
    /// may restart from a lower term.
    fn clear_recovered_leaders(&self, scope: &PartitionScope, first_new: Incarnation) {
        let mut recovered = self.node.groups_with_seen_leader(scope);
        self.controller.read(|controller| {
            recovered.retain(|id| {
                matches!(controller.initial_replicas(*id), Some([it]) if it.incarnation >= first_new)
            });
        });
        recovered.retain(|id| self.node.leader(*id).is_none());
        self.node.forget(&recovered);
    }

    /// Returns the reason if this broker has been removed from the cluster or replaced.
    fn removal_reason(&self) -> Option<String> {
        let known = self.controller.read(|controller| {
            controller
                .broker(self.node.me())
                .map(|broker| broker.directory)
        });
        match known {
            Some(known) if known == self.directory => None,
            Some(_) => Some(
                "this broker was replaced by one with the same id and a different data directory"
                    .to_owned(),
            ),
            None => Some("this broker was removed from the cluster".to_owned()),
        }
    }

    /// Closes a partition that is no longer assigned to this broker, because its topic was deleted
    /// or it was reassigned. Returns `false` if deleting its files failed.
    async fn drop_partition(&self, id: PartitionId) -> bool {
        self.close_partition(id).await;
        if self.removal_reason().is_some() {
            return true;
        }

        // Release the log, because its files are about to be deleted, either here or with the rest
        // of the topic.
        self.release_log(id).await;
        if self.controller.has_partition(id) {
            tracing::info!(partition = %id, "the replica was reassigned to another broker; deleting its files");
            // Only reassigned replicas are deleted here. The files of a deleted topic are removed
            // later, all at once.
            self.remove_replica_files(id).await
        } else {
            self.journal.remove_group(id, Box::new(drop));
            true
        }
    }

    async fn close_partition(&self, id: PartitionId) {
        self.stop_coordinator(id);
        self.ended.remove(id);
        if let Some(HostedPartition::Online(replica)) = self.replicas.remove(id) {
            replica.close().await;
        }
    }

    /// Deletes the files of the deleted topics in `topics`. On return, `topics` contains only the
    /// deleted topics that still have local files. Returns whether every deletion succeeded.
    async fn remove_topics(&self, topics: &mut BTreeSet<TopicId>) -> bool {
        // The controller's log is never removed.
        let is_deleted = |controller: &ClusterMetadata, topic: TopicId| {
            topic != TopicId::CONTROLLER && controller.topic_by_id(topic).is_none()
        };
        self.controller
            .read(|controller| topics.retain(|topic| is_deleted(controller, *topic)));
        // Skip topics that were deleted since the last reconciliation. Their files are removed once
        // their replicas are closed.
        let is_closed = |topic: &TopicId| {
            self.replicas
                .ids_in(&PartitionScope::topic(*topic))
                .is_empty()
        };
        let over: Vec<TopicId> = topics.iter().copied().filter(is_closed).collect();
        if over.is_empty() || self.removal_reason().is_some() {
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
                    tracing::error!(%topic, %error, "could not remove the files of a deleted topic; will retry");
                    all = false;
                }
                Ok(()) | Err(_) => drop(topics.remove(&topic)),
            }
        }
        all
    }

    /// Deletes the files of deleted topics, and of replicas that were reassigned while this broker
    /// was offline. Returns whether all of them were deleted.
    ///
    /// These files cannot belong to a live partition: topic ids are never reused, and an assignment
    /// is committed before the replica's first file is created.
    async fn remove_deleted(&self) -> bool {
        if self.removal_reason().is_some() {
            return true;
        }

        let mut known: BTreeSet<TopicId> = self
            .controller
            .read(|controller| controller.topics().map(|topic| topic.id).collect());
        let mut held: BTreeSet<PartitionId> = self
            .assigned_partitions(&PartitionScope::all())
            .into_keys()
            .collect();
        // Keep the files of replicas that are still open, even if their topic was just deleted.
        // They are removed once the replicas are closed.
        held.extend(self.replicas.all().into_iter().map(|(id, _)| id));
        known.extend(held.iter().map(|id| id.topic));

        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let removed = on_disk(&self.disk, Lane::Background, move || {
            let (mut count, mut outcome) = (0, Ok(()));
            for entry in disk.list(TOPICS)? {
                let Some(topic) =
                    TopicId::parse(&entry.name).filter(|topic| *topic != TopicId::CONTROLLER)
                else {
                    continue;
                };
                let removed = if known.contains(&topic) {
                    remove_strays(disk.as_ref(), &journal, topic, &held)
                } else {
                    let groups = journal.groups().into_iter().filter(|id| id.topic == topic);
                    groups.for_each(|id| journal.remove_group(id, Box::new(drop)));
                    disk.remove_dir_all(&format!("{TOPICS}/{}", entry.name))
                        .map(|()| count += 1)
                };
                // Continue after a failure, so that the remaining files are still deleted.
                outcome = outcome.and(removed);
            }
            if count > 0 {
                tracing::info!(count, "removed the files of deleted topics");
            }
            outcome
        });

        match removed.await {
            Ok(Err(error)) => {
                tracing::error!(%error, "could not remove all files of deleted topics and reassigned replicas; will retry");
                false
            }
            Ok(Ok(())) | Err(_) => true,
        }
    }
}

/// Deletes a topic's files. Also removes its partitions from the journal, because some of them may
/// never have been opened in this run.
fn remove_topic(disk: &dyn Disk, journal: &Arc<Journal>, topic: TopicId) -> std::io::Result<()> {
    assert_ne!(
        topic,
        TopicId::CONTROLLER,
        "metadata-lost: the controller's log is never deleted"
    );
    let directory = format!("{TOPICS}/{topic}");
    for partition in disk
        .list(&directory)?
        .iter()
        .filter_map(|entry| entry.name.parse().ok())
    {
        journal.remove_group(
            PartitionId {
                topic,
                partition: PartitionIndex(partition),
            },
            Box::new(drop),
        );
    }
    disk.remove_dir_all(&directory)
}

/// Deletes the files of a topic's partitions that are not assigned to this broker.
fn remove_strays(
    disk: &dyn Disk,
    journal: &Arc<Journal>,
    topic: TopicId,
    held: &BTreeSet<PartitionId>,
) -> std::io::Result<()> {
    let mut outcome = Ok(());
    for entry in disk.list(&format!("{TOPICS}/{topic}"))? {
        let Ok(partition) = entry.name.parse::<i32>() else {
            continue;
        };
        let id = PartitionId {
            topic,
            partition: PartitionIndex(partition),
        };
        if partition >= 0 && !held.contains(&id) {
            tracing::info!(partition = %id, "removing the files of a reassigned replica");
            journal.remove_group(id, Box::new(drop));
            outcome = outcome.and(disk.remove_dir_all(&ottla_log::directory(id)));
        }
    }
    outcome
}
