//! Opens a Raft group: recovers its log, restores its state machine and starts it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, Incarnation, PartitionId, RaftIndex, ReplicaId};
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_controller::handle::{ControllerHandle, ControllerObserver};
use ottla_controller::shared_metadata::SharedMetadata;
use ottla_flush::Flusher;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane, Open};
use ottla_log::journal::Journal;
use ottla_log::{Log, LogConfig, LogError, LogRecoveryReport, PreviousShutdown, set_aside};
use ottla_raft::applier::SnapshotSource;
use ottla_raft::log_store::store_initial_term;
use ottla_raft::transport::link::Link;
use ottla_raft::{Group, GroupConfig, Node};
use ottla_replica::set::HostedPartition;
use ottla_replica::{Publisher, Replica, close_log, log_config};
use ottla_state::StateMachine;
use ottla_state::access::AccessChange;
use ottla_state::groups::{Limits as GroupLimits, Setup as GroupSetup};
use ottla_state::links::MirrorPhase;
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use ottla_state::metadata::storage::{DEFAULT_KEEP_DELETED_MS, HistoryChange};
use ottla_state::metadata::{
    ClusterMetadata, ClusterVersion, CoordinatorKind, DirectoryId, Record,
};
use ottla_state::partition::PartitionState;
use ottla_state::schemas::SchemaChange;
use ottla_state::topic_config::Durability;
use rand::RngExt;

use super::assignment::AssignedPartition;
use super::deleted_terms::restart_term;
use super::online_repair::ReplicaRepair;
use super::state::Partitions;
use crate::env::Env;
use crate::error::BrokerError;
use crate::identity::DataDir;
use crate::retry::LoggedReason;

/// The segment size of the controller log. It is small so that snapshots free disk space quickly.
pub(crate) const CONTROLLER_SEGMENT_BYTES: u64 = 16 << 20;

/// How many times the preferred leader of a new partition campaigns. Retries are needed because the
/// other replicas may not be open yet.
const FIRST_ELECTION_ATTEMPTS: u32 = 20;
/// If more than this many partitions are opened together, their first elections are left to the
/// failure detector, which rate-limits them.
const MAX_IMMEDIATE_ELECTIONS: usize = 64;
/// The delay before retrying a failed request to replace a replica that has lost records.
const REPLACE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay between attempts to repair the controller log.
const REPAIR_RETRY_DELAY: Duration = Duration::from_millis(500);
const FIRST_ELECTION_RETRY_DELAY: Duration = Duration::from_millis(50);

struct OpenedLog<M: StateMachine> {
    log: Arc<Log>,
    machine: Arc<Mutex<M, M::Lock>>,
    recovered: LogRecoveryReport,
}

#[derive(Debug, thiserror::Error)]
enum OpenLogError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("restore the state machine: {0}")]
    Machine(String),
}

/// Returns whether the error came from opening the file to sync, in which case no sync was
/// attempted.
fn failed_before_sync(error: &io::Error) -> bool {
    let of_no_handle = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE]
        .map(|errno| Some(errno.raw_os_error()));
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied
    ) || of_no_handle.contains(&error.raw_os_error())
}

/// Recovers a log and restores the state machine from the latest checkpoint. Blocks on disk I/O.
fn open_log<M: StateMachine>(
    disk: Arc<dyn Disk>,
    journal: Arc<Journal>,
    id: PartitionId,
    config: LogConfig,
    clean: bool,
    fresh: impl FnOnce() -> M,
) -> Result<OpenedLog<M>, OpenLogError> {
    let (log, recovered) = Log::open(disk, journal, id, config, PreviousShutdown { clean })?;
    log_recovery(id, &recovered);
    let machine = match &recovered.checkpoint {
        Some(checkpoint) => M::restore(&checkpoint.machine)
            .map_err(|error| OpenLogError::Machine(error.to_string()))?,
        None => fresh(),
    };
    Ok(OpenedLog {
        log: Arc::new(log),
        machine: Arc::new(Mutex::new(machine)),
        recovered,
    })
}

