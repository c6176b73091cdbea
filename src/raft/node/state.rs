//! A broker's node: its groups, its claims on them, and the loop that acts on the failure detector.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::awake::Awake;
use super::full_disks::FullDisks;
use super::served::{self, ServingHook};
use super::watchdog::Watchdog;
use crate::flaws::{Flaw, Flaws};
use crate::ids::{BrokerId, PartitionId, ReplicaId, Term};
use crate::machine::controller::Scope;
use crate::raft::lag::Lag;
use crate::raft::liveness::{Ack, BEAT_EVERY, Beat, Due, Lagging, Liveness, Reached};
use crate::raft::transport::Peers;
use crate::raft::transport::groups::{Groups, ReplicaHandle, ReplicaState};
use crate::sync::{Mutex, MutexGuard, end_broker_on_panic, order};

/// How often the time is looked at while some group has no leader.
const ORPHANS_EVERY: Duration = Duration::from_millis(10);

/// How often a broker without peers looks at its groups: no other one could lead them.
const LOOK_WITHOUT_PEERS: Duration = Duration::from_secs(1);
/// One look in this many checks the claimed groups: whether their replicas still lead, and which followers are behind.
const CLAIMS_EVERY: u32 = 5;

/// This broker among the others.
pub struct Node {
    pub(super) me: BrokerId,
    pub(super) flaws: Flaws,
    born: Instant,
    liveness: Mutex<Liveness, order::Liveness>,
    pub(super) serving: Mutex<served::Serving, order::Serving>,
    pub(super) hook: OnceLock<ServingHook>,
    /// A claim is new, or a peer in doubt: beats are sent at once.
    pub(super) news: Notify,
    /// The first peer was added.
    first_peer: Notify,
    /// The runtime of the broker's work; none in tests that have no runtime.
    pub(super) work: Option<Handle>,
    /// Turns of the broker's work and of its beats: each side checks by the other's count that it goes on.
    pub(super) work_turns: AtomicU64,
    pub(super) beat_rounds: AtomicU64,
    /// Whether a task is queued that looks at the groups which wait for an ack.
    pub(super) looks_at_pending: AtomicBool,
    /// Groups whose replica here has applied the first entry of a term, with that term: the replica may lead in it.
    began: Mutex<BTreeMap<PartitionId, Term>, order::Began>,
    /// Terms in which the replica here was asked to hand over: openraft takes no proposals in them any more.
    handed_over: Mutex<BTreeMap<PartitionId, Term>>,
    groups: Groups,
    pub(in crate::raft) awake: Awake,
    pub(crate) full_disks: FullDisks,
    /// The voters of groups that have a replica here, both sets while they change.
    pub(super) voters: Mutex<BTreeMap<PartitionId, BTreeSet<ReplicaId>>>,
    pub(super) peers: Arc<Peers>,
    /// When it was last logged that a broker of another cluster answers at a peer's address.
    pub(super) strangers: Mutex<BTreeMap<BrokerId, Instant>>,
    lag: Mutex<Lag, order::Lag>,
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
    /// Creates the node of a broker that has just started. `seed` decides its boot id and when it stands for election.
    #[must_use]
    pub fn new(me: BrokerId, peers: Arc<Peers>, seed: u64, flaws: Flaws) -> Arc<Self> {
        peers.flaws.get_or_init(|| flaws);
        let mut random = StdRng::seed_from_u64(seed);
        let liveness = Mutex::new(Liveness::new(me, random.random(), Duration::ZERO));
        let (groups, began, lag, random) = (Groups::default(), Mutex::default(), Mutex::default(), Mutex::new(random));
        let (serving, hook, news, strangers) = (Mutex::default(), OnceLock::new(), Notify::new(), Mutex::default());
        let (voters, work) = (Mutex::default(), Handle::try_current().ok());
        let node = Arc::new(Self {
            me,
            flaws,
            born: Instant::now(),
            liveness,
            serving,
            hook,
            news,
            first_peer: Notify::new(),
            work,
            work_turns: AtomicU64::new(0),
            beat_rounds: AtomicU64::new(0),
            looks_at_pending: AtomicBool::new(false),
            handed_over: Mutex::default(),
            awake: Awake::default(),
            full_disks: FullDisks::default(),
            began,
            groups,
            voters,
            peers,
            strangers,
            lag,
            suspicions: AtomicU64::new(0),
            elections: AtomicU64::new(0),
            random,
        });
        let doubting = Arc::downgrade(&node);
        node.peers
            .on_ended(Box::new(move |peer| doubting.upgrade().iter().for_each(|node| node.connection_ended(peer))));
        node
    }

