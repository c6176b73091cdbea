//! A broker's node: its Raft groups, its leadership claims and its view of its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{BrokerId, PartitionId, ReplicaId, Term};
use ottla_base::scope::PartitionScope;
use ottla_base::sync::{Mutex, MutexGuard, ReadGuard, RwLock, order};
use ottla_log::disk::Disk;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::awake::AwakeGroups;
use super::cluster_clock::ClusterClock;
use super::election_requests::ElectionRequests;
use super::full_disks::FullDisks;
use super::leases::{CachedLease, LivenessGuard, SharedLiveness};
use super::resync_queue::ResyncQueue;
use super::served::{self, ServingHook};
use super::transfers::TransferHook;
use crate::lag::Lag;
use crate::liveness::{Due, Heartbeat, HeartbeatResponse, Liveness};
use crate::transport::Peers;
use crate::transport::groups::{Groups, ReplicaHandle, ReplicaState, VotePolicy};

/// How often a group that clients keep using is reported to the failure detector.
pub(super) const USE_REPORT_INTERVAL: Duration = Duration::from_secs(8);

/// The terms whose first entry a local replica has applied. The replica may be that term's leader.
#[derive(Default)]
struct BegunTerms {
    terms: BTreeMap<PartitionId, Term>,
    /// The groups in `terms` that may not be claimed.
    unclaimed: BTreeSet<PartitionId>,
}

impl BegunTerms {
    fn remove(&mut self, group: &PartitionId) {
        self.terms.remove(group);
        self.unclaimed.remove(group);
    }
}

/// This broker's view of its peers and of Raft group leadership.
pub struct Node {
    pub(super) me: BrokerId,
    pub(super) flaws: Flaws,
    pub(super) born: Instant,
    liveness: SharedLiveness,
    /// Whether the failure detector has peers. Written under its lock.
    has_peers: AtomicBool,
    /// Whether the cluster is too large for heartbeats between all brokers. Written under that lock.
    is_sparse: AtomicBool,
    pub(super) is_degraded: AtomicBool,
    /// See [`Node::note_cut_off`]. In milliseconds since the start.
    pub(super) cut_off_until: AtomicU64,
    pub(super) disk: OnceLock<Weak<dyn Disk>>,
    pub(super) clock: OnceLock<Arc<ClusterClock>>,
    /// When the last probe of the disk began, and a token that lives until it ends.
    pub(super) disk_probe: Mutex<Option<(Duration, Weak<()>)>>,
    pub(super) clients: OnceLock<Vec<Arc<ottla_net::Accepted>>>,
    pub(super) serving: Mutex<served::Serving, order::Serving>,
    pub(super) hook: OnceLock<ServingHook>,
    pub(super) transfer_hook: OnceLock<Weak<dyn TransferHook>>,
    /// Triggers immediate heartbeats after a new claim or a lost peer connection.
    pub(super) news: Notify,
    /// Makes the node poll the failure detector before its next tick.
    pub(super) wake: Notify,
    pub(super) election_requests: Mutex<ElectionRequests>,
    pub(super) resyncs: ResyncQueue,
    /// The broker's main runtime. `None` in tests that have no runtime.
    pub(super) work: Option<Handle>,
    /// Progress counters that the main runtime and the heartbeat thread use to detect each other's
    /// stalls.
    pub(super) work_turns: AtomicU64,
    pub(super) beat_rounds: AtomicU64,
    began: Mutex<BegunTerms, order::Began>,
    /// The terms in which the local replica started a leadership transfer. openraft rejects further
    /// proposals in them.
    handed_over: Mutex<BTreeMap<PartitionId, Term>>,
    groups: Groups,
    pub(crate) awake: AwakeGroups,
    /// The disk-full status of each broker.
    pub full_disks: FullDisks,
    /// The voters of each group with a local replica, including both sets during joint consensus.
    pub(super) voters: RwLock<BTreeMap<PartitionId, Box<[ReplicaId]>>>,
    pub(super) peers: Arc<Peers>,
    /// When each peer's address was last logged as reaching a broker of another cluster.
    pub(super) foreign_logged_at: Mutex<BTreeMap<BrokerId, Instant>>,
    pub(super) lag: Mutex<Lag, order::Lag>,
    pub(super) suspicions: AtomicU64,
    elections: AtomicU64,
    random: Mutex<StdRng, order::Draws>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node(broker {})", self.me.0)
    }
}

