//! Assigns each mirror that this broker leads to the session with its leader at the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_admin_client::links::MirrorState;
use ottla_admin_client::links::view::Whom;
use ottla_base::ids::{PartitionId, TopicId};
use ottla_base::printable::shown;
use ottla_base::sync::end_broker_on_panic;
use ottla_client::{Client, ClientError};
use ottla_net::rate_limit::RateLimit;
use ottla_replica::{MirrorGuard, Replica};
use ottla_state::links::{Link, MirrorPhase};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::session::{self, Assignment, Order, Shared};
use super::tombstones::{self, TombstonesMs};
use crate::environment::{Environment, MirroredTopic};
use crate::error::Error;
use crate::runtime::LinkRuntime;
use crate::source::SourceTopics;
use crate::tracker::Fault;

/// The backoff is a quarter of the time for which a partition has been failing, within these limits.
const BACKOFF_MIN_MS: u64 = 100;
const BACKOFF_MAX_MS: u64 = 5_000;

struct Led {
    replica: Arc<Replica>,
    guard: MirrorGuard,
    /// The source broker and the number of the assignment.
    assigned: Option<(i32, u64)>,
}

struct SessionHandle {
    /// It holds at most one order for each change of a partition's leader.
    orders: mpsc::UnboundedSender<Order>,
    partitions: BTreeSet<PartitionId>,
}

struct Supervisor {
    link: Link,
    shared: Arc<Shared>,
    client: Option<Client>,
    led: BTreeMap<PartitionId, Led>,
    due: BTreeSet<(Instant, PartitionId)>,
    sessions: BTreeMap<i32, SessionHandle>,
    tasks: JoinSet<(i32, Result<(), ClientError>)>,
    assignments: u64,
}

/// Fetches for a link until it is canceled.
pub(crate) async fn run(environment: Arc<Environment>, runtime: Arc<LinkRuntime>, link: Link) {
    let (faults, mut reported) = mpsc::unbounded_channel();
    let response_bytes_max = usize::try_from(link.rate / 2)
        .ok()
        .filter(|_| link.rate > 0)
        .unwrap_or(usize::MAX);
    let all = environment.mirrors(&link.name, |_| true);
    let shared = Arc::new(Shared {
        environment,
        runtime: Arc::clone(&runtime),
        rate: RateLimit::new(link.rate),
        response_bytes: Default::default(),
        response_bytes_max,
        sessions: 0.into(),
        faults,
    });
    let mut this = Supervisor {
        link,
        shared,
        client: None,
        led: BTreeMap::new(),
        due: BTreeSet::new(),
        sessions: BTreeMap::new(),
        tasks: JoinSet::new(),
        assignments: 0,
    };
    all.iter()
        .flat_map(MirroredTopic::partition_ids)
        .for_each(|id| this.refresh(id));

    let mut earliest = Instant::now();
    loop {
        let changed = std::mem::take(&mut *runtime.changed.lock());
        changed.into_iter().for_each(|id| this.refresh(id));
        let deposed = std::mem::take(&mut *runtime.deposed.lock());
        for (id, epoch) in deposed {
            this.leave_deposed(id, epoch);
        }
        let next = this.due.first().map(|(at, _)| earliest.max(*at));
        tokio::select! {
            biased;
            Some((id, number, fault)) = reported.recv() => {
                if this.led.get(&id).and_then(|it| it.assigned).is_some_and(|it| it.1 == number) {
                    this.retry(id, fault);
                }
            }
            Some(Ok((broker, outcome))) = this.tasks.join_next() => this.session_ended(broker, outcome),
            () = sleep_until(next.unwrap_or(earliest)), if next.is_some() => {
                Box::pin(this.assign_due()).await;
                earliest = Instant::now() + Duration::from_millis(BACKOFF_MIN_MS);
            }
            () = runtime.wake_fetcher.notified() => {}
        }
    }
}

