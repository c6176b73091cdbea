//! Schedules the verifications and repairs of a partition's archive, and holds their results.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::Offset;
use ottla_bucket::Listed;
use ottla_bucket::names::{HEAD, page_copy, partition_directory, row_name, row_path};
use ottla_bucket::series::Series;
use ottla_bucket::verifier::{Comparison, Verifier};
use ottla_state::archive::{
    ArchiveCommand, ArchiveKind, ArchiveState, Damage, LedgerChange, OffsetSet,
};
use ottla_state::metadata::storage::{FailedRead, HistoryChange, TopicChange};
use tokio::time::Instant;

use crate::error::ArchiveError;
use crate::leader::Leader;

/// A deep verification reads this many objects between two uploads.
const DEEP_STEP_OBJECTS: usize = 8;
/// The longest time until a damaged archive is verified again.
const DAMAGED_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// What a leader knows about the condition of its archive.
#[derive(Default)]
pub(crate) struct Condition {
    pub(crate) damage: Damage,
    /// The name of an object that is missing.
    example: Option<String>,
    /// Whether the newest head must be written again.
    pub(crate) needs_head: bool,
    /// The damage below this offset cannot be repaired. `None` means that no repair is due.
    repair_from: Option<i64>,
    pub(crate) unknown_objects: u64,
    /// The accepted generation at the last full verification in this term.
    pub(crate) verified_in: Option<u32>,
    /// The kind and start time of the manifest that all this applies to.
    manifest: Option<(i32, i64)>,
    needs_probe: bool,
    was_partial: bool,
    was_damaged: bool,
    /// The revision in which the damage ended, until a head has it. Earlier heads list bad objects.
    pub(crate) repaired_in: Option<u64>,
    verified_to: i64,
    verified_revision: u64,
    full_due: Option<Instant>,
    /// When the objects from `verified_to` on are verified.
    recent_due: Option<Instant>,
}

/// The objects of a partition that its manifest does not need.
pub(crate) struct Surplus {
    /// The number of those that await their deletion.
    pub(crate) kept: u64,
    /// The full names of the unknown ones.
    pub(crate) unknown: Vec<String>,
}

fn failed_reads(leader: &Leader<'_>) -> Vec<FailedRead> {
    leader.environment.controller.read(|metadata| {
        let all = metadata.storage().history().failed_reads.iter();
        all.filter(|it| it.id() == leader.replica.id())
            .cloned()
            .collect()
    })
}

impl Condition {
    /// Adjusts to the archive's present state. Returns when the next verification is due.
    pub(crate) fn update(
        &mut self,
        leader: &Leader<'_>,
        state: &ArchiveState,
        log_start: Offset,
    ) -> Option<Instant> {
        let (settings, now) = (&leader.environment.settings, Instant::now());
        let manifest = Some((state.kind, state.manifest.began_at));
        if self.manifest.is_none() {
            self.damage = state
                .ledger
                .as_ref()
                .map(|it| it.damage.clone())
                .unwrap_or_default();
            self.verified_revision = state.revision;
            // At a random time, so that a failover causes no burst of requests.
            let part = u32::try_from(leader.environment.random_u64() % 1024).expect("small");
            let is_intact = self.damage == Damage::default();
            self.full_due = Some(now + settings.verify_interval() * part * is_intact.into() / 1024);
        } else if self.manifest != manifest {
            (self.damage, self.repair_from, self.verified_to) = (Damage::default(), None, 0);
            self.needs_head = state.published.is_some();
        }
        self.manifest = manifest;
        self.damage.remove(0..log_start.0);
        let is_damaged = self.damage != Damage::default();
        if std::mem::replace(&mut self.was_damaged, is_damaged) && !is_damaged {
            self.repaired_in = Some(state.revision);
        }
        self.repaired_in
            .take_if(|revision| state.published.is_none_or(|it| it.revision >= *revision));
        self.needs_head |= self.repaired_in.is_some();
        let is_partial = state.is_partial(log_start);
        self.needs_head |= std::mem::replace(&mut self.was_partial, is_partial) && !is_partial;
        if !failed_reads(leader).is_empty() {
            self.full_due = Some(self.full_due.map_or(now, |it| it.min(now)));
        }
        if state.revision != self.verified_revision {
            self.recent_due
                .get_or_insert(now + settings.cleanup_interval);
        }
        let due = self.full_due.into_iter().chain(self.recent_due).min();
        due.filter(|_| state.kind() != ArchiveKind::None)
    }

    pub(crate) const fn is_repair_due(&self) -> bool {
        self.repair_from.is_some()
    }