/// Truncates the log at the last flushed mark. This is a planted bug, used only by the simulation.
fn truncate_at_flushed_mark(disk: &dyn Disk, journal: &Journal, id: PartitionId) {
    let Some(place) = journal.group(id).mark.map(|mark| mark.place) else {
        return;
    };
    let path = format!("{}/{}.log", ottla_log::directory(id), place.segment);
    if let Ok(file) = disk.open(&path, Open::Existing) {
        drop(file.set_len(place.position).and_then(|()| file.sync()));
    }
}

/// Logs the outcome of recovery, so that the operator learns about every truncated or corrupt byte.
fn log_recovery(id: PartitionId, recovered: &LogRecoveryReport) {
    if let Some(cut) = &recovered.cut {
        tracing::warn!(partition = %id, ?cut, "truncated an unsynced tail; the removed bytes are kept in a set-aside file");
    }
    for damage in &recovered.damage {
        tracing::error!(partition = %id, %damage, "a range of the log is corrupt");
    }
}

/// The arguments of [`controller`], which opens the controller group.
pub(crate) struct ControllerParts<'a> {
    pub(crate) replica_repair: &'a Arc<ReplicaRepair>,
    pub(crate) env: &'a Env,
    pub(crate) config: &'a Config,
    pub(crate) home: &'a DataDir,
    pub(crate) journal: &'a Arc<Journal>,
    pub(crate) flusher: &'a Arc<Flusher>,
    pub(crate) node: &'a Arc<Node>,

    pub(crate) clean: bool,
    pub(crate) seed: u64,
}

/// Opens the controller log and starts its Raft group. If this broker is the only voter, it is the
/// leader and has bootstrapped the cluster by the time this returns.
pub(crate) async fn controller(
    parts: ControllerParts<'_>,
) -> Result<ControllerHandle, BrokerError> {
    let ControllerParts {
        replica_repair,
        env,
        config,
        home,
        journal,
        flusher,
        node,
        clean,
        seed,
    } = parts;
    let (disk, for_log) = (Arc::clone(&env.disk), Arc::clone(journal));
    let log_config = LogConfig {
        segment_bytes: CONTROLLER_SEGMENT_BYTES,
        ..LogConfig::default()
    };
    let opened = on_disk(&env.disk, Lane::Read, move || {
        open_log(
            disk,
            for_log,
            PartitionId::CONTROLLER,
            log_config,
            clean,
            ClusterMetadata::default,
        )
    })
    .await?
    .inspect_err(|_| home.record_if_sync_failed())
    .map_err(|error| BrokerError::Controller(error.to_string()))?;
    if opened.recovered.forgotten {
        let reason =
            "its log ends before its durable checkpoint, so entries were lost; run `ottla repair`";
        return Err(BrokerError::Controller(reason.to_owned()));
    }

    replica_repair.watch(&opened.log);
    if !config.cluster.seeds.is_empty() && !opened.log.damage().is_empty() {
        repair_controller_log(replica_repair, env, config, home, &opened).await;
    }

    let wake = ControllerObserver::new(Arc::clone(node));
    if let Some(checkpoint) = &opened.recovered.checkpoint {
        wake.restored(checkpoint.id.index);
    }
    let broker = config.broker.id;
    let me = ReplicaId {
        broker,
        incarnation: Incarnation(home.identity.controller_incarnation),
    };
    let founders = if me.incarnation == BOOTSTRAP_INCARNATION {
        BTreeSet::from([me])
    } else {
        BTreeSet::new()
    };
    let metadata = SharedMetadata::new(std::mem::take(&mut *opened.machine.lock()));
    let group = Group::open(GroupConfig {
        me,
        initial_voters: founders,
        order: Vec::new(),
        node: Arc::clone(node),
        log: opened.log,
        journal: Arc::clone(journal),
        flusher: Arc::clone(flusher),
        page_cache: false,
        machine: Arc::clone(&metadata) as _,
        checkpoint: opened.recovered.checkpoint,
        observer: Arc::clone(&wake) as _,
        snapshots: SnapshotSource::Latest,
        seed,
    })
    .await?;

    let has_others = group.voters() != [BTreeSet::from([me])];
    if has_others && config.cluster.seeds.is_empty() {
        let reason = "the data directory belongs to a multi-broker cluster: set cluster.seeds to \
                      the other brokers' addresses";
        return Err(BrokerError::Controller(reason.to_owned()));
    }

    node.open(
        PartitionId::CONTROLLER,
        group.member(),
        group.voters(),
        group.order(),
    );
    if let Some(term) = wake.term() {
        node.began_term(PartitionId::CONTROLLER, term);
    }
    let values = crate::topic_defaults::file_values(config);
    let handle = ControllerHandle::new(group, metadata, wake, broker, values);
    if has_others {
        return Ok(handle);
    }
    bootstrap_cluster(&handle, home, config.security.has_super_user()).await?;
    Ok(handle)
}

