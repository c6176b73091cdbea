//! Shares the evidence about data directories between the heartbeats and the broker (decision 44).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{BrokerId, LogId, Term};
use ottla_base::sync::Mutex;
use ottla_log::journal::Journal;
use ottla_log::witness::{DirectoryVersion, Lineage, Verdict, Witness};
use tokio::sync::Notify;

use crate::transport::proto::{Evidence, Receipt};
use crate::transport::stamps::Stamps;

/// A broker's [`Witness`], and what of it is durable.
pub struct DirectoryWitness {
    journal: Arc<Journal>,
    flaws: Flaws,
    state: Mutex<State>,
    pub(crate) stamps: Arc<Stamps>,
    /// Notified when the directory turns out to be reverted.
    pub reverted: Notify,
}

struct State {
    witness: Witness,
    /// The durable lineage, which heartbeats carry. Empty until the first write is counted.
    announced: Bytes,
    record: Record,
    run: Run,
    /// The term in which a reverted controller replica may have voted, and the entry that it may have
    /// acknowledged.
    controller_floor: Option<(Term, LogId)>,
}

/// How the journal's copy of the witness relates to the one in memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Record {
    /// There is none, and what peers report does not create one: the cluster may have yet to migrate,
    /// and its old release could not read the journal.
    Absent,
    Current,
    Outdated,
}

/// How far this process has got.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Run {
    /// It has not written to the partitions' logs yet.
    Starting,
    /// A peer's heartbeat has shown that the peer has gone on from an older copy, so it never will.
    MetFork,
    Running,
}

impl DirectoryWitness {
    /// Reads the state of the directory with the id `directory` from its journal.
    pub fn open(journal: &Arc<Journal>, directory: [u8; 16], flaws: Flaws) -> Arc<Self> {
        let stored = journal.witness();
        let stored = stored.filter(|it| it.own.version.directory == directory);
        let state = State {
            announced: (stored.as_ref().map(|it| it.own.to_bytes())).unwrap_or_default(),
            record: stored.as_ref().map_or(Record::Absent, |_| Record::Current),
            witness: stored.map_or_else(|| Witness::new(directory), Arc::unwrap_or_clone),
            run: Run::Starting,
            controller_floor: None,
        };
        Arc::new(Self {
            journal: Arc::clone(journal),
            flaws,
            state: Mutex::new(state),
            stamps: Stamps::new(),
            reverted: Notify::new(),
        })
    }

    /// Reads the state, including changes that are not durable yet.
    pub fn read<T>(&self, read: impl FnOnce(&Witness) -> T) -> T {
        read(&self.state.lock().witness)
    }

    /// Changes the state. Requires cluster version 17.
    pub fn change<T>(&self, change: impl FnOnce(&mut Witness) -> T) -> T {
        let mut state = self.state.lock();
        state.record = Record::Outdated;
        change(&mut state.witness)
    }

    /// Returns whether the state has changed since it was last stored.
    pub fn has_news(&self) -> bool {
        self.state.lock().record == Record::Outdated
    }

    /// Makes the state durable, and announces it from then on. Calls must not overlap.
    ///
    /// # Errors
    /// Fails if the journal is full or has failed.
    pub async fn store(&self) -> io::Result<()> {
        let (witness, is_running) = {
            let mut state = self.state.lock();
            state.record = Record::Current;
            (state.witness.clone(), state.run == Run::Running)
        };
        let run = witness.own.version.run;
        let (lineage, (done, stored)) = (witness.own.to_bytes(), tokio::sync::oneshot::channel());
        let done = Box::new(move |outcome| drop(done.send(outcome)));
        self.journal.put_witness(witness, done);
        let outcome = stored.await.map_err(io::Error::other)?;
        // No later process gets the number of a durable run.
        if is_running && outcome.is_ok() {
            self.stamps.enable(run);
        }

        let mut state = self.state.lock();
        match outcome {
            Ok(()) => state.announced = lineage,
            Err(_) => state.record = Record::Outdated,
        }
        outcome
    }

    /// Returns whether no replica may be opened before a new epoch has begun.
    pub fn is_reverted(&self) -> bool {
        self.read(Witness::is_reverted)
    }

    /// Records that this process may write to its logs from now on.
    pub fn begin_run(&self, time_ms: u64) {
        let mut state = self.state.lock();
        if state.run != Run::MetFork {
            state.witness.begin_run(time_ms);
            (state.record, state.run, state.controller_floor) =
                (Record::Outdated, Run::Running, None);
        }
    }