    /// Describes the damage, if there is any.
    pub(crate) fn describe(&self, leader: &Leader<'_>, kind: ArchiveKind) -> Option<String> {
        let offsets = self.damage.all();
        if offsets.is_empty() {
            return self
                .repaired_in
                .map(|_| "its repaired backup has no head yet".to_owned());
        }
        let example = self
            .example
            .as_ref()
            .map_or(String::new(), |it| format!(" (first object: {it})"));
        let advice = match self.is_repair_due() || kind == ArchiveKind::Compacted {
            _ if leader.environment.is_read_only() => {
                "this cluster only reads the prefix, so it cannot repair them: put the objects back, or run `ottla cluster verify` in the cluster that owns the prefix"
            }
            true => "what the leader still has is being uploaded again",
            false => {
                "put the objects back, or check their storage class and encryption key, and run `ottla cluster verify`, or skip the offsets with `ottla cluster verify --accept-loss`"
            }
        };
        Some(format!(
            "{offsets} are missing or corrupt in the object store{example}: {advice}"
        ))
    }

    fn schedule_repair(&mut self, leader: &Leader<'_>) {
        self.repair_from = (self.damage != Damage::default()).then_some(0);
        if self.is_repair_due() {
            let interval = leader.environment.settings.cleanup_interval;
            self.full_due = Some(Instant::now() + interval.min(DAMAGED_INTERVAL_MAX));
        }
    }

    /// Records the result of a comparison.
    pub(crate) fn note(&mut self, leader: &Leader<'_>, comparison: &Comparison) {
        self.damage.missing.remove(comparison.offsets.clone());
        if self.damage.missing.is_empty() {
            self.example.clone_from(&comparison.first_missing);
        }
        self.damage.missing.insert_all(&comparison.missing);
        self.schedule_repair(leader);
    }