/// Bootstraps the cluster metadata, unless it already exists. If `is_closed` is set, ACLs are
/// enforced from the first entry.
async fn bootstrap_cluster(
    handle: &ControllerHandle,
    home: &DataDir,
    is_closed: bool,
) -> Result<(), BrokerError> {
    let broker = BrokerId(home.identity.broker_id);
    let found = |controller: &ClusterMetadata| {
        let identity = &home.identity;
        let directory = DirectoryId(identity.directory());
        let mut records = controller
            .decide_bootstrap(&identity.cluster_id, broker, directory)
            .unwrap_or_default();
        // On the bootstrapping broker, the directory's format version equals the initial cluster
        // version. If an older release has created the directory, a migration follows.
        let level = ClusterVersion(identity.format_version);
        if !records.is_empty() && level > ClusterVersion::FIRST {
            records.push(Record::LevelRaised { level });
            records.extend(
                (is_closed && level >= ClusterVersion::SECURITY)
                    .then_some(Record::Access(AccessChange::Enforced(true))),
            );
            let ports = controller
                .schemas()
                .guarded(SchemaChange::DefaultPortsEnabled);
            records.extend((level >= ClusterVersion::SCHEMAS).then_some(Record::Schema(ports)));
            let keep = HistoryChange::KeepDeleted(DEFAULT_KEEP_DELETED_MS);
            records.extend((level >= ClusterVersion::RESTORE_POINTS).then_some(keep.into()));
        }
        Ok::<_, Infallible>((records, ()))
    };
    handle
        .change(found)
        .await
        .map_err(|error| BrokerError::Controller(format!("bootstrap the cluster: {error}")))
}

/// Repairs the controller log before its Raft group starts, fetching entries from the seeds and
/// from the brokers listed in the last checkpoint. Retries until the log is intact.
async fn repair_controller_log(
    replica_repair: &ReplicaRepair,
    env: &Env,
    config: &Config,
    home: &DataDir,
    opened: &OpenedLog<ClusterMetadata>,
) {
    let me = config.broker.id;
    let known: Vec<_> = {
        let controller = opened.machine.lock();
        let others = controller.cluster_addresses().filter(|(id, _)| *id != me);
        others.map(|(_, address)| address).collect()
    };
    let mine = config
        .cluster
        .advertised(config.cluster.listen.port)
        .to_string();
    let mut addresses: Vec<String> = config
        .cluster
        .seeds
        .iter()
        .map(ToString::to_string)
        .chain(known)
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses.retain(|address| *address != mine);
    let link =
        |address: &String| Link::to_stranger(address, &home.identity.cluster_id, &env.network).ok();
    let links: Vec<_> = addresses.iter().filter_map(link).collect();

    let mut logged = LoggedReason::default();
    while !links.is_empty() {
        match replica_repair.repair_log_from(&opened.log, &links).await {
            Ok(()) => return,
            Err(why) if logged.should_log(&why) => {
                tracing::error!(
                    why,
                    "the controller log is corrupt, and no other broker has supplied the missing \
                     entries; will retry. If no broker has them any more, start this broker with \
                     an empty data directory to rebuild it"
                );
            }
            Err(_) => {}
        }
        tokio::time::sleep(REPAIR_RETRY_DELAY).await;
    }
}