    /// This broker.
    #[must_use]
    pub fn me(&self) -> BrokerId {
        self.me
    }

    /// Notes that a connection to a peer has ended. Until it answers the next beat, no client is sent there.
    fn connection_ended(&self, peer: BrokerId) {
        let now = self.now();
        if self.liveness().connection_ended(peer, now) {
            self.news.notify_one();
        }
    }

    /// Sets the hook that is told what is served here. To be called once: nothing is told before.
    pub fn on_serving(&self, hook: ServingHook) {
        let _ = self.hook.set(hook);
    }

    /// The term in which the replica here leads its group and may serve reads now.
    #[must_use]
    pub fn serving(&self, group: PartitionId) -> Option<Term> {
        self.serving_now(&self.liveness(), group)
    }

    pub(super) fn serving_now(&self, liveness: &Liveness, group: PartitionId) -> Option<Term> {
        if self.flaws.has(Flaw::ReadWithoutLease) {
            return liveness.claimed_in(group);
        }
        liveness.serving(group, self.now())
    }

    /// The bug that is planted, if one is.
    #[must_use]
    pub fn flaws(&self) -> Flaws {
        self.flaws
    }

    /// Whether a broker has been silent for at least this long.
    #[must_use]
    pub fn is_silent_for(&self, broker: BrokerId, at_least: Duration) -> bool {
        let now = self.now();
        self.liveness().is_silent_for(broker, at_least, now)
    }

    /// How long ago a broker was last heard; none if it never was.
    #[must_use]
    pub fn silence(&self, broker: BrokerId) -> Option<Duration> {
        let now = self.now();
        self.liveness().silence(broker, now)
    }

    /// Whether a group was heard to have a leader since this broker has started.
    #[must_use]
    pub fn was_led(&self, group: PartitionId) -> bool {
        self.liveness().was_led(group)
    }

    /// Forgets the leaders of groups that were deleted, or that begin again with the first term.
    pub fn forget(&self, groups: &[PartitionId]) {
        let mut liveness = self.liveness();
        groups.iter().for_each(|group| liveness.forget(*group));
    }

    /// Returns the groups of a scope that were ever heard to have a leader.
    #[must_use]
    pub fn ever_led(&self, scope: &Scope) -> Vec<PartitionId> {
        self.liveness().ever_led(scope)
    }

    /// Whether a broker is heard.
    #[must_use]
    pub fn is_alive(&self, broker: BrokerId) -> bool {
        self.liveness().is_alive(broker)
    }

    /// Whether the brokers of all voters of a group are heard.
    pub(in crate::raft) fn hears_all_voters(&self, group: PartitionId) -> bool {
        let voters = self.voters.lock().get(&group).cloned();
        voters.iter().flatten().all(|voter| self.is_alive(voter.broker))
    }

