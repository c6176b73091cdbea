//! The sequence of member events and broker faults in a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::group_set::{Group, GroupSet};
use super::member::{Kind, Member, Order, Spec, Status, offsets};
use super::{
    GroupContext, INSTANCE, MEMBERLESS, REST_TIME_MAX, Rng, SESSION, TOPIC, classic, others,
    partitions, streams,
};
use crate::sim_broker::FaultAt;
use crate::workload::{self, IdempotentProducer};

/// How many batches are produced to each partition, spread over the run.
const BATCHES: usize = 60;
/// The poll interval while waiting for a condition.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
/// A fault triggers within this many disk operations, which is about the length of a rebalance.
const OPERATIONS_MAX: u64 = 40;
/// The leader of a new generation submits the assignments within about this many disk operations.
const OPERATIONS_OF_SHARING: u64 = 12;
/// The number of broker faults in each churn phase.
const CHURN_STRIKES: [usize; 2] = [3, 2];
/// Simulated time within which a planned fault must strike.
const STRIKE_TIME_MAX: Duration = Duration::from_secs(3);

/// An event during churn. Each churn phase includes every event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChurnEvent {
    /// A member crashes. In a streams group, its whole process does.
    Crash,
    Leave,
    /// The member is silent for longer than its session, so that it is removed, and commits when it
    /// wakes up.
    Sleep,
    /// The member is silent for less than its session, or rejoins under the id that its coordinator
    /// still knows.
    Nap,
    /// A static member restarts at once.
    Restart,
    /// A second instance of a static member starts while the first is still running.
    Double,
    /// An administrator removes a static member. In a streams group, it leaves for good.
    Kick,
    Join,
    /// The coordinators cannot commit for a while.
    Refuse,
}

const EVENTS: [ChurnEvent; 9] = [
    ChurnEvent::Crash,
    ChurnEvent::Leave,
    ChurnEvent::Sleep,
    ChurnEvent::Nap,
    ChurnEvent::Restart,
    ChurnEvent::Double,
    ChurnEvent::Kick,
    ChurnEvent::Join,
    ChurnEvent::Refuse,
];

/// A broker or member event that must not cause a rebalance.
#[derive(Clone, Copy, Debug)]
enum QuietEvent {
    Power,
    Kill,
    Stop,
    Refuse,
    /// A member is silent for less than its session.
    Nap,
    Restart,
    /// A static member restarts, and the broker too.
    RestartOfBoth,
}

const CALM: [QuietEvent; 7] = [
    QuietEvent::Power,
    QuietEvent::Kill,
    QuietEvent::Stop,
    QuietEvent::Refuse,
    QuietEvent::Nap,
    QuietEvent::Restart,
    QuietEvent::RestartOfBoth,
];

/// The expected counts of a complete run: triggered faults, churn events, and checks in which all
/// groups kept their generations.
pub const STRUCK: usize = CHURN_STRIKES[0] + CHURN_STRIKES[1] + 4;
pub const HAPPENED: usize = 2 * EVENTS.len();
pub const KEPT: usize = CALM.len();

pub type Resting = BTreeMap<&'static str, Rest>;

/// The state of a stable group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rest {
    /// The generation, or the epoch of every member.
    generation: i32,
    /// The group's own epoch, in the consumer protocol.
    epoch: Option<i32>,
    shares: Shares,
}

/// The partitions of each member.
type Shares = BTreeMap<String, BTreeSet<i32>>;

/// Generates a member id, for protocols in which the client does so. A static member's id starts
/// with its instance id.
fn member_id(instance: Option<&str>, seed: u64, born: usize) -> String {
    let mut rng = Rng(seed ^ (born as u64).rotate_left(32));
    let mut hex = |digits: usize| {
        (0..digits)
            .map(|_| format!("{:x}", rng.below(16)))
            .collect::<String>()
    };
    let uuid = [8, 4, 4, 4, 12].map(&mut hex).join("-");
    instance.map_or_else(|| uuid.clone(), |instance| format!("{instance}-{uuid}"))
}