/// Returns the limits and the topic lookup for the consumer group coordinators.
pub(crate) fn group_setup(config: &Config, controller: &Arc<ControllerHandle>) -> GroupSetup {
    let groups = &config.groups;
    let limits = GroupLimits {
        session_ms_min: groups.session_timeout_min_ms,
        session_ms_max: groups.session_timeout_max_ms,
        consumer_session_ms: groups.consumer_session_timeout_ms.into(),
        consumer_heartbeat_ms: groups.consumer_heartbeat_interval_ms,
        initial_delay_ms: groups.initial_rebalance_delay_ms.into(),
        members_max: usize::try_from(groups.members).expect("a u32 fits in usize"),
        offsets_kept_ms: i64::from(groups.offsets_retention_minutes) * 60_000,
        share_members_max: usize::try_from(config.queues.members).expect("a u32 fits in usize"),
    };
    GroupSetup {
        limits,
        topics: Arc::clone(controller) as _,
    }
}

fn is_disk_full(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|it| it.downcast_ref());
    error.kind() == std::io::ErrorKind::StorageFull || matches!(cause, Some(LogError::Full))
}

enum OpenPartitionError {
    /// The partition stays offline for the given reason.
    Offline(String),
    /// The disk has no room for the first entries of the partition.
    DiskFull,
    /// The log is missing records that the replica acknowledged, so the replica must not vote.
    LostRecords,
    /// The log is corrupt, and no other replica has supplied the missing entries yet. Holds the log
    /// and the reason.
    Damaged(Arc<Log>, String),
}

impl Partitions {
    /// Opens a partition and adds it to the replica set as online or offline. If the replica has
    /// lost acknowledged records that other replicas have, or has diverged from its leader, asks the
    /// controller to replace it instead.
    ///
    /// `count` is the number of partitions being opened together.
    pub async fn open_partition(&self, id: PartitionId, wanted: AssignedPartition, count: usize) {
        let diverged = self.ended.diverged.lock().remove(&id);
        if let Some((_, lost)) = diverged.filter(|(me, _)| *me == wanted.me && wanted.is_shared) {
            self.replicas.remove(id);
            return self.discard_diverged_replica(id, &wanted, lost).await;
        }

        let replica = match self.try_open(id, &wanted, count).await {
            Ok(replica) => replica,
            Err(OpenPartitionError::LostRecords) if wanted.is_shared => {
                self.replicas.remove(id);
                return self.discard_replica(id, &wanted).await;
            }
            Err(why) => return self.mark_offline(id, &wanted, why),
        };

        if self.replicas.held(id).is_some() {
            tracing::info!(topic = wanted.name, partition = %id, "an offline partition is back online");
        }
        self.replicas
            .insert(id, HostedPartition::Online(Arc::clone(&replica)));
        // Repeat the leadership callback, because the replica may have been elected before it was
        // added to the set.
        self.node.renotify_hook(id);
        if !replica.log().damage().is_empty() && replica.tiered_end().is_some() {
            self.replica_repair.schedule_repair(id);
        }
        if !replica.log().cleaned_damage().is_empty() && replica.log().repairs_corruption() {
            self.replica_repair.schedule_repair(id);
        }

        let is_new = replica
            .log()
            .state()
            .last
            .is_none_or(|last| last.index == RaftIndex(0));
        let is_new = is_new && replica.group().term().is_none();
        if is_new && count > MAX_IMMEDIATE_ELECTIONS {
            self.node.set_new(id, count);
        } else if is_new && wanted.founders.first() == Some(&wanted.me) {
            self.start_first_election(id, &replica);
        }
    }

