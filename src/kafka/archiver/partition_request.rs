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

/// The next thing that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Start,
    /// The transactions below this offset must end.
    Stable(Offset),
    Uploaded(Offset),
    Verify,
    VerifyDeeply {
        from: i64,
        end: i64,
    },
    Repaired,
    Rebuilt,
    /// A head must have this revision.
    Published(u64),
    /// The ledger must have carried out this many deletions.
    Deleted(u64),
    Done,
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
            Stage::Stable(end) | Stage::Uploaded(end) => facts.drain_to = facts.drain_to.max(end),
            Stage::Published(revision) => facts.needs_head |= !is_published(state, revision),
            Stage::Deleted(count) => facts.erase_to = facts.erase_to.max(count),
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
        let (environment, id) = (leader.environment, leader.replica.id());
        let has_archive = state.kind() != ArchiveKind::None;
        let uploads = state.has_objects() && !facts.is_copy_disabled;
        let is_rebuilding = uploads && state.rebuild.is_some();
        let is_repairing =
            condition.is_repair_due() || (is_rebuilding && !condition.damage.all().is_empty());
        let next = match (self.stage, self.operation) {
            // A deposed leader may lack acknowledged records.
            (Stage::Start, _) if environment.node.serving(id) != Some(leader.term) => {
                return Ok(Advance::Waiting);
            }
            (
                Stage::Start,
                Operation::Erase {
                    unknown,
                    is_dry_run,
                },
            ) => {
                self.begin_erasure(leader, facts, condition, unknown, is_dry_run)
                    .await?
            }
            // Without the claim, no backup has begun.
            (Stage::Start, Operation::BackUp) if !facts.has_claim => {
                return refused(
                    "this cluster has not claimed its prefix: see `ottla cluster storage`",
                );
            }
            (Stage::Start, Operation::FindLostRecords) if state.kind() != ArchiveKind::Tiered => {
                return Ok(Advance::Finished(Outcome::default()));
            }
            (Stage::Start, _) if !has_archive => Stage::Done,
            (Stage::Start, Operation::BackUp) => Stage::Stable(facts.high_watermark),
            (Stage::Start, Operation::Verify { .. } | Operation::FindLostRecords) => Stage::Verify,
            (Stage::Stable(_) | Stage::Uploaded(_), _) if !uploads => Stage::Verify,
            // A transaction is restored only with its marker.
            (Stage::Stable(end), _) if facts.last_stable >= end => {
                Stage::Uploaded(facts.high_watermark)
            }
            (Stage::Uploaded(end), _) if state.manifest.next_offset(facts.log_start) >= end => {
                Stage::Verify
            }
            (Stage::Verify, operation) => {
                condition.require_probe();
                condition.verify_all(leader).await?;
                if !environment.is_read_only() {
                    leader.check_not_behind().await?;
                }
                match operation {
                    Operation::Verify { is_deep: true, .. } => Stage::VerifyDeeply {
                        from: 0,
                        end: state.manifest.end,
                    },
                    _ => Stage::Repaired,
                }
            }
            (Stage::VerifyDeeply { from, end }, _) => {
                match condition.verify_deeply(leader, from, end).await? {
                    from if from < end => Stage::VerifyDeeply { from, end },
                    _ => Stage::Repaired,
                }
            }
            (Stage::Repaired, Operation::FindLostRecords) => {
                return Ok(Advance::Finished(lost_records(leader, condition)));
            }
            (
                Stage::Repaired,
                Operation::Verify {
                    accepts_loss: false,
                    ..
                },
            ) if environment.is_read_only() => {
                self.outcome.problem = check_owners_head(leader, state, facts).await?;
                Stage::Done
            }
            (Stage::Repaired, operation) if !is_repairing => {
                let accepts_loss = matches!(
                    operation,
                    Operation::Verify {
                        accepts_loss: true,
                        ..
                    }
                );
                let lost = condition.damage.all().first_from(0);
                match lost.filter(|_| accepts_loss && state.kind() == ArchiveKind::Tiered) {
                    Some(lost) => {
                        let skipped = lost.start..leader.skip_lost(lost).await?;
                        condition.damage.remove(skipped.clone());
                        self.skipped.insert(skipped);
                        Stage::Repaired
                    }
                    None => Stage::Published(state.revision),
                }
            }
            (Stage::Rebuilt, _) if !is_rebuilding => Stage::Published(state.revision),
            (Stage::Published(revision), operation)
                if is_published(state, revision) && !facts.needs_head =>
            {
                match (operation, &state.ledger) {
                    (Operation::Erase { .. }, Some(ledger)) => {
                        self.count_kept(&condition.verify_all(leader).await?);
                        leader.retire(i64::MAX).await?;
                        Stage::Deleted(ledger.deleted + ledger.deletions.len() as u64 + 1)
                    }
                    _ => {
                        leader.report_head(state, operation == Operation::BackUp);
                        Stage::Done
                    }
                }
            }
            (Stage::Deleted(count), _)
                if state
                    .ledger
                    .as_ref()
                    .is_none_or(|it| it.deleted >= count || it.deletions.is_empty()) =>
            {
                Stage::Done
            }
            // The backup of the metadata must say that the partition has a head.
            (Stage::Done, _) if environment.shared.unreported_heads.lock().contains_key(&id) => {
                return match environment.controller.leader() {
                    Some(_) => Ok(Advance::Waiting),
                    None => Err(Unavailable.into()),
                };
            }
            (Stage::Done, operation) => {
                let mut outcome = std::mem::take(&mut self.outcome);
                if !matches!(operation, Operation::Erase { .. }) {
                    outcome.problem = condition.describe(leader, state.kind()).or(outcome.problem);
                    outcome
                        .notes
                        .extend((!self.skipped.is_empty()).then(|| self.skipped.to_string()));
                }
                return Ok(Advance::Finished(outcome));
            }
            _ => return Ok(Advance::Waiting),
        };
        if std::mem::replace(&mut self.stage, next) != next {
            self.failing_since = None;
        }
        Ok(Advance::Worked)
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
            return Ok(Stage::Rebuilt);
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
