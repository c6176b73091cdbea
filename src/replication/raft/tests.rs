//! Runs openraft's storage test suite against the log store, and tests a single-voter group across
//! restarts.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend, RaftLogReader, RaftSnapshotBuilder, StorageError};
use ottla_base::flaws::Flaws;
use ottla_base::ids::{
    BrokerId, Incarnation, LogId, Offset, PartitionId, PartitionIndex, RaftIndex, ReplicaId, Term,
    TopicId,
};
use ottla_base::sync::{Mutex, order};
use ottla_flush::flusher::{Flusher, LogFlusher};
use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::journal::Journal;
use ottla_log::{Checkpoint, Log, LogConfig, LogRecoveryReport, PreviousShutdown};
use ottla_metrics::Metrics;
use ottla_net::TokioNetwork;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use ottla_state::partition::PartitionState;
use ottla_state::{CommittedEntry, MachineError, Payload, StateMachine};

use crate::applier::{AppliedState, Observer, SnapshotSource, encode_stored_membership};
use crate::group::{Group, GroupConfig, ProposeError, Proposed};
use crate::log_store::LogStore;
use crate::node::Node;
use crate::reserve::{Purpose, reserve};
use crate::transport::Peers;
use crate::types::{
    Applied, Command, RaftEntry, RaftLogId, RaftStoredMembership, RaftVote, TypeConfig, log_id,
    raft_log_id,
};

const ID: PartitionId = PartitionId {
    topic: TopicId([7; 16]),
    partition: PartitionIndex(0),
};
const ME: ReplicaId = ReplicaId {
    broker: BrokerId(1),
    incarnation: Incarnation(1),
};

#[derive(Default)]
struct RecordingObserver(Mutex<Option<AppliedState>>);

impl Observer for RecordingObserver {
    fn applied(&self, state: AppliedState) {
        *self.0.lock() = Some(state);
    }
}

struct Parts {
    log: Arc<Log>,
    journal: Arc<Journal>,
    flusher: Arc<Flusher>,
    recovered: LogRecoveryReport,
}

fn open(disk: &MemDisk, config: LogConfig) -> Parts {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let journal = Journal::open(Arc::clone(&disk))
        .or_else(|_| Journal::create(Arc::clone(&disk)))
        .unwrap();
    let (log, recovered) = Log::open(
        Arc::clone(&disk),
        Arc::clone(&journal),
        ID,
        config,
        PreviousShutdown { clean: false },
    )
    .unwrap();
    let flusher = Flusher::new(
        disk,
        Arc::new(Metrics::new(&[], &[])),
        Arc::new(|fatal| panic!("{fatal:?}")),
    );
    Parts {
        log: Arc::new(log),
        journal,
        flusher,
        recovered,
    }
}

struct Builder;

/// A state machine that accepts any entry. The suite tests the log store and applies entries that
/// are not in the log, which the real applier rejects.
#[derive(Default)]
struct AnyMachine {
    last: Option<RaftLogId>,
    membership: RaftStoredMembership,
    snapshot: Option<SnapshotOf<TypeConfig, u64>>,
}

struct AnySnapshot(SnapshotOf<TypeConfig, u64>);

impl RaftSnapshotBuilder<TypeConfig> for AnySnapshot {
    type SnapshotData = u64;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, u64>, io::Error> {
        Ok(self.0.clone())
    }
}

impl RaftStateMachine<TypeConfig> for AnyMachine {
    type SnapshotData = u64;
    type SnapshotBuilder = AnySnapshot;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<RaftLogId>, RaftStoredMembership), io::Error> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            self.last = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                self.membership = RaftStoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(Applied::default());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> AnySnapshot {
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        };
        let snapshot = SnapshotOf::<TypeConfig, u64> { meta, snapshot: 0 };
        self.snapshot = Some(snapshot.clone());
        AnySnapshot(snapshot)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: u64,
    ) -> Result<(), io::Error> {
        self.last = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.snapshot = Some(SnapshotOf::<TypeConfig, u64> {
            meta: meta.clone(),
            snapshot,
        });
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, u64>>, io::Error> {
        Ok(self.snapshot.clone())
    }
}