impl Node {
    /// Creates the node of a newly started broker. `seed` determines its boot id and election
    /// jitter.
    #[must_use]
    pub fn new(me: BrokerId, peers: Arc<Peers>, seed: u64, flaws: Flaws) -> Arc<Self> {
        peers.flaws.get_or_init(|| flaws);
        let mut random = StdRng::seed_from_u64(seed);
        let liveness = Liveness::new(me, random.random(), Duration::ZERO).with_flaws(flaws);
        let liveness = SharedLiveness::new(liveness);
        let (groups, began, lag, random) = (
            Groups::default(),
            Mutex::default(),
            Mutex::default(),
            Mutex::new(random),
        );
        let (serving, hook, news, foreign_logged_at) = (
            Mutex::default(),
            OnceLock::new(),
            Notify::new(),
            Mutex::default(),
        );
        let (voters, work) = (RwLock::default(), Handle::try_current().ok());
        let node = Arc::new(Self {
            me,
            flaws,
            born: Instant::now(),
            liveness,
            has_peers: AtomicBool::new(false),
            serving,
            hook,
            transfer_hook: OnceLock::new(),
            news,
            is_sparse: AtomicBool::new(false),
            is_degraded: AtomicBool::new(false),
            cut_off_until: AtomicU64::new(0),
            disk: OnceLock::new(),
            clock: OnceLock::new(),
            disk_probe: Mutex::default(),
            clients: OnceLock::new(),
            wake: Notify::new(),
            election_requests: Mutex::default(),
            resyncs: ResyncQueue::default(),
            work,
            work_turns: AtomicU64::new(0),
            beat_rounds: AtomicU64::new(0),
            handed_over: Mutex::default(),
            awake: AwakeGroups::default(),
            full_disks: FullDisks::default(),
            began,
            groups,
            voters,
            peers,
            foreign_logged_at,
            lag,
            suspicions: AtomicU64::new(0),
            elections: AtomicU64::new(0),
            random,
        });
        let doubting = Arc::downgrade(&node);
        node.peers.on_ended(Box::new(move |peer| {
            doubting
                .upgrade()
                .iter()
                .for_each(|node| node.connection_ended(peer))
        }));
        node
    }

    /// Returns this broker's id.
    #[must_use]
    pub fn me(&self) -> BrokerId {
        self.me
    }

    /// Records a lost connection to a peer. Clients are not directed to the peer until it responds
    /// to a heartbeat.
    fn connection_ended(&self, peer: BrokerId) {
        let now = self.now();
        if self.liveness().connection_ended(peer, now) {
            self.news.notify_one();
        }
    }

    /// Releases the failure detector's lock, and wakes the heartbeat task if it has work.
    pub(super) fn notify_heartbeats(&self, liveness: LivenessGuard<'_>) {
        let has_work = liveness.wants_early_heartbeats();
        drop(liveness);
        if has_work {
            self.news.notify_one();
        }
    }

    /// Returns whether the cluster is so large that idle brokers ask each other for long leases.
    #[must_use]
    pub fn wants_long_leases(&self) -> bool {
        self.is_sparse.load(Ordering::Relaxed)
    }

    /// Starts to grant long leases. The caller must have durably recorded this, so that the next
    /// process calls [`Node::inherit_long_leases`].
    pub fn grant_long_leases(&self) {
        self.liveness().grant_long_promises();
    }

    /// Refuses votes until the long leases that the previous process may have granted have expired,
    /// and returns that time. Must be called before any group is opened.
    pub fn inherit_long_leases(&self) -> Instant {
        self.born + self.liveness().inherit_long_promises()
    }

    /// Announces the stop, and shortens all leases, so that groups fail over quickly afterwards.
    pub fn prepare_to_stop(&self) {
        let mut liveness = self.liveness();
        liveness.prepare_to_stop();
        self.notify_heartbeats(liveness);
    }

    /// Sets the hook that is notified when this broker starts or stops serving a group. Must be
    /// called once. Earlier changes are not reported.
    pub fn on_serving(&self, hook: ServingHook) {
        let _ = self.hook.set(hook);
    }