/// A violation that ends the run.
pub struct Broken(pub String);

/// Runs the events of one run, and keeps its members.
pub struct Scenario {
    stage: GroupContext,
    seed: u64,
    cast: GroupSet,
    rng: Rng,
    members: Vec<Member>,
    born: usize,
}

impl Scenario {
    pub fn new(stage: &GroupContext, cast: GroupSet, seed: u64) -> Self {
        let rng = Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x67_726f_7570);
        Self {
            stage: stage.clone(),
            seed,
            cast,
            rng,
            members: Vec::new(),
            born: 0,
        }
    }

    /// Runs all phases and records any violations.
    pub async fn play(mut self) {
        workload::create_topic(&self.stage.wire, TOPIC).await;
        let (mut producers, mut others) = (JoinSet::new(), JoinSet::new());
        // The members of a streams group read no records.
        for partition in (0..TOPIC.partitions).filter(|_| self.cast != GroupSet::Streams) {
            let (name, rest) = (format!("p{partition}"), Duration::from_millis(100));
            let producer = IdempotentProducer {
                name,
                topic: TOPIC,
                partition,
                batches: BATCHES,
                value_bytes: 100,
                rest,
                is_uneven: false,
            };
            producers.spawn(producer.run(self.stage.wire.clone()));
        }
        for group in self
            .groups()
            .iter()
            .map(|group| group.name)
            .chain([MEMBERLESS])
        {
            others.spawn(others::observe(self.stage.clone(), group));
            if !GroupSet::is_classic(group) {
                others.spawn(others::watch(self.stage.clone(), group));
            }
        }
        for n in 0..2 {
            others.spawn(others::commit_alone(
                self.stage.clone(),
                format!("alone-{n}"),
                self.rng.below(u64::MAX),
            ));
        }
        if let Err(Broken(what)) = self.acts(&mut producers).await {
            self.stage.log.lock().wrong(what);
        }
        self.members.iter().for_each(Member::crash);
        others.shutdown().await;
        producers.join_all().await;
        workload::read_all(&self.stage.wire, TOPIC).await;
    }

    /// Configures the groups, starts their members and waits until every group is stable.
    ///
    /// # Errors
    /// Fails if a group does not stabilize.
    pub async fn start(&mut self) -> Result<Resting, Broken> {
        for group in self.groups() {
            if GroupSet::is_streams(group.name) {
                streams::configure(&self.stage, group.name).await;
            }
        }
        self.settle().await
    }

    /// Starts missing members and waits until every group is stable.
    ///
    /// # Errors
    /// Fails if a group does not stabilize.
    pub async fn settle(&mut self) -> Result<Resting, Broken> {
        self.fill_up();
        self.come_to_rest().await
    }

    /// Applies a random event to a member, then waits for a random time.
    pub async fn happen_to_a_member(&mut self) {
        let events = EVENTS.len() as u64 - 1;
        // The last event is about the coordinators, not about a member.
        let event = EVENTS[usize::try_from(self.rng.below(events)).expect("small")];
        self.happen(event).await;
        tokio::time::sleep(self.rng.between(100, 700)).await;
    }

    /// Waits until every group is stable, and checks that no group has rebalanced since `before`.
    ///
    /// # Errors
    /// Fails if a group does not stabilize in its previous state, or if a member was fenced.
    pub async fn must_rest_as(
        &mut self,
        before: &Resting,
        fenced_before: usize,
        what: &str,
    ) -> Result<(), Broken> {
        let after = self.come_to_rest().await?;
        if after != *before {
            return Err(Broken(format!(
                "needless-rebalance: {what}: {before:?} became {after:?}"
            )));
        }
        let fenced = self.stage.log.lock().fenced;
        if fenced != fenced_before {
            return Err(Broken(format!(
                "needless-rebalance: {what}: {} members were fenced",
                fenced - fenced_before
            )));
        }
        self.stage.log.lock().kept += 1;
        Ok(())
    }

    /// Crashes all members.
    pub fn end(&self) {
        self.members.iter().for_each(Member::crash);
    }

    async fn acts(&mut self, producers: &mut JoinSet<()>) -> Result<(), Broken> {
        self.start().await?;
        self.churn(CHURN_STRIKES[0]).await?;
        let resting = self.come_to_rest().await?;
        self.quiet(&resting).await?;
        self.churn(CHURN_STRIKES[1]).await?;
        self.come_to_rest().await?;
        self.vanish();
        self.come_to_rest().await?;
        if self.cast == GroupSet::Streams {
            return Ok(());
        }
        while producers.join_next().await.is_some() {}
        self.read_to_the_end().await
    }

    // ---- Members ----

    const fn groups(&self) -> &'static [Group] {
        self.cast.groups()
    }

    /// Starts a member with a protocol that its group has.
    fn spawn(&mut self, group: &'static str, instance: Option<String>) {
        let (one, other) = self.kinds(group, instance.is_some());
        let kind = if self.born.is_multiple_of(2) {
            one
        } else {
            other.unwrap_or(one)
        };
        self.spawn_as(group, instance, kind);
    }

    fn kinds(&self, group: &'static str, is_static: bool) -> (Kind, Option<Kind>) {
        let join = if is_static { [5, 9] } else { [3, 9] }[(self.born + 1) % 2];
        let found = self
            .groups()
            .iter()
            .find(|known| known.name == group)
            .expect("it is in the cast");
        found.speaks.kinds(Kind::Classic { join })
    }

    fn spawn_as(&mut self, group: &'static str, instance: Option<String>, kind: Kind) {
        self.born += 1;
        // A static member returns to its process.
        let number = instance.as_ref().map_or(self.born, |instance| {
            instance[INSTANCE.len()..].parse().expect("a number")
        });
        let spec = Spec {
            group,
            name: format!("client-{}", self.born),
            id: member_id(instance.as_deref(), self.seed, self.born),
            process: i32::try_from(number % streams::PROCESSES).expect("few"),
            instance,
            kind,
            commits_every: self.rng.between(30, 150) * self.stage.slowdown,
            thinks: self.rng.between(0, 100),
        };
        self.members.push(Member::spawn(&self.stage, spec));
    }

    fn live(&self, group: &'static str) -> impl Iterator<Item = (&Member, Status)> {
        let of_group = self
            .members
            .iter()
            .filter(move |member| member.spec.group == group);
        of_group
            .map(|member| (member, member.status()))
            .filter(|(_, status)| !status.gone)
    }

    /// Starts members until every group has at least its initial size.
    fn fill_up(&mut self) {
        for Group {
            name: group,
            static_members,
            ..
        } in self.groups().iter().copied()
        {
            for n in 0..static_members {
                let instance = format!("{INSTANCE}{n}");
                if !self
                    .live(group)
                    .any(|(member, _)| member.spec.instance.as_ref() == Some(&instance))
                {
                    self.spawn(group, Some(instance));
                }
            }
            while self.live(group).count() < self.cast.members() {
                self.spawn(group, None);
            }
            let (one, other) = self.kinds(group, false);
            for kind in [Some(one), other].into_iter().flatten() {
                if !self
                    .live(group)
                    .any(|(member, _)| member.spec.kind.is_as(kind))
                {
                    self.spawn_as(group, None, kind);
                }
            }
        }
    }

    /// Picks a random live member that is static or dynamic, as `is_static` specifies.
    fn pick(&mut self, is_static: bool) -> usize {
        let fitting = |members: &[Member]| {
            let fits = |member: &Member| {
                member.spec.instance.is_some() == is_static && !member.status().gone
            };
            (0..members.len())
                .filter(|at| fits(&members[*at]))
                .collect::<Vec<usize>>()
        };
        if fitting(&self.members).is_empty() {
            self.fill_up();
        }
        // Second instances of static members can fill a group.
        if fitting(&self.members).is_empty() {
            self.spawn(self.groups()[0].name, None);
        }
        let fitting = fitting(&self.members);
        fitting[usize::try_from(self.rng.below(fitting.len() as u64)).expect("few")]
    }

    async fn happen(&mut self, event: ChurnEvent) {
        let is_static = match event {
            ChurnEvent::Restart | ChurnEvent::Double | ChurnEvent::Kick => true,
            ChurnEvent::Leave | ChurnEvent::Join | ChurnEvent::Refuse => false,
            ChurnEvent::Crash | ChurnEvent::Sleep | ChurnEvent::Nap => self.rng.below(2) == 0,
        };
        let at = self.pick(is_static);
        let Spec {
            group,
            instance,
            kind,
            ..
        } = self.members[at].spec.clone();
        let member = &self.members[at];
        match event {
            ChurnEvent::Crash if kind == Kind::Streams => {
                let is_beside = |it: &&Member| it.spec.process == member.spec.process;
                self.members
                    .iter()
                    .filter(is_beside)
                    .for_each(Member::crash);
            }
            ChurnEvent::Crash => member.crash(),
            ChurnEvent::Kick if kind == Kind::Streams => member.order(Order::Leave),
            ChurnEvent::Leave => member.order(Order::Leave),
            ChurnEvent::Sleep => member.order(Order::Pause(SESSION + self.rng.between(200, 800))),
            ChurnEvent::Nap if kind.has_epoch() && self.rng.below(2) == 0 => {
                member.order(Order::Again)
            }
            ChurnEvent::Nap => member.order(Order::Pause(self.rng.between(50, 400))),
            ChurnEvent::Restart => {
                if !kind.has_epoch() || self.rng.below(2) == 0 {
                    member.crash();
                } else {
                    member.order(Order::Away);
                }
                self.spawn(group, instance);
            }
            ChurnEvent::Double => self.spawn(group, instance),
            ChurnEvent::Kick => {
                // The request may be lost, like any other.
                let _ = classic::remove_static_member(
                    &self.stage,
                    group,
                    &instance.expect("it is a static one"),
                )
                .await;
            }
            ChurnEvent::Join => self.spawn(group, None),
            ChurnEvent::Refuse => self.refuse().await,
        }
        self.stage.log.lock().happened += 1;
    }

    /// Keeps the coordinators from committing for a while, as a full disk does.
    async fn refuse(&mut self) {
        self.stage.front.refuse(true);
        tokio::time::sleep(self.rng.between(20, 300)).await;
        self.stage.front.refuse(false);
    }

    // ---- Phases ----

    /// Applies every churn event in random order. A broker fault follows some events, and always
    /// follows `Leave`.
    async fn churn(&mut self, strikes: usize) -> Result<(), Broken> {
        let (mut events, mut struck) = (EVENTS, EVENTS);
        self.rng.shuffle(&mut events);
        self.rng.shuffle(&mut struck);
        struck.sort_by_key(|event| *event != ChurnEvent::Leave);
        for event in events {
            self.happen(event).await;
            if struck[..strikes].contains(&event) {
                let within = self.moment_after(event).await;
                self.strike(None, within).await?;
            }
            let rest = if self.rng.below(2) == 0 {
                (10, 150)
            } else {
                (300, 900)
            };
            tokio::time::sleep(self.rng.between(rest.0, rest.1)).await;
        }
        self.fill_up();
        Ok(())
    }

    /// Randomly either returns at once or waits for a moment when a coordinator crash could lose
    /// state. Returns the number of disk operations within which the fault must trigger.
    ///
    /// Such a moment is just after a member learns that it has left, that a generation without
    /// assignments has started, or that it must revoke partitions.
    async fn moment_after(&mut self, event: ChurnEvent) -> u64 {
        if event != ChurnEvent::Leave && self.rng.below(2) == 0 {
            return OPERATIONS_MAX;
        }
        let count = || {
            let events = self.stage.log.lock();
            match self.cast {
                _ if event == ChurnEvent::Leave => events.removed.len(),
                GroupSet::Classic => events.joined.len(),
                GroupSet::Consumer | GroupSet::Streams => events.revoked,
            }
        };
        // The event may not lead to such a moment.
        let (before, began) = (count(), Instant::now());
        while count() == before && began.elapsed() < SESSION {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        OPERATIONS_OF_SHARING
    }

    /// Injects a broker fault at one of the next disk operations, and waits until it triggers.
    async fn strike(&mut self, how: Option<QuietEvent>, within: u64) -> Result<(), Broken> {
        let world = self.stage.broker.clone().expect("there is one broker");
        let at = world.disk().ops() + 1 + self.rng.below(within);
        let any = [QuietEvent::Power, QuietEvent::Kill, QuietEvent::Stop]
            [usize::try_from(self.rng.below(3)).expect("small")];
        let fault = match how.unwrap_or(any) {
            QuietEvent::Kill => FaultAt::Kill(at),
            QuietEvent::Stop => FaultAt::Stop(at),
            _ => FaultAt::Power(at),
        };
        let (before, began) = (world.struck(), Instant::now());
        world.strike(fault);
        while world.struck() == before {
            if began.elapsed() > STRIKE_TIME_MAX * self.stage.slowdown {
                return Err(Broken(format!("{fault:?} was never reached")));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Ok(())
    }

    /// Applies every event that must not cause a rebalance, and checks that no group rebalances.
    async fn quiet(&mut self, before: &Resting) -> Result<(), Broken> {
        let mut events = CALM;
        self.rng.shuffle(&mut events);
        for calm in events {
            let fenced = self.stage.log.lock().fenced;
            match calm {
                QuietEvent::Power | QuietEvent::Kill | QuietEvent::Stop => {
                    self.strike(Some(calm), OPERATIONS_MAX).await?
                }
                QuietEvent::Refuse => self.refuse().await,
                QuietEvent::Nap => {
                    let (is_static, time) = (self.rng.below(2) == 0, self.rng.between(50, 400));
                    let at = self.pick(is_static);
                    self.members[at].order(Order::Pause(time));
                }
                QuietEvent::Restart | QuietEvent::RestartOfBoth => {
                    let at = self.pick(true);
                    let Spec {
                        group,
                        instance,
                        kind,
                        ..
                    } = self.members[at].spec.clone();
                    self.go_away(at).await;
                    tokio::time::sleep(self.rng.between(1, 200)).await;
                    let (one, other) = self.kinds(group, true);
                    let kind = other.filter(|other| other.is_as(kind)).unwrap_or(one);
                    self.spawn_as(group, instance, kind);
                    if let QuietEvent::RestartOfBoth = calm {
                        self.strike(None, OPERATIONS_MAX).await?;
                    }
                }
            }
            self.must_rest_as(before, fenced, &format!("{calm:?}"))
                .await?;
        }
        for group in self.groups().iter().map(|group| group.name) {
            let code = others::intrude(&self.stage, group).await;
            if code != ErrorCode::UNKNOWN_MEMBER_ID {
                return Err(Broken(format!(
                    "zombie-commit: group {group} told {code:?} to a client that is no member"
                )));
            }
        }
        Ok(())
    }

    /// Crashes one member of each group. The others must take over its partitions, though no member
    /// joins.
    fn vanish(&mut self) {
        for group in self.groups().iter().map(|group| group.name) {
            let drawn = self.rng.below(u64::MAX);
            let live: Vec<&Member> = self.live(group).map(|(member, _)| member).collect();
            live[usize::try_from(drawn % live.len() as u64).expect("few")].crash();
        }
    }

    /// Stops a static member temporarily, so that it keeps its assignment. A classic member stops
    /// without notifying the coordinator.
    async fn go_away(&self, at: usize) {
        let member = &self.members[at];
        if !member.spec.kind.has_epoch() {
            return member.crash();
        }
        member.order(Order::Away);
        while !member.status().gone {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Waits until every group is stable, all partitions are assigned to live members, and each
    /// member with partitions has committed since this call.
    async fn come_to_rest(&mut self) -> Result<Resting, Broken> {
        let began = Instant::now();
        let acked: Vec<u64> = self
            .members
            .iter()
            .map(|member| member.status().acked)
            .collect();
        let mut all = Resting::new();
        for group in self.groups().iter().map(|group| group.name) {
            let rest = loop {
                let why_not = match self.resting(group, &acked) {
                    Ok((generation, members)) => {
                        let described = others::describe(&self.stage, group).await;
                        let is_told = |(member, share): (&String, &BTreeSet<i32>)| {
                            described
                                .shares
                                .get(member)
                                .is_none_or(|told| *told == (generation, share.clone()))
                        };
                        let is_same = described.members.iter().eq(members.keys())
                            && members.iter().all(is_told);
                        if described.state == "Stable" && is_same {
                            let events = self.stage.log.lock();
                            let whose = |member: &String| events.whose(member).to_owned();
                            let shares = members
                                .iter()
                                .map(|(member, share)| (whose(member), share.clone()));
                            break Rest {
                                generation,
                                epoch: described.epoch,
                                shares: shares.collect(),
                            };
                        }
                        format!("described as {described:?}")
                    }
                    Err(why_not) => why_not,
                };
                if began.elapsed() > REST_TIME_MAX {
                    let members: Vec<_> = self
                        .live(group)
                        .map(|(member, status)| (&member.spec.name, status))
                        .collect();
                    let time = REST_TIME_MAX.as_secs();
                    return Err(Broken(format!(
                        "stuck-group: {group} after {time} s: {why_not}: {members:?}"
                    )));
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            };
            all.insert(group, rest);
        }
        Ok(all)
    }

    /// Returns a stable group's generation and assignments, or the reason why it is not stable.
    fn resting(&self, group: &'static str, acked: &[u64]) -> Result<(i32, Shares), String> {
        let (mut owned, mut generations, mut members) =
            (Vec::new(), BTreeSet::new(), Shares::new());
        for (at, member) in self
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.spec.group == group)
        {
            let status = member.status();
            if status.gone {
                continue;
            }
            if !member.has_obeyed() {
                return Err(format!("{} has still something to do", member.spec.name));
            }
            let Some(share) = &status.owned else {
                return Err(format!("{} has no share", member.spec.name));
            };
            if !share.is_empty() && acked.get(at).is_some_and(|before| status.acked <= *before) {
                return Err(format!("{} does not commit", member.spec.name));
            }
            generations.insert(status.generation);
            owned.extend(share.iter().copied());
            members.insert(status.member.clone(), share.clone());
        }
        owned.sort_unstable();
        if !owned.iter().eq(&partitions()) || generations.len() != 1 {
            return Err(format!(
                "{owned:?} have owners, in generations {generations:?}"
            ));
        }
        if GroupSet::is_streams(group) {
            let tasks = self
                .live(group)
                .map(|(it, status)| (it.spec.process, status.tasks));
            streams::check_complete(&tasks.collect::<Vec<_>>())?;
        }
        Ok((generations.into_iter().next().expect("one"), members))
    }

    /// Waits until every group has committed the log end offsets. The producers must have finished.
    async fn read_to_the_end(&mut self) -> Result<(), Broken> {
        let mut ends = BTreeMap::new();
        for partition in 0..TOPIC.partitions {
            ends.insert(
                partition,
                Some(workload::latest(&self.stage.wire, TOPIC, partition).await),
            );
        }
        let began = Instant::now();
        for group in self.groups().iter().map(|group| group.name) {
            let mut line =
                super::coordinator_client::CoordinatorClient::new(&self.stage, "observer", group);
            loop {
                let found = offsets(&self.stage, &mut line, group, &partitions()).await;
                if found.as_ref().is_ok_and(|found| *found == ends) {
                    break;
                }
                if began.elapsed() > REST_TIME_MAX {
                    return Err(Broken(format!(
                        "stuck-group: {group} is at {found:?} of {ends:?}"
                    )));
                }
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        }
        Ok(())
    }
}