    /// Marks a partition as offline after it failed to open. Opening is retried if the log can be
    /// repaired, if the disk is full, or if the replica was open earlier and terminated. In all other
    /// cases, the operator must intervene.
    fn mark_offline(&self, id: PartitionId, wanted: &AssignedPartition, why: OpenPartitionError) {
        if let OpenPartitionError::Damaged(log, why) = why {
            let reason = format!(
                "its log is corrupt and is waiting for a repair from another replica: {why}"
            );
            tracing::error!(topic = wanted.name, partition = %id, reason, "a partition is offline");
            self.replicas
                .insert(id, HostedPartition::Offline(reason.into()));
            // A replica that is being added may have found the remains of an earlier one, whose
            // deletion was interrupted.
            let is_replaceable = |controller: &ClusterMetadata| {
                let adding = controller.reassigning(id).map(|it| it.adding);
                controller.has_coordinators(&wanted.name)
                    || adding.is_some_and(|adding| adding.contains(&wanted.me.broker))
            };
            let may_rebuild = log.cleaned().end.0 > 0 || self.controller.read(is_replaceable);
            let has_met = !wanted.damage.is_empty();
            return self.reopen_after_repair(log, wanted.me, (has_met, may_rebuild));
        }

        let is_full = matches!(why, OpenPartitionError::DiskFull);
        let (reason, is_tried_again) = match why {
            OpenPartitionError::Offline(reason) => (reason, self.ended.has(id)),
            OpenPartitionError::DiskFull => (
                "the disk is full; it opens once there is space".to_owned(),
                true,
            ),
            _ => {
                let lost =
                    "its log ends before its durable checkpoint: acknowledged records were lost";
                (format!("{lost}; run `ottla repair`"), false)
            }
        };
        if is_full {
            tracing::error!(topic = wanted.name, partition = %id, reason, "a partition is offline");
        } else {
            let repair = self.repair_command(id, &wanted.name);
            tracing::error!(
                topic = wanted.name, partition = %id, reason, repair,
                "a partition is offline; if its files are corrupt, stop the broker and repair them"
            );
        }
        self.replicas
            .insert(id, HostedPartition::Offline(reason.into()));
        if is_tried_again {
            self.schedule_reopen(id, Vec::new(), None);
        }
    }

    /// Returns the `ottla repair` command line that discards the unreadable ranges of a partition.
    fn repair_command(&self, id: PartitionId, topic: &str) -> String {
        let (data_dir, partition) = (self.data_dir.display(), id.partition.0);
        format!(
            "ottla repair --data-dir {data_dir} --topic {topic} --partition {partition} --apply"
        )
    }

    /// Starts an election immediately, without waiting for the failure detector. Called on the
    /// preferred leader of a new partition. Only the pre-vote is retried here, because a new term
    /// would discard a vote in progress. The failure detector retries a vote that fails.
    fn start_first_election(&self, id: PartitionId, replica: &Arc<Replica>) {
        let (node, replica) = (Arc::clone(&self.node), Arc::downgrade(replica));
        let journal = Arc::clone(&self.journal);
        let initial_vote = journal.group(id).vote;
        self.tasks.spawn(async move {
            let has_voted = || journal.group(id).vote != initial_vote;
            for _ in 0..FIRST_ELECTION_ATTEMPTS {
                let Some(replica) = replica.upgrade().filter(|_| node.leader(id).is_none()) else {
                    return;
                };
                replica.group().elect().await;
                drop(replica);
                tokio::time::sleep(node.timing().extend(FIRST_ELECTION_RETRY_DELAY)).await;
                if !has_voted() {
                    // A vote only shows once it is durable.
                    let (done, synced) = tokio::sync::oneshot::channel::<()>();
                    journal.sync(Box::new(move |_| drop(done)));
                    let _ = synced.await;
                }
                if has_voted() {
                    return;
                }
            }
        });
    }

    /// Asks the controller to replace a replica that has lost acknowledged records, then deletes
    /// the replica's files.
    async fn discard_replica(&self, id: PartitionId, wanted: &AssignedPartition) {
        if self.replace_replica(id, wanted).await {
            tracing::warn!(
                topic = wanted.name, partition = %id, replica = %wanted.me,
                "a replica has lost acknowledged records; rebuilding it from the other replicas"
            );
            // A crash may have interrupted setting the replica aside.
            self.clear_replica(id, move |disk| set_aside::delete_log(disk, id))
                .await;
        }
    }