    /// Commits the damage if it has changed, so that a new leader does not report a good status.
    pub(crate) async fn persist(
        &self,
        leader: &Leader<'_>,
        state: &ArchiveState,
    ) -> Result<(), ArchiveError> {
        match &state.ledger {
            Some(ledger) if ledger.damage != self.damage && self.repaired_in.is_none() => {
                leader
                    .record(LedgerChange::Damaged(self.damage.clone()))
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Runs the verification that is due.
    pub(crate) async fn verify_due(&mut self, leader: &Leader<'_>) -> Result<(), ArchiveError> {
        if self.verified_in.is_none() || self.full_due <= Some(Instant::now()) {
            return self.verify_all(leader).await.map(drop);
        }
        let (state, log_start) = leader.state();
        let offsets = self.verified_to.max(log_start.0)..state.manifest.end;
        let comparison = leader
            .verifier()?
            .check_sizes(&state.manifest.rows, offsets)
            .await?;
        self.needs_head |= !leader.has_intact_head(&state, None).await?;
        self.finish(leader, &state, &comparison);
        Ok(())
    }

    fn finish(&mut self, leader: &Leader<'_>, state: &ArchiveState, comparison: &Comparison) {
        (self.verified_to, self.verified_revision) = (state.manifest.end, state.revision);
        self.recent_due = None;
        self.note(leader, comparison);
    }

    /// Makes a full verification due that also reads the oldest objects. It stays due while that fails.
    pub(crate) fn require_probe(&mut self) {
        (self.needs_probe, self.full_due) = (true, Some(Instant::now()));
    }

    /// Compares the whole archive with a listing of its directory.
    pub(crate) async fn verify_all(
        &mut self,
        leader: &Leader<'_>,
    ) -> Result<Surplus, ArchiveError> {
        let (environment, id, (state, log_start)) =
            (leader.environment, leader.replica.id(), leader.state());
        let (bucket, rows) = (&environment.bucket()?.retrying(), &state.manifest.rows);
        let (verifier, accepted) = (Verifier { bucket, id }, environment.accepted_generation());
        let offsets = log_start.0..state.manifest.end;
        // Only the owner knows that no other history writes any more.
        let was_contested = environment
            .controller
            .read(|it| it.storage().history().is_contested(id))
            && leader.author().await.is_ok();
        // An outage fails here, without retries.
        let mut listing = leader.verifier()?.list(None).await?;
        if environment.flaws.has(Flaw::TruncationUnnoticed) {
            for (row, _) in verifier.expand(rows, &offsets, usize::MAX).await? {
                listing
                    .entry(row_name(&row))
                    .and_modify(|it| *it = row.bytes + row.index_bytes);
            }
        }
        let mut comparison = verifier.compare(rows, offsets, listing).await?;
        let (reads, mut corrupt) = (failed_reads(leader), OffsetSet::default());
        let mut suspect = match self.needs_probe {
            true => verifier.probe(rows, comparison.offsets.clone()).await?,
            false => OffsetSet::default(),
        };
        for read in &reads {
            let path = verifier
                .expand(rows, &(read.offset..read.offset + 1), 1)
                .await?;
            suspect.insert(path.last().map_or(0..0, |(row, _)| row.first..row.end));
        }
        comparison
            .missing
            .ranges()
            .for_each(|it| suspect.remove(it));
        suspect.insert_all(&self.damage.corrupt);
        suspect.remove(0..log_start.0);
        for range in Vec::from_iter(suspect.ranges()) {
            corrupt.insert_all(&verifier.check_crcs(rows, range, usize::MAX).await?.0);
        }
        let rest = std::mem::take(&mut comparison.rest);
        let heads = Series::heads(id).group(
            rest.clone()
                .into_iter()
                .map(|(name, bytes)| Listed { name, bytes }),
        );
        self.needs_head |= !leader.has_intact_head(&state, Some(heads)).await?;
        let (kept, unknown) = leader.classify(&state, log_start.0, rest).await?;
        let mut changes = Vec::from_iter(reads.into_iter().map(HistoryChange::ReadVerified));
        if was_contested && !unknown.iter().any(|it| it.starts_with(HEAD)) {
            changes.push(HistoryChange::of_partition(
                id,
                TopicChange::Contested(false),
            ));
        }
        let directory = partition_directory(id);
        let unknown: Vec<_> = unknown
            .iter()
            .map(|it| format!("{directory}/{it}"))
            .collect();

        (self.damage.corrupt, self.verified_in) = (corrupt, Some(accepted));
        self.unknown_objects = if environment.is_read_only() {
            0
        } else {
            unknown.len() as u64
        };
        self.full_due = Some(Instant::now() + environment.settings.verify_interval());
        self.needs_probe = false;
        self.finish(leader, &state, &comparison);
        if !changes.is_empty() {
            self.persist(leader, &state).await?;
            environment.record(changes).await?;
        }
        if environment.flaws.has(Flaw::UnknownObjectsDeleted) {
            bucket.delete(bucket.generation().await?, &unknown).await?;
        }
        if state.ledger.is_some() && !environment.is_read_only() {
            for page in comparison.single_pages {
                let Some(bytes) = verifier.page_bytes(&page).await? else {
                    continue;
                };
                for name in [page_copy(&row_path(id, &page)), row_path(id, &page)] {
                    bucket
                        .put(bucket.generation().await?, &name, bytes.clone())
                        .await?;
                }
            }
        }
        Ok(Surplus { kept, unknown })
    }

    /// Checks the CRCs of the next objects in `from..end`. Returns the offset after them.
    pub(crate) async fn verify_deeply(
        &mut self,
        leader: &Leader<'_>,
        from: i64,
        end: i64,
    ) -> Result<i64, ArchiveError> {
        let (bucket, id) = (
            &leader.environment.bucket()?.retrying(),
            leader.replica.id(),
        );
        let (state, log_start) = leader.state();
        let offsets = from.max(log_start.0)..end;
        let check =
            Verifier { bucket, id }.check_crcs(&state.manifest.rows, offsets, DEEP_STEP_OBJECTS);
        let (mut corrupt, checked_to) = check.await?;
        self.damage
            .missing
            .ranges()
            .for_each(|it| corrupt.remove(it));
        self.damage.corrupt.insert_all(&corrupt);
        self.schedule_repair(leader);
        Ok(checked_to)
    }

    /// Takes the next step of the repair.
    pub(crate) async fn repair(&mut self, leader: &Leader<'_>) -> Result<(), ArchiveError> {
        let (state, damaged) = (leader.state().0, self.damage.all());
        if state.kind() == ArchiveKind::Compacted && state.rebuild.is_none() && !damaged.is_empty()
        {
            leader.commit(ArchiveCommand::Rebuild(leader.now())).await?;
        }
        let from = leader.first_local().max(self.repair_from.unwrap_or(0));
        let Some(offsets) = damaged
            .first_from(from)
            .filter(|_| state.kind() == ArchiveKind::Tiered)
        else {
            self.repair_from = None;
            return Ok(());
        };
        let end = leader.repair(offsets.clone()).await?;
        self.repair_from = Some(end);
        leader.environment.reader.forget_failures();
        self.damage.remove(offsets.start..end);
        self.needs_head |= leader.state().0.revision != state.revision;
        let (partition, first) = (leader.replica.id(), offsets.start);
        tracing::warn!(%partition, first, end, "uploaded records again, because the object store had lost them");
        Ok(())
    }
}
