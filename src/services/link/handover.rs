//! The steps of promotions, failovers and reversals that each partition's leader carries out.

pub(crate) mod demotion;
pub(crate) mod failover;

use std::time::Duration;

use futures::StreamExt as _;
use ottla_admin_client::links::MirrorState;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, PartitionId, PartitionIndex, Term, TopicId};
use ottla_controller::leadership::AT_ONCE;
use ottla_replica::{MirrorGuard, MirrorWrite, Replica};
use ottla_state::links::{FailoverPlan, ProducerIdRange};
use ottla_state::mirror::{MirrorCommand, Promotion};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::environment::Environment;
use crate::fetch::holds;
use crate::source_records;
use crate::tracker::incompleteness;

/// The source's epoch may still rise before its last client has moved.
const TERMS_SKIPPED: u64 = 1_000;
/// What is not done by then continues with the next request.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// No cluster issues higher producer ids, so they cannot collide.
const PRODUCER_ID_MAX: i64 = 1 << 60;

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Step {
    Inspect,
    /// Seals the partition, and raises its term above this leader epoch of the source.
    Seal(u32),
    Promote,
    /// Returns the plan of a failover without carrying it out.
    Plan(failover::Limits),
    FailOver(failover::Limits),
    Demote(demotion::Separation),
    /// Ends the hold, if there is one.
    Release,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct PartitionStep {
    pub(crate) topic: [u8; 16],
    pub(crate) partition: i32,
    pub(crate) attempt: u64,
    pub(crate) step: Step,
}

impl PartitionStep {
    pub(crate) const fn id(&self) -> PartitionId {
        PartitionId {
            topic: TopicId(self.topic),
            partition: PartitionIndex(self.partition),
        }
    }
}

/// A partition after a step.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct PartitionFacts {
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) starts_after_source: bool,
    /// The term and the offset of the promotion.
    pub(crate) promotion: Option<(u64, i64)>,
    pub(crate) failover: Option<FailoverPlan>,
    /// The source's leader epoch of the last batch.
    pub(crate) last_epoch: Option<i32>,
    pub(crate) open_transaction: Option<i64>,
    /// For how long the source's end has not moved.
    pub(crate) quiet_ms: i64,
    pub(crate) highest_producer_id: i64,
    pub(crate) shares_producer_ids: bool,
    pub(crate) incompleteness: Option<String>,
    /// Why the mirror has stopped.
    pub(crate) fault: Option<String>,
}

/// Returns the facts of each partition that this broker leads, and whose step is complete.
pub(crate) async fn run(
    environment: &Environment,
    link: &str,
    steps: Vec<PartitionStep>,
) -> Vec<Option<PartitionFacts>> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    let run = |step| async move {
        if Instant::now() >= deadline {
            return None;
        }
        timeout_at(deadline, Box::pin(run_step(environment, link, step)))
            .await
            .ok()?
    };
    futures::stream::iter(steps)
        .map(run)
        .buffered(AT_ONCE)
        .collect()
        .await
}

async fn run_step(
    environment: &Environment,
    link: &str,
    step: PartitionStep,
) -> Option<PartitionFacts> {
    let replica = environment.context.replicas.get(step.id())?;
    let leader = Leader {
        environment,
        link,
        replica: &replica,
        attempt: step.attempt,
    };
    let (end, stored) = (leader.end(), replica.mirror_state());
    match step.step {
        Step::Inspect => {}
        Step::Seal(epoch) => {
            if stored.is_open_for(step.attempt) {
                leader
                    .command(end, MirrorCommand::Seal(step.attempt))
                    .await?;
            }
            let floor = u64::from(epoch) + TERMS_SKIPPED;
            leader.raise_term(floor - TERMS_SKIPPED / 2, floor).await?;
        }
        Step::Promote | Step::FailOver(_) if stored.promotion().is_some() => {}
        Step::Promote => leader.promote(ambiguous_ids(environment, link)).await?,
        Step::Plan(limits) => {
            let failover = Some(leader.plan(limits));
            return Some(PartitionFacts {
                failover,
                ..facts(environment, link, &replica)?
            });
        }
        Step::FailOver(limits) => leader.fail_over(limits).await?,
        Step::Demote(separation) => leader.demote(separation).await?,
        Step::Release => {
            if let Some(hold) = stored.hold {
                holds::release(environment, &replica, hold).await?;
            }
        }
    }
    facts(environment, link, &replica)
}

struct Leader<'a> {
    environment: &'a Environment,
    link: &'a str,
    replica: &'a Replica,
    attempt: u64,
}