    /// Returns the current term if the local replica is the group's leader and may serve reads.
    #[must_use]
    pub fn serving(&self, group: PartitionId) -> Option<Term> {
        self.serving_now(&self.read_liveness(), group)
    }

    /// Like [`Node::serving`], but takes no lock while the cached lease is valid. `now` must not be
    /// earlier than the arrival of the request that is being served.
    #[must_use]
    pub fn serving_cached(&self, lease: &CachedLease, now: Instant) -> Option<Term> {
        let now = now.saturating_duration_since(self.born);
        self.liveness.cached_term(lease, now).or_else(|| {
            // A follower has no lease to cache, so it needs no exclusive lock unless the deadline
            // has to be replaced.
            if self.liveness.generation(now).is_some() {
                self.read_liveness().claimed_in(lease.group)?;
            }
            let mut liveness = self.liveness();
            let now = self.now();
            liveness.replace_expired_lease_deadline(now);
            let term = self.serving_now(&liveness, lease.group)?;
            liveness.cache(lease, term, now);
            Some(term)
        })
    }

    /// Returns the lease generation, or `None` if a lease may have expired. If two calls return the
    /// same generation, every group that was served between them is still served in the same term.
    #[must_use]
    pub fn lease_generation(&self, now: Instant) -> Option<u64> {
        let now = now.saturating_duration_since(self.born);
        // A new generation makes fetch sessions read their idle partitions, which marks them as in use.
        let period = match self.is_sparse.load(Ordering::Relaxed) {
            true => now.as_secs() / USE_REPORT_INTERVAL.as_secs(),
            false => 0,
        };
        Some((self.liveness.generation(now)? << 16) + period % (1 << 16))
    }

    pub(super) fn serving_now(&self, liveness: &Liveness, group: PartitionId) -> Option<Term> {
        if self.flaws.has(Flaw::ReadWithoutLease) {
            return liveness.claimed_in(group);
        }
        liveness.serving(group, self.now())
    }

    /// Returns the planted bug, if any.
    #[must_use]
    pub fn flaws(&self) -> Flaws {
        self.flaws
    }

    /// Returns whether a broker has been unresponsive for at least the given duration.
    #[must_use]
    pub fn is_silent_for(&self, broker: BrokerId, at_least: Duration) -> bool {
        let now = self.now();
        self.liveness().is_silent_for(broker, at_least, now)
    }

    /// Returns the time since the last contact with a broker, or `None` if there has been no
    /// contact.
    #[must_use]
    pub fn silence(&self, broker: BrokerId) -> Option<Duration> {
        let now = self.now();
        self.liveness().silence(broker, now)
    }

    /// Returns whether this broker has seen a leader for the group since it started.
    #[must_use]
    pub fn has_seen_leader(&self, group: PartitionId) -> bool {
        self.read_liveness().was_led(group)
    }

    /// Returns the highest term in which a group is known to have had a leader.
    #[must_use]
    pub fn latest_term(&self, group: PartitionId) -> Option<Term> {
        self.read_liveness().latest_term(group)
    }

    /// Forgets the leaders of groups that were deleted or that restart from the first term.
    pub fn forget(&self, groups: &[PartitionId]) {
        let mut liveness = self.liveness();
        groups.iter().for_each(|group| liveness.forget(*group));
    }

    /// Returns the groups in `scope` for which this broker has ever seen a leader.
    #[must_use]
    pub fn groups_with_seen_leader(&self, scope: &PartitionScope) -> Vec<PartitionId> {
        self.liveness().ever_led(scope)
    }

    /// Returns whether a broker is reachable.
    #[must_use]
    pub fn is_alive(&self, broker: BrokerId) -> bool {
        self.read_liveness().is_alive(broker)
    }

    /// Returns whether the brokers of all of a group's voters are reachable.
    pub(crate) fn all_voters_reachable(&self, group: PartitionId) -> bool {
        let voters = self.voters.read().get(&group).cloned();
        voters
            .iter()
            .flatten()
            .all(|voter| self.is_alive(voter.broker))
    }