    /// Returns whether [`Self::begin_run`] has been called.
    pub fn is_running(&self) -> bool {
        self.state.lock().run == Run::Running
    }

    /// Returns whether a heartbeat has shown that the peers have continued without this directory's history.
    pub fn has_met_fork(&self) -> bool {
        self.state.lock().run == Run::MetFork
    }

    /// Lets the controller replica of a reverted directory vote after `term`, for logs that reach `last`.
    pub fn set_controller_floor(&self, term: Term, last: LogId) {
        self.state.lock().controller_floor = Some((term, last));
    }

    /// Returns whether the controller replica has yet to learn what it may have forgotten.
    pub fn is_controller_unsafe(&self) -> bool {
        let state = self.state.lock();
        state.witness.is_reverted() && state.controller_floor.is_none()
    }

    /// Returns whether the controller replica may support a candidate of `term` whose log ends with
    /// `last`.
    pub(crate) fn may_elect_controller(&self, term: Term, last: Option<LogId>) -> bool {
        self.is_above_floor(|voted, floor| term > voted && last.unwrap_or_default() >= floor)
    }

    /// Returns whether the controller replica may acknowledge the entries of the leader of `term`.
    pub(crate) fn may_follow_controller(&self, term: Term) -> bool {
        self.is_above_floor(|voted, _| term >= voted)
    }

    fn is_above_floor(&self, is_above: impl FnOnce(Term, LogId) -> bool) -> bool {
        let state = self.state.lock();
        match state.controller_floor {
            Some((term, last)) => is_above(term, last),
            None => !state.witness.is_reverted(),
        }
    }

    /// Takes what a peer has seen of this directory as evidence, if it is any.
    pub fn hear(&self, seen: DirectoryVersion) {
        self.add_evidence(|witness| witness.hear(seen));
    }

    /// Like [`Self::hear`], with the peer's receipts for this process's append streams.
    pub(crate) fn hear_peer(&self, seen_directory: Bytes, receipts: &[Receipt]) {
        if let Some(seen) = DirectoryVersion::from_bytes(seen_directory) {
            self.hear(seen);
        }
        self.stamps.check(receipts, || self.note_lost_entry());
    }

    /// Returns what this broker has seen of a follower, or `None` before its run has begun.
    pub(crate) fn evidence_about(&self, peer: BrokerId) -> Option<Evidence> {
        let seen = {
            let state = self.state.lock();
            (state.run == Run::Running).then(|| state.witness.seen(peer))?
        };
        Some(Evidence {
            seen_directory: seen.map(DirectoryVersion::to_bytes).unwrap_or_default(),
            receipts: self.stamps.receipts(peer),
        })
    }

    /// Records that a log lacks an entry that it has acknowledged or sent. Before the first run,
    /// the replica only catches up again.
    pub(crate) fn note_lost_entry(&self) {
        let is_recorded = self.state.lock().record != Record::Absent;
        // If another copy is known to have run, that copy may have acknowledged the entry.
        if is_recorded && !self.is_reverted() {
            self.add_evidence(Witness::note_lost_entry);
        }
    }

    fn add_evidence(&self, add: impl FnOnce(&mut Witness)) {
        if self.flaws.has(Flaw::RevertIgnored) {
            return;
        }
        let mut state = self.state.lock();
        let before = state.witness.evidence();
        add(&mut state.witness);
        let evidence = state.witness.evidence();
        if evidence != before {
            state.record = Record::Outdated;
            drop(state);
            self.reverted.notify_one();
        }
    }

    /// Writes to the disk and syncs it, and then drops `guard`.
    pub(crate) fn probe_disk(&self, guard: impl Send + 'static) {
        self.journal.probe(Box::new(move |_| drop(guard)));
    }

    pub(crate) fn announced(&self) -> Bytes {
        self.state.lock().announced.clone()
    }

    /// Records the lineage in a peer's heartbeat. Returns the evidence against it, if there is any.
    pub(crate) fn observe(&self, peer: BrokerId, lineage: Bytes) -> Option<DirectoryVersion> {
        let lineage = Lineage::from_bytes(lineage)?;
        let mut state = self.state.lock();
        let observed = state.witness.observe(peer, &lineage);
        if observed == Ok(true) && state.record == Record::Current {
            state.record = Record::Outdated;
        }
        let seen = observed.err()?;
        // It is too late to tell the peer, so this broker must stay out.
        if state.run != Run::Running && lineage.judge(seen) == Verdict::Forked {
            state.run = Run::MetFork;
            return None;
        }
        Some(seen)
    }
}