/// Returns the source's topics, and for how long they keep tombstones.
async fn look_up(
    environment: &Environment,
    client: &mut Client,
    topics: &[MirroredTopic],
) -> Result<(SourceTopics, BTreeMap<String, TombstonesMs>), Error> {
    // A deposed leader would look like a source that has lost records.
    let source = SourceTopics::of(environment, client, topics, Whom::Replicas).await?;
    let names = Vec::from_iter(
        topics
            .iter()
            .filter(|it| source.origin_of(it).is_ok())
            .map(|it| it.name.as_str()),
    );
    Ok((source, tombstones::of_source(client, &names).await?))
}

impl Supervisor {
    /// Starts or stops fetching a partition whose leader or metadata has changed.
    fn refresh(&mut self, id: PartitionId) {
        let Shared {
            environment,
            runtime,
            ..
        } = &*self.shared;
        let mirror = environment.read(|it| {
            let mirror = it
                .links()
                .unpromoted(id.topic)
                .filter(|it| it.link == self.link.name)?;
            let is_fetched = mirror.phase() == MirrorPhase::Mirroring && !mirror.is_placeholder;
            Some((is_fetched, mirror.attempt))
        });
        let led = environment
            .context
            .replicas
            .get(id)
            .and_then(|it| Some((it.term_to_propose()?, it)))
            .zip(mirror);
        match &led {
            Some(_) if self.led.contains_key(&id) => {}
            Some(_) => runtime.tracker.add(id, environment.now()),
            None => runtime.tracker.remove(id),
        }
        if (led.as_ref()).is_some_and(|((_, replica), _)| replica.mirror_state().hold.is_some()) {
            runtime.tracker.note_hold(id);
        }
        let led = led.filter(|(_, (is_fetched, _))| *is_fetched && !self.link.is_paused);
        let led = led.map(|((term, replica), (_, attempt))| Led {
            replica,
            guard: MirrorGuard { term, attempt },
            assigned: None,
        });
        if led
            .as_ref()
            .zip(self.led.get(&id))
            .is_some_and(|(new, old)| {
                new.guard == old.guard && Arc::ptr_eq(&new.replica, &old.replica)
            })
        {
            return;
        }

        if let Some(session) = self.unassign(id) {
            _ = session.orders.send((id, None));
        }
        self.led.remove(&id);
        if let Some(led) = led {
            self.led.insert(id, led);
            self.due.insert((Instant::now(), id));
        }
    }

    /// Looks for a partition's leader again, if it is still fetched in this epoch of the source.
    fn leave_deposed(&mut self, id: PartitionId, epoch: i32) {
        let fetched = self.shared.runtime.tracker.update(id, |it| it.source_epoch);
        if fetched == Some(Some(epoch))
            && let Some(session) = self.unassign(id)
        {
            _ = session.orders.send((id, None));
            self.retry(id, Fault::waiting("its leader at the source was deposed"));
        }
    }

    fn unassign(&mut self, id: PartitionId) -> Option<&SessionHandle> {
        (self.shared.runtime.tracker).update(id, |it| it.source_epoch = None);
        let (broker, _) = self.led.get_mut(&id)?.assigned.take()?;
        let session = self.sessions.get_mut(&broker)?;
        session.partitions.remove(&id);
        Some(session)
    }

    fn retry(&mut self, id: PartitionId, fault: Fault) {
        self.unassign(id);
        let (runtime, now) = (&self.shared.runtime, self.shared.environment.now());
        let before = runtime
            .tracker
            .update(id, |it| {
                it.settle();
                let since = it.fault.as_ref().map_or(now, |it| it.1);
                it.fault.replace((fault.clone(), since))
            })
            .flatten();
        runtime.count_error("fetch");
        if fault.state != MirrorState::Waiting
            && before.as_ref().is_none_or(|it| it.0.state != fault.state)
        {
            let topic = self
                .shared
                .environment
                .context
                .controller
                .topic_name(id.topic);
            tracing::warn!(
                link = self.link.name,
                topic = topic.as_deref(),
                partition = id.partition.0,
                why = shown(&fault.reason),
                "a mirror has stopped"
            );
        }
        let failing_ms = before.map_or(0, |it| now.abs_diff(it.1));
        let backoff = Duration::from_millis((failing_ms / 4).clamp(BACKOFF_MIN_MS, BACKOFF_MAX_MS));
        self.due.insert((Instant::now() + backoff, id));
        self.refresh(id);
    }

