//! Takes one partition through an operator's backup, verification or erasure.

use ottla_base::ids::Offset;
use ottla_controller::handle::Unavailable;
use ottla_state::archive::{ArchiveCommand, ArchiveKind, ArchiveState, LedgerCommand, OffsetSet};
use ottla_state::metadata::storage::{HistoryChange, Loss, RestorePlan, TopicChange};
use tokio::time::Instant;

use crate::error::{ArchiveError, refused};
use crate::inspection::read_head;
use crate::leader::Leader;
use crate::plan::{Facts, has_compacted_since_upload};
use crate::requests::{Operation, Outcome};
use crate::verification::{Condition, Surplus};

/// The next thing that a request needs. After `Start`, each operation goes through its own stages,
/// in the order in which they are declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Start,
    Backup(BackupStage),
    Verification {
        stage: VerificationStage,
        accepts_loss: bool,
    },
    LossSearch(LossSearchStage),
    Erasure(ErasureStage),
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackupStage {
    /// The transactions below this offset must end.
    Stable(Offset),
    Uploaded(Offset),
    Verify,
    Repaired,
    /// A head must have this revision.
    Published(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VerificationStage {
    Verify { is_deep: bool },
    VerifyDeeply { from: i64, end: i64 },
    Repaired,
    Published(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LossSearchStage {
    Verify,
    Report,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErasureStage {
    Rebuilt,
    Published(u64),
    /// The ledger must have carried out this many deletions.
    Deleted(u64),
}

/// The result of working on a stage.
enum Step {
    Next(Stage),
    Wait,
    Finish(Outcome),
}

/// The partition, as one step of a request sees it.
struct StepContext<'a> {
    leader: &'a Leader<'a>,
    state: &'a ArchiveState,
    facts: &'a Facts,
    condition: &'a mut Condition,
}

impl StepContext<'_> {
    fn uploads(&self) -> bool {
        self.state.has_objects() && !self.facts.is_copy_disabled
    }

    fn is_rebuilding(&self) -> bool {
        self.uploads() && self.state.rebuild.is_some()
    }

    fn is_repairing(&self) -> bool {
        self.condition.is_repair_due()
            || (self.is_rebuilding() && !self.condition.damage.all().is_empty())
    }

    fn has_head(&self, revision: u64) -> bool {
        is_published(self.state, revision) && !self.facts.needs_head
    }

    /// Compares the manifest with the store.
    async fn verify(&mut self) -> Result<(), ArchiveError> {
        self.condition.require_probe();
        self.condition.verify_all(self.leader).await?;
        if !self.leader.environment.is_read_only() {
            self.leader.check_not_behind().await?;
        }
        Ok(())
    }
}

/// What [`PartitionRequest::advance`] has done.
pub(crate) enum Advance {
    /// It has used the store or the log, so the state must be read again.
    Worked,
    /// It waits for the partition's ordinary tasks.
    Waiting,
    Finished(Outcome),
}

pub(crate) struct PartitionRequest {
    operation: Operation,
    stage: Stage,
    outcome: Outcome,
    skipped: OffsetSet,
    /// The time of the first failure since the last progress.
    pub(crate) failing_since: Option<Instant>,
    /// The error of its last step.
    pub(crate) failure: Option<String>,
}

impl PartitionRequest {
    pub(crate) fn new(operation: Operation) -> Self {
        Self {
            operation,
            stage: Stage::Start,
            outcome: Outcome::default(),
            skipped: OffsetSet::default(),
            failing_since: None,
            failure: None,
        }
    }

    pub(crate) const fn is_erasing(&self) -> bool {
        matches!(self.operation, Operation::Erase { unknown: false, .. })
    }

    /// Makes the ordinary tasks due that this request waits for.
    pub(crate) fn expedite(&self, state: &ArchiveState, facts: &mut Facts) {
        match self.stage {
            Stage::Backup(BackupStage::Stable(end) | BackupStage::Uploaded(end)) => {
                facts.drain_to = facts.drain_to.max(end);
            }
            Stage::Backup(BackupStage::Published(revision))
            | Stage::Verification {
                stage: VerificationStage::Published(revision),
                ..
            }
            | Stage::Erasure(ErasureStage::Published(revision)) => {
                facts.needs_head |= !is_published(state, revision);
            }
            Stage::Erasure(ErasureStage::Deleted(count)) => {
                facts.erase_to = facts.erase_to.max(count);
            }
            _ => {}
        }
    }

    pub(crate) async fn advance(
        &mut self,
        leader: &Leader<'_>,
        state: &ArchiveState,
        facts: &Facts,
        condition: &mut Condition,
    ) -> Result<Advance, ArchiveError> {
        let context = StepContext {
            leader,
            state,
            facts,
            condition,
        };
        let step = match self.stage {
            Stage::Start => self.start(context).await?,
            Stage::Backup(stage) => back_up(stage, context).await?,
            Stage::Verification {
                stage,
                accepts_loss,
            } => self.verify(stage, accepts_loss, context).await?,
            Stage::LossSearch(stage) => find_lost_records(stage, context).await?,
            Stage::Erasure(stage) => self.erase(stage, context).await?,
            Stage::Done => self.finish(&context)?,
        };
        Ok(match step {
            Step::Next(next) => {
                if std::mem::replace(&mut self.stage, next) != next {
                    self.failing_since = None;
                }
                Advance::Worked
            }
            Step::Wait => Advance::Waiting,
            Step::Finish(outcome) => Advance::Finished(outcome),
        })
    }

    async fn start(&mut self, context: StepContext<'_>) -> Result<Step, ArchiveError> {
        let StepContext {
            leader,
            state,
            facts,
            condition,
        } = context;
        // A deposed leader may lack acknowledged records.
        if leader.environment.node.serving(leader.replica.id()) != Some(leader.term) {
            return Ok(Step::Wait);
        }

        let first = match self.operation {
            Operation::Erase {
                unknown,
                is_dry_run,
            } => {
                let first = self.begin_erasure(leader, facts, condition, unknown, is_dry_run);
                return Ok(Step::Next(first.await?));
            }
            Operation::BackUp => {
                // Without the claim, no backup has begun.
                if !facts.has_claim {
                    return refused(
                        "this cluster has not claimed its prefix: see `ottla cluster storage`",
                    );
                }
                Stage::Backup(BackupStage::Stable(facts.high_watermark))
            }
            Operation::Verify {
                is_deep,
                accepts_loss,
            } => Stage::Verification {
                stage: VerificationStage::Verify { is_deep },
                accepts_loss,
            },
            Operation::FindLostRecords => {
                if state.kind() != ArchiveKind::Tiered {
                    return Ok(Step::Finish(Outcome::default()));
                }
                Stage::LossSearch(LossSearchStage::Verify)
            }
        };
        let has_archive = state.kind() != ArchiveKind::None;
        Ok(Step::Next(if has_archive { first } else { Stage::Done }))
    }

    async fn verify(
        &mut self,
        stage: VerificationStage,
        accepts_loss: bool,
        mut context: StepContext<'_>,
    ) -> Result<Step, ArchiveError> {
        let StepContext { leader, state, .. } = context;
        let stage = match stage {
            VerificationStage::Verify { is_deep } => {
                context.verify().await?;
                if is_deep {
                    let end = state.manifest.end;
                    VerificationStage::VerifyDeeply { from: 0, end }
                } else {
                    VerificationStage::Repaired
                }
            }
            VerificationStage::VerifyDeeply { from, end } => {
                let from = context.condition.verify_deeply(leader, from, end).await?;
                if from < end {
                    VerificationStage::VerifyDeeply { from, end }
                } else {
                    VerificationStage::Repaired
                }
            }
            VerificationStage::Repaired => {
                if !accepts_loss && leader.environment.is_read_only() {
                    self.outcome.problem = check_owners_head(leader, state, context.facts).await?;
                    return Ok(Step::Next(Stage::Done));
                }
                if context.is_repairing() {
                    return Ok(Step::Wait);
                }
                let lost = context.condition.damage.all().first_from(0);
                match lost.filter(|_| accepts_loss && state.kind() == ArchiveKind::Tiered) {
                    Some(lost) => {
                        let skipped = lost.start..leader.skip_lost(lost).await?;
                        context.condition.damage.remove(skipped.clone());
                        self.skipped.insert(skipped);
                        VerificationStage::Repaired
                    }
                    None => VerificationStage::Published(state.revision),
                }
            }
            VerificationStage::Published(revision) => {
                if !context.has_head(revision) {
                    return Ok(Step::Wait);
                }
                leader.report_head(state, false);
                return Ok(Step::Next(Stage::Done));
            }
        };
        Ok(Step::Next(Stage::Verification {
            stage,
            accepts_loss,
        }))
    }

    async fn erase(
        &mut self,
        stage: ErasureStage,
        context: StepContext<'_>,
    ) -> Result<Step, ArchiveError> {
        let StepContext { leader, state, .. } = context;
        let next = match stage {
            ErasureStage::Rebuilt => {
                if context.is_rebuilding() {
                    return Ok(Step::Wait);
                }
                Stage::Erasure(ErasureStage::Published(state.revision))
            }
            ErasureStage::Published(revision) => {
                if !context.has_head(revision) {
                    return Ok(Step::Wait);
                }
                let Some(ledger) = &state.ledger else {
                    leader.report_head(state, false);
                    return Ok(Step::Next(Stage::Done));
                };
                self.count_kept(&context.condition.verify_all(leader).await?);
                leader.retire(i64::MAX).await?;
                let count = ledger.deleted + ledger.deletions.len() as u64 + 1;
                Stage::Erasure(ErasureStage::Deleted(count))
            }
            ErasureStage::Deleted(count) => {
                let ledger = state.ledger.as_ref();
                if ledger.is_some_and(|it| it.deleted < count && !it.deletions.is_empty()) {
                    return Ok(Step::Wait);
                }
                Stage::Done
            }
        };
        Ok(Step::Next(next))
    }

    fn finish(&mut self, context: &StepContext<'_>) -> Result<Step, ArchiveError> {
        let StepContext { leader, state, .. } = *context;
        let (environment, id) = (leader.environment, leader.replica.id());
        // The backup of the metadata must say that the partition has a head.
        if environment.shared.unreported_heads.lock().contains_key(&id) {
            return match environment.controller.leader() {
                Some(_) => Ok(Step::Wait),
                None => Err(Unavailable.into()),
            };
        }

        let mut outcome = std::mem::take(&mut self.outcome);
        if !matches!(self.operation, Operation::Erase { .. }) {
            let damage = context.condition.describe(leader, state.kind());
            outcome.problem = damage.or(outcome.problem);
            if !self.skipped.is_empty() {
                outcome.notes.push(self.skipped.to_string());
            }
        }
        Ok(Step::Finish(outcome))
    }

    fn count_kept(&mut self, surplus: &Surplus) {
        self.outcome.objects = surplus.kept;
        if let count @ 1.. = surplus.unknown.len() {
            self.outcome.notes = vec![format!(
                "{count} unknown objects stay, and may have deleted records: see `ottla cluster erase --unknown`"
            )];
        }
    }

    async fn begin_erasure(
        &mut self,
        leader: &Leader<'_>,
        facts: &Facts,
        condition: &mut Condition,
        unknown: bool,
        is_dry_run: bool,
    ) -> Result<Stage, ArchiveError> {
        let (environment, id, state) = (leader.environment, leader.replica.id(), leader.state().0);
        if !unknown && state.ledger.is_none() {
            if environment
                .controller
                .read(|it| it.storage().history().is_contested(id))
            {
                self.count_kept(&condition.verify_all(leader).await?);
            }
            return Ok(Stage::Done);
        } else if !unknown && !is_dry_run {
            if state.rebuild.is_some() || has_compacted_since_upload(&state, facts) {
                leader.commit(ArchiveCommand::Rebuild(leader.now())).await?;
            }
            return Ok(Stage::Erasure(ErasureStage::Rebuilt));
        }

        let surplus = condition.verify_all(leader).await?;
        if !unknown {
            self.count_kept(&surplus);
        } else if let Some(damage) = condition.describe(leader, state.kind()) {
            self.outcome.problem = Some(format!(
                "unknown objects are kept, because they may have lost records: {damage}"
            ));
        } else if environment
            .controller
            .read(|it| it.storage().is_being_copied(id.topic))
        {
            self.outcome.problem =
                Some("a copy is being made from this topic: try again afterwards".to_owned());
        } else if facts.needs_head || condition.needs_head || !is_published(&state, 0) {
            // An unknown head may be the only one.
            return Ok(Stage::Start);
        } else if !surplus.unknown.is_empty() {
            leader.check_not_behind().await?;
            if !is_dry_run {
                // This shows that no later leader had written by the time of the listing.
                leader
                    .commit(ArchiveCommand::Ledger(LedgerCommand::default()))
                    .await?;
                environment
                    .bucket()?
                    .delete(leader.author().await?.generation, &surplus.unknown)
                    .await?;
                environment
                    .record([HistoryChange::of_partition(
                        id,
                        TopicChange::Contested(false),
                    )])
                    .await?;
                condition.unknown_objects = 0;
            }
            self.outcome.add_objects(&surplus.unknown);
        }
        Ok(Stage::Done)
    }
}

async fn back_up(stage: BackupStage, mut context: StepContext<'_>) -> Result<Step, ArchiveError> {
    let StepContext { state, facts, .. } = context;
    let next = match stage {
        BackupStage::Stable(end) => {
            if !context.uploads() {
                BackupStage::Verify
            } else if facts.last_stable >= end {
                // A transaction is restored only with its marker.
                BackupStage::Uploaded(facts.high_watermark)
            } else {
                return Ok(Step::Wait);
            }
        }
        BackupStage::Uploaded(end) => {
            if context.uploads() && state.manifest.next_offset(facts.log_start) < end {
                return Ok(Step::Wait);
            }
            BackupStage::Verify
        }
        BackupStage::Verify => {
            context.verify().await?;
            BackupStage::Repaired
        }
        BackupStage::Repaired => {
            if context.is_repairing() {
                return Ok(Step::Wait);
            }
            BackupStage::Published(state.revision)
        }
        BackupStage::Published(revision) => {
            if !context.has_head(revision) {
                return Ok(Step::Wait);
            }
            context.leader.report_head(state, true);
            return Ok(Step::Next(Stage::Done));
        }
    };
    Ok(Step::Next(Stage::Backup(next)))
}

async fn find_lost_records(
    stage: LossSearchStage,
    mut context: StepContext<'_>,
) -> Result<Step, ArchiveError> {
    Ok(match stage {
        LossSearchStage::Verify => {
            context.verify().await?;
            Step::Next(Stage::LossSearch(LossSearchStage::Report))
        }
        LossSearchStage::Report => Step::Finish(lost_records(context.leader, context.condition)),
    })
}

/// Describes what is wrong with the newest head, in a cluster that cannot write one.
async fn check_owners_head(
    leader: &Leader<'_>,
    state: &ArchiveState,
    facts: &Facts,
) -> Result<Option<String>, ArchiveError> {
    let (bucket, id) = (leader.environment.bucket()?, leader.replica.id());
    // The ledger of a drill ends with the head that it was restored from.
    let ledger = state.ledger.as_ref().filter(|_| !facts.has_claim);
    let restored = ledger.and_then(|it| it.heads.latest().max());
    let plan = RestorePlan {
        is_tiered: true,
        heads: restored
            .map(|it| (id.partition.0, it))
            .into_iter()
            .collect(),
        ..RestorePlan::default()
    };
    Ok(read_head(bucket, id, &plan).await?.loss.head)
}

/// Reports the damage that the leader could not repair, even as the prefix's owner.
fn lost_records(leader: &Leader<'_>, condition: &Condition) -> Outcome {
    let mut loss = Loss {
        offsets: condition.damage.all(),
        ..Loss::default()
    };
    loss.offsets.remove(leader.first_local()..i64::MAX);
    let outcome = loss.describe().map(|why| Outcome {
        notes: vec![loss.offsets.to_string()],
        ..Outcome::failed(why)
    });
    outcome.unwrap_or_default()
}

fn is_published(state: &ArchiveState, revision: u64) -> bool {
    state.kind() == ArchiveKind::None || state.published.is_some_and(|it| it.revision >= revision)
}