    /// Returns whether the cluster has other brokers, reachable or not.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.has_peers.load(Ordering::SeqCst)
    }

    /// Returns the peers for which [`Node::is_alive`] holds.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<BrokerId> {
        let liveness = self.read_liveness();
        liveness
            .peers()
            .filter(|peer| liveness.is_alive(*peer))
            .collect()
    }

    /// Returns the peers that are reachable, either directly or according to another broker.
    #[must_use]
    pub fn reported_alive(&self) -> BTreeSet<BrokerId> {
        let now = self.now();
        let liveness = self.read_liveness();
        liveness
            .peers()
            .filter(|peer| liveness.is_reported_alive(*peer, now))
            .collect()
    }

    /// See [`Liveness::reachable_for`].
    #[must_use]
    pub fn reachable_for(&self, peer: BrokerId) -> Option<Duration> {
        let now = self.now();
        self.liveness().reachable_for(peer, now)
    }

    /// Removes a broker that has left the cluster.
    pub fn remove_peer(&self, broker: BrokerId) {
        let mut liveness = self.liveness();
        liveness.remove_peer(broker);
        self.publish_cluster_size(liveness);
        self.peers.remove(broker);
    }

    fn publish_cluster_size(&self, liveness: LivenessGuard<'_>) {
        let had_peers = self.has_peers.swap(liveness.has_peers(), Ordering::SeqCst);
        self.is_sparse
            .store(liveness.is_sparse(), Ordering::Relaxed);
        self.peers.set_closes_idle(liveness.is_sparse());
        self.notify_heartbeats(liveness);
        if !had_peers {
            self.wake.notify_one();
        }
    }

    /// Returns the replicas that are open on this broker.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Returns the links to the other brokers.
    #[must_use]
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub(super) fn now(&self) -> Duration {
        self.born.elapsed()
    }

    pub(super) fn liveness(&self) -> LivenessGuard<'_> {
        self.liveness.lock()
    }

    pub(super) fn read_liveness(&self) -> ReadGuard<'_, Liveness, order::Liveness> {
        self.liveness.read()
    }

    fn began(&self) -> MutexGuard<'_, BegunTerms, order::Began> {
        self.began.lock()
    }

    /// Adds a peer whose inter-broker listener is at `address`.
    ///
    /// # Errors
    /// Fails if `address` is invalid.
    pub fn add_peer(&self, broker: BrokerId, address: &str) -> Result<(), tonic::transport::Error> {
        self.peers.set_address(broker, address)?;
        let now = self.now();
        let mut liveness = self.liveness();
        liveness.add_peer(broker, now);
        self.publish_cluster_size(liveness);
        Ok(())
    }

    /// Registers a newly opened local replica. `order` lists the group's brokers in order of leader
    /// preference.
    pub fn open(
        &self,
        group: PartitionId,
        member: Arc<dyn ReplicaHandle>,
        voters: &[BTreeSet<ReplicaId>],
        order: &[BrokerId],
    ) {
        let mut began = self.began();
        began.remove(&group);
        self.handed_over.lock().remove(&group);
        self.note_voters(group, voters);
        // Register the group with the failure detector before a candidate can request the replica's
        // vote.
        self.liveness()
            .open(group, brokers(voters), order.to_vec(), member.voted());
        self.groups.insert(group, member);
        self.awake.mark_awake(group);
        // A heartbeat that arrived between the steps above found no replica, so check the peers'
        // claims again.
        let mut liveness = self.liveness();
        liveness.recheck_claims(group);
        self.notify_heartbeats(liveness);
    }

    /// Removes a replica that was closed.
    pub fn close(&self, group: PartitionId) {
        self.groups.remove(group);
        self.voters.write().remove(&group);
        let mut began = self.began();
        began.remove(&group);
        self.handed_over.lock().remove(&group);
        self.lag.lock().remove(group);
        self.liveness().close(group);
        drop(began);
        self.refresh(group);
    }

    /// Marks a group as one of `count` newly created groups. See [`Liveness::set_new`].
    pub fn set_new(&self, group: PartitionId, count: usize) {
        self.liveness().set_new(group, count);
    }

    /// See [`Liveness::allow_campaign`].
    pub(crate) fn allow_campaign(&self, group: PartitionId) {
        self.liveness().allow_campaign(group);
    }

    /// Sets a group's voters.
    pub fn set_voters(&self, group: PartitionId, voters: &[BTreeSet<ReplicaId>]) {
        self.note_voters(group, voters);
        self.liveness().set_voters(group, brokers(voters));
    }

    /// Sets a group's brokers in order of leader preference.
    pub fn set_order(&self, group: PartitionId, order: &[BrokerId]) {
        self.liveness().set_order(group, order);
    }

    fn note_voters(&self, group: PartitionId, voters: &[BTreeSet<ReplicaId>]) {
        let all: BTreeSet<ReplicaId> = voters.iter().flatten().copied().collect();
        self.voters.write().insert(group, all.into_iter().collect());
    }

    /// Records that the local replica has applied the first entry of `term`, and claims the group
    /// if it is the leader.
    pub fn began_term(&self, group: PartitionId, term: Term) {
        let mut began = self.began();
        if self
            .handed_over
            .lock()
            .get(&group)
            .is_some_and(|over| term <= *over)
        {
            // This replica started a leadership transfer and would reject every write. A claim
            // would also stop the other brokers from electing a new leader.
            return;
        }
        began.terms.insert(group, term);
        if self.claim(&began, group) {
            drop(began);
            self.refresh(group);
            self.news.notify_one();
        } else {
            began.unclaimed.insert(group);
        }
    }

    /// Claims a group if the local replica is the leader of the term recorded in `began`, and
    /// returns whether it did. The caller keeps `began` locked so that no other thread can withdraw
    /// the claim concurrently.
    fn claim(&self, began: &BegunTerms, group: PartitionId) -> bool {
        let Some(term) = began.terms.get(&group) else {
            return false;
        };
        let leads = || {
            self.groups
                .here(group)
                .is_some_and(|member| leads(&member.standing(), member.replica(), *term))
        };
        if !leads() || !self.may_lead(group, *term) {
            return false;
        }
        self.liveness().claim(group, *term);
        // Check again: the replica may have voted for another candidate since the first check, and
        // a peer's heartbeat may have cleared the failure detector's record of that vote.
        let still = leads();
        if !still {
            self.liveness().withdraw(group);
        }
        still
    }

    /// Withdraws the claim on a group and stops serving it. Must be called before a leadership
    /// transfer.
    pub fn withdraw(&self, group: PartitionId) {
        let mut began = self.began();
        began.remove(&group);
        if let Some(ReplicaState { term, .. }) =
            self.groups.here(group).map(|member| member.standing())
        {
            self.handed_over.lock().insert(group, term);
        }
        self.lag.lock().remove(group);
        self.liveness().withdraw(group);
        drop(began);
        self.refresh(group);
        self.news.notify_one();
    }

    /// Returns a group's leader and its term, based on the heartbeats that this broker receives.
    #[must_use]
    pub fn leader(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        self.read_liveness().leader(group)
    }

    /// Returns the leader to report to clients, including a leader that only another broker can
    /// reach. Returns `None` while the leader may have just failed.
    #[must_use]
    pub fn leader_for_clients(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        // Clients refresh metadata as soon as their leader dies, possibly before this broker has
        // noticed the closed connections.
        self.peers.look_for_ended();
        let now = self.now();
        self.read_liveness().leader_for_clients(group, now)
    }

    /// Returns a value that changes with any group's leader, lease or lagging voters, and with any
    /// broker's reachability. Returns `None` while these may change with time alone.
    #[must_use]
    pub fn leadership_version(&self) -> Option<crate::liveness::LeadershipVersion> {
        self.peers.look_for_ended();
        let now = self.now();
        self.read_liveness().leadership_version(now)
    }

    /// Returns whether a broker is reachable, either directly or according to another broker.
    #[must_use]
    pub fn is_reported_alive(&self, broker: BrokerId) -> bool {
        let now = self.now();
        self.read_liveness().is_reported_alive(broker, now)
    }

    /// Returns whether this broker holds the leader lease for a group and may serve reads.
    #[must_use]
    pub fn has_lease(&self, group: PartitionId) -> bool {
        let now = self.now();
        self.read_liveness().has_lease(group, now)
    }

    pub(crate) fn respond_to_heartbeat(
        &self,
        from: BrokerId,
        heartbeat: Heartbeat,
    ) -> Option<HeartbeatResponse> {
        let vote_of = |group| {
            let state = self.groups.here(group)?.standing();
            state.alive.then_some((state.term, state.voted_for.broker))
        };
        let mut liveness = self.liveness();
        let response = liveness.handle_heartbeat(from, heartbeat, self.now(), vote_of);
        self.notify_heartbeats(liveness);
        response
    }

    /// Returns, for each follower broker, the number of locally led groups in which it lags and its
    /// maximum lag in entries.
    #[must_use]
    pub fn lag(&self) -> BTreeMap<BrokerId, (usize, u64)> {
        self.lag.lock().by_broker()
    }

    /// Returns how many times this broker has suspected a peer of failure, and how many elections
    /// it has started.
    #[must_use]
    pub fn suspicion_and_election_counts(&self) -> (u64, u64) {
        (
            self.suspicions.load(Ordering::Relaxed),
            self.elections.load(Ordering::Relaxed),
        )
    }

    /// Returns the brokers of a group's lagging voters, as reported by the group's leader.
    #[must_use]
    pub fn behind(&self, group: PartitionId) -> Vec<BrokerId> {
        self.read_liveness().behind(group)
    }

    pub(super) fn due(&self) -> Vec<Due> {
        let mut random = self.random.lock();
        self.liveness()
            .due(self.now(), &mut |below| random.random_range(0..below))
    }

    /// Runs a due election or Raft heartbeat in a separate task, so that a stuck core cannot block
    /// other groups.
    pub(super) fn act(&self, due: Due) {
        let (Due::Elect(group) | Due::Heartbeat(group)) = due;
        let Some(member) = self.groups.here(group) else {
            return;
        };
        match due {
            Due::Elect(_) if self.flaws.has(Flaw::LeaderOnRecord) && member.standing().elected => {}
            Due::Elect(_) => {
                self.elections.fetch_add(1, Ordering::Relaxed);
                let over = self.expired_lease_term(group, &*member);
                drop(tokio::spawn(async move { member.elect(over).await }));
            }
            Due::Heartbeat(_) => drop(tokio::spawn(async move { member.heartbeat().await })),
        }
    }

    /// Returns the local replica of a claimed group. Withdraws the claim instead if the replica has
    /// stopped or lost leadership.
    pub(super) fn confirm_claim(&self, group: PartitionId) -> Option<Arc<dyn ReplicaHandle>> {
        let term = self.liveness().claimed_in(group)?;
        let replica = self.groups.here(group);
        let replica = replica
            .filter(|it| leads(&it.standing(), it.replica(), term) && self.may_lead(group, term));
        if replica.is_none() {
            self.liveness().withdraw(group);
            self.began().unclaimed.insert(group);
        }
        replica
    }

    /// Claims the groups whose local replica has become the leader since its term's first entry was
    /// applied.
    pub(super) fn claim_begun(&self) {
        let mut began = self.began();
        let mut claimed = Vec::new();
        for group in std::mem::take(&mut began.unclaimed) {
            let Some(term) = began.terms.get(&group).copied() else {
                continue;
            };
            if self.claim(&began, group) {
                claimed.push(group);
            } else if self.cannot_lead(group, term) {
                began.remove(&group);
            } else {
                began.unclaimed.insert(group);
            }
        }
        drop(began);
        claimed.into_iter().for_each(|group| self.refresh(group));
    }

    /// Returns whether the local replica can no longer become the group's leader in `term`.
    fn cannot_lead(&self, group: PartitionId, term: Term) -> bool {
        self.groups.here(group).is_some_and(|member| {
            let standing = member.standing();
            let another = standing.elected && standing.voted_for != member.replica();
            standing.term > term || (standing.term == term && another)
        })
    }

    /// Sets the hook for leadership transfers. Must be called once.
    pub fn on_transfer(&self, hook: Weak<dyn TransferHook>) {
        let _ = self.transfer_hook.set(hook);
    }

    /// Returns the hook for leadership transfers.
    #[must_use]
    pub fn transfer_hook(&self) -> Option<Arc<dyn TransferHook>> {
        self.transfer_hook.get()?.upgrade()
    }
}

fn leads(standing: &ReplicaState, me: ReplicaId, term: Term) -> bool {
    standing.alive && standing.elected && standing.voted_for == me && standing.term == term
}

fn brokers(voters: &[BTreeSet<ReplicaId>]) -> Vec<BTreeSet<BrokerId>> {
    voters
        .iter()
        .map(|set| set.iter().map(|replica| replica.broker).collect())
        .collect()
}