/// Wraps the log store to write the checkpoint that installing a snapshot would have written. The
/// suite purges beyond the end of the log, which the log only allows if it has a checkpoint at that
/// exact position.
struct SuiteStore {
    store: LogStore,
    log: Arc<Log>,
    journal: Arc<Journal>,
}

impl RaftLogStorage<TypeConfig> for SuiteStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.store.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.store.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        self.store.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        self.store.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        self.store.read_committed().await
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.store.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        self.store.truncate_after(last).await
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        let id = log_id(&upto);
        if self
            .log
            .state()
            .last
            .is_none_or(|last| last.index < id.index)
        {
            let checkpoint = Checkpoint {
                id,
                membership: Bytes::new(),
                next_offset: Offset(0),
                log_start: Offset(0),
                epochs: Vec::new(),
                machine: Bytes::new(),
                place: None,
                roll: false,
            };
            self.journal.put_checkpoint(ID, checkpoint, Box::new(drop));
        }
        self.store.purge(upto).await
    }
}

impl StoreBuilder<TypeConfig, SuiteStore, AnyMachine, ()> for Builder {
    async fn build(&self) -> Result<((), SuiteStore, AnyMachine), StorageError<TypeConfig>> {
        let parts = open(&MemDisk::inline(), LogConfig::default());
        let flusher = LogFlusher::new(
            Arc::clone(&parts.flusher),
            Arc::clone(&parts.log),
            false,
            Flaws::NONE,
        );
        let store = LogStore::new(Arc::clone(&parts.log), Arc::clone(&parts.journal), flusher);
        let store = SuiteStore {
            store,
            log: parts.log,
            journal: parts.journal,
        };
        Ok(((), store, AnyMachine::default()))
    }
}

#[tokio::test]
async fn the_log_store_passes_openrafts_own_suite() {
    let suite = crate::types::Runtime::scope(7, Suite::test_all(Builder));
    suite.await.unwrap();
}

struct RunningGroup {
    group: Group,
    machine: Arc<Mutex<PartitionState, order::Partition>>,
    seen: Arc<RecordingObserver>,
    journal: Arc<Journal>,
}

async fn start_group(disk: &MemDisk) -> RunningGroup {
    start_group_with(disk, PartitionState::default).await
}

async fn start_group_with(disk: &MemDisk, fresh: fn() -> PartitionState) -> RunningGroup {
    let parts = open(
        disk,
        LogConfig {
            segment_bytes: 2048,
            ..LogConfig::default()
        },
    );
    let machine = match &parts.recovered.checkpoint {
        Some(checkpoint) => PartitionState::restore(&checkpoint.machine).unwrap(),
        None => fresh(),
    };
    let machine = Arc::new(Mutex::new(machine));
    let seen = Arc::new(RecordingObserver::default());
    let journal = Arc::clone(&parts.journal);
    let group = Group::lead(GroupConfig {
        me: ME,
        initial_voters: BTreeSet::from([ME]),
        order: Vec::new(),
        node: Node::new(
            ME.broker,
            Peers::new(Arc::new(TokioNetwork), "test"),
            1,
            Flaws::NONE,
        ),
        log: parts.log,
        journal: parts.journal,
        flusher: parts.flusher,
        page_cache: false,
        machine: Arc::clone(&machine) as _,
        checkpoint: parts.recovered.checkpoint,
        observer: Arc::clone(&seen) as _,
        snapshots: SnapshotSource::AtLogStart,
        seed: 1,
    })
    .await
    .unwrap();
    RunningGroup {
        group,
        machine,
        seen,
        journal,
    }
}

/// Bootstraps a single-voter group, or resumes it if it already exists.
fn bootstrap_single_voter(store: &LogStore, me: ReplicaId) -> io::Result<()> {
    store.bootstrap(me, &BTreeSet::from([me]), None)
}

fn batch(text: &str) -> Command {
    keyed(None, text)
}

fn keyed(key: Option<&str>, text: &str) -> Command {
    let mut builder = BatchBuilder::new(Compression::None);
    let key = key.map(str::as_bytes);
    builder.push(&NewRecord {
        timestamp: 1,
        key,
        value: Some(text.as_bytes()),
        headers: &[],
    });
    Command::Records(builder.build())
}