    /// Clears the files of a replaced replica, and then removes it from the journal. Until then, the
    /// journal shows that the log has lost entries.
    async fn clear_replica(
        &self,
        id: PartitionId,
        clear: impl FnOnce(&dyn Disk) -> io::Result<()> + Send + 'static,
    ) {
        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let cleared = on_disk(&self.disk, Lane::Background, move || {
            clear(disk.as_ref()).map(|()| journal.remove_group(id, Box::new(drop)))
        });
        if let Ok(Err(error)) = cleared.await {
            tracing::error!(partition = %id, %error, "could not remove a partition's files");
        }
    }

    /// Like [`Self::discard_replica`], but sets aside the entries from `lost` onward, because the
    /// replica may have their only copy.
    async fn discard_diverged_replica(
        &self,
        id: PartitionId,
        wanted: &AssignedPartition,
        lost: RaftIndex,
    ) {
        self.release_log(id).await;
        if !self.replace_replica(id, wanted).await {
            return;
        }
        tracing::error!(
            topic = wanted.name, partition = %id, replica = %wanted.me, kept_in = ottla_log::directory(id),
            "the other replicas have lost records, with page-cache durability or in a recovery: setting this \
             replica's copy aside and rebuilding the replica"
        );
        let replaced = wanted.me.incarnation;
        self.clear_replica(id, move |disk| {
            set_aside::empty_log(disk, id, replaced, lost)
        })
        .await;
    }

    /// Asks the controller to replace a replica, and returns whether it did. If not, the partition
    /// is opened again later.
    async fn replace_replica(&self, id: PartitionId, wanted: &AssignedPartition) -> bool {
        let forgotten = [(id, wanted.me)];
        let replace = |controller: &ClusterMetadata| {
            Ok::<_, Infallible>((controller.decide_replace_replicas(&forgotten), ()))
        };
        if let Err(error) = self.controller.change(replace).await {
            tracing::error!(
                topic = wanted.name, partition = %id, %error,
                "failed to replace a replica that has lost records; will retry"
            );
            let controller = Arc::clone(&self.controller);
            self.tasks.spawn(async move {
                tokio::time::sleep(REPLACE_RETRY_DELAY).await;
                controller.request_reconcile(id);
            });
            return false;
        }

        // Delete the files only after the replacement is committed. With an empty log, the old
        // incarnation would vote as if it had never acknowledged anything.
        let is_listed = self
            .controller
            .read(|it| it.replicas(id).is_some_and(|all| all.contains(&wanted.me)));
        assert!(
            !is_listed,
            "forgotten-never-votes: the replica of {id} was not replaced"
        );
        true
    }