    fn session_ended(&mut self, broker: i32, outcome: Result<(), ClientError>) {
        let fault = match outcome {
            Ok(()) => Fault::waiting("reconnecting to the source"),
            Err(error) => {
                // The next client reads the profile again, which may have a new password.
                self.client = None;
                Fault::from(Error::from(error))
            }
        };
        for id in self
            .sessions
            .remove(&broker)
            .into_iter()
            .flat_map(|it| it.partitions)
        {
            self.retry(id, fault.clone());
        }
        self.shared
            .sessions
            .store(self.sessions.len(), Ordering::Relaxed);
    }

    async fn assign_due(&mut self) {
        let (mut due, now) = (
            BTreeMap::<TopicId, BTreeSet<PartitionId>>::new(),
            Instant::now(),
        );
        while let Some((_, id)) = self.due.first().copied().filter(|(at, _)| *at <= now) {
            self.due.pop_first();
            if self.led.get(&id).is_some_and(|it| {
                it.assigned.is_none() && it.replica.mirror_state().divergence.is_none()
            }) {
                due.entry(id.topic).or_default().insert(id);
            }
        }
        let environment = &self.shared.environment;
        let topics: Vec<_> = environment.read(|it| {
            due.keys()
                .filter_map(|id| MirroredTopic::read(it, *id))
                .collect()
        });
        if topics.is_empty() {
            return;
        }

        let source = match environment.reuse(&self.link, &mut self.client).await {
            Ok(client) => look_up(environment, client, &topics).await,
            Err(error) => Err(error),
        };
        let source = source
            .inspect_err(|_| self.client = None)
            .map_err(Fault::from);
        for topic in &topics {
            for id in &due[&topic.id] {
                if let Err(fault) = source
                    .as_ref()
                    .map_err(Fault::clone)
                    .and_then(|it| self.assign(it, topic, *id))
                {
                    self.retry(*id, fault);
                }
            }
        }
        self.shared
            .sessions
            .store(self.sessions.len(), Ordering::Relaxed);
    }

    fn assign(
        &mut self,
        (source, tombstones_ms): &(SourceTopics, BTreeMap<String, TombstonesMs>),
        topic: &MirroredTopic,
        id: PartitionId,
    ) -> Result<(), Fault> {
        let source = source.partition(topic, id)?;
        let (Some(client), Some(led), broker) =
            (&self.client, self.led.get_mut(&id), source.leader)
        else {
            return Ok(());
        };
        let address = client
            .brokers()
            .get(&broker)
            .ok_or_else(|| Fault::waiting("the partition's leader at the source is offline"))?;
        let session = self.sessions.entry(broker).or_insert_with(|| {
            let (orders, received) = mpsc::unbounded_channel();
            let (shared, connection) = (Arc::clone(&self.shared), client.connect_to(address));
            let session =
                Box::pin(async move { session::run(&shared, connection.await?, received).await });
            self.tasks.spawn(async move {
                (
                    broker,
                    end_broker_on_panic("a fetch session of a link", session).await,
                )
            });
            SessionHandle {
                orders,
                partitions: BTreeSet::new(),
            }
        });

        let (tracker, now) = (&self.shared.runtime.tracker, self.shared.environment.now());
        tracker.update(id, |it| {
            it.source_epoch = Some(source.epoch);
            if let Some(ms) = tombstones_ms.get(&topic.name) {
                it.observe_tombstones_ms(*ms, now);
            }
        });
        self.assignments += 1;
        led.assigned = Some((broker, self.assignments));
        session.partitions.insert(id);
        let assignment = Assignment {
            number: self.assignments,
            replica: Arc::clone(&led.replica),
            guard: led.guard,
            source,
        };
        // If the session has just ended, its partitions are retried when it is joined.
        _ = session.orders.send((id, Some(assignment)));
        Ok(())
    }
}