async fn propose(
    life: &RunningGroup,
    term: Term,
    command: Command,
) -> Result<Proposed, ProposeError> {
    let (tell, outcome) = tokio::sync::oneshot::channel();
    life.group
        .propose(term, command, move |result| {
            assert!(tell.send(result).is_ok())
        })
        .await;
    outcome.await.unwrap()
}

#[tokio::test]
async fn a_single_voter_group_keeps_acknowledged_writes_across_crashes_and_power_loss() {
    let mut disk = MemDisk::inline().seeded(3);
    let mut next = 0;
    let mut last_term = Term(0);
    for round in 0..12 {
        let life = start_group(&disk).await;
        let term = life.group.term().unwrap();
        assert!(term > last_term, "each restart should start a new term");
        last_term = term;
        assert_eq!(
            life.seen.0.lock().unwrap().next_offset,
            Offset(next),
            "round {round}"
        );
        for n in 0..7 {
            let proposed = propose(&life, term, batch(&"x".repeat(200 + n)))
                .await
                .unwrap();
            assert_eq!(proposed.applied.base_offset, Offset(next));
            next += 1;
        }
        disk = match round % 3 {
            0 => disk.crash_process(),
            1 => disk.after_power_cut(),
            _ => {
                life.group.checkpoint().await;
                life.group.stop().await;
                life.group.log().close_cleanly().unwrap();
                disk.crash_process()
            }
        };
    }
}

#[tokio::test]
async fn a_group_that_kept_its_vote_but_lost_its_first_entries_bootstraps_again() {
    let disk = MemDisk::inline();
    {
        let parts = open(&disk, LogConfig::default());
        let leader = openraft::impls::leader_id_std::LeaderId {
            term: 1,
            voted_for: ME,
        };
        let vote = crate::types::encode_vote(&RaftVote {
            leader_id: leader,
            committed: true,
        });
        parts
            .journal
            .put_vote(ID, vote, Box::new(|outcome| outcome.unwrap()));
    }
    let life = start_group(&disk.after_power_cut()).await;
    assert_eq!(life.group.term(), Some(Term(2)));
    assert_eq!(
        propose(&life, Term(2), batch("a"))
            .await
            .unwrap()
            .applied
            .base_offset,
        Offset(0)
    );
}

#[tokio::test]
async fn a_proposal_for_a_term_other_than_the_current_one_is_rejected() {
    let disk = MemDisk::inline();
    let life = start_group(&disk).await;
    let term = life.group.term().unwrap();
    assert_eq!(
        propose(&life, term.next(), batch("a")).await.unwrap_err(),
        ProposeError::NotLeader
    );
    assert_eq!(
        propose(&life, term, batch("b"))
            .await
            .unwrap()
            .applied
            .base_offset,
        Offset(0)
    );
}

#[tokio::test]
async fn a_proposal_to_a_stopped_group_fails_with_stopped() {
    let life = start_group(&MemDisk::inline()).await;
    let term = life.group.term().unwrap();
    life.group.stop().await;
    assert_eq!(
        propose(&life, term, batch("a")).await.unwrap_err(),
        ProposeError::Stopped
    );
}

#[tokio::test]
async fn advancing_the_log_start_offset_allows_the_log_to_be_purged() {
    use ottla_state::partition::Command as PartitionCommand;
    let disk = MemDisk::inline();
    let life = start_group(&disk).await;
    let term = life.group.term().unwrap();
    for _ in 0..40 {
        propose(&life, term, batch(&"y".repeat(300))).await.unwrap();
    }
    assert!(life.group.log().segments().len() > 5);
    let start = PartitionCommand::LogStart(Offset(30)).encode();
    propose(&life, term, Command::Machine(start)).await.unwrap();
    life.group.purge().await;
    // The purge is asynchronous, but the core performs it before it handles later proposals.
    for _ in 0..50 {
        propose(&life, term, batch("z")).await.unwrap();
        if life.group.log().state().purged.is_some() {
            break;
        }
    }
    let purged = life
        .group
        .log()
        .state()
        .purged
        .expect("the log has been purged");
    let first = life.group.log().local_log_start_offset();
    assert!(
        first > Offset(0) && first <= Offset(30),
        "the log starts at {first} and is purged up to {purged}"
    );
    let disk = disk.crash_process();
    let again = start_group(&disk).await;
    assert_eq!(again.machine.lock().log_start(), Offset(30));
}

