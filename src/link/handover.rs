//! The steps of a promotion that each partition's leader carries out.

use std::time::Duration;

use futures::StreamExt as _;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionId, PartitionIndex, ProducerId, Term, TopicId};
use ottla_controller::leadership::AT_ONCE;
use ottla_replica::{MirrorGuard, MirrorWrite, Replica};
use ottla_state::mirror::{MirrorCommand, Promotion};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::environment::Environment;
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
#[derive(Deserialize, Serialize)]
pub(crate) struct PartitionFacts {
    pub(crate) end: i64,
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
    let (marks, stored) = (replica.watermarks(), replica.mirror_state());
    let guard = MirrorGuard {
        term: marks.term?,
        attempt: step.attempt,
    };
    let command = match step.step {
        Step::Seal(_) if stored.is_open_for(step.attempt) => {
            Some(MirrorCommand::Seal(step.attempt))
        }
        Step::Promote if stored.promotion().is_none() => Some(MirrorCommand::Promote(Promotion {
            offset: marks.high_watermark.0,
            ambiguous_ids: ambiguous_ids(environment, link),
        })),
        _ => None,
    };
    if let Some(command) = command {
        replica
            .write_mirrored(guard, MirrorWrite::Command(marks.high_watermark, command))
            .await
            .await
            .ok()?;
    }

    if let Step::Seal(epoch) = step.step
        && !environment.has_flaw(Flaw::LinkTermNotRaised)
    {
        let is_raised = || {
            replica
                .term()
                .is_some_and(|it| it.0 > u64::from(epoch) + TERMS_SKIPPED / 2)
        };
        if !is_raised() {
            replica
                .group()
                .raise_term(Term(u64::from(epoch) + TERMS_SKIPPED))
                .await;
            // A leader serves only once an entry of its term is committed, so the term is durable.
            environment
                .context
                .controller
                .wait_served(Duration::from_secs(1), is_raised)
                .await
                .then_some(())?;
        }
    }
    facts(environment, link, &replica)
}

fn ambiguous_ids(
    environment: &Environment,
    link: &str,
) -> Vec<ottla_state::links::ProducerIdRange> {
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
        // Every cluster starts at id 0, and a running producer may have no state in the partition.
        shares_producer_ids: producers
            .iter()
            .map(|it| it.0)
            .chain([ProducerId(0)])
            .any(|id| others.iter().any(|it| it.contains(id))),
        incompleteness: incompleteness(&stored),
        fault: stored.divergence.or(tracked
            .fault
            .filter(|_| stored.sealed.is_none())
            .map(|it| it.0.reason)),
        last_epoch: stored.last_epoch,
    })
}