impl Leader<'_> {
    fn end(&self) -> Offset {
        self.replica.watermarks().high_watermark
    }

    async fn write(&self, write: MirrorWrite) -> Option<()> {
        let guard = MirrorGuard {
            term: self.replica.term()?,
            attempt: self.attempt,
        };
        self.replica.write_mirrored(guard, write).await.await.ok()
    }

    /// Commits a command, unless the log has grown beyond `end`.
    async fn command(&self, end: Offset, command: MirrorCommand) -> Option<()> {
        self.write(MirrorWrite::Command(end, command)).await
    }

    async fn promote(&self, ambiguous_ids: Vec<ProducerIdRange>) -> Option<()> {
        let end = self.end();
        self.command(
            end,
            MirrorCommand::Promote(Promotion {
                offset: end.0,
                ambiguous_ids,
            }),
        )
        .await
    }

    /// Raises the term to `floor`, unless it has reached `sufficient`.
    async fn raise_term(&self, sufficient: u64, floor: u64) -> Option<()> {
        let is_raised = || self.replica.term() >= Some(Term(sufficient));
        if is_raised() || self.environment.has_flaw(Flaw::LinkTermNotRaised) {
            return Some(());
        }
        self.replica.group().raise_term(Term(floor)).await;
        // A leader serves only once an entry of its term is committed, so the term is durable.
        let controller = &self.environment.context.controller;
        controller
            .wait_served(Duration::from_secs(1), is_raised)
            .await
            .then_some(())
    }

    /// Returns the committed plan, or a new one.
    fn plan(&self, limits: failover::Limits) -> FailoverPlan {
        let (marks, stored) = (self.replica.watermarks(), self.replica.mirror_state());
        if let Some(plan) = stored.failover {
            return *plan;
        }
        let runtime = self.environment.runtime(self.link);
        let seen = runtime
            .tracker
            .update(self.replica.id(), |it| it.settled())
            .unwrap_or_default();
        let lacks_records = (limits.is_reversed && seen.starts_before(marks.log_start))
            || source_records::is_orphan(self.environment, self.replica.id().topic)
            || seen
                .fault
                .is_some_and(|it| it.0.state == MirrorState::SourceDeleted);
        let (now, end) = (self.environment.now(), marks.high_watermark.0);
        let known = FailoverPlan {
            partition: self.replica.id().partition.0,
            attempt: self.attempt,
            time_ms: now,
            mirrored_end: end,
            gap_end: end,
            term: marks.term.map_or(0, |it| it.0),
            lag_offsets: (seen.source_end.unwrap_or(0).max(stored.source_end) - end).max(0),
            lag_ms: seen
                .caught_up_at
                .max(stored.caught_up_at)
                .map(|at| (now - at).max(0)),
            is_incomplete: stored.divergence.is_some()
                || incompleteness(&stored).is_some()
                || lacks_records,
            aborted: failover::open_transactions(&self.replica.machine().lock()),
        };
        let omitted = self.environment.has_flaw(Flaw::LinkGapOmitted).then_some(0);
        failover::Limits {
            gap: omitted.or(limits.gap),
            source_epoch: limits.source_epoch.max(stored.source_epoch),
            ..limits
        }
        .complete(known)
    }

    async fn fail_over(&self, limits: failover::Limits) -> Option<()> {
        if self.replica.mirror_state().failover.is_none() {
            let plan = self.plan(limits);
            self.command(
                Offset(plan.mirrored_end),
                MirrorCommand::FailOver(plan.into()),
            )
            .await?;
        }
        let plan = self.replica.mirror_state().failover?;
        self.raise_term(plan.term, plan.term).await?;
        for (header, batch) in failover::batches(&plan) {
            if header.base_offset >= self.end().0 {
                self.write(MirrorWrite::Failover(header, batch)).await?;
            }
        }
        // A running producer's sequence numbers may be ahead of the mirror.
        self.promote(vec![ProducerIdRange {
            start: 0,
            end: i64::MAX,
        }])
        .await
    }

    async fn demote(&self, mut separation: demotion::Separation) -> Option<()> {
        if self.environment.has_flaw(Flaw::LinkUnmirroredIgnored) {
            separation.shared_end = Some(i64::MAX);
        }
        let marks = self.replica.watermarks();
        if self.replica.mirror_state().sealed < Some(self.attempt) {
            self.replica.begin_demotion(marks.term?);
            let mut state = separation.first_state(self.replica, marks).await?;
            state.sealed = Some(self.attempt);
            self.command(marks.high_watermark, MirrorCommand::Demote(state.into()))
                .await?;
        }
        self.replica.observe_demotion();
        self.environment
            .context
            .replicas
            .notify_mirror(self.replica.id());
        Some(())
    }
}

fn ambiguous_ids(environment: &Environment, link: &str) -> Vec<ProducerIdRange> {
    match environment.has_flaw(Flaw::LinkProducerIdsShared) {
        true => Vec::new(),
        false => environment.read(|it| it.producer_ids_beside(link)),
    }
}

fn facts(environment: &Environment, link: &str, replica: &Replica) -> Option<PartitionFacts> {
    let (marks, stored) = (replica.watermarks(), replica.mirror_state());
    let (mut producers, others) = (replica.last_batches(), ambiguous_ids(environment, link));
    producers.retain(|(id, _)| id.0 < PRODUCER_ID_MAX);
    let tracked = environment
        .runtime(link)
        .tracker
        .update(replica.id(), |it| it.clone())
        .unwrap_or_default();
    marks.term.map(|_| PartitionFacts {
        end: marks.high_watermark.0,
        open_transaction: marks.transactions.first_open.map(|it| it.0),
        quiet_ms: tracked
            .source_end
            .map_or(0, |_| environment.now() - tracked.changed_at),
        highest_producer_id: producers.iter().map(|(id, _)| id.0).max().unwrap_or(0),
        // A running producer may have no state in the partition.
        shares_producer_ids: environment.may_share_producer_ids(link)
            || producers
                .iter()
                .any(|(id, _)| others.iter().any(|it| it.contains(*id))),
        start: marks.log_start.0,
        starts_after_source: tracked.starts_before(marks.log_start),
        promotion: stored.promotion().map(|(term, offset)| (term.0, offset.0)),
        failover: stored.failover.as_deref().cloned(),
        incompleteness: incompleteness(&stored),
        fault: stored.divergence.or(tracked
            .fault
            .filter(|_| stored.sealed.is_none())
            .map(|it| it.0.reason)),
        last_epoch: stored.last_epoch,
    })
}