#[tokio::test]
async fn a_snapshot_with_lower_offsets_takes_effect_only_when_the_replica_is_reopened() {
    use ottla_state::partition::Command as PartitionCommand;
    // The first snapshot lowers the high watermark, and the second one the log start offset.
    for (log_start, next_offset) in [(Offset(0), Offset(1)), (Offset(1), Offset(5))] {
        let disk = MemDisk::inline();
        let life = start_group(&disk).await;
        let term = life.group.term().unwrap();
        for text in ["a", "b"] {
            propose(&life, term, batch(text)).await.unwrap();
        }
        let start = Command::Machine(PartitionCommand::LogStart(log_start).encode());
        let last = propose(&life, term, start).await.unwrap().id;

        let snapshot = Checkpoint {
            id: LogId {
                term,
                index: RaftIndex(100),
            },
            membership: encode_stored_membership(&RaftStoredMembership::default()),
            next_offset,
            log_start: Offset(0),
            epochs: life.group.log().point_at(last.index).unwrap().epochs,
            machine: PartitionState::default().snapshot(),
            place: None,
            roll: true,
        };
        let leader = ReplicaId {
            broker: BrokerId(2),
            ..ME
        };
        let vote = RaftVote::new_committed(term.next().0, leader);
        let installed = life.group.member().install(vote, snapshot.clone()).await;
        assert!(installed.is_err());
        assert_eq!(life.seen.0.lock().unwrap().last, last);

        life.group.stop().await;
        let reopened = open(&disk.crash_process(), LogConfig::default());
        assert_eq!(reopened.recovered.checkpoint.unwrap().id, snapshot.id);
        assert_eq!(reopened.log.state().log_end_offset, next_offset);
    }
}

#[tokio::test]
async fn snapshots_of_a_large_state_are_amortized_over_log_growth_and_survive_restarts() {
    use ottla_state::partition::Command as PartitionCommand;
    const KEYS: usize = 30;
    let mut disk = MemDisk::inline();
    let (mut snapshots, mut log_bytes, mut number) = (0, 0, 0);
    for round in 0..6 {
        let life = start_group_with(&disk, PartitionState::coordinator).await;
        let term = life.group.term().unwrap();
        let described = || {
            life.journal
                .group(ID)
                .checkpoint()
                .map(|checkpoint| checkpoint.id)
        };
        let mut last = described();
        for _ in 0..40 {
            let value = format!("{number:0>300}");
            log_bytes += u64::try_from(value.len()).unwrap();
            propose(
                &life,
                term,
                keyed(Some(&format!("key {}", number % KEYS)), &value),
            )
            .await
            .unwrap();
            number += 1;
            snapshots += u64::from(std::mem::replace(&mut last, described()) != last);
            if number % 10 == 0 {
                life.group.checkpoint().await;
                snapshots += u64::from(std::mem::replace(&mut last, described()) != last);
            }
        }
        let end = life.group.log().state().log_end_offset;
        let start = PartitionCommand::LogStart(Offset(end.0 - 10)).encode();
        propose(&life, term, Command::Machine(start)).await.unwrap();
        life.group.purge().await;
        // The purge is asynchronous, but the core performs it before it handles later proposals.
        for _ in 0..5 {
            propose(&life, term, keyed(Some("key"), "behind"))
                .await
                .unwrap();
        }
        let values = life.machine.lock().values().unwrap().clone();
        assert!((round == 0 || values.bytes() > 4 * 2048) && values.get(b"key 7").is_some());
        disk = if round % 2 == 0 {
            disk.crash_process()
        } else {
            disk.after_power_cut()
        };
        let again = start_group_with(&disk, PartitionState::coordinator).await;
        assert_eq!(
            again.machine.lock().values(),
            Some(&values),
            "round {round}"
        );
        disk = disk.crash_process();
    }
    let life = start_group_with(&disk, PartitionState::coordinator).await;
    let (state, kept) = (
        life.machine.lock().snapshot_size_hint(),
        life.group.log().segments(),
    );
    assert!(
        snapshots >= 2 && snapshots <= 2 * log_bytes / state + 6,
        "{snapshots} snapshots for {log_bytes} bytes of log and {state} bytes of state"
    );
    let kept: u64 = kept.iter().map(|segment| segment.size_bytes).sum();
    assert!(kept < 3 * state + 4 * 2048, "{kept} bytes of log are kept");
}

