//! Gathers what `plan` needs to know about a partition.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, Timestamp};
use ottla_log::Log;
use ottla_state::archive::{ArchiveKind, ArchiveState};
use ottla_state::topic_config::TopicConfig;
use ottla_state::topic_config::tiering::Tiering;

use crate::error::ArchiveError;
use crate::kind::wanted_kind;
use crate::leader::Leader;
use crate::plan::Facts;
use crate::retention::local_limit;
use crate::verification::Condition;

/// The longest time for which a backup keeps what compaction has removed.
const ERASURE_DELAY_MAX: Duration = Duration::from_secs(24 * 3600);

/// Adds to the facts that the job has `remembered`.
pub(crate) async fn gather(
    leader: &Leader<'_>,
    state: &ArchiveState,
    log_start: Offset,
    config: &TopicConfig,
    condition: &Condition,
    remembered: Facts,
) -> Result<Facts, ArchiveError> {
    let (replica, environment) = (&leader.replica, leader.environment);
    let marks = replica.watermarks();
    let lag = Duration::from_millis(config.compaction.max_lag_ms.unsigned_abs());
    let now = leader.now();
    let mut facts = Facts {
        now,
        expiry_lag_ms: now - environment.clock.expiry_time().0.min(now),
        // Read first, because the wanted kind depends on it.
        has_claim: environment
            .controller
            .read(|it| it.storage().claim().is_some()),
        wanted: wanted_kind(leader, state, config),
        is_copy_disabled: config.tiering.is_enabled && config.tiering.is_copy_disabled,
        log_start,
        last_stable: marks.last_stable(),
        high_watermark: marks.high_watermark,
        first_local: replica.log().local_log_start_offset(),
        local_bytes: replica.log().size_bytes(),
        cleaned: replica.log().cleaned(),
        erasure_delay: lag.min(ERASURE_DELAY_MAX),
        keep_deleted: environment
            .controller
            .read(|it| environment.keep_deleted(it, Some(config))),
        needs_head: state.published.is_some_and(|it| {
            condition.needs_head || it.generation < environment.accepted_generation()
        }),
        ..remembered
    };
    if environment.flaws.has(Flaw::UploadUnstable) {
        facts.last_stable = marks.high_watermark;
    }
    if !state.has_objects() || facts.is_copy_disabled || condition.repaired_in.is_some() {
        return Ok(facts);
    }

    let next = state.manifest.next_offset(log_start);
    let start = log_start.max(Offset(state.local_start));
    let archived = match environment.flaws.has(Flaw::LocalStartPastArchive) {
        true => marks.high_watermark,
        false => {
            let damaged = condition.damage.all().first_from(start.0);
            Offset(damaged.map_or(state.manifest.end, |it| it.start))
        }
    };
    let is_tiered = state.kind() == ArchiveKind::Tiered && config.tiering.is_enabled;
    let tiering = Some(config.tiering).filter(|it| {
        is_tiered
            && (it.local_ms.is_some() || it.local_bytes.is_some())
            && start < marks.high_watermark
    });
    if tiering.is_none() && next >= marks.high_watermark {
        return Ok(facts);
    }
    let lag = config.copy_lag.filter(|_| is_tiered).map(|lag| Tiering {
        local_ms: lag.ms,
        local_bytes: lag.bytes,
        ..config.tiering
    });
    let waiting_since = state.uploaded_at.max(state.manifest.began_at);
    let inspect = move |log: &Log| {
        if let Some(lag) = lag {
            let due = local_limit(log, next..facts.last_stable, &lag, Timestamp(facts.now))?;
            // A segment that is still written to never ages, so the last upload bounds the wait.
            let waited = facts.now.saturating_sub(waiting_since);
            let is_overdue = lag
                .local_ms
                .is_some_and(|ms| waited >= ms.saturating_mul(2));
            facts.lag_end = due.or((!is_overdue).then_some(next));
        }
        let pending = log.segments_from_offset(next)?;
        facts.pending_bytes = pending.iter().map(|segment| segment.size_bytes).sum();
        if let Some(tiering) = tiering {
            let now = Timestamp(facts.now);
            let sealed_end = log
                .active_start()
                .map_or(facts.last_stable, |(_, first)| first);
            let sealed = start..sealed_end.min(facts.last_stable);
            facts.evictable = local_limit(log, start..archived, &tiering, now)?;
            facts.blocks_eviction = local_limit(log, sealed, &tiering, now)? > Some(next);
        }
        Ok(facts)
    };
    leader.on_log(inspect).await
}