    /// Removes a partition from the disk and the journal. Returns whether its files were deleted.
    pub(crate) async fn remove_replica_files(&self, id: PartitionId) -> bool {
        assert!(
            self.replicas.get(id).is_none(),
            "copy-kept-until-settled: the replica of {id} is still open"
        );
        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let removed = on_disk(&self.disk, Lane::Background, move || {
            journal.remove_group(id, Box::new(drop));
            match disk.remove_dir_all(&ottla_log::directory(id)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            }
        });
        let error = match removed.await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => error,
            Err(error) => io::Error::other(error),
        };
        tracing::error!(partition = %id, %error, "could not remove a partition's files");
        false
    }

    /// Opens the request queue of the group coordinator or transaction coordinator for a partition
    /// of an internal topic. Returns the coordinator's task, which the caller must spawn.
    pub(crate) fn open_coordinator(
        &self,
        replica: &Arc<Replica>,
    ) -> Option<ottla_net::BoxFuture<'static, ()>> {
        match self
            .controller
            .topic_name(replica.id().topic)
            .as_deref()
            .and_then(CoordinatorKind::of_topic)
        {
            Some(CoordinatorKind::Group) => {
                let (clock, disk) = (Arc::clone(&self.clock), Arc::clone(&self.disk));
                let setup = self.group_setup.clone();
                Some(self.coordinators.start_groups(replica, clock, disk, setup))
            }
            Some(CoordinatorKind::Transaction) => Some(self.transactions.start(replica)),
            // The topic was deleted.
            None => None,
        }
    }

    /// Converts an error from opening a log into the reason why the partition stays offline. A
    /// failed sync terminates the whole broker, because other partitions share the same parent
    /// directories, whose entries may no longer be durable.
    fn handle_open_error(&self, id: PartitionId, error: &OpenLogError) -> OpenPartitionError {
        if let OpenLogError::Log(LogError::Sync(cause)) = error
            && !failed_before_sync(cause)
        {
            self.flusher.die(format!("open partition {id}: {error}"));
        }
        match error {
            OpenLogError::Log(LogError::Full) => OpenPartitionError::DiskFull,
            _ => OpenPartitionError::Offline(error.to_string()),
        }
    }

    /// Closes any previously opened log of the partition, so that its files can be reopened or
    /// deleted.
    pub(crate) async fn release_log(&self, id: PartitionId) {
        if self
            .controller
            .read(|it| it.links().mirror(id.topic).is_some())
        {
            self.replicas.notify_mirror(id);
        }
        self.archive.notify_closed(id);
        if let Some(log) = self.node.groups().log(id) {
            close_log(&log).await;
        }
        if self.controller.has_partition(id) {
            self.flusher.end(id).await;
        } else {
            self.flusher.end_deleted(id).await;
        }
    }

    async fn try_open(
        &self,
        id: PartitionId,
        wanted: &AssignedPartition,
        count: usize,
    ) -> Result<Arc<Replica>, OpenPartitionError> {
        self.release_log(id).await;
        if self.flusher.is_dead() {
            // Do not reopen the log: the WAL may still contain records from when it was last open.
            return Err(OpenPartitionError::Offline("a sync has failed".to_owned()));
        }

        let clean = self.left_clean.lock().remove(&id);
        let (disk, journal) = (Arc::clone(&self.disk), Arc::clone(&self.journal));
        let config = log_config(&wanted.config).staggered(id);
        let coordinates = self
            .controller
            .read(|controller| controller.has_coordinators(&wanted.name));
        let fresh = if coordinates {
            PartitionState::coordinator
        } else {
            PartitionState::default
        };
        let reuses = !clean && self.node.flaws().has(Flaw::OffsetsReused);
        let damage = wanted.damage.clone();
        let work = move || {
            if reuses {
                truncate_at_flushed_mark(disk.as_ref(), &journal, id);
            }
            let opened = open_log(disk, journal, id, config, clean, fresh)?;
            opened.log.recheck(&damage)?;
            Ok(opened)
        };
        let opened = on_disk(&self.disk, Lane::Read, work).await;
        let opened = opened.map_err(|error| OpenPartitionError::Offline(error.to_string()))?;
        let opened = opened.map_err(|error| self.handle_open_error(id, &error))?;

        if opened.recovered.forgotten && !self.node.flaws().has(Flaw::ForgottenVotes) {
            return Err(OpenPartitionError::LostRecords);
        }
        if self.node.flaws().has(Flaw::AbortsLostInCheckpoint) {
            opened.machine.lock().forget_aborted();
        }
        if self.node.flaws().has(Flaw::QueueStateLostInCheckpoint) {
            opened.machine.lock().forget_queue_runs();
        }

        self.replica_repair.watch(&opened.log);
        if opened.log.repairs_corruption() && !opened.log.damage().is_empty() {
            // The corrupt entries may contain membership changes or commands, so the replica must
            // not join its Raft group until they are repaired. Ranges that were already known to be
            // unrepairable are not fetched again here, because that would delay opening other
            // partitions.
            let repair_outcome = match wanted.damage.is_empty() {
                true => self.replica_repair.repair_log(&opened.log).await,
                false => Err("no replica has supplied the missing entries".to_owned()),
            };
            repair_outcome
                .map_err(|why| OpenPartitionError::Damaged(Arc::clone(&opened.log), why))?;
        }

        // An older copy of a single replica has lost its later terms too.
        let is_empty = opened.log.state().last.is_none();
        let may_be_older = wanted.founders == [wanted.me] && !self.page_cache_topics.has(id.topic);
        if (is_empty || may_be_older) && wanted.founders.contains(&wanted.me) {
            let inherited = self.deleted_terms.lock().highest(&wanted.name);
            let inherited = inherited.filter(|_| is_empty);
            let restarted = self.controller.read(|controller| {
                let term = restart_term(controller.version());
                controller.may_have_restarted(id).then_some(term)
            });
            if let Some(term) = inherited.max(restarted) {
                let stored = store_initial_term(&self.journal, id, wanted.me, term).await;
                stored.map_err(|error| OpenPartitionError::Offline(error.to_string()))?;
            }
        }

        // Page-cache durability applies only once the topic is listed in the `page-cache-topics`
        // file. Until then, writes are synced.
        let page_cache = wanted.config.durability == Durability::PageCache
            && self.page_cache_topics.has(id.topic);
        let published = Publisher::new(
            id,
            Arc::clone(&self.wake_housekeeping),
            Arc::clone(&self.node),
        );
        if self
            .controller
            .read(|it| it.storage().pending_restore(id).is_some())
        {
            published.expect_restore();
        }
        // A few new partitions are about to be used, but thousands of cores would exhaust memory.
        let is_existing = opened
            .log
            .state()
            .last
            .is_some_and(|last| last.index > RaftIndex(0));
        let may_hibernate = is_existing || count > MAX_IMMEDIATE_ELECTIONS;
        let group = GroupConfig {
            me: wanted.me,
            initial_voters: wanted.founders.iter().copied().collect(),
            order: wanted.order.clone(),
            node: Arc::clone(&self.node),
            log: opened.log,
            journal: Arc::clone(&self.journal),
            flusher: Arc::clone(&self.flusher),
            page_cache,
            machine: Arc::clone(&opened.machine) as _,
            checkpoint: opened.recovered.checkpoint,
            observer: Arc::clone(&published) as _,
            snapshots: SnapshotSource::AtLogStart,
            seed: self.random.lock().random(),
        };
        let config = Arc::clone(&wanted.config);
        let opened =
            Replica::open_with(group, opened.machine, config, published, may_hibernate).await;
        let replica = opened.map_err(|error| match error {
            ottla_raft::group::StartError::Restore(cause) if is_disk_full(&cause) => {
                OpenPartitionError::DiskFull
            }
            error => OpenPartitionError::Offline(error.to_string()),
        })?;
        if self.controller.read(|it| {
            it.links()
                .unpromoted(id.topic)
                .is_some_and(|it| it.phase() != MirrorPhase::Demoting)
        }) {
            replica.expect_promotion();
        }
        replica.set_archive_reader(&self.archive.environment().reader);
        Ok(replica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_to_open_a_file_for_syncing_is_not_a_sync_failure() {
        let of_errno =
            |errno: rustix::io::Errno| io::Error::from_raw_os_error(errno.raw_os_error());
        for errno in [
            rustix::io::Errno::MFILE,
            rustix::io::Errno::NFILE,
            rustix::io::Errno::NOENT,
            rustix::io::Errno::ACCESS,
        ] {
            assert!(failed_before_sync(&of_errno(errno)), "{errno}");
        }
        for errno in [
            rustix::io::Errno::IO,
            rustix::io::Errno::NOSPC,
            rustix::io::Errno::DQUOT,
        ] {
            assert!(!failed_before_sync(&of_errno(errno)), "{errno}");
        }
        assert!(!failed_before_sync(&io::Error::other(
            "an earlier sync of this disk has failed"
        )));
    }
}