#[test]
fn only_a_later_incarnation_of_the_sole_voter_takes_over_its_log() {
    let disk = MemDisk::inline();
    let parts = open(
        &disk,
        LogConfig {
            segment_bytes: 1 << 20,
            ..LogConfig::default()
        },
    );
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        false,
        Flaws::NONE,
    );
    let store = LogStore::new(Arc::clone(&parts.log), Arc::clone(&parts.journal), flusher);
    let replica = |broker, incarnation| ReplicaId {
        broker: BrokerId(broker),
        incarnation: Incarnation(incarnation),
    };
    let last = || parts.log.state().last.map(|last| last.index.0);
    bootstrap_single_voter(&store, replica(1, 5)).unwrap();
    bootstrap_single_voter(&store, replica(1, 5)).unwrap();
    assert_eq!(
        last(),
        Some(0),
        "the initial membership should be written only once"
    );
    let refused = bootstrap_single_voter(&store, replica(1, 4)).unwrap_err();
    assert!(refused.to_string().contains("is not a voter"), "{refused}");
    bootstrap_single_voter(&store, replica(2, 9)).unwrap();
    assert_eq!(
        last(),
        Some(0),
        "a replica on another broker should wait for the leader"
    );
    bootstrap_single_voter(&store, replica(1, 6)).unwrap();
    bootstrap_single_voter(&store, replica(1, 6)).unwrap();
    assert_eq!(last(), Some(1));
    assert!(
        bootstrap_single_voter(&store, replica(1, 5)).is_err(),
        "a replaced incarnation should be rejected"
    );
}

#[tokio::test]
async fn a_truncation_of_committed_entries_is_refused_with_either_durability() {
    for page_cache in [false, true] {
        let disk = MemDisk::inline();
        let parts = open(&disk, LogConfig::default());
        let (log, journal) = (parts.log, parts.journal);
        let flusher = LogFlusher::new(parts.flusher, Arc::clone(&log), page_cache, Flaws::NONE);
        let mut store = LogStore::new(Arc::clone(&log), Arc::clone(&journal), flusher);
        bootstrap_single_voter(&store, ME).unwrap();
        let last = log.state().last.unwrap();
        store.flush_up_to(last.index).await.unwrap();
        log.save_committed(last);

        let error = store.truncate_after(None).await.unwrap_err().to_string();
        let directory = ottla_log::directory(ID);
        assert!(error.contains("the leader has lost them"), "{error}");
        assert_eq!(log.state().last, Some(last));

        // If an operator moves the files away, recovery must notice, so that the replica is replaced.
        let (done, synced) = tokio::sync::oneshot::channel();
        journal.sync(Box::new(move |outcome| drop(done.send(outcome))));
        synced.await.unwrap().unwrap();
        let disk = disk.crash_process();
        disk.remove_dir_all(&directory).unwrap();
        assert!(open(&disk, LogConfig::default()).recovered.forgotten);
    }
}

#[tokio::test]
async fn a_group_resumes_at_the_same_offset_after_a_repair_removes_corrupt_entries() {
    let disk = MemDisk::inline();
    let life = start_group(&disk).await;
    let term = life.group.term().unwrap();
    let mut next = 0;
    // Write until the last segment, which no checkpoint covers, has several entries.
    while next < 20 || life.group.log().segments().last().unwrap().size_bytes < 1200 {
        propose(&life, term, batch(&"r".repeat(300))).await.unwrap();
        next += 1;
    }
    life.group.log().mark_flushed();
    life.journal.sync(Box::new(|outcome| outcome.unwrap()));
    let disk = disk.crash_process();
    let dir = ottla_log::directory(ID);
    let name = disk
        .list(&dir)
        .unwrap()
        .into_iter()
        .rfind(|entry| entry.name.ends_with(".log"))
        .unwrap()
        .name;
    disk.flip_bit(&format!("{dir}/{name}"), 500, 2).unwrap();
    let group = Journal::inspect(&disk).unwrap().remove(&ID).unwrap();
    let examined = ottla_log::repair::examine(&disk, &group, ID).unwrap();
    let lost = examined
        .first_hole_after_checkpoint()
        .expect("the corrupt entry is after the checkpoint")
        .damage
        .clone();
    examined.apply(&disk).unwrap();
    let life = start_group(&disk).await;
    assert_eq!(
        life.seen.0.lock().unwrap().next_offset,
        Offset(next),
        "{lost}"
    );
    let term = life.group.term().unwrap();
    assert_eq!(
        propose(&life, term, batch("on"))
            .await
            .unwrap()
            .applied
            .base_offset,
        Offset(next)
    );
}