    /// Whether the cluster has other brokers, heard or not.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.liveness().peers().next().is_some()
    }

    /// The other brokers that are heard.
    #[must_use]
    pub fn alive(&self) -> BTreeSet<BrokerId> {
        let liveness = self.liveness();
        liveness.peers().filter(|peer| liveness.is_alive(*peer)).collect()
    }

    /// The other brokers that are heard, by this one or by a third that reports it.
    #[must_use]
    pub fn heard_of(&self) -> BTreeSet<BrokerId> {
        let now = self.now();
        let liveness = self.liveness();
        liveness.peers().filter(|peer| liveness.is_heard_of(*peer, now)).collect()
    }

    /// For how long a peer has been heard without a restart or a break.
    #[must_use]
    pub fn heard_for(&self, peer: BrokerId) -> Option<Duration> {
        let now = self.now();
        self.liveness().heard_for(peer, now)
    }

    /// Removes a broker that has left the cluster.
    pub fn remove_peer(&self, broker: BrokerId) {
        self.liveness().remove_peer(broker);
        self.peers.remove(broker);
    }

    /// The replicas of this broker.
    #[must_use]
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    /// The links to the other brokers.
    #[must_use]
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub(super) fn now(&self) -> Duration {
        self.born.elapsed()
    }

    pub(super) fn liveness(&self) -> MutexGuard<'_, Liveness, order::Liveness> {
        self.liveness.lock()
    }

    fn began(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Term>, order::Began> {
        self.began.lock()
    }

    /// Adds a broker of the cluster, which listens at `address` for its peers.
    ///
    /// # Errors
    /// If `address` is none.
    pub fn add_peer(&self, broker: BrokerId, address: &str) -> Result<(), tonic::transport::Error> {
        self.peers.set_address(broker, address)?;
        let now = self.now();
        let was_alone = {
            let mut liveness = self.liveness();
            let was_alone = liveness.peers().next().is_none();
            liveness.add_peer(broker, now);
            was_alone
        };
        if was_alone {
            self.first_peer.notify_one();
            self.news.notify_one();
        }
        Ok(())
    }

    /// Adds a replica that was opened here. `order`: the brokers that should lead its group, the preferred one first.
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
        // Before a candidate can ask it for a vote.
        self.liveness().open(group, brokers(voters), order.to_vec(), member.voted());
        self.groups.insert(group, member);
        self.awake.wakes(group);
        // A peer's beat that came in between has found no replica here.
        self.liveness().look_again();
    }

    /// Removes a replica that was closed.
    pub fn close(&self, group: PartitionId) {
        self.groups.remove(group);
        self.voters.lock().remove(&group);
        let mut began = self.began();
        began.remove(&group);
        self.handed_over.lock().remove(&group);
        self.liveness().close(group);
        drop(began);
        self.refresh(group);
    }

    /// See [`Liveness::set_new`].
    pub fn set_new(&self, group: PartitionId, count: usize) {
        self.liveness().set_new(group, count);
    }

    /// Sets a group's voters.
    pub fn set_voters(&self, group: PartitionId, voters: &[BTreeSet<ReplicaId>]) {
        self.note_voters(group, voters);
        self.liveness().set_voters(group, brokers(voters));
    }

    /// Sets the brokers that should lead a group, the preferred leader first.
    pub fn set_order(&self, group: PartitionId, order: &[BrokerId]) {
        self.liveness().set_order(group, order);
    }

    fn note_voters(&self, group: PartitionId, voters: &[BTreeSet<ReplicaId>]) {
        let all = voters.iter().flatten().copied().collect();
        self.voters.lock().insert(group, all);
    }

    /// Notes that the replica here has applied the first entry of a term. Claims the group if it leads in that term.
    pub fn began_term(&self, group: PartitionId, term: Term) {
        let mut began = self.began();
        if self.handed_over.lock().get(&group).is_some_and(|over| term <= *over) {
            // The others elect no leader while one claims the group, and this one would refuse every write.
            return;
        }
        began.insert(group, term);
        if self.claim(&began, group) {
            drop(began);
            self.refresh(group);
            self.news.notify_one();
        }
    }

    /// Claims a group if its replica here leads in the term that it has begun, and returns whether it does. `began`
    /// stays locked, so that no other thread withdraws the claim meanwhile.
    fn claim(&self, began: &BTreeMap<PartitionId, Term>, group: PartitionId) -> bool {
        let Some(term) = began.get(&group) else { return false };
        let leads = || self.groups.here(group).is_some_and(|member| leads(&member.standing(), member.replica(), *term));
        if !leads() {
            return false;
        }
        self.liveness().claim(group, *term);
        // It may have voted for another candidate since the check, and a peer's beat may have dropped the note of that.
        let still = leads();
        if !still {
            self.liveness().withdraw(group);
        }
        still
    }

    /// Withdraws the claim of a group, before another replica is asked to lead: nothing is served from now on.
    pub fn withdraw(&self, group: PartitionId) {
        let mut began = self.began();
        began.remove(&group);
        if let Some(ReplicaState { term, .. }) = self.groups.here(group).map(|member| member.standing()) {
            self.handed_over.lock().insert(group, term);
        }
        self.liveness().withdraw(group);
        drop(began);
        self.refresh(group);
    }

    /// The leader of a group and its term, as far as this broker hears.
    #[must_use]
    pub fn leader(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        self.liveness().leader(group)
    }

    /// The leader that clients are told, also if only a third broker hears it. None while it may just have died.
    #[must_use]
    pub fn told_leader(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        // A client asks at once when its leader dies: perhaps before this broker has read that connections ended.
        self.peers.look_for_ended();
        let now = self.now();
        self.liveness().told_leader(group, now)
    }

    /// Whether a broker is heard, by this one or by a third that reports it.
    #[must_use]
    pub fn is_heard_of(&self, broker: BrokerId) -> bool {
        let now = self.now();
        self.liveness().is_heard_of(broker, now)
    }

    /// Whether this broker may serve reads of a group that it leads.
    #[must_use]
    pub fn has_lease(&self, group: PartitionId) -> bool {
        let now = self.now();
        self.liveness().has_lease(group, now)
    }

    /// Takes a peer's beat, and returns the ack.
    #[must_use]
    pub fn heard(&self, from: BrokerId, beat: Beat) -> Option<Ack> {
        let stands = |group| {
            let standing = self.groups.here(group)?.standing();
            standing.alive.then_some((standing.term, standing.voted_for.broker))
        };
        let now = self.now();
        self.liveness().heard(from, beat, now, stands)
    }

    /// Sends beats and stands for elections until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let beats = self.peers.beats().unwrap_or_else(Handle::current);
        // Ends with this future.
        let mut sender = JoinSet::new();
        sender.spawn_on(end_broker_on_panic("the beats", Arc::clone(&self).send_beats()), &beats);
        let (mut next_look, mut count, mut heard) = (Instant::now(), 0u32, BTreeMap::new());
        let mut turns = Watchdog::default();
        loop {
            let is_look = Instant::now() >= next_look;
            self.turn(&mut turns, is_look);
            if is_look {
                next_look = Instant::now() + if self.has_peers() { BEAT_EVERY } else { LOOK_WITHOUT_PEERS };
                if count.is_multiple_of(CLAIMS_EVERY) {
                    self.look_behind(&self.check_claims());
                }
                self.claim_begun();
                self.refresh_all();
                self.say_who_is_heard(&mut heard);
                count = count.wrapping_add(1);
            }
            let (due, has_orphans) = self.due();
            for due in due {
                self.act(due);
            }
            let wake = if has_orphans { next_look.min(Instant::now() + ORPHANS_EVERY) } else { next_look };
            let suspects_at = self.liveness().suspects_at().map(|at| self.born + at);
            let wake = suspects_at.map_or(wake, |at| wake.min(at));
            if tokio::time::timeout_at(wake, self.first_peer.notified()).await.is_ok() {
                next_look = Instant::now();
            }
        }
    }

    /// Finds the followers that are behind in groups led here, for the next beats.
    fn look_behind(&self, members: &[(PartitionId, Arc<dyn ReplicaHandle>)]) {
        if !self.has_peers() && self.behind_here().is_empty() {
            return;
        }
        let behind = {
            let mut lag = self.lag.lock();
            lag.look(members.iter().map(|(group, member)| (*group, &**member)));
            lag.behind()
        };
        self.liveness().set_behind(behind);
    }

    /// Returns in how many groups led here each broker is behind, and how many entries it lacks in the worst one.
    #[must_use]
    pub fn lag(&self) -> BTreeMap<BrokerId, (usize, u64)> {
        self.lag.lock().by_broker()
    }

    /// The groups led here in which voters are behind, each with their brokers.
    #[must_use]
    pub fn behind_here(&self) -> Lagging {
        self.lag.lock().behind()
    }

    /// How often this broker has suspected another, and how often it has stood for election.
    #[must_use]
    pub fn counted(&self) -> (u64, u64) {
        (self.suspicions.load(Ordering::Relaxed), self.elections.load(Ordering::Relaxed))
    }

    /// The brokers of a group's voters that are behind, as its leader says.
    #[must_use]
    pub fn behind(&self, group: PartitionId) -> Vec<BrokerId> {
        self.liveness().behind(group)
    }

    pub(super) fn due(&self) -> (Vec<Due>, bool) {
        let now = self.now();
        let mut random = self.random.lock();
        let mut liveness = self.liveness();
        let due = liveness.due(now, &mut |below| random.random_range(0..below));
        (due, liveness.has_orphans())
    }

    /// Does what is due in a task of its own: a core that is stuck must not hold up the rest.
    fn act(&self, due: Due) {
        let (Due::Elect(group) | Due::Heartbeat(group)) = due;
        let Some(member) = self.groups.here(group) else { return };
        match due {
            Due::Elect(_) if self.flaws.has(Flaw::LeaderOnRecord) && member.standing().elected => {}
            Due::Elect(_) => {
                self.elections.fetch_add(1, Ordering::Relaxed);
                let over = self.over(group, &*member);
                drop(tokio::spawn(async move { member.elect(over).await }));
            }
            Due::Heartbeat(_) => drop(tokio::spawn(async move { member.heartbeat().await })),
        }
    }

    /// Withdraws claims whose replica has stopped or does not lead. Returns the others that are awake.
    fn check_claims(&self) -> Vec<(PartitionId, Arc<dyn ReplicaHandle>)> {
        let mut led = Vec::new();
        for group in self.awake.next_look() {
            let Some(term) = self.liveness().claimed_in(group) else { continue };
            match self.groups.here(group).filter(|member| leads(&member.standing(), member.replica(), term)) {
                Some(member) => led.push((group, member)),
                None => self.liveness().withdraw(group),
            }
        }
        led
    }

    /// Claims groups whose replica leads by now.
    fn claim_begun(&self) {
        let mut began = self.began();
        let unclaimed: Vec<PartitionId> = {
            let liveness = self.liveness();
            // Only groups that have begun a term are claimed. At rest all of them are, and need no search.
            if began.len() == liveness.claims_count() {
                return;
            }
            began.keys().filter(|group| !liveness.claims(**group)).copied().collect()
        };
        let (mut claimed, mut over) = (Vec::new(), BTreeSet::new());
        for group in unclaimed {
            if self.claim(&began, group) {
                claimed.push(group);
            } else if self.cannot_lead(group, began[&group]) {
                over.insert(group);
            }
        }
        began.retain(|group, _| !over.contains(group));
        drop(began);
        claimed.into_iter().for_each(|group| self.refresh(group));
    }

    /// Whether the replica here can never lead its group in `term` any more.
    fn cannot_lead(&self, group: PartitionId, term: Term) -> bool {
        self.groups.here(group).is_some_and(|member| {
            let standing = member.standing();
            let another = standing.elected && standing.voted_for != member.replica();
            standing.term > term || (standing.term == term && another)
        })
    }

    /// Sends a peer that can be reached again what its replicas lack in groups led here.
    pub(super) fn reach(&self, peer: BrokerId, reached: Reached) {
        let mut groups: BTreeSet<PartitionId> = reached.opened.into_iter().collect();
        if reached.is_back {
            let led = self.liveness().claimed_of(false, 1, 0);
            let lacks = |group: &PartitionId| self.groups.here(*group).is_some_and(|member| member.lacks(peer));
            // The peer may not know that the controller's last entry is committed, and every broker acts on it.
            let hears = |group: &PartitionId| *group == PartitionId::CONTROLLER || lacks(group);
            groups.extend(led.into_iter().map(|(group, _)| group).filter(hears));
        }
        groups.into_iter().for_each(|group| self.act(Due::Heartbeat(group)));
    }
}

fn leads(standing: &ReplicaState, me: ReplicaId, term: Term) -> bool {
    standing.alive && standing.elected && standing.voted_for == me && standing.term == term
}

fn brokers(voters: &[BTreeSet<ReplicaId>]) -> Vec<BTreeSet<BrokerId>> {
    voters.iter().map(|set| set.iter().map(|replica| replica.broker).collect()).collect()
}