/// A state machine that panics when it applies a command.
#[derive(Default)]
struct PanickingMachine(u64);

impl StateMachine for PanickingMachine {
    type Lock = ottla_base::sync::order::Partition;

    fn apply(&mut self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        self.0 += 1;
        assert!(
            !matches!(entry.payload, Payload::Command(_)),
            "a planted bug"
        );
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(_snapshot: &[u8]) -> Result<Self, MachineError> {
        Ok(Self::default())
    }
}

#[tokio::test]
async fn a_state_machine_panic_stops_the_replica_without_poisoning_its_lock() {
    let parts = open(
        &MemDisk::inline(),
        LogConfig {
            segment_bytes: 2048,
            ..LogConfig::default()
        },
    );
    let machine = Arc::new(Mutex::new(PanickingMachine::default()));
    let group = Group::lead(GroupConfig {
        me: ME,
        initial_voters: BTreeSet::from([ME]),
        order: Vec::new(),
        node: Node::new(
            ME.broker,
            Peers::new(Arc::new(TokioNetwork), "test"),
            1,
            Flaws::NONE,
        ),
        log: parts.log,
        journal: parts.journal,
        flusher: parts.flusher,
        page_cache: false,
        machine: Arc::clone(&machine) as _,
        checkpoint: None,
        observer: Arc::new(RecordingObserver::default()) as _,
        snapshots: SnapshotSource::AtLogStart,
        seed: 1,
    })
    .await
    .unwrap();
    let (tell, outcome) = tokio::sync::oneshot::channel();
    let term = group.term().unwrap();
    group
        .propose(
            term,
            Command::Machine(Bytes::from_static(b"x")),
            move |result| assert!(tell.send(result).is_ok()),
        )
        .await;
    assert!(outcome.await.unwrap().is_err());
    while group.member().standing().alive {
        tokio::task::yield_now().await;
    }
    assert!(machine.lock().0 > 0, "the lock should not be poisoned");
}

#[tokio::test(start_paused = true)]
async fn a_page_cache_log_is_synced_when_flush_messages_or_flush_ms_is_reached() {
    use ottla_base::ids::{LogId, RaftIndex};
    use ottla_log::entry::{EntryBody, NewEntry};
    use tokio::time::{Duration, sleep};
    let mut one = BatchBuilder::new(Compression::None);
    one.push(&NewRecord::default());
    let one = one.build();
    let parts = open(&MemDisk::inline(), LogConfig::default());
    let flusher = LogFlusher::new(
        Arc::clone(&parts.flusher),
        Arc::clone(&parts.log),
        true,
        Flaws::NONE,
    );
    flusher.set_intervals(3, 5000);
    let id = |index| LogId {
        term: Term(1),
        index: RaftIndex(index),
    };
    let is_synced_with = |index| {
        parts
            .log
            .append(&[NewEntry {
                id: id(index),
                body: EntryBody::Records(one.clone()),
            }])
            .unwrap();
        flusher.appended(
            RaftIndex(index),
            (1, 100),
            false,
            Box::new(|outcome| outcome.unwrap()),
        );
        parts.log.state().flushed == Some(id(index))
    };
    assert_eq!(
        [0, 1, 2, 3].map(is_synced_with),
        [false, false, true, false],
        "the third record waits for a sync"
    );
    sleep(Duration::from_millis(4999)).await;
    assert_eq!(parts.log.state().flushed, Some(id(2)));
    sleep(Duration::from_millis(2)).await;
    assert_eq!(parts.log.state().flushed, Some(id(3)));
}

mod disk;
